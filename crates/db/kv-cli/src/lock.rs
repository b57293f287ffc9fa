//! `kontiki lock`: a command that runs while a lock is held.

mod running;
mod watchdog;

use std::env;
use std::ffi::{OsStr, OsString};
use std::io::{self, IsTerminal as _};
use std::os::unix::process::ExitStatusExt as _;
use std::path::Path;
use std::process::{ExitCode, ExitStatus};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result};
use bytes::Bytes;
use clap::Args;
use cli_base::process::Signals;
use cli_base::{note, say};
use kv::client::Client;
use kv::lock::{Lock, LockOptions};
use rustix::process::{Pid, Signal};
use tokio::process::Command;
use tokio::time::{sleep, timeout};

use self::running::{Group, Running, is_in_foreground};
use self::watchdog::Watchdog;
use crate::client::{ClientArgs, unanswered};
use crate::error;
use crate::fence::{FENCE, Fence};
use crate::span::Span;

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
/// paused or partitioned for that long, the command is terminated. If this process is killed, so is
/// the command.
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
    /// Run as the watchdog of the parent process
    #[arg(long, hide = true)]
    watchdog: bool,
    /// The command and its arguments
    #[arg(trailing_var_arg = true, value_name = "COMMAND")]
    command: Vec<OsString>,
    #[command(flatten)]
    client: ClientArgs,
}

pub(crate) async fn run(args: LockArgs) -> Result<ExitCode> {
    if args.watchdog {
        return watchdog::run().map(|()| ExitCode::SUCCESS);
    }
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
    let mut watchdog = Watchdog::start(&args.name)?;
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
    let running = Running { child, group };
    if let Err(error) = running.id().map_or(Ok(()), |id| watchdog.watch(id)) {
        group.signal(&group.ids(running.id()), Signal::KILL);
        free(lock).await;
        return Err(error).context("the watchdog has failed, so the command was killed");
    }
    supervise(running, lock, signals, args).await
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
