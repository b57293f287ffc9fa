//! Graceful shutdown, on completion or on Ctrl-C.
//!
//! In both cases, written data is delivered before the process exits; if it is not, the last line
//! and the exit code report that. A second Ctrl-C exits at once.

use std::fmt;
use std::future::Future;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::Result;
use cli_base::note;
use cli_base::process::Signals;
use lsp::{Client, CloseError, ConnId, Server};

use super::counted;

/// The delay before a notice explains what the command is waiting for.
pub(super) const SILENT: Duration = Duration::from_millis(700);

/// The time that a command has to report its outcome after a second Ctrl-C.
const EXIT_GRACE: Duration = Duration::from_secs(5);

/// Installs the signal handlers. A second signal also ends a command whose output is blocked.
pub(super) fn signals() -> Result<Signals> {
    let mut watched = Signals::new()?;
    tokio::spawn(async move {
        watched.asked().await;
        watched.insisted().await;
        tokio::time::sleep(EXIT_GRACE).await;
        #[expect(clippy::exit, reason = "the main thread is blocked in a write")]
        std::process::exit(2)
    });
    Signals::new()
}

/// The delivery status of the written messages.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Delivery {
    /// The peer acknowledged all of them.
    Whole,
    /// The peer was lost first, with at most this many messages undelivered, if known.
    Lost { messages: usize },
    /// The close was not awaited.
    Unawaited { messages: usize },
}

impl Delivery {
    /// 0 if everything was delivered, 2 if that is uncertain.
    pub(super) fn code(self) -> ExitCode {
        match self {
            Self::Whole => ExitCode::SUCCESS,
            Self::Lost { .. } | Self::Unawaited { .. } => ExitCode::from(2),
        }
    }
}

impl fmt::Display for Delivery {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (why, messages) = match self {
            Self::Whole => return f.write_str("all messages were delivered"),
            Self::Lost { messages } => ("the connection was lost", messages),
            Self::Unawaited { messages } => ("interrupted", messages),
        };
        match messages {
            0 => write!(f, "{why}: the last data sent may not have arrived"),
            1 => write!(f, "{why}: the last message may not have arrived"),
            _ => write!(f, "{why}: the last {} may not have arrived", counted(*messages as u64)),
        }
    }
}

/// Closes a connection, and waits until all written messages are acknowledged.
pub(super) async fn close(client: &Client, signals: &mut Signals) -> Result<Delivery> {
    let messages = client.stats().map_or(0, |stats| stats.pending);
    drain(client.close(), messages, signals).await
}

/// Closes a server, and waits until all messages written to these clients are acknowledged.
pub(super) async fn close_server(
    server: &Server,
    clients: impl IntoIterator<Item = ConnId>,
    signals: &mut Signals,
) -> Result<Delivery> {
    let stats = clients.into_iter().filter_map(|id| server.stats(id));
    let messages = stats.map(|stats| stats.pending).sum();
    drain(server.close(), messages, signals).await
}

async fn drain(
    closing: impl Future<Output = Result<(), CloseError>>,
    messages: usize,
    signals: &mut Signals,
) -> Result<Delivery> {
    let mut closing = std::pin::pin!(closing);
    let mut asked = std::pin::pin!(signals.insisted());
    let mut said = false;
    loop {
        tokio::select! {
            closed = &mut closing => return match closed {
                Ok(()) => Ok(Delivery::Whole),
                Err(CloseError::Lost { .. }) => Ok(Delivery::Lost { messages }),
                Err(error) => Err(error.into()),
            },
            () = &mut asked => return Ok(Delivery::Unawaited { messages }),
            () = tokio::time::sleep(SILENT), if !said && messages > 0 => {
                let messages = counted(messages as u64);
                note!("waiting for the peer to acknowledge {messages}; Ctrl-C exits now");
                said = true;
            }
        }
    }
}
