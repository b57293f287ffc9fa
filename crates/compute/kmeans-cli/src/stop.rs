//! Signals that ask a command to stop.

use std::process::ExitCode;

use anyhow::{Context as _, Result};
use tokio::signal::unix::{SignalKind, signal};

/// Waits for SIGINT, SIGTERM or SIGHUP, and returns the exit code that a shell reports for it.
pub(super) async fn interrupted() -> Result<ExitCode> {
    let listen = |kind| signal(kind).context("cannot watch for signals");
    let (mut interrupt, mut terminate) = (
        listen(SignalKind::interrupt())?,
        listen(SignalKind::terminate())?,
    );
    let hangup = (!launch::is_hangup_ignored()).then(|| listen(SignalKind::hangup()));
    let mut hangup = hangup.transpose()?;
    Ok(ExitCode::from(tokio::select! {
        _ = interrupt.recv() => 130,
        _ = terminate.recv() => 143,
        Some(()) = async { hangup.as_mut()?.recv().await } => 129,
    }))
}

#[cfg(test)]
mod tests {
    use std::process::{self, Command};

    use super::*;

    #[tokio::test]
    async fn a_closed_terminal_is_an_interruption() {
        // The test may run under `nohup`.
        let _handled = signal(SignalKind::hangup()).unwrap();
        let kill = format!("kill -HUP {}", process::id());
        let hang_up = async { Command::new("sh").args(["-c", &kill]).status().unwrap() };
        let (code, _) = tokio::join!(biased; interrupted(), hang_up);
        assert_eq!(code.unwrap(), ExitCode::from(129));
    }
}
