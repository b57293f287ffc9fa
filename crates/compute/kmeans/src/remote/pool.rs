//! A pool of mappers or reducers: starting, calling, failure detection and replacement.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::process::Stdio;
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, PoisonError};
use std::time::Duration;

use listen::{Protocol, Tls, probe};
use tokio::io::{AsyncBufReadExt as _, BufReader};
use tokio::process::{Child, Command};
use tokio::sync::Mutex;
use tonic::{Code, Status};

use crate::job::JobError;
use crate::limits::{ATTEMPTS_MAX, REPLACEMENTS_MAX};
use crate::remote::{Client, Journal, Roster, Setup, connect, proto};

/// The interval of liveness pings to a worker with a task.
const PING_PERIOD: Duration = Duration::from_secs(1);

/// A worker that has not reported its address within this time is killed and replaced.
const START_TIMEOUT: Duration = Duration::from_secs(10);

/// Failed connections to registered workers, beyond one for each, that fail the job.
const UNREACHABLE_MAX: usize = 10;

/// The program and the arguments that start a worker.
#[derive(Clone, Debug)]
pub(crate) struct Launch {
    pub(crate) program: PathBuf,
    pub(crate) arguments: Vec<String>,
    pub(crate) tls: Tls,
}

/// Workers of one kind.
pub(crate) struct Pool {
    role: &'static str,
    slots: Vec<Mutex<Slot>>,
    /// `None`: the workers were started by hand.
    launch: Option<Launch>,
    /// TLS for connections to those workers.
    tls: Option<Tls>,
    /// If set, slot `i` holds the worker in seat `i`, and the scheduler replaces workers.
    roster: Option<Roster>,
    replacements: AtomicU32,
    /// For every task that succeeded: its preferred slot, and the slot and generation of its worker.
    placements: std::sync::Mutex<BTreeSet<(usize, usize, u32)>>,
    lease: Duration,
    journal: Arc<Journal>,
}

/// The slot of one worker.
struct Slot {
    worker: Option<Worker>,
    /// Counts the slot's workers, so that a stale failure does not kill a replacement.
    generation: u32,
    /// For workers that were started by hand.
    address: Option<String>,
    gone: bool,
}

struct Worker {
    client: Client,
    address: String,
    /// Held for its drop: a spawned worker exits when its standard input is closed.
    child: Option<Child>,
}

/// A worker's reply.
pub(crate) enum Reply<T> {
    Success(T),
    /// The worker reported a failure.
    Failure,
}

impl Pool {
    pub(crate) fn new(
        role: &'static str,
        count: usize,
        addresses: &[String],
        setup: &Setup,
        roster: Option<&Roster>,
        journal: Arc<Journal>,
    ) -> Self {
        let by_hand = !addresses.is_empty() && roster.is_none();
        let count = roster.map_or(count, Roster::seats);
        let slot = |address: Option<String>| {
            Mutex::new(Slot { worker: None, generation: 0, address, gone: false })
        };
        Self {
            role,
            slots: if by_hand {
                addresses.iter().cloned().map(Some).map(slot).collect()
            } else {
                (0..count).map(|_| slot(None)).collect()
            },
            launch: (!by_hand).then(|| setup.launch()),
            tls: setup.tls.clone(),
            roster: roster.cloned(),
            replacements: AtomicU32::new(0),
            placements: std::sync::Mutex::default(),
            lease: setup.lease,
            journal,
        }
    }

    /// Starts the worker of every slot.
    pub(crate) async fn start(&self) -> Result<(), JobError> {
        let starts = (0..self.slots.len()).map(|slot| self.worker(slot));
        for started in crate::job::join_all(starts).await {
            started?;
        }
        Ok(())
    }

    /// Runs a task until it succeeds. Also returns the worker's address.
    pub(crate) async fn call<T, F>(
        &self,
        task: &str,
        preferred: usize,
        call: impl Fn(Client) -> F,
    ) -> Result<(T, String), JobError>
    where
        F: Future<Output = Result<Reply<T>, Status>>,
    {
        let mut last = String::new();
        for _ in 0..ATTEMPTS_MAX {
            let (slot, generation, client, address) = self.worker(preferred).await?;
            self.journal.call(format_args!("call {task} on {} {slot} at {address}", self.role));
            let result = tokio::select! {
                result = call(client.clone()) => result,
                status = self.silence(client) => Err(status),
            };
            let status = match result {
                Ok(Reply::Success(reply)) => {
                    self.journal.call(format_args!("  {task}: SUCCESS"));
                    let placements = self.placements.lock();
                    let placement = (preferred, slot, generation);
                    placements.unwrap_or_else(PoisonError::into_inner).insert(placement);
                    return Ok((reply, address));
                }
                Ok(Reply::Failure) => {
                    self.journal.line(format_args!("  {task}: FAILURE"));
                    last = "the worker reported failure".to_owned();
                    continue;
                }
                Err(status) => status,
            };
            if matches!(
                status.code(),
                Code::InvalidArgument
                    | Code::FailedPrecondition
                    | Code::PermissionDenied
                    | Code::Unauthenticated
            ) {
                return Err(JobError::Refused(status.message().to_owned()));
            }
            self.journal.line(format_args!("  {task}: FAILURE ({})", status.message()));
            last = status.message().to_owned();
            tracing::warn!(role = self.role, slot, %address, reason = last, "lost a worker");
            let is_silent = status.code() == Code::DeadlineExceeded;
            self.lose(slot, generation, is_silent).await;
        }
        Err(JobError::Attempts { task: task.to_owned(), attempts: ATTEMPTS_MAX, last })
    }

    /// Whether tasks that prefer the same slot have run on different workers.
    pub(crate) fn has_moved_work(&self) -> bool {
        let placements = self.placements.lock().unwrap_or_else(PoisonError::into_inner);
        placements.iter().zip(placements.iter().skip(1)).any(|(one, next)| one.0 == next.0)
    }

    /// The process ids of the spawned workers.
    pub(crate) async fn processes(&self) -> Vec<u32> {
        let mut ids = Vec::new();
        for slot in &self.slots {
            let slot = slot.lock().await;
            let child = slot.worker.as_ref().and_then(|worker| worker.child.as_ref());
            ids.extend(child.and_then(Child::id));
        }
        ids
    }

    /// The worker of a slot, or of the next one that has any.
    async fn worker(&self, preferred: usize) -> Result<(usize, u32, Client, String), JobError> {
        if let Some(roster) = &self.roster {
            return self.scheduled(roster, preferred).await;
        }
        for offset in 0..self.slots.len() {
            let at = (preferred + offset) % self.slots.len();
            let mut slot = self.slots[at].lock().await;
            if slot.gone {
                continue;
            }
            if slot.worker.is_none() {
                slot.worker = match &self.launch {
                    Some(launch) => Some(self.launch(launch, slot.generation).await?),
                    None => self.reach(&mut slot).await,
                };
                slot.generation += 1;
            }
            if let Some(worker) = &slot.worker {
                let (client, address) = (worker.client.clone(), worker.address.clone());
                return Ok((at, slot.generation, client, address));
            }
        }
        Err(JobError::NobodyLeft(self.role))
    }

    /// The worker in a seat of the roster, or in the next occupied one.
    async fn scheduled(
        &self,
        roster: &Roster,
        preferred: usize,
    ) -> Result<(usize, u32, Client, String), JobError> {
        let mut last = String::new();
        for _ in 0..UNREACHABLE_MAX + self.slots.len() {
            let (at, address) = roster.pick(preferred).await?;
            let mut slot = self.slots[at].lock().await;
            if let Some(worker) = slot.worker.as_ref().filter(|it| it.address == address) {
                return Ok((at, slot.generation, worker.client.clone(), address));
            }
            match connect(&address, self.tls.as_ref()).await {
                Ok(client) => {
                    slot.generation += 1;
                    slot.worker = Some(Worker {
                        client: client.clone(),
                        address: address.clone(),
                        child: None,
                    });
                    return Ok((at, slot.generation, client, address));
                }
                Err(status) => {
                    roster.evict(&address);
                    last = format!("{address}: {}", status.message());
                }
            }
        }
        Err(JobError::Refused(format!(
            "the workers register, but this machine cannot connect to them ({last}): run this \
             command inside the cluster's network"
        )))
    }

    /// Starts a worker, and another one if it is lost before it is ready.
    async fn launch(&self, launch: &Launch, generation: u32) -> Result<Worker, JobError> {
        let mut replaces = generation > 0;
        loop {
            let replaced = self.replacements.load(Ordering::Relaxed);
            if replaces && replaced >= REPLACEMENTS_MAX {
                return Err(JobError::NobodyLeft(self.role));
            }
            self.replacements.fetch_add(u32::from(replaces), Ordering::Relaxed);
            if let Some(worker) = self.launch_once(launch).await? {
                return Ok(worker);
            }
            tracing::warn!(role = self.role, "a worker was lost before it was ready");
            replaces = true;
        }
    }

    /// Starts a worker; `None` if it exited immediately.
    async fn launch_once(&self, launch: &Launch) -> Result<Option<Worker>, JobError> {
        let mut child = Command::new(&launch.program)
            .args(&launch.arguments)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .kill_on_drop(true)
            .spawn()
            .map_err(JobError::Spawn)?;
        let stdout = child.stdout.take().expect("the output was asked for");
        let mut line = String::new();
        let mut stdout = BufReader::new(stdout);
        let said = tokio::time::timeout(START_TIMEOUT, stdout.read_line(&mut line)).await;
        if let Ok(read) = said {
            read.map_err(JobError::Spawn)?;
        }
        let address = line.trim().rsplit(' ').next().unwrap_or("").to_owned();
        // An unterminated line was truncated when the worker died.
        if !line.ends_with('\n') {
            return Ok(None);
        }
        let Ok(client) = connect(&address, Some(&launch.tls)).await else {
            return Ok(None);
        };
        tracing::debug!(role = self.role, %address, "started a worker");
        Ok(Some(Worker { client, address, child: Some(child) }))
    }

    /// Connects to a worker that was started by hand.
    async fn reach(&self, slot: &mut Slot) -> Option<Worker> {
        let address = slot.address.clone()?;
        // Otherwise the TLS mismatch would show only as a failed RPC.
        if self.tls.is_none() && probe(&address).await == Some(Protocol::Encrypted) {
            tracing::warn!(role = self.role, %address, "a worker speaks TLS only: --tls-dir is missing");
            slot.gone = true;
            return None;
        }
        match connect(&address, self.tls.as_ref()).await {
            Ok(client) => Some(Worker { client, address, child: None }),
            Err(status) => {
                let reason = match self.tls.as_ref().is_some_and(launch::is_automatic)
                    && probe(&address).await == Some(Protocol::Encrypted)
                {
                    true => {
                        "it speaks TLS only, and not with this system user's certificate: pass --tls-dir"
                    }
                    false => status.message(),
                };
                tracing::warn!(role = self.role, %address, reason, "cannot reach a worker");
                slot.gone = true;
                None
            }
        }
    }

    /// Kills or evicts an unresponsive worker; the next call finds another.
    async fn lose(&self, at: usize, generation: u32, is_silent: bool) {
        let mut slot = self.slots[at].lock().await;
        if slot.generation != generation {
            return;
        }
        // A frozen worker that was started by hand would still accept the next connection.
        slot.gone |= is_silent && self.launch.is_none() && self.roster.is_none();
        if let (Some(roster), Some(worker)) = (&self.roster, &slot.worker) {
            roster.evict(&worker.address);
        }
        if let Some(Worker { child: Some(mut child), .. }) = slot.worker.take() {
            // The worker may have exited already; a hung one must not linger.
            if let Err(error) = child.kill().await {
                tracing::debug!(%error, "the worker had already exited");
            }
        }
    }

    /// Pings a worker, and returns once it has not replied for the duration of its lease.
    async fn silence(&self, mut client: Client) -> Status {
        loop {
            tokio::time::sleep(PING_PERIOD).await;
            let ping = client.ping(proto::PingRequest {});
            match tokio::time::timeout(self.lease, ping).await {
                Ok(Ok(_)) => {}
                Ok(Err(status)) => return status,
                Err(_) => return Status::deadline_exceeded("no heartbeat"),
            }
        }
    }
}
