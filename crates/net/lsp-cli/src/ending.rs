//! How the commands end: normally, or on Ctrl-C.
//!
//! In both cases, written data is delivered before the process exits; if it is not, the last line
//! and the exit code say so. A second Ctrl-C exits at once.

use std::fmt;
use std::future::Future;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::Result;
use cli_base::process::Signals;
use lsp::{Client, CloseError, ConnId, Server};

use super::counted;

/// After how long it is said what is being waited for.
const SILENT: Duration = Duration::from_millis(700);

/// What became of what was written.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Delivery {
    /// The other end acknowledged all of it.
    Whole,
    /// The other end was lost before that; at most so many messages with it, if known.
    Lost { messages: usize },
    /// The close was not awaited.
    Unawaited { messages: usize },
}

impl Delivery {
    /// 0 when everything arrived, 2 when that isn't certain.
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
            Self::Whole => return f.write_str("everything that was sent has arrived"),
            Self::Lost { messages } => ("the other end is gone", messages),
            Self::Unawaited { messages } => ("not waited for", messages),
        };
        match messages {
            0 => write!(f, "{why}: what was sent last may not have arrived"),
            1 => write!(f, "{why}: the last message may not have arrived"),
            _ => write!(
                f,
                "{why}: the last {} may not have arrived",
                counted(*messages as u64)
            ),
        }
    }
}

/// Closes a connection when everything that was written is acknowledged.
pub(super) async fn close(client: &Client, signals: &mut Signals) -> Result<Delivery> {
    let messages = client.stats().map_or(0, |stats| stats.pending);
    drain(client.close(), messages, signals).await
}

/// Closes a server when everything that was written to these clients is acknowledged.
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
    let mut asked = std::pin::pin!(signals.asked());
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
                eprintln!("waiting for the other end to take {messages}; Ctrl-C ends at once");
                said = true;
            }
        }
    }
}
