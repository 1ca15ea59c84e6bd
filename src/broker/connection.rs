//! A connection over which many requests are under way at once. The broker answers in the order in
//! which it was asked, so nobody waits for another's answer before asking. On the released broker
//! an answer that is waited for takes 44 ms.
//!
//! The requests and answers are the published `rivven-protocol`'s. The published client is not
//! used: it has no way to ask for the cluster's metadata (its pipelined client frames requests as
//! no broker reads them, observed on 0.0.22), and it dials by itself, where the operator may have
//! to go through the API server.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use rivven_protocol::{MAX_MESSAGE_SIZE, Request, Response, WireFormat};
use tokio::io::{AsyncReadExt, AsyncWriteExt, BufReader, ReadHalf, WriteHalf};
use tokio::sync::{mpsc, oneshot};
use tokio::time::Instant;

use super::budget::Allowance;
use super::error::Error;
use super::footprint;
use super::stream::Stream;

/// How many requests may wait to be written.
const UNDER_WAY: usize = 64;

/// A connection to a broker. It ends when this is dropped.
pub(super) struct Connection {
    questions: mpsc::Sender<Question>,
    correlation: AtomicU32,
    last_answer: Mutex<Instant>,
    /// What the broker's answers may cost.
    pub(super) allowance: Allowance,
}

type Asker = oneshot::Sender<Result<Response, Error>>;

/// A request on its way, and who waits for the answer.
struct Question {
    correlation: u32,
    frame: Vec<u8>,
    asker: Asker,
}

impl Connection {
    pub(super) fn over(stream: Box<dyn Stream>, allowance: Allowance) -> Self {
        let (questions, asked) = mpsc::channel(UNDER_WAY);
        tokio::spawn(serve(stream, asked, allowance.clone()));
        Self {
            questions,
            correlation: AtomicU32::new(0),
            last_answer: Mutex::new(Instant::now()),
            allowance,
        }
    }

    pub(super) fn is_closed(&self) -> bool {
        self.questions.is_closed()
    }

    /// How long ago the broker answered.
    pub(super) fn idle(&self) -> Duration {
        self.last_answer.lock().elapsed()
    }

    /// Sends a request and waits for its answer.
    pub(super) async fn exchange(&self, request: Request) -> Result<Response, Error> {
        let correlation = self
            .correlation
            .fetch_add(1, Ordering::Relaxed)
            .wrapping_add(1);
        let frame = framed(
            &request
                .to_wire(WireFormat::Postcard, correlation)
                .map_err(Error::protocol)?,
        )?;
        let (asker, answer) = oneshot::channel();
        let closed = || Error::Unreachable("the broker closed the connection".to_owned());
        self.questions
            .send(Question {
                correlation,
                frame,
                asker,
            })
            .await
            .map_err(|_| closed())?;
        let answer = answer.await.map_err(|_| closed())??;
        *self.last_answer.lock() = Instant::now();
        match answer {
            Response::Error { message } => Err(Error::refused(message)),
            Response::Throttled {
                throttle_time_ms,
                quota_type,
                entity,
            } => Err(Error::throttled(
                Duration::from_millis(throttle_time_ms),
                &format!("{quota_type} of {entity}"),
            )),
            answer => Ok(answer),
        }
    }
}

/// The error for an answer to another question than `asked`. The answer itself is not shown: it may
/// carry records.
pub(super) fn unexpected(asked: &str, _: &Response) -> Error {
    Error::Protocol(format!("an answer to {asked} of another kind"))
}

fn framed(body: &[u8]) -> Result<Vec<u8>, Error> {
    let length = u32::try_from(body.len()).map_err(Error::protocol)?;
    Ok([&length.to_be_bytes(), body].concat())
}

/// Those who wait for an answer, in the order in which they asked.
type Askers = Mutex<VecDeque<(u32, Asker)>>;

/// Carries questions and answers until one of the two ends. Who still waits then is told.
async fn serve(stream: Box<dyn Stream>, asked: mpsc::Receiver<Question>, allowance: Allowance) {
    let (reader, writer) = tokio::io::split(stream);
    let askers = Askers::default();
    let end = tokio::select! {
        end = write_questions(writer, asked, &askers) => end,
        end = read_answers(reader, &askers, &allowance) => end,
    };
    if let Err(error) = end {
        let waiting = std::mem::take(&mut *askers.lock());
        for (_, asker) in waiting {
            // Who gave up does not want to know.
            let _ = asker.send(Err(error.clone()));
        }
    }
}

async fn write_questions(
    mut writer: WriteHalf<Box<dyn Stream>>,
    mut asked: mpsc::Receiver<Question>,
    askers: &Askers,
) -> Result<(), Error> {
    let mut together = Vec::with_capacity(UNDER_WAY);
    while asked.recv_many(&mut together, UNDER_WAY).await > 0 {
        let mut frames = Vec::new();
        {
            let mut askers = askers.lock();
            for question in together.drain(..) {
                frames.extend_from_slice(&question.frame);
                askers.push_back((question.correlation, question.asker));
            }
        }
        writer
            .write_all(&frames)
            .await
            .map_err(Error::unreachable)?;
        writer.flush().await.map_err(Error::unreachable)?;
    }
    Ok(())
}

async fn read_answers(
    reader: ReadHalf<Box<dyn Stream>>,
    askers: &Askers,
    allowance: &Allowance,
) -> Result<(), Error> {
    let mut reader = BufReader::new(reader);
    loop {
        let length = reader.read_u32().await.map_err(Error::unreachable)? as usize;
        if length > MAX_MESSAGE_SIZE {
            return Err(Error::Protocol(format!("an answer of {length} bytes")));
        }
        let memory = allowance.reserve(length).await;
        let mut answer = vec![0; length];
        reader
            .read_exact(&mut answer)
            .await
            .map_err(Error::unreachable)?;
        footprint::check(&answer, memory.bytes)?;
        let (answer, _, correlation) = Response::from_wire(&answer).map_err(Error::protocol)?;
        let asker = askers
            .lock()
            .pop_front_if(|(asked, _)| *asked == correlation);
        let (_, asker) =
            asker.ok_or_else(|| Error::Protocol("an answer to another request".to_owned()))?;
        // Who gave up waiting is not there any more. The answer was read all the same, as others
        // follow it.
        let _ = asker.send(Ok(answer));
    }
}
