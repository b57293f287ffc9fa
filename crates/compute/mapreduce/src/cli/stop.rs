//! Signals that ask a command to stop.

use tokio::signal::unix::{Signal, SignalKind, signal};

use crate::error::{Context as _, Error};

/// The termination signals: SIGINT (Ctrl-C), SIGTERM and SIGHUP.
#[derive(Debug)]
pub(crate) struct Signals {
    interrupt: Signal,
    terminate: Signal,
    /// `None` under `nohup`, which ignores SIGHUP.
    hangup: Option<Signal>,
}

impl Signals {
    /// Installs the handlers, so that the signals no longer terminate the process.
    pub(crate) fn listen() -> Result<Self, Error> {
        let listen = |kind| signal(kind).context("cannot watch for signals");
        Ok(Self {
            interrupt: listen(SignalKind::interrupt())?,
            terminate: listen(SignalKind::terminate())?,
            hangup: if monitor::is_hangup_ignored() {
                None
            } else {
                Some(listen(SignalKind::hangup())?)
            },
        })
    }

    /// Waits for the next signal, and returns its name.
    pub(crate) async fn next(&mut self) -> &'static str {
        let hangup = async {
            match &mut self.hangup {
                Some(hangup) => hangup.recv().await,
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            _ = self.interrupt.recv() => "Ctrl-C",
            _ = self.terminate.recv() => "SIGTERM",
            _ = hangup => "SIGHUP",
        }
    }
}
