//! How far a run is, on stderr: a bar on a terminal, a line now and then elsewhere. In a pod it can be
//! asked by HTTP, too.

use std::io::{IsTerminal, Write, stderr};
use std::net::{Ipv4Addr, Ipv6Addr};
use std::sync::atomic::{AtomicU8, Ordering};
use std::time::{Duration, Instant};

use http::Response;
use http::header::{CONTENT_TYPE, HeaderValue};
use rivven_contract::backup;
use rivven_listener::serve_http;
use tokio::net::TcpListener;

/// How often it is told.
const ON_TERMINAL: Duration = Duration::from_millis(200);
const ELSEWHERE: Duration = Duration::from_secs(30);
const BAR: u64 = 30;

/// What is done, in hundredths. A process has one run.
static PERCENT: AtomicU8 = AtomicU8::new(0);

/// Answers everybody who asks this port, as long as the process runs. No run fails because it cannot.
pub(crate) async fn tell(port: u16) {
    serve(port, percent).await;
}

fn percent() -> String {
    let percent = PERCENT.load(Ordering::Relaxed);
    serde_json::json!(backup::Progress { percent }).to_string()
}

/// The same with another answer.
pub(crate) async fn serve(port: u16, body: impl Fn() -> String + Send + Sync + 'static) {
    // The first takes IPv4 too, but is missing where the kernel has no IPv6.
    let listener = match TcpListener::bind((Ipv6Addr::UNSPECIFIED, port)).await {
        Err(_) => TcpListener::bind((Ipv4Addr::UNSPECIFIED, port)).await,
        listener => listener,
    };
    match listener {
        Ok(listener) => {
            if port == 0
                && let Ok(address) = listener.local_addr()
            {
                eprintln!("progress is reported on port {}", address.port());
            }
            tokio::spawn(answer_all(listener, body));
        }
        Err(error) => eprintln!("the progress cannot be served on port {port}: {error}"),
    }
}

/// Gives the same answer to every request.
async fn answer_all(listener: TcpListener, body: impl Fn() -> String + Send + Sync + 'static) {
    serve_http(listener, move |_| {
        let mut response = Response::new(body());
        let json = HeaderValue::from_static("application/json");
        response.headers_mut().insert(CONTENT_TYPE, json);
        response
    })
    .await;
}

/// Counts offsets towards a total, partition by partition.
pub(crate) struct Progress {
    what: &'static str,
    total: u64,
    /// In partitions that are done,
    done: u64,
    /// and in the one that is under way.
    here: u64,
    /// What was done before this run.
    before: u64,
    began: Instant,
    told: Instant,
    terminal: bool,
}

impl Progress {
    /// Of so many offsets.
    pub fn new(what: &'static str, total: u64) -> Self {
        let now = Instant::now();
        Self {
            what,
            total,
            done: 0,
            here: 0,
            before: 0,
            began: now,
            told: now,
            terminal: stderr().is_terminal(),
        }
    }

    /// So many offsets of a partition were done by an earlier run.
    pub fn skip(&mut self, offsets: u64) {
        self.before += offsets;
        self.reach(offsets);
    }

    /// So many offsets of a partition are done.
    pub fn reach(&mut self, offsets: u64) {
        self.here = offsets;
        PERCENT.store(self.percent(), Ordering::Relaxed);
        if self.told.elapsed()
            >= if self.terminal {
                ON_TERMINAL
            } else {
                ELSEWHERE
            }
        {
            self.told = Instant::now();
            self.tell();
        }
    }

    /// A partition with so many offsets is done.
    pub fn end(&mut self, offsets: u64) {
        self.done += offsets;
        self.reach(0);
    }

    fn done(&self) -> u64 {
        (self.done + self.here).min(self.total)
    }

    fn percent(&self) -> u8 {
        u8::try_from(self.done() * 100 / self.total.max(1)).unwrap_or(100)
    }

    fn tell(&self) {
        let done = self.done();
        let rate = done.saturating_sub(self.before) / self.began.elapsed().as_secs().max(1);
        let left = (self.total - done) / rate.max(1);
        let percent = self.percent();
        let line = backup::Progress { percent }.describe(rate, left);
        // Nothing depends on whether somebody reads it.
        let _ = if self.terminal {
            let full =
                "#".repeat(usize::try_from(done * BAR / self.total.max(1)).unwrap_or_default());
            write!(stderr(), "\r{} [{full:-<30}] {line}\x1b[K", self.what)
        } else {
            writeln!(stderr(), "{}: {line}", self.what)
        };
    }
}

impl Drop for Progress {
    fn drop(&mut self) {
        if self.terminal {
            let _ = write!(stderr(), "\r\x1b[K");
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpStream;

    use super::*;

    #[tokio::test]
    async fn whoever_asks_is_told_how_far_the_run_is() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        tokio::spawn(answer_all(listener, percent));
        let mut progress = Progress::new("saving", 8);
        progress.end(3);
        progress.reach(1);
        let mut asks = TcpStream::connect(address).await.unwrap();
        asks.write_all(b"GET / HTTP/1.1\r\n\r\n").await.unwrap();
        let mut answer = String::new();
        asks.read_to_string(&mut answer).await.unwrap();
        assert!(answer.ends_with("\r\n\r\n{\"percent\":50}"), "{answer}");
    }
}
