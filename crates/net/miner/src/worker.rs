//! The pool worker: hashes the ranges that the server assigns.

mod hashers;

use std::net::SocketAddr;
use std::num::NonZeroUsize;
use std::time::{Duration, Instant};

use bytes::Bytes;
use lsp::{ConnectError, Version};
use miner_core::{DecodeError, Message, Nonces, RequestExtension, Takes};
use miner_kernels::{Header, Kernel, Message as Text, Problem, Puzzle};
use thiserror::Error;
use tracing::{debug, info, warn};

use crate::retry::Retry;
use hashers::{Hashers, Work};

/// A worker's configuration.
#[derive(Clone, Debug)]
pub struct WorkerConfig {
    /// The server.
    pub server: SocketAddr,
    /// The transport's configuration.
    pub lsp: lsp::Config,
    /// The number of hashing threads.
    pub threads: NonZeroUsize,
    /// The hashing kernel; by default the fastest.
    pub kernel: Option<Kernel>,
}

/// An error from running a worker.
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum WorkerError {
    /// The server can't be reached.
    #[error("cannot reach the server")]
    Connect(#[from] ConnectError),
    /// A thread can't be started.
    #[error("cannot start a thread")]
    Thread(#[source] std::io::Error),
    /// The server was lost, and did not come back in time.
    #[error("the server is unreachable")]
    Lost,
    /// The server refused this worker.
    #[error("the server refused this worker: {0}")]
    Refused(String),
}

/// An event of a running worker.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum News {
    /// The worker joined the pool, and uses this kernel.
    Joined(Kernel),
    /// The server is gone or not yet running, and is being retried.
    Retrying,
    /// The server was lost. It is the course's implementation, whose workers are expected to exit.
    Over,
}

/// How a connection ended.
enum Ended {
    Lost,
    Refused(String),
}

/// Works until the server is unreachable.
///
/// # Errors
///
/// [`WorkerError`] if the worker never joined; the loss of the server is its normal end.
pub async fn run(config: &WorkerConfig) -> Result<(), WorkerError> {
    run_until(config, core::future::pending()).await
}

/// Works until the server is unreachable or `stop` completes, and then closes the connection. With LSP
/// version 2, its ranges are reassigned immediately.
///
/// # Errors
///
/// As [`run`].
pub async fn run_until(
    config: &WorkerConfig,
    stop: impl Future<Output = ()>,
) -> Result<(), WorkerError> {
    match stay_until(config, Duration::ZERO, |_| {}, stop).await {
        Err(WorkerError::Lost | WorkerError::Refused(_)) => Ok(()),
        ended => ended,
    }
}

/// Works until `stop` completes. A server that is lost, or not yet running, is retried for
/// `reconnect_for`. A lost version 1 server is not, because its workers are expected to exit.
///
/// # Errors
///
/// [`WorkerError`] if the worker never joined, or when reconnecting times out.
pub async fn stay_until(
    config: &WorkerConfig,
    reconnect_for: Duration,
    on_news: impl FnMut(News),
    stop: impl Future<Output = ()>,
) -> Result<(), WorkerError> {
    let mut connected = None;
    tokio::select! {
        ended = stay(config, reconnect_for, on_news, &mut connected) => return ended,
        () = stop => {}
    }
    if let Some(client) = connected {
        crate::leave(&client).await;
    }
    Ok(())
}

/// Works and reconnects in a loop. The caller owns the current connection, and may cancel this at
/// any time.
async fn stay(
    config: &WorkerConfig,
    reconnect_for: Duration,
    mut on_news: impl FnMut(News),
    connected: &mut Option<lsp::Client>,
) -> Result<(), WorkerError> {
    let chosen = choose(config);
    let mut retry = Retry::new(reconnect_for);
    let (mut is_joined, mut is_reported) = (false, false);
    loop {
        let begun = Instant::now();
        let error = match lsp::Client::connect(config.server, config.lsp.clone()).await {
            Ok(client) => {
                let client = &*connected.insert(client);
                is_joined = true;
                on_news(News::Joined(chosen.0));
                let version = client.stats().and_then(|stats| stats.version);
                match work(config, client, chosen).await? {
                    Ended::Refused(why) => return Err(WorkerError::Refused(why)),
                    Ended::Lost if version == Some(Version::V1) => {
                        on_news(News::Over);
                        return Ok(());
                    }
                    Ended::Lost => retry.on_lost(begun.elapsed()),
                }
                is_reported = false;
                WorkerError::Lost
            }
            Err(ConnectError::NoAnswer { .. }) if is_joined => WorkerError::Lost,
            Err(error @ ConnectError::NoAnswer { .. }) => error.into(),
            Err(error) => return Err(error.into()),
        };
        let pause = retry.next().ok_or(error)?;
        if !core::mem::replace(&mut is_reported, true) {
            on_news(News::Retrying);
        }
        tokio::time::sleep(pause).await;
    }
}

/// Works until the connection ends.
async fn work(
    config: &WorkerConfig,
    client: &lsp::Client,
    (kernel, speed): (Kernel, f64),
) -> Result<Ended, WorkerError> {
    let (hashers, mut found) =
        Hashers::start(kernel, config.threads).map_err(WorkerError::Thread)?;
    info!(server = %config.server, %kernel, threads = config.threads, speed, "joined");
    let join = Message::Join { speed: Some(speed), takes: Takes::Headers };
    let mut sent = client.write(Bytes::from(join.encode())).await;
    while sent.is_ok() {
        tokio::select! {
            incoming = client.read() => match incoming.map(|bytes| Message::decode(&bytes)) {
                Ok(Ok(Message::Refused { why })) => return Ok(Ended::Refused(why)),
                Ok(message) => on_message(&hashers, message),
                Err(error) => {
                    info!(%error, "server lost");
                    break;
                }
            },
            Some(result) = found.recv() => {
                let range = result.id.map(|id| (id, result.minima));
                let message = Message::Result { best: result.best, range };
                sent = client.write(Bytes::from(message.encode())).await;
            }
        }
    }
    Ok(Ended::Lost)
}

/// Selects the kernel, and returns its total hash rate over all threads.
fn choose(config: &WorkerConfig) -> (Kernel, f64) {
    let speeds = Kernel::measure(Problem::Cmu, Duration::from_millis(25));
    let chosen = match config.kernel {
        Some(kernel) => speeds.iter().find(|speed| speed.kernel == kernel),
        None => speeds.first(),
    };
    let chosen = chosen.expect("there is always a kernel");
    #[expect(clippy::cast_precision_loss, reason = "a small number")]
    let threads = config.threads.get() as f64;
    (chosen.kernel, chosen.per_second * threads)
}

fn on_message(hashers: &Hashers, message: Result<Message, DecodeError>) {
    match message {
        Ok(Message::Request { data, lower, upper, extension }) => {
            let (id, problem) = match extension {
                RequestExtension::Worker { range, problem } => (Some(range), problem),
                RequestExtension::None | RequestExtension::Client { .. } => (None, Problem::Cmu),
            };
            if let (Some(puzzle), Some(nonces)) =
                (puzzle(problem, &data), Nonces::new(lower, upper))
            {
                hashers.push(Work::new(id, puzzle, nonces));
            } else {
                warn!(lower, upper, data, "request ignored: nothing to search");
            }
        }
        Ok(Message::Cancel { range }) => hashers.cancel(range),
        other => debug!(?other, "message ignored"),
    }
}

/// The puzzle to hash; `None` if the data should be a header but is not.
fn puzzle(problem: Problem, data: &str) -> Option<Puzzle> {
    match problem {
        Problem::Cmu => Some(Puzzle::Message(Text::new(data.as_bytes()))),
        Problem::Bitcoin => {
            let header: Header = data.parse().ok()?;
            Puzzle::header(header).ok()
        }
    }
}
