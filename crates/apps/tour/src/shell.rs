//! Runs a part's commands in a temporary directory, and shows them as a user would type them.

use std::path::PathBuf;
use std::{env, fs};

use anyhow::{Context as _, Result};
use rustix::process::Signal;
use tempfile::TempDir;
use tokio::process::Command;

use crate::process::{self, Output, Process};
use crate::report::Report;

/// A working directory, and the binary that runs in it.
///
/// A command is the arguments of `kontiki`, separated by spaces.
#[derive(Debug)]
pub(crate) struct Shell<'a> {
    program: PathBuf,
    directory: TempDir,
    report: &'a Report,
}

impl<'a> Shell<'a> {
    pub(crate) fn new(report: &'a Report) -> Result<Self> {
        let program = env::current_exe().context("cannot find the running binary")?;
        let directory = TempDir::with_prefix("kontiki-demo-");
        let directory = directory.context("cannot create a temporary directory")?;
        Ok(Self { program, directory, report })
    }

    /// Removes the directory. Every [`Process`] must have been dropped.
    pub(crate) fn close(self) -> Result<()> {
        self.directory.close().context("cannot remove the temporary directory")
    }

    /// Starts a command in the background.
    pub(crate) fn start(&self, command: &str) -> Result<Process> {
        self.report.command(format!("$ kontiki {command} &"));
        Process::start(self.prepare(command), format!("kontiki {command}"))
    }

    /// Runs a command that must succeed, and returns its standard output.
    pub(crate) async fn run(&self, command: &str) -> Result<String> {
        self.output(command).await?.success()
    }

    /// Runs a command whose exit code is its answer.
    pub(crate) async fn output(&self, command: &str) -> Result<Output> {
        self.report.query(format!("$ kontiki {command}"));
        process::output(self.prepare(command), format!("kontiki {command}")).await
    }

    /// Ends a process as a crash would, and waits until it is gone.
    pub(crate) fn kill(&self, process: Process) {
        self.report.command(format!("$ kill -KILL {}", process.id()));
        drop(process);
    }

    /// Stops a process from running, without closing its connections.
    pub(crate) fn pause(&self, process: &Process) -> Result<()> {
        self.signal(process, Signal::STOP, "STOP")
    }

    pub(crate) fn resume(&self, process: &Process) -> Result<()> {
        self.signal(process, Signal::CONT, "CONT")
    }

    /// Asks a process to exit, as Ctrl-C does.
    pub(crate) fn interrupt(&self, process: &Process) -> Result<()> {
        self.signal(process, Signal::INT, "INT")
    }

    pub(crate) fn write(&self, file: &str, text: &str) -> Result<()> {
        let path = self.directory.path().join(file);
        fs::write(&path, text).with_context(|| format!("cannot write {}", path.display()))
    }

    pub(crate) fn read(&self, file: &str) -> Result<String> {
        let path = self.directory.path().join(file);
        fs::read_to_string(&path).with_context(|| format!("cannot read {}", path.display()))
    }

    fn signal(&self, process: &Process, signal: Signal, name: &str) -> Result<()> {
        self.report.command(format!("$ kill -{name} {}", process.id()));
        process.signal(signal)
    }

    fn prepare(&self, arguments: &str) -> Command {
        let mut command = Command::new(&self.program);
        command.args(arguments.split(' ')).current_dir(self.directory.path());
        // The user's settings could name a real cluster, data directory or port.
        for (name, _) in env::vars_os() {
            if name.as_encoded_bytes().starts_with(b"KONTIKI_") {
                command.env_remove(name);
            }
        }
        // Killed processes cannot remove their scratch files, and servers store a secret.
        command.env("TMPDIR", self.directory.path()).env("XDG_STATE_HOME", self.directory.path());
        command
    }
}
