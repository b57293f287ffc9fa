//! The pool client: submits one job and waits for its result.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use bytes::Bytes;
use lsp::{ConnectError, Version};
use miner_core::{Message, Progress, RequestExtension};
use miner_kernels::{Best, Header, Problem, Puzzle};
use thiserror::Error;
use tracing::info;

use crate::retry::Retry;
use crate::{PAYLOAD_BYTES_MAX, request_bytes};

/// A client's job, and the server to run it on.
#[derive(Clone, Debug)]
pub struct Job {
    /// The server.
    pub server: SocketAddr,
    /// The transport's configuration.
    pub lsp: lsp::Config,
    /// The kind of `message`.
    pub problem: Problem,
    /// The data to hash: text, or a header in hexadecimal.
    pub message: String,
    /// The first nonce.
    pub lower: u64,
    /// The last nonce, included.
    pub upper: u64,
    /// The key under which the job survives a lost connection.
    pub key: Option<String>,
    /// Whether to receive progress reports.
    pub progress: Progress,
    /// How long to keep reconnecting after the connection is lost, if the job has a key.
    pub reconnect_for: Duration,
}

/// How a job ended.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Outcome {
    /// The result. For a header, a nonce that meets its target or, if the range has none, the nonce
    /// with the smallest hash.
    Result(Best),
    /// The connection was lost, and did not come back in time if the job has a key.
    Disconnected,
}

/// An error from submitting a job.
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum AskError {
    /// The first connection failed: no server answered, the socket could not be created, or the
    /// configuration is invalid.
    #[error("cannot connect")]
    Connect(#[source] ConnectError),
    /// The request is too long.
    #[error("cannot send the request")]
    Request(#[source] lsp::WriteError),
    /// The message is too long to be sent to workers.
    #[error("the message is {0} bytes too long: as JSON, with its nonces, it must fit 1,000 bytes")]
    TooLong(usize),
    /// The server refused the job.
    #[error("the server refused the job: {0}")]
    Refused(String),
    /// The message is not a header with a valid target.
    #[error("not a header with a target")]
    Header,
    /// The server's result does not match the request.
    #[error("the server does not support headers: its result is not a header hash")]
    NotAHash,
}

/// An event of a running job.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum News {
    /// A progress report.
    Progress(Done),
    /// The connection was lost or is not yet established, and is being retried.
    Lost,
    /// The client has reconnected, and the server knows the job.
    Back,
}

/// A job's progress.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Done {
    /// Nonces that are done.
    pub done: u64,
    /// Nonces in total.
    pub total: u64,
}

impl Job {
    /// The puzzle that verifies the result of a header job. A server that supports only messages
    /// would hash the header as text.
    fn puzzle(&self) -> Result<Option<Puzzle>, AskError> {
        if self.problem == Problem::Cmu {
            return Ok(None);
        }
        let header: Header = self.message.parse().map_err(|_| AskError::Header)?;
        let puzzle = Puzzle::header(header).map_err(|_| AskError::Header)?;
        Ok(Some(puzzle))
    }
}

/// Runs a job on the pool. `on_progress` is called periodically if the job asks for progress and
/// the server supports it.
///
/// # Errors
///
/// [`AskError`] for an invalid job or a server that was never reached; a lost server is an
/// [`Outcome`].
pub async fn ask(job: &Job, mut on_progress: impl FnMut(Done)) -> Result<Outcome, AskError> {
    ask_again(job, job.progress, progress(&mut on_progress), &mut None).await
}

/// As [`ask`], unless `stop` completes first. Then it closes the connection, so that the pool turns
/// to other jobs, and returns no outcome.
///
/// # Errors
///
/// As [`ask`].
pub async fn ask_until(
    job: &Job,
    mut on_progress: impl FnMut(Done),
    stop: impl Future<Output = ()>,
) -> Result<Option<Outcome>, AskError> {
    ask_or_stop(job, job.progress, progress(&mut on_progress), stop).await
}

/// As [`ask_until`], and also reports lost connections. A Kontiki server reports progress even if
/// the job does not ask for it, so that the caller can tell when the pool has no worker.
///
/// # Errors
///
/// As [`ask`].
pub async fn ask_telling(
    job: &Job,
    on_news: impl FnMut(News),
    stop: impl Future<Output = ()>,
) -> Result<Option<Outcome>, AskError> {
    ask_or_stop(job, Progress::Wanted, on_news, stop).await
}

async fn ask_or_stop(
    job: &Job,
    from_kontiki: Progress,
    on_news: impl FnMut(News),
    stop: impl Future<Output = ()>,
) -> Result<Option<Outcome>, AskError> {
    let mut connected = None;
    tokio::select! {
        outcome = ask_again(job, from_kontiki, on_news, &mut connected) => return outcome.map(Some),
        () = stop => {}
    }
    if let Some(client) = connected {
        crate::leave(&client).await;
    }
    Ok(None)
}

fn progress(on_progress: &mut impl FnMut(Done)) -> impl FnMut(News) {
    |news| {
        if let News::Progress(done) = news {
            on_progress(done);
        }
    }
}

/// Resubmits the job until there is an outcome. The caller owns the connection, and may cancel this
/// at any time.
async fn ask_again(
    job: &Job,
    from_kontiki: Progress,
    mut on_news: impl FnMut(News),
    connected: &mut Option<lsp::Client>,
) -> Result<Outcome, AskError> {
    let puzzle = job.puzzle()?;
    let timeout = job.key.as_ref().map_or(Duration::ZERO, |_| job.reconnect_for);
    let mut retry = Retry::new(timeout);
    let mut was_lost = false;
    loop {
        let begun = Instant::now();
        let client = lsp::Client::connect(job.server, job.lsp.clone()).await;
        let unreachable = match client {
            Ok(client) => {
                let client = &*connected.insert(client);
                if core::mem::take(&mut was_lost) {
                    on_news(News::Back);
                }
                let outcome = ask_once(job, from_kontiki, client, &mut on_news).await?;
                if let Outcome::Result(best) = outcome {
                    if puzzle.is_some_and(|puzzle| puzzle.hash(best.nonce) != best.hash) {
                        return Err(AskError::NotAHash);
                    }
                    return Ok(outcome);
                }
                retry.on_lost(begun.elapsed());
                None
            }
            Err(error @ ConnectError::NoAnswer { .. }) => Some(error),
            Err(error) => return Err(AskError::Connect(error)),
        };
        let Some(pause) = retry.next() else {
            return match unreachable {
                Some(error) if connected.is_none() => Err(AskError::Connect(error)),
                _ => Ok(Outcome::Disconnected),
            };
        };
        if !core::mem::replace(&mut was_lost, true) {
            on_news(News::Lost);
        }
        tokio::time::sleep(pause).await;
    }
}

/// Runs the job over one connection. On a Kontiki server, `from_kontiki` replaces the job's own
/// choice of progress reports.
async fn ask_once(
    job: &Job,
    from_kontiki: Progress,
    client: &lsp::Client,
    on_news: &mut impl FnMut(News),
) -> Result<Outcome, AskError> {
    // No original server speaks version 2.
    let is_ours = client.stats().and_then(|stats| stats.version) == Some(Version::V2);
    if let Some(over) = request_bytes(job.problem, &job.message).checked_sub(PAYLOAD_BYTES_MAX)
        && is_ours
        && over > 0
    {
        return Err(AskError::TooLong(over));
    }
    let progress = if is_ours { from_kontiki } else { job.progress };
    let wants_progress = progress == Progress::Wanted;
    let extension = if job.key.is_some() || wants_progress || job.problem != Problem::Cmu {
        RequestExtension::Client { key: job.key.clone(), progress, problem: job.problem }
    } else {
        RequestExtension::None
    };
    let request = Message::Request {
        data: job.message.clone(),
        lower: job.lower,
        upper: job.upper,
        extension,
    };
    match client.write(Bytes::from(request.encode())).await {
        Ok(()) => {}
        Err(error @ lsp::WriteError::TooLong { .. }) => return Err(AskError::Request(error)),
        Err(_) => return Ok(Outcome::Disconnected),
    }
    let outcome = answer(client, on_news).await;
    if let Err(error) = client.close().await {
        info!(%error, "the connection ended before the answer was acknowledged");
    }
    outcome
}

async fn answer(client: &lsp::Client, on_news: &mut impl FnMut(News)) -> Result<Outcome, AskError> {
    loop {
        let Ok(bytes) = client.read().await else {
            return Ok(Outcome::Disconnected);
        };
        match Message::decode(&bytes) {
            Ok(Message::Result { best, .. }) => return Ok(Outcome::Result(best)),
            Ok(Message::Refused { why }) => return Err(AskError::Refused(why)),
            Ok(Message::Progress { done, total }) => on_news(News::Progress(Done { done, total })),
            // A later version may send other messages.
            other => info!(?other, "message ignored"),
        }
    }
}
