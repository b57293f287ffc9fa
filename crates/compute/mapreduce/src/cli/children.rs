//! Supervises the coordinator and worker processes of `run`, restarting them when they die.

use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use launch::Fleet;
use listen::Tls;
use tokio::io::{AsyncBufReadExt as _, BufReader};
use tokio::process::{Child, ChildStdin, Command};
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::{sleep, timeout};

use crate::cli::Program;
use crate::cli::serve::READY;
use crate::error::{Context as _, Error};
use crate::limits;

/// A child process that is restarted until it is asked to stop.
#[derive(Debug)]
pub(crate) struct Supervised {
    stop: watch::Sender<bool>,
    task: JoinHandle<()>,
}

impl Supervised {
    /// Asks it to stop, and waits.
    pub(crate) async fn stop(self) {
        self.stop.send_replace(true);
        if let Err(error) = self.task.await {
            tracing::warn!(%error, "a process supervisor failed");
        }
    }

    /// Asks it to stop.
    pub(crate) fn ask_to_stop(&self) {
        self.stop.send_replace(true);
    }

    /// Waits until the supervisor gives up restarting it.
    pub(crate) async fn given_up(&self) {
        self.stop.closed().await;
    }
}

/// A command that runs this executable.
fn command(program: &Program, tls: &Tls, words: &[String]) -> Result<Command, Error> {
    let exe = std::env::current_exe().context("cannot find the running binary")?;
    let mut command = Command::new(exe);
    command
        .args(&program.prefix)
        .args(words)
        .arg("--as-child")
        .arg(tls.dir())
        .args(["--log-level", &program.log_level])
        .stdin(Stdio::piped())
        // Only the parent receives Ctrl-C, so that children have a single shutdown path.
        .process_group(0)
        .kill_on_drop(true);
    // These variables configure a standalone coordinator or worker on the same machine.
    for (name, _) in std::env::vars_os() {
        let prefixes = ["KONTIKI_MR_COORDINATOR_", "KONTIKI_MR_WORKER_"];
        if prefixes.iter().any(|it| name.as_encoded_bytes().starts_with(it.as_bytes())) {
            command.env_remove(name);
        }
    }
    Ok(command)
}

/// Starts a coordinator; returns its address as soon as it listens.
pub(crate) async fn coordinator(
    program: &Program,
    tls: &Tls,
    store: &Path,
    fleet: Option<&Fleet>,
    http_listen: Option<&str>,
) -> Result<(Supervised, String), Error> {
    let words = |listen: &str| -> Vec<String> {
        let store = store.to_string_lossy();
        let words = ["coordinator", "--listen", listen, "--store", &store].map(str::to_owned);
        let tls = fleet.map(|fleet| format!("--tls-dir={}", fleet.tls().dir().display()));
        let http = http_listen.map(|address| format!("--http-listen={address}"));
        words.into_iter().chain(tls).chain(http).collect()
    };
    let listen = fleet.map_or_else(|| "127.0.0.1:0".to_owned(), |fleet| fleet.listen().to_string());
    let mut first = command(program, tls, &words(&listen))?;
    let mut child = first.stdout(Stdio::piped()).spawn().context("cannot start the coordinator")?;
    let output = child.stdout.take().ok_or_else(|| Error::new("no output"))?;
    let mut lines = BufReader::new(output).lines();
    let line = lines.next_line().await.context("cannot read the coordinator's output")?;
    let address = line
        .as_deref()
        .and_then(|line| line.strip_prefix(READY))
        .map(|rest| rest.trim().to_owned())
        .ok_or_else(|| Error::new("the coordinator did not start: see its message above"))?;
    if http_listen.is_some() {
        let line = lines.next_line().await;
        let line = line.context("cannot read the coordinator's output")?;
        note!("{}", line.unwrap_or_default());
    }
    // Restart on the same address, so that workers can reconnect.
    let again = words(&address);
    let (program, tls) = (program.clone(), tls.clone());
    let start = move || {
        let mut command = command(&program, &tls, &again)?;
        command.stdout(Stdio::null());
        command.spawn().context("cannot restart the coordinator")
    };
    let errors_max = limits::COORDINATOR_ERRORS_MAX;
    let supervised = keep("the coordinator".to_owned(), child, errors_max, start);
    Ok((supervised, address))
}

/// Starts a worker.
pub(crate) fn worker(
    program: &Program,
    tls: &Tls,
    number: u32,
    slots: u32,
    coordinator: &str,
    dir: &Path,
    device: Option<String>,
) -> Result<Supervised, Error> {
    let words: Vec<String> = vec![
        "worker".to_owned(),
        "--coordinator".to_owned(),
        coordinator.to_owned(),
        "--slots".to_owned(),
        slots.to_string(),
        "--name".to_owned(),
        format!("worker {number}"),
        "--dir".to_owned(),
        dir.to_string_lossy().into_owned(),
    ];
    let (program, tls) = (program.clone(), tls.clone());
    let start = move || {
        let mut command = command(&program, &tls, &words)?;
        // Otherwise the `kontiki` binary's allocator returns each task's memory to the OS, which
        // zeroes it for the next task: a tenth of a sort's time.
        command.env("MIMALLOC_PURGE_DELAY", "-1");
        command.envs(device.iter().map(|device| ("CUDA_VISIBLE_DEVICES", device)));
        command.spawn().context("cannot start a worker")
    };
    let child = start()?;
    // User code may crash the worker; the job's own failure limits bound that.
    Ok(keep(format!("worker {number}"), child, limits::RESTARTS_MAX, start))
}

fn keep(
    name: String,
    child: Child,
    errors_max: u32,
    start: impl Fn() -> Result<Child, Error> + Send + 'static,
) -> Supervised {
    let (stop, asked) = watch::channel(false);
    let task = tokio::spawn(supervise(name, child, errors_max, start, asked));
    Supervised { stop, task }
}

/// Restarts a process whenever it exits, unless it was asked to stop or has exited with an error
/// `errors_max` times in a row.
async fn supervise(
    name: String,
    mut child: Child,
    errors_max: u32,
    start: impl Fn() -> Result<Child, Error>,
    mut asked: watch::Receiver<bool>,
) {
    let mut errors = 0;
    for restarts in 0..=limits::RESTARTS_MAX {
        let input: Option<ChildStdin> = child.stdin.take();
        let state = asked.clone();
        tokio::select! {
            ended = child.wait() => {
                if *state.borrow() {
                    return;
                }
                // A process killed by a signal has no exit code.
                let by_itself = ended.as_ref().is_ok_and(|status| status.code().is_some());
                errors = if by_itself { errors + 1 } else { 0 };
                if errors >= errors_max {
                    return;
                }
                let how = ended.map_or_else(|e| e.to_string(), |status| status.to_string());
                tracing::info!(name, how, "restarting a process that exited");
            }
            () = stop_requested(&mut asked) => {
                // Closing the child's stdin asks it to shut down.
                drop(input);
                if timeout(Duration::from_secs(2), child.wait()).await.is_err()
                    && let Err(error) = child.kill().await
                {
                    tracing::warn!(name, %error, "cannot kill a process");
                }
                return;
            }
        }
        // Back off linearly: early restarts are quick, but a process that can't start must not
        // spin.
        sleep(Duration::from_millis(u64::from(restarts.min(50)) * 20)).await;
        child = match start() {
            Ok(child) => child,
            Err(error) => {
                tracing::error!(name, "{}", error.line());
                return;
            }
        };
    }
    tracing::error!(name, "the process exited too often; not restarting it");
}

/// Waits for a stop request.
async fn stop_requested(asked: &mut watch::Receiver<bool>) {
    // An error means that the sender was dropped, which also requests shutdown.
    let _request = asked.wait_for(|asked| *asked).await.is_ok();
}

/// Removes one of `run`'s temporary directories.
pub(crate) fn remove(dir: &PathBuf) {
    match std::fs::remove_dir_all(dir) {
        Err(error) if error.kind() != std::io::ErrorKind::NotFound => {
            tracing::warn!(%error, dir = %dir.display(), "cannot remove files");
        }
        _ => {}
    }
}
