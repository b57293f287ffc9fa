//! `kontiki lock`: a command that runs while a lock is held.

use std::ffi::{OsStr, OsString};
use std::io::{self, IsTerminal as _};
use std::os::unix::process::ExitStatusExt as _;
use std::path::Path;
use std::process::{ExitCode, ExitStatus};
use std::time::{Duration, Instant};
use std::{env, fs};

use anyhow::{Context as _, Result};
use bytes::Bytes;
use clap::Args;
use cli_base::process::Signals;
use cli_base::{note, say};
use kv::client::Client;
use kv::lock::{Lock, LockOptions};
use rustix::process::{
    Pid, Signal, getpgrp, kill_process, kill_process_group, test_kill_process,
    test_kill_process_group,
};
use rustix::termios::tcgetpgrp;
use tokio::process::{Child, Command};
use tokio::time::{sleep, timeout};

use crate::client::{ClientArgs, unanswered};
use crate::error;
use crate::fence::{FENCE, Fence};
use crate::span::Span;

/// How often a terminated command's other processes are checked for their exit.
const EXIT_POLL: Duration = Duration::from_millis(20);

/// Exit codes, besides the command's own: those of `timeout` and `env`.
const LATE: u8 = 124;
const TROUBLE: u8 = 125;
const NOT_RUN: u8 = 126;
const NOT_FOUND: u8 = 127;
/// Added to the number of a signal.
const SIGNALLED: i32 = 128;

/// The delay before the lock's holder is shown on a terminal.
const SILENCE: Duration = Duration::from_secs(1);

/// The timeout for leaving the lock's queue before this process exits.
const GRACE_PERIOD: Duration = Duration::from_secs(2);

/// Run a command while holding a lock.
///
/// The lock is granted in request order. It is renewed while the command runs, and released when
/// the command ends or TTL after this process dies. If the lock is lost, because this process was
/// paused or partitioned for that long, the command is terminated.
///
/// The command gets the fencing token in `KONTIKI_LOCK_TOKEN` and, as NAME:TOKEN, in
/// `KONTIKI_FENCE`. `kontiki put` and the other write commands read `KONTIKI_FENCE`, so their
/// writes are rejected once the lock is lost.
///
/// The exit code is the command's; 124 if the lock was not free in time, 125 if it was lost or on
/// another error, 126 or 127 if the command cannot be run or found. Without a command, prints the
/// lock's holder; the exit code is 1 if it is free.
#[derive(Args, Clone, Debug)]
#[command(after_help = "Example:
  kontiki lock nightly --wait 0s -- sh -c 'make report && kontiki put report/date \"$(date +%F)\"'")]
pub(crate) struct LockArgs {
    /// The lock's name; locks are separate from keys
    name: String,
    /// How long the lock outlives this process after a crash or partition
    #[arg(long, value_name = "DURATION", default_value = "10s")]
    ttl: Span,
    /// How long to wait for the lock; 0s tries once
    #[arg(long, value_name = "DURATION", default_value = "30s")]
    wait: Span,
    /// How long a command whose lock is lost may take to end before it is killed
    #[arg(long, value_name = "DURATION", default_value = "5s")]
    grace: Span,
    /// Release the lock held with this token, whichever client holds it
    #[arg(long, value_name = "TOKEN", conflicts_with = "command")]
    free: Option<u64>,
    /// The command and its arguments
    #[arg(trailing_var_arg = true, value_name = "COMMAND")]
    command: Vec<OsString>,
    #[command(flatten)]
    client: ClientArgs,
}

pub(crate) async fn run(args: LockArgs) -> Result<ExitCode> {
    if let Some(token) = args.free {
        let client = args.client.connect()?;
        let freed = client.release_lock(args.name.clone(), token).await;
        let freed = freed.map_err(|failed| unanswered(&failed))?;
        return Ok(ExitCode::from(u8::from(!freed)));
    }
    let Some((program, arguments)) = args.command.split_first() else {
        return show(&args.client.connect()?, &args.name).await;
    };
    if !is_there(program) {
        note!("error: {} is not found", Path::new(program).display());
        return Ok(ExitCode::from(NOT_FOUND));
    }
    let mut command = Command::new(program);
    command.args(arguments);
    match hold(&args, command).await {
        Ok(code) => Ok(ExitCode::from(code)),
        Err(error) => {
            error::print(&error);
            Ok(ExitCode::from(TROUBLE))
        }
    }
}

/// Prints the lock's holder.
async fn show(client: &Client, name: &str) -> Result<ExitCode> {
    let found = client.inspect_lock(name.to_owned()).await;
    let Some(lock) = found.map_err(|failed| unanswered(&failed))? else {
        say!("free");
        return Ok(ExitCode::from(1));
    };
    say!(
        "held by {} under token {}, for {} ms unless it is renewed; {} waiting",
        lock.owner.escape_ascii(),
        lock.token,
        lock.left_ms,
        lock.waiting
    );
    Ok(ExitCode::SUCCESS)
}

/// Whether a program exists, so that a misspelt name is reported before the wait for the lock.
fn is_there(program: &OsStr) -> bool {
    if program.as_encoded_bytes().contains(&b'/') {
        return Path::new(program).exists();
    }
    // Without the variable, the system searches a default path.
    let path = env::var_os("PATH");
    path.is_none_or(|path| env::split_paths(&path).any(|dir| dir.join(program).exists()))
}

/// Acquires the lock, runs the command, and releases the lock.
async fn hold(args: &LockArgs, mut command: Command) -> Result<u8> {
    let client = &args.client.connect()?;
    args.client.export(command.as_std_mut())?;
    let mut signals = Signals::new()?;
    let owner = Bytes::from(owner());
    let options = LockOptions { ttl: args.ttl.0, wait: args.wait.0, owner: Some(owner.clone()) };
    let taken = tokio::select! {
        taken = client.lock(args.name.clone(), &options) => taken,
        signal = signals.next() => {
            let left = client.leave_lock(args.name.clone(), owner.clone());
            // If this fails, the queue entry expires anyway.
            drop(timeout(GRACE_PERIOD, left).await);
            return Ok(code_of_signal(signal.as_raw()));
        }
        never = tell_who_holds(client, &args.name) => match never {},
    };
    let Some(lock) = taken.map_err(|failed| unanswered(&failed))? else {
        note!("the lock {:?} was not acquired within {}", args.name, args.wait);
        return Ok(LATE);
    };
    // A terminal sends Ctrl-C to its whole foreground process group, and only that group may read
    // from it, as a password prompt does whatever the standard input is. Elsewhere the command gets
    // its own process group, so that signals reach all its processes.
    let group = if io::stdin().is_terminal() || is_in_foreground() {
        Group::Shared
    } else {
        command.process_group(0);
        Group::Own
    };
    let fence = Fence { lock: args.name.clone(), token: lock.token() };
    command.env("KONTIKI_LOCK_TOKEN", lock.token().to_string()).env(FENCE, fence.to_string());
    let child = match command.spawn() {
        Ok(child) => child,
        Err(error) => {
            free(lock).await;
            note!("error: cannot run the command: {error}");
            let is_missing = error.kind() == io::ErrorKind::NotFound;
            return Ok(if is_missing { NOT_FOUND } else { NOT_RUN });
        }
    };
    supervise(Running { child, group }, lock, signals, args).await
}

/// Holds the lock until the command has ended, and ends the command if the lock is lost.
async fn supervise(
    mut running: Running,
    mut lock: Lock,
    mut signals: Signals,
    args: &LockArgs,
) -> Result<u8> {
    let (grace, mut signalled) = (args.grace.0, None::<(Instant, Vec<Pid>)>);
    loop {
        tokio::select! {
            ended = running.child.wait() => {
                // A shell exits before its children. Older ids may have been reused.
                if let Some((_, ids)) = signalled.filter(|(at, _)| at.elapsed() < grace) {
                    running.wait_for_all(ids, grace).await?;
                }
                let is_certain = lock.is_certain();
                free(lock).await;
                if !is_certain {
                    let name = &args.name;
                    note!("error: the lock {name:?} is lost, perhaps before the command ended");
                    return Ok(TROUBLE);
                }
                return Ok(code_of(ended.context("cannot get the command's exit status")?));
            }
            signal = signals.next() => signalled = Some((Instant::now(), running.pass_on(signal))),
            why = lock.lost() => {
                // Printing can block, and the command must not outlive its lock.
                let ended = running.wait_for_all(running.pass_on(Signal::TERM), grace).await;
                note!("error: the lock {:?} is lost: {why}; the command was terminated", args.name);
                ended?;
                return Ok(TROUBLE);
            }
        }
    }
}

/// Whether this process belongs to the foreground process group of a terminal.
fn is_in_foreground() -> bool {
    fs::File::open("/dev/tty").is_ok_and(|terminal| tcgetpgrp(terminal) == Ok(getpgrp()))
}

/// Releases the lock. If that fails, it expires after its TTL.
async fn free(lock: Lock) {
    if let Err(failed) = lock.release().await {
        note!("the lock was not released, and is held until it expires: {failed}");
    }
}

/// Prints the lock's holder once, on a terminal. Never returns.
async fn tell_who_holds(client: &Client, name: &str) -> std::convert::Infallible {
    sleep(SILENCE).await;
    if io::stderr().is_terminal()
        && let Ok(Some(lock)) = client.inspect_lock(name.to_owned()).await
    {
        let (owner, before) = (lock.owner.escape_ascii(), lock.waiting);
        note!("Waiting for {name:?}, held by {owner}; {before} waiting. Ctrl-C cancels.");
    }
    std::future::pending().await
}

/// The command's process group.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum Group {
    /// Shared with this process.
    Shared,
    Own,
}

#[derive(Debug)]
struct Running {
    child: Child,
    group: Group,
}

impl Running {
    /// `None` once the command has exited.
    fn id(&self) -> Option<Pid> {
        Pid::from_raw(i32::try_from(self.child.id()?).ok()?)
    }

    /// Signals processes, or process groups if the command has its own.
    fn signal(&self, ids: &[Pid], signal: Signal) {
        for &id in ids {
            // An error means that it has already exited.
            let _ended = match self.group {
                Group::Shared => kill_process(id, signal),
                Group::Own => kill_process_group(id, signal),
            };
        }
    }

    /// The ids that reach the command and the processes that it has started.
    fn ids(&self) -> Vec<Pid> {
        let mut ids = Vec::from_iter(self.id());
        if self.group == Group::Shared {
            add_descendants(&mut ids);
        }
        ids
    }

    /// Forwards a signal to the command and its processes. Returns their ids.
    fn pass_on(&self, signal: Signal) -> Vec<Pid> {
        let ids = self.ids();
        // Otherwise the terminal has probably sent them the signal too.
        if self.group == Group::Own || signal != Signal::INT || !is_in_foreground() {
            self.signal(&ids, signal);
        }
        // A stopped process handles a signal only after it is resumed.
        self.signal(&ids, Signal::CONT);
        ids
    }

    /// Waits for the command and for signalled processes, and kills them after `grace`.
    async fn wait_for_all(&mut self, mut ids: Vec<Pid>, grace: Duration) -> Result<()> {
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
            self.signal(&ids, Signal::KILL);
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

/// A unique, human-readable id of this process.
fn owner() -> String {
    let host = rustix::system::uname();
    let host = host.nodename().to_string_lossy();
    let mut drawn = [0; 4];
    // If this fails, the process id is still unique among running processes.
    let _filled = rustix::rand::getrandom(&mut drawn, rustix::rand::GetRandomFlags::empty());
    let drawn = u32::from_le_bytes(drawn);
    let host: String = host.chars().take(64).collect();
    format!("{host}:{}:{drawn:08x}", std::process::id())
}

fn code_of(status: ExitStatus) -> u8 {
    match (status.code(), status.signal()) {
        (Some(code), _) => u8::try_from(code).unwrap_or(TROUBLE),
        (None, Some(signal)) => code_of_signal(signal),
        (None, None) => TROUBLE,
    }
}

fn code_of_signal(signal: i32) -> u8 {
    u8::try_from(SIGNALLED + signal).unwrap_or(TROUBLE)
}
