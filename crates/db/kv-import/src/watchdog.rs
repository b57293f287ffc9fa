//! Gives the keys their true deadlines if the importer ends while it [holds](crate::deadlines) them.
//!
//! The watchdog is a second process, which waits for the end of a pipe from the importer. That also
//! comes if the importer is killed.

use std::io::{self, Read as _};
use std::os::unix::process::CommandExt as _;
use std::process::{Child, Command, Stdio};

use crate::error::{Error, Result};

/// If it is dropped without [`Self::dismiss`], the watchdog does its work.
pub(crate) struct Watchdog(Child);

impl Watchdog {
    /// `command` is `kontiki import --enable-expiry` for the marker of this import.
    pub(crate) fn start(mut command: Command) -> Result<Self> {
        command.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null());
        // A signal to the importer's group must not reach it.
        let child = command.process_group(0).spawn();
        child.map(Self).map_err(|it| Error::new(format!("cannot start a watchdog: {it}")))
    }

    pub(crate) fn dismiss(mut self) -> Result {
        let ended = self.0.kill().and_then(|()| self.0.wait());
        ended.map(drop).map_err(|it| Error::new(format!("cannot stop the watchdog: {it}")))
    }
}

/// In the watchdog's process, waits until the importer has ended.
pub(crate) fn wait_for_importer() -> Result {
    let ended = io::stdin().read_to_end(&mut Vec::new());
    ended.map(drop).map_err(|it| Error::new(format!("cannot wait for the importer: {it}")))
}
