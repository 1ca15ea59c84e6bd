//! Fault injection, which no released broker has. Tests use it to check how the operator handles faults.

use std::io;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use serde::Deserialize;
use tokio::sync::watch;
use tokio::time::{Instant, timeout_at};

/// No space left on device.
const ENOSPC: i32 = 28;

/// The body of `POST /test/faults`. Omitted faults stay as they are.
#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct Order {
    /// Clears all faults before the other fields are applied.
    clear: bool,
    /// Delays each fetch of this broker's follower replicas.
    lag_ms: Option<u64>,
    /// Delays each response.
    slow_ms: Option<u64>,
    /// Makes responses as large as the protocol and the client allow.
    flood: Option<bool>,
    /// Fails writes of records and metadata to this broker's disk.
    disk_full: Option<bool>,
    /// Fails calls to this path, and requests or proposals of this name.
    refuse: Option<String>,
    /// Like `refuse`, but the call takes effect, and then its connection closes without a response.
    lose_reply: Option<String>,
    /// How many calls `refuse` and `lose_reply` affect; all by default.
    times: Option<u32>,
}

/// What happens to a call.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Fate {
    Refused,
    ReplyLost,
}

struct Doom {
    call: String,
    fate: Fate,
    times: Option<u32>,
}

#[derive(Clone, Copy, Default)]
struct State {
    lag: Duration,
    slow: Duration,
    flood: bool,
    disk_full: bool,
}

/// The faults of one broker. They do not survive a restart.
#[derive(Default)]
pub(crate) struct Faults {
    state: watch::Sender<State>,
    dooms: Mutex<Vec<Doom>>,
}

impl Faults {
    pub(crate) fn order(&self, order: Order) {
        let mut dooms = self.dooms.lock().unwrap_or_else(PoisonError::into_inner);
        if order.clear {
            dooms.clear();
        }
        let calls = [
            (order.refuse, Fate::Refused),
            (order.lose_reply, Fate::ReplyLost),
        ];
        let doomed = calls.into_iter().filter_map(|(call, fate)| {
            Some(Doom {
                call: call?,
                fate,
                times: order.times,
            })
        });
        dooms.extend(doomed);
        self.state.send_modify(|state| {
            let before = if order.clear {
                State::default()
            } else {
                *state
            };
            let lag = order.lag_ms.map_or(before.lag, Duration::from_millis);
            *state = State {
                lag,
                slow: order.slow_ms.map_or(before.slow, Duration::from_millis),
                flood: order.flood.unwrap_or(before.flood),
                disk_full: order.disk_full.unwrap_or(before.disk_full),
            };
        });
    }

    pub(crate) fn clear(&self) {
        self.order(Order {
            clear: true,
            ..Order::default()
        });
    }

    /// The fault to inject into a call, if any. `named` checks whether the call has a given name.
    pub(crate) fn fate(&self, named: impl Fn(&str) -> bool) -> Option<Fate> {
        let mut dooms = self.dooms.lock().unwrap_or_else(PoisonError::into_inner);
        let index = dooms
            .iter()
            .position(|doom| doom.times != Some(0) && named(&doom.call))?;
        let doom = dooms.get_mut(index)?;
        doom.times = doom.times.map(|times| times - 1);
        Some(doom.fate)
    }

    /// Waits for the injected response delay.
    pub(crate) async fn slow(&self) {
        let slow = self.state.borrow().slow;
        tokio::time::sleep(slow).await;
    }

    /// Whether the `flood` fault is active.
    pub(crate) fn floods(&self) -> bool {
        self.state.borrow().flood
    }

    /// Waits for the injected fetch delay.
    pub(crate) async fn late(&self) {
        let (mut state, since) = (self.state.subscribe(), Instant::now());
        loop {
            let lag = state.borrow_and_update().lag;
            if lag <= since.elapsed() || timeout_at(since + lag, state.changed()).await.is_err() {
                return;
            }
        }
    }

    /// Fails if the `disk_full` fault is active.
    pub(crate) fn room(&self) -> io::Result<()> {
        if self.state.borrow().disk_full {
            Err(io::Error::from_raw_os_error(ENOSPC))
        } else {
            Ok(())
        }
    }

    /// Waits for disk space instead of failing, because Raft treats a failed write as fatal.
    pub(crate) async fn until_room(&self) {
        drop(
            self.state
                .subscribe()
                .wait_for(|state| !state.disk_full)
                .await,
        );
    }
}
