//! Supervises the game, so that exactly one instance runs.

use std::io;
use std::os::fd::OwnedFd;
use std::process::ExitStatus;
use std::time::Duration;

use geo::actors::Refusal;
use kv::accounts::PeopleError;
use kv::store::StoreError;
use stdx::error::describe;
use thiserror::Error;
use tokio::net::UnixStream;
use tokio::process::{Child, Command};
use tokio::sync::{oneshot, watch};
use tokio::time::timeout;

use crate::monitoring::Instances;
use crate::relay::{RelayControl, Signals};
use crate::run;
use crate::server::Options;

/// Delay between attempts to start the game.
const PAUSE: Duration = Duration::from_secs(1);

/// An instance that does not exit within this time of a stop request is killed.
const STOP_TIMEOUT: Duration = Duration::from_secs(60);

/// Builds the command for a child that calls [`run()`](crate::run()) with its standard input as the
/// link. An error cancels the restart.
pub type MakeCommand = Box<dyn Fn() -> Result<std::process::Command, String> + Send + Sync>;

/// Where the game runs.
pub enum Home {
    /// In this process.
    Here,
    /// In a child process.
    Program(MakeCommand),
}

impl core::fmt::Debug for Home {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        f.write_str(match self {
            Self::Here => "Here",
            Self::Program(_) => "Program",
        })
    }
}

/// The reason the game does not start.
#[derive(Debug, Error)]
pub enum StartError {
    /// A listener cannot be bound.
    #[error(transparent)]
    Listen(#[from] listen::Error),
    /// The world store cannot be opened.
    #[error("cannot open the world store")]
    World(#[from] geo::StartError),
    /// The world can't be read or saved.
    #[error("cannot use the world store")]
    Read(#[from] Refusal),
    /// The account store cannot be opened.
    #[error("cannot open the account store")]
    Accounts(#[from] StoreError),
    /// The accounts cannot be initialized.
    #[error("cannot open the accounts")]
    People(#[from] PeopleError),
    /// An I/O error.
    #[error("an I/O operation failed")]
    Io(#[from] io::Error),
    /// The game's process has exited, and has printed why.
    #[error("the game process exited: {0}")]
    Ended(ExitStatus),
    /// The in-process game has failed.
    #[error("the game has failed")]
    Failed,
    /// Starting a new instance was refused, for this reason.
    #[error("{0}")]
    Unwanted(String),
}

/// The requests from the server's owner.
#[derive(Debug)]
pub(crate) struct Orders {
    /// Marked as changed by a request to restart, until an instance begins to start. An instance
    /// that is already starting may have read an outdated world file.
    pub(crate) restart: watch::Receiver<()>,
    /// The announcement with which to stop.
    pub(crate) stop: oneshot::Receiver<String>,
}

#[derive(Debug)]
pub(crate) struct Supervisor {
    options: Options,
    home: Home,
    control: RelayControl,
    pub(crate) instances: watch::Sender<Instances>,
}

/// A running instance of the game.
#[derive(Debug)]
pub(crate) enum Run {
    Thread(oneshot::Receiver<Result<(), StartError>>),
    Program(Box<Child>),
}

impl Run {
    /// Waits for it to exit, and returns the reason.
    async fn end(&mut self) -> StartError {
        match self {
            Self::Thread(thread) => match thread.await {
                Ok(Ok(())) | Err(_) => StartError::Failed,
                Ok(Err(error)) => error,
            },
            Self::Program(child) => match child.wait().await {
                Ok(status) => StartError::Ended(status),
                Err(error) => error.into(),
            },
        }
    }

    /// Waits for an instance to exit after a stop request.
    async fn finish(&mut self) {
        if timeout(STOP_TIMEOUT, self.end()).await.is_ok() {
            return;
        }
        tracing::error!("the game did not stop in time");
        if let Self::Program(child) = self
            && let Err(error) = child.kill().await
        {
            tracing::error!("cannot kill the game process: {error}");
        }
    }
}

impl Supervisor {
    pub(crate) fn new(options: Options, home: Home, control: RelayControl) -> Self {
        Self { options, home, control, instances: watch::Sender::default() }
    }

    /// Starts an instance and waits until it is ready. Also returns its address for other regions.
    pub(crate) async fn begin(&self) -> Result<(Run, Signals, String), StartError> {
        let (ours, theirs) = std::os::unix::net::UnixStream::pair()?;
        ours.set_nonblocking(true)?;
        let mut run = match &self.home {
            Home::Here => {
                let (options, (done, end)) = (self.options.clone(), oneshot::channel());
                std::thread::Builder::new().name("game".to_owned()).spawn(move || {
                    // The supervisor may be gone.
                    let _gone = done.send(run_here(options, theirs)).is_err();
                })?;
                Run::Thread(end)
            }
            Home::Program(make) => {
                let command = make().map_err(StartError::Unwanted)?;
                let mut command = Command::from(command);
                let child = command.stdin(OwnedFd::from(theirs)).spawn()?;
                Run::Program(Box::new(child))
            }
        };
        let mut signals = self.control.meet(UnixStream::from_std(ours)?).await;
        match (&mut signals.ready).await {
            Ok(address) => {
                self.instances.send_modify(|it| {
                    it.started += 1;
                    it.is_serving = true;
                });
                Ok((run, signals, address))
            }
            Err(_) => Err(run.end().await),
        }
    }

    /// Retries until an instance starts, or it is told to stop. An attempt is never abandoned: its
    /// instance would outlive the server, and compete with the next one for the data directory.
    async fn begin_again(&self, orders: &mut Orders) -> Option<(Run, Signals)> {
        let mut pause = Duration::ZERO;
        loop {
            if timeout(pause, &mut orders.stop).await.is_ok() {
                return None;
            }
            orders.restart.mark_unchanged();
            match self.begin().await {
                Ok((run, signals, _)) => return Some((run, signals)),
                Err(error) => {
                    let why = describe(&error);
                    tracing::error!("cannot start the game; retrying: {why}");
                }
            }
            pause = PAUSE;
        }
    }

    /// Supervises until it is told to stop.
    pub(crate) async fn keep_running(self, mut run: Run, mut signals: Signals, mut orders: Orders) {
        loop {
            tokio::select! {
                error = run.end() => {
                    tracing::error!("the game failed; restarting: {}", describe(&error));
                    self.instances.send_modify(|it| it.is_serving = false);
                }
                Some(by) = signals.restart.recv() => {
                    if let Err(why) = self.may_restart() {
                        self.control.tell(by, format!("Restart cancelled: {why}.")).await;
                        continue;
                    }
                    self.stop(&mut run, None).await;
                }
                Ok(()) = orders.restart.changed() => {
                    if let Err(why) = self.may_restart() {
                        tracing::error!("restart cancelled: {why}");
                        continue;
                    }
                    self.stop(&mut run, None).await;
                }
                text = &mut orders.stop => {
                    // Otherwise the server was dropped, and the end of the link stops the game.
                    if let Ok(text) = text {
                        self.stop(&mut run, Some(text)).await;
                    }
                    return;
                }
            }
            let Some(begun) = self.begin_again(&mut orders).await else { return };
            (run, signals) = begun;
            tracing::info!("the game has restarted");
        }
    }

    /// Stops an instance, with an optional announcement.
    async fn stop(&self, run: &mut Run, text: Option<String>) {
        self.instances.send_modify(|it| it.is_serving = false);
        self.control.rest(text).await;
        run.finish().await;
    }

    /// Checks that a new instance could start.
    fn may_restart(&self) -> Result<(), String> {
        if self.control.is_paused() {
            return Err("the game is paused, and cannot save its state".to_owned());
        }
        match &self.home {
            Home::Here => Ok(()),
            Home::Program(make) => make().map(drop),
        }
    }
}

/// Runs the game on its own runtime, so that it can shut down cleanly after the caller's is
/// dropped.
fn run_here(options: Options, link: std::os::unix::net::UnixStream) -> Result<(), StartError> {
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build()?;
    let played = runtime.block_on(run(options, link));
    runtime.shutdown_timeout(PAUSE);
    played
}
