//! The sessions with one broker, which all calls to it share.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::Mutex;
use tokio::time::timeout;

use super::access::BrokerAddress;
use super::caller::Caller;
use super::session::{Session, limited};
use crate::broker::error::Error;
use crate::broker::requests::request::{Ping, Request};

/// The broker serves a session sequentially: with one, thousands of topics would wait for its disk.
const POOL_SIZE: usize = 4;
/// The number of in-flight calls at which another session is opened. Most brokers need only one.
const BUSY: usize = 4;
/// A connection that has been idle for less than this is assumed to be open.
const PING_AFTER: Duration = Duration::from_secs(5);
/// The broker may have to read a segment of 1 GiB from disk.
const SLOW_TIMEOUT: Duration = Duration::from_mins(1);

/// Holds a session that is opened on demand.
type Slot = Mutex<Option<Arc<Session>>>;

#[derive(Default)]
pub(in crate::broker) struct Sessions {
    pool: [Slot; POOL_SIZE],
    /// A separate session for slow calls, to avoid head-of-line blocking.
    slow: Slot,
}

impl Sessions {
    /// Sends a request, and connects first if there is no session.
    ///
    /// The broker closes a connection after 120 s of idleness, which only the next call detects. An
    /// idempotent request is then retried on a new connection. Others may have taken effect, so
    /// they are retried only if the login had expired.
    pub(in crate::broker) async fn call<R: Request>(
        &self,
        caller: &Caller,
        address: &BrokerAddress,
        container_id: &str,
        request: &R,
    ) -> Result<R::Answer, Error> {
        let least_busy = self.least_busy().await;
        let (mut slot, mut session, mut reused) = self
            .session(caller, address, container_id, least_busy)
            .await?;
        // Ping first, because a non-idempotent request cannot be retried on a closed connection.
        if reused
            && !R::REPEATABLE
            && session.idle() > PING_AFTER
            && limited(session.send(&Ping)).await.is_err()
        {
            close(slot, &session).await;
            (slot, session, reused) = self.session(caller, address, container_id, slot).await?;
        }
        let outcome = caller
            .timed(R::OPERATION, limited(session.send(request)))
            .await;
        if !outcome.as_ref().is_err_and(Error::breaks_session) {
            return outcome;
        }
        close(slot, &session).await;
        if !(reused && (R::REPEATABLE || outcome.as_ref().is_err_and(Error::is_logged_out))) {
            return outcome;
        }
        let (slot, session, _) = self.session(caller, address, container_id, slot).await?;
        let outcome = caller
            .timed(R::OPERATION, limited(session.send(request)))
            .await;
        if outcome.as_ref().is_err_and(Error::breaks_session) {
            close(slot, &session).await;
        }
        outcome
    }

    /// Makes a repeatable call that may take long.
    pub(in crate::broker) async fn slow_call<R: Request>(
        &self,
        caller: &Caller,
        address: &BrokerAddress,
        container_id: &str,
        request: &R,
    ) -> Result<R::Answer, Error> {
        loop {
            let (session, reused) = open(caller, address, container_id, &self.slow).await?;
            let answer = async {
                timeout(SLOW_TIMEOUT, session.send(request))
                    .await
                    .unwrap_or(Err(Error::Timeout(SLOW_TIMEOUT)))
            };
            let outcome = caller.timed(R::OPERATION, answer).await;
            if !outcome.as_ref().is_err_and(Error::breaks_session) {
                return outcome;
            }
            close(&self.slow, &session).await;
            // The broker closes a connection that was idle, which shows only at the next call.
            if !reused || matches!(outcome, Err(Error::Timeout(_))) {
                return outcome;
            }
        }
    }

    /// Returns this container's authentication error, unless a login remains to be tried.
    pub(in crate::broker) async fn refusal(
        &self,
        address: &BrokerAddress,
        container_id: &str,
    ) -> Option<Error> {
        let [first, ..] = &self.pool;
        let session = first.lock().await;
        let session = session
            .as_ref()
            .filter(|session| session.container_id == container_id)?;
        session
            .refusal
            .clone()
            .filter(|_| !session.can_retry_login(&address.logins))
    }

    /// Returns the container that the first session is open with, unless it has refused the login.
    pub(in crate::broker) async fn container_id(&self) -> Option<String> {
        let [first, ..] = &self.pool;
        let session = first.lock().await;
        let session = session.as_ref().filter(|it| it.refusal.is_none())?;
        Some(session.container_id.clone())
    }

    /// Returns the first slot that is empty or not busy, or else the one with the fewest calls.
    async fn least_busy(&self) -> &Slot {
        let [first, others @ ..] = &self.pool;
        let (mut least_busy, mut fewest) = (first, calls(first.lock().await.as_ref()));
        for slot in others {
            if fewest < BUSY {
                break;
            }
            // A locked slot is being opened. Neither wait for it nor open the next one: a
            // concurrent login would mistake the pending one for a login that got no response.
            let Ok(session) = slot.try_lock() else { break };
            if calls(session.as_ref()) < fewest {
                (least_busy, fewest) = (slot, calls(session.as_ref()));
            }
        }
        least_busy
    }

    /// Returns the slot, its session and whether that was reused. Falls back to the first session,
    /// which is busy but works, if an additional one cannot be opened.
    async fn session<'a>(
        &'a self,
        caller: &Caller,
        address: &BrokerAddress,
        container_id: &str,
        slot: &'a Slot,
    ) -> Result<(&'a Slot, Arc<Session>, bool), Error> {
        let [first, ..] = &self.pool;
        if !std::ptr::eq(slot, first)
            && let Ok((session, reused)) = open(caller, address, container_id, slot).await
            && session.refusal.is_none()
        {
            return Ok((slot, session, reused));
        }
        let (session, reused) = open(caller, address, container_id, first).await?;
        Ok((first, session, reused))
    }
}

/// Counts the in-flight calls, each of which holds a reference to the session.
fn calls(session: Option<&Arc<Session>>) -> usize {
    session.map_or(0, |session| Arc::strong_count(session) - 1)
}

/// Returns the session with this container, and whether it was reused.
async fn open(
    caller: &Caller,
    address: &BrokerAddress,
    container_id: &str,
    slot: &Slot,
) -> Result<(Arc<Session>, bool), Error> {
    let mut slot = slot.lock().await;
    if let Some(session) = slot
        .as_ref()
        .filter(|session| session.serves(container_id, &address.logins))
    {
        return Ok((Arc::clone(session), true));
    }
    *slot = None;
    let allowance = caller.budget.of(&address.namespace);
    let opening = limited(Session::open(
        &caller.access,
        address,
        container_id,
        allowance,
    ));
    let session = Arc::new(caller.timed("connect", opening).await?);
    Ok((Arc::clone(slot.insert(session)), false))
}

/// Closes a session that failed, unless another took its place meanwhile.
async fn close(slot: &Slot, failed: &Arc<Session>) {
    let mut slot = slot.lock().await;
    if slot
        .as_ref()
        .is_some_and(|session| Arc::ptr_eq(session, failed))
    {
        *slot = None;
    }
}

#[cfg(test)]
mod tests {
    use rivven_protocol::Response;

    use super::*;
    use crate::broker::calls::access::Access;
    use crate::broker::calls::session::tests::{serve, session};

    #[tokio::test]
    async fn another_session_is_opened_only_where_one_is_busy() {
        let (sessions, (session, _broker)) = (Sessions::default(), session().await);
        let session = Arc::new(session);
        *sessions.pool[0].lock().await = Some(Arc::clone(&session));
        let mut calls = vec![session];
        while calls.len() < BUSY {
            assert!(
                std::ptr::eq(sessions.least_busy().await, &raw const sessions.pool[0]),
                "{} calls",
                calls.len()
            );
            calls.push(Arc::clone(&calls[0]));
        }
        assert!(std::ptr::eq(
            sessions.least_busy().await,
            &raw const sessions.pool[1]
        ));
        calls.pop();
        assert!(std::ptr::eq(
            sessions.least_busy().await,
            &raw const sessions.pool[0]
        ));
    }

    #[tokio::test(start_paused = true)]
    async fn failed_extra_session_falls_back_to_the_first() {
        let closed_port = Access::Mapped(Arc::new(|_, _| ([127, 0, 0, 1], 9).into()));
        let (caller, sessions) = (
            Caller::new(closed_port, Arc::new(|_, _, _| {})),
            Sessions::default(),
        );
        let (session, mut broker) = session().await;
        let session = Arc::new(session);
        let _calls: Vec<_> = (0..BUSY).map(|_| Arc::clone(&session)).collect();
        *sessions.pool[0].lock().await = Some(session);
        tokio::spawn(async move { serve(&mut broker, 0, |_| Response::Pong).await });
        let outcome = sessions
            .call(&caller, &BrokerAddress::example(), "c-1", &Ping)
            .await;
        assert!(outcome.is_ok(), "{:?}", outcome.err());
        // While a session is being opened, other calls neither wait nor open the next one.
        let _opening = sessions.pool[1].lock().await;
        let least_busy = timeout(Duration::from_secs(1), sessions.least_busy()).await;
        assert!(std::ptr::eq(
            least_busy.unwrap(),
            &raw const sessions.pool[0]
        ));
    }
}
