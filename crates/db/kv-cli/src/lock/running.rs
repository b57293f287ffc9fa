//! The processes of the command that runs under a lock.

use std::time::Duration;
use std::{fs, io};

use anyhow::{Context as _, Result};
use rustix::process::{
    Pid, Signal, getpgrp, kill_process, kill_process_group, test_kill_process,
    test_kill_process_group,
};
use rustix::termios::tcgetpgrp;
use tokio::process::Child;
use tokio::time::{sleep, timeout};

/// How often a terminated command's other processes are checked for their exit.
const EXIT_POLL: Duration = Duration::from_millis(20);

/// Whether this process belongs to the foreground process group of a terminal.
pub(super) fn is_in_foreground() -> bool {
    fs::File::open("/dev/tty").is_ok_and(|terminal| tcgetpgrp(terminal) == Ok(getpgrp()))
}

/// The command's process group.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Group {
    /// Shared with this process.
    Shared,
    Own,
}

impl Group {
    /// Signals processes, or process groups if the command has its own.
    pub(super) fn signal(self, ids: &[Pid], signal: Signal) {
        for &id in ids {
            // An error means that it has already exited.
            let _ended = match self {
                Self::Shared => kill_process(id, signal),
                Self::Own => kill_process_group(id, signal),
            };
        }
    }

    /// The ids that reach a command and the processes that it has started.
    pub(super) fn ids(self, command: Option<Pid>) -> Vec<Pid> {
        let mut ids = Vec::from_iter(command);
        if self == Self::Shared {
            add_descendants(&mut ids);
        }
        ids
    }
}

#[derive(Debug)]
pub(super) struct Running {
    pub(super) child: Child,
    pub(super) group: Group,
}

impl Running {
    /// `None` once the command has exited.
    pub(super) fn id(&self) -> Option<Pid> {
        Pid::from_raw(i32::try_from(self.child.id()?).ok()?)
    }

    /// Forwards a signal to the command and its processes. Returns their ids.
    pub(super) fn pass_on(&self, signal: Signal) -> Vec<Pid> {
        let ids = self.group.ids(self.id());
        // Otherwise the terminal has probably sent them the signal too.
        if self.group == Group::Own || signal != Signal::INT || !is_in_foreground() {
            self.group.signal(&ids, signal);
        }
        // A stopped process handles a signal only after it is resumed.
        self.group.signal(&ids, Signal::CONT);
        ids
    }

    /// Waits for the command and for signalled processes, and kills them after `grace`.
    pub(super) async fn wait_for_all(&mut self, mut ids: Vec<Pid>, grace: Duration) -> Result<()> {
        let group = self.group;
        let all_ended = async {
            self.child.wait().await?;
            // A shell exits before its children, and only a parent is told of an exit.
            loop {
                ids.retain(|&id| match group {
                    Group::Shared => test_kill_process(id).is_ok(),
                    Group::Own => test_kill_process_group(id).is_ok(),
                });
                if ids.is_empty() {
                    return io::Result::Ok(());
                }
                sleep(EXIT_POLL).await;
            }
        };
        if !matches!(timeout(grace, all_ended).await, Ok(Ok(()))) {
            if group == Group::Shared {
                add_descendants(&mut ids);
            }
            self.group.signal(&ids, Signal::KILL);
            let ended = self.child.wait().await;
            ended.context("cannot get the command's exit status")?;
        }
        Ok(())
    }
}

/// Adds the descendants of some processes, where `/proc` lists them.
fn add_descendants(ids: &mut Vec<Pid>) {
    let mut next = 0;
    while let Some(id) = ids.get(next) {
        let threads = fs::read_dir(format!("/proc/{}/task", id.as_raw_nonzero()));
        for thread in threads.into_iter().flatten().flatten() {
            let children = fs::read_to_string(thread.path().join("children")).unwrap_or_default();
            let children = children.split_whitespace();
            ids.extend(children.filter_map(|id| Pid::from_raw(id.parse().ok()?)));
        }
        next += 1;
    }
}
