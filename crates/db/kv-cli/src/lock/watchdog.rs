//! Kills the command if `kontiki lock` itself is killed, since it would run on beside the next holder.
//!
//! The watchdog is a second process, which reads the command's process id from a pipe. Its parent
//! kills it once the command has ended. So if it ever sees the end of the pipe, the parent has died.

use std::io::{self, Write as _};
use std::os::unix::process::CommandExt as _;
use std::process::{Child, Command, Stdio};

use anyhow::{Context as _, Result};
use rustix::process::{Pid, Signal, getpgid};

use super::running::Group;

/// Dropping it ends the watchdog, and leaves the command alone.
#[derive(Debug)]
pub(super) struct Watchdog(Child);

impl Watchdog {
    pub(super) fn start(lock: &str) -> Result<Self> {
        let mut command = Command::new(std::env::current_exe()?);
        command
            .args(["lock", "--watchdog", "--", lock])
            .stdin(Stdio::piped())
            .stdout(Stdio::null());
        // A signal to this process's group must not reach it.
        Ok(Self(command.process_group(0).spawn().context("cannot start a watchdog")?))
    }

    pub(super) fn watch(&mut self, command: Pid) -> io::Result<()> {
        let pipe = self.0.stdin.as_mut().expect("it was started with a pipe");
        pipe.write_all(command.as_raw_nonzero().to_string().as_bytes())
    }
}

impl Drop for Watchdog {
    fn drop(&mut self) {
        if let Err(error) = self.0.kill().and_then(|()| self.0.wait()) {
            tracing::warn!("cannot stop the watchdog: {error}");
        }
    }
}

/// The watchdog's process.
pub(super) fn run() -> Result<()> {
    let text = io::read_to_string(io::stdin())?;
    // Without an id, the parent has died before it started the command.
    if let Some(command) = text.parse().ok().and_then(Pid::from_raw) {
        // A descendant may have left the command's group, and a member of that may be an orphan.
        let descendants = Group::Shared.ids(Some(command));
        if getpgid(Some(command)).ok().is_none_or(|group| group == command) {
            Group::Own.signal(&[command], Signal::KILL);
        }
        Group::Shared.signal(&descendants, Signal::KILL);
    }
    Ok(())
}
