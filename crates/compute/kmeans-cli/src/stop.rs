//! Signals that ask a command to stop.

use std::process::ExitCode;

use anyhow::Result;
use cli_base::process::Signals;

/// Waits for SIGINT, SIGTERM or SIGHUP, and returns the exit code that a shell reports for it.
pub(super) async fn interrupted() -> Result<ExitCode> {
    let signal = Signals::new()?.next().await;
    Ok(ExitCode::from(u8::try_from(128 + signal.as_raw())?))
}

#[cfg(test)]
mod tests {
    use std::process::{self, Command};

    use tokio::signal::unix::{SignalKind, signal};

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
