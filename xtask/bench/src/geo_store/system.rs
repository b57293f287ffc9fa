//! Starts one region with a Redis listener, or one Valkey.

use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};
use std::{env, io, thread};

use anyhow::{Result, ensure};
use xtask::sh;

use crate::process::Server;
use crate::version_of;

pub(super) const START_TIMEOUT: Duration = Duration::from_secs(60);

#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub(super) enum System {
    /// With this many actors.
    Kontiki(u8),
    Valkey,
}

impl System {
    /// Kontiki with one actor, and Valkey if it is installed.
    pub(super) fn installed() -> Vec<Self> {
        if sh::have(&valkey(), &["--version"]) {
            return vec![Self::Kontiki(1), Self::Valkey];
        }
        eprintln!("skip: valkey-server is not installed: run .ci/install-tools");
        vec![Self::Kontiki(1)]
    }

    /// Starts it on the directory as it is, and waits until `is_ready` succeeds. Kontiki also
    /// takes the ports that follow its Redis port.
    pub(super) fn start(
        self,
        kontiki: &Path,
        (directory, port): (&Path, u16),
        is_durable: bool,
        is_ready: impl Fn() -> io::Result<()>,
    ) -> Result<Server> {
        let mut command;
        if let Self::Kontiki(actors) = self {
            command = Command::new(kontiki);
            command
                .args(["geo", "serve", "--actors", &actors.to_string()])
                .args(["--port", &(port + 1).to_string()])
                .args(["--resp-listen", &format!("127.0.0.1:{port}")]);
            if is_durable {
                command.arg("--data-dir").arg(directory.join("geo"));
            } else {
                command.arg("--in-memory");
            }
        } else {
            command = Command::new(valkey());
            command
                .args(["--port", &port.to_string(), "--bind", "127.0.0.1"])
                .args(["--save", "", "--appendfsync", "always"])
                .args(["--appendonly", if is_durable { "yes" } else { "no" }])
                .arg("--dir")
                .arg(directory);
        }
        let log = directory.with_extension("log");
        let mut server = Server::start(&mut command, &log)?;
        let started = Instant::now();
        while let Err(error) = is_ready() {
            ensure!(
                !server.has_ended()? && started.elapsed() < START_TIMEOUT,
                "{self:?} is not ready ({error}): see {}",
                log.display()
            );
            thread::sleep(Duration::from_millis(5));
        }
        Ok(server)
    }
}

pub(super) fn valkey_version() -> String {
    let text = version_of(&valkey(), &["--version"]);
    let version = text.split(' ').find_map(|word| word.strip_prefix("v="));
    version.unwrap_or("(not installed)").to_owned()
}

/// The program in `KONTIKI_VALKEY`, or else that of `.ci/install-tools`, or else the one in `PATH`.
fn valkey() -> String {
    let installed =
        Some(sh::root().join("target/valkey/bin/valkey-server")).filter(|it| it.exists());
    let named = env::var("KONTIKI_VALKEY").ok().or_else(|| Some(installed?.display().to_string()));
    named.unwrap_or_else(|| "valkey-server".to_owned())
}
