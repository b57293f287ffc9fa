//! The pool's server: one task that drives the state machine.

use std::collections::BTreeMap;
use std::future::{Future, ready};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Instant as Clock;

use bytes::Bytes;
use kv::store::{Store, StoreError};
use lsp::{ConnId, Version, WriteError};
use miner_core::{
    Action, CheckId, Claim, ClientId, Message, Pool, RangeId, RequestExtension, Submission,
    WorkerId,
};
use miner_kernels::{Best, Kernel, Problem};
use stdx::Instant;
use thiserror::Error;
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tracing::{debug, info, warn};

use crate::monitoring::{Pages, SCRAPES_MAX, Scrape, metrics};
use crate::saver::Saver;
use crate::{PAYLOAD_BYTES_MAX, request_bytes};

/// A pool server's configuration.
#[derive(Debug)]
pub struct ServerConfig {
    /// The listen address.
    pub listen: SocketAddr,
    /// The transport's configuration.
    pub lsp: lsp::Config,
    /// The scheduler's configuration.
    pub pool: miner_core::Config,
    /// The store in which jobs with a key survive a restart; `None` persists nothing.
    pub store: Option<Store>,
    /// The kernel that verifies results; by default the fastest.
    pub kernel: Option<Kernel>,
    /// A random seed, which selects the results to verify.
    pub seed: u64,
}

/// An error from starting or running a server.
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum ServeError {
    /// The address cannot be bound.
    #[error("cannot listen")]
    Bind(#[from] lsp::BindError),
    /// The pool's configuration is invalid.
    #[error("invalid pool configuration")]
    Config(#[from] miner_core::ConfigError),
    /// The store can't be read, or closed.
    #[error("the job store failed")]
    Store(#[from] StoreError),
    /// The last records of some jobs could not be written; the store has older ones.
    #[error("cannot save the latest progress of {0} jobs: some of their work will be repeated")]
    NotSaved(usize),
    /// The socket failed.
    #[error("the socket failed")]
    Socket(#[from] lsp::ServerClosed),
}

/// The role of a connection's peer.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum Role {
    Worker,
    Client,
}

/// A miner pool's server.
#[derive(Debug)]
pub struct Server {
    lsp: lsp::Server,
    pool: Pool,
    roles: BTreeMap<ConnId, Role>,
    saver: Saver,
    checks: JoinSet<(CheckId, Option<Best>)>,
    kernel: Kernel,
    start: Clock,
    scrapes: (mpsc::Sender<Scrape>, mpsc::Receiver<Scrape>),
}

impl Server {
    /// Binds the socket and resumes the jobs in the store.
    ///
    /// # Errors
    ///
    /// [`ServeError`] if the configuration is invalid, or the socket or the store fails.
    pub async fn bind(config: ServerConfig) -> Result<Self, ServeError> {
        let pool_config = config.pool.validate()?;
        let mut pool = Pool::new(pool_config, config.seed);
        let saver = Saver::new(config.store);
        saver.load(Instant::EPOCH, &mut pool).await?;
        Ok(Self {
            lsp: lsp::Server::bind(config.listen, config.lsp).await?,
            pool,
            roles: BTreeMap::new(),
            saver,
            checks: JoinSet::new(),
            kernel: config.kernel.unwrap_or_else(|| Kernel::fastest(Problem::Cmu)),
            start: Clock::now(),
            scrapes: mpsc::channel(SCRAPES_MAX),
        })
    }

    /// The listen address.
    #[must_use]
    pub fn local_addr(&self) -> SocketAddr {
        self.lsp.local_addr()
    }

    /// Its metrics and readiness, for a [`monitor::Port`].
    #[must_use]
    pub fn monitor(&self) -> Arc<dyn monitor::Service> {
        Arc::new(Pages(self.scrapes.0.clone()))
    }

    /// Serves until `shutdown` completes, then saves what is not saved yet.
    ///
    /// # Errors
    ///
    /// [`ServeError`] if the socket or, at the end, the store fails.
    ///
    /// # Panics
    ///
    /// When a kernel panicked, which is our own bug: its claim would stay unchecked.
    pub async fn run(mut self, shutdown: impl Future<Output = ()>) -> Result<(), ServeError> {
        tokio::pin!(shutdown);
        loop {
            self.obey().await;
            let wake = self.pool.poll_timeout().map(|at| self.start + at.since(Instant::EPOCH));
            let sleep = async {
                match wake {
                    Some(wake) => tokio::time::sleep_until(wake.into()).await,
                    None => core::future::pending().await,
                }
            };
            tokio::select! {
                () = &mut shutdown => break,
                incoming = self.lsp.read() => {
                    let (conn, what) = incoming?;
                    match what {
                        Ok(bytes) => self.on_message(conn, &bytes).await,
                        Err(_) => self.on_lost(conn),
                    }
                }
                Some(done) = self.checks.join_next() => {
                    let (check, best) = done.expect("a kernel does not panic");
                    let best = best.expect("a check is not empty");
                    self.pool.on_checked(self.now(), check, best);
                }
                Some(scrape) = self.scrapes.1.recv() => {
                    // The client may be gone.
                    drop(scrape.send(metrics(&self.pool)));
                }
                () = self.saver.step() => {}
                () = sleep => self.pool.on_timeout(self.now()),
            }
        }
        drop(self.scrapes);
        info!(counters = ?self.pool.counters(), "stopping");
        // Workers and clients see the connection close; ranges in flight are redone.
        match tokio::time::timeout(crate::GOODBYE, self.lsp.close()).await {
            Ok(Ok(())) => {}
            Ok(Err(error)) => debug!(%error, "some peers were already lost"),
            Err(_) => debug!("not every peer acknowledged the close"),
        }
        match self.saver.close().await? {
            0 => Ok(()),
            given_up => Err(ServeError::NotSaved(given_up)),
        }
    }

    fn now(&self) -> Instant {
        Instant::EPOCH.after(self.start.elapsed())
    }

    async fn on_message(&mut self, conn: ConnId, bytes: &[u8]) {
        let now = self.now();
        let message = match Message::decode(bytes) {
            Ok(message) => message,
            Err(error) => return self.turn_away(conn, error.to_string()).await,
        };
        match (message, self.roles.get(&conn)) {
            (Message::Join { speed, takes }, None) => {
                let worker = WorkerId::new(conn.get());
                match self.pool.on_worker_joined(now, worker, speed, takes) {
                    Ok(()) => {
                        info!(worker = %conn, speed, ?takes, "worker joined");
                        self.roles.insert(conn, Role::Worker);
                    }
                    Err(error) => self.turn_away(conn, error.to_string()).await,
                }
            }
            (Message::Result { best, range }, Some(Role::Worker)) => {
                let (range, minima) = range.unzip();
                let claim = Claim {
                    range: range.map(RangeId::new),
                    best,
                    minima: minima.unwrap_or_default(),
                };
                self.pool.on_result(now, WorkerId::new(conn.get()), &claim);
            }
            (Message::Request { data, lower, upper, extension }, None | Some(Role::Client)) => {
                let taken = self.on_request(conn, data, (lower, upper), extension);
                if let Err(why) = taken {
                    self.turn_away(conn, why).await;
                }
            }
            (message, role) => {
                debug!(?message, "unexpected message");
                let who = match role {
                    None => "a peer that has not joined",
                    Some(Role::Worker) => "a worker",
                    Some(Role::Client) => "a client",
                };
                let why = format!("unexpected message from {who}");
                self.turn_away(conn, why).await;
            }
        }
    }

    /// Submits a job, or refuses it with a reason.
    fn on_request(
        &mut self,
        conn: ConnId,
        message: String,
        (lower, upper): (u64, u64),
        extension: RequestExtension,
    ) -> Result<(), String> {
        let (key, progress, problem) = match extension {
            RequestExtension::Client { key, progress, problem } => (key, progress, problem),
            RequestExtension::None | RequestExtension::Worker { .. } => Default::default(),
        };
        if let Some(over) = request_bytes(problem, &message).checked_sub(PAYLOAD_BYTES_MAX)
            && over > 0
        {
            return Err(format!("the message is {over} bytes too long for workers"));
        }
        info!(client = %conn, ?problem, lower, upper, key, "job submitted");
        let client = ClientId::new(conn.get());
        let submission = Submission { problem, message, lower, upper, key, progress };
        let taken = self.pool.submit(self.now(), client, submission);
        taken.map_err(|error| error.to_string())?;
        self.roles.insert(conn, Role::Client);
        Ok(())
    }

    /// Disconnects a peer that violated the protocol or made an unacceptable request.
    async fn turn_away(&mut self, conn: ConnId, why: String) {
        warn!(connection = %conn, why, "connection rejected");
        self.refuse(conn, why).await;
        self.on_lost(conn);
    }

    /// Closes a connection, after sending a Kontiki peer the reason. Queued messages are still
    /// delivered.
    async fn refuse(&self, conn: ConnId, why: String) {
        let version = self.lsp.stats(conn).and_then(|stats| stats.version);
        if version == Some(Version::V2) {
            let refused = Message::Refused { why }.encode();
            if self.try_write(conn, refused).await.is_none() {
                debug!(connection = %conn, "send queue is full: rejection not sent");
            }
        }
        self.close(conn);
    }

    fn close(&self, conn: ConnId) {
        if let Err(error) = self.lsp.close_conn(conn) {
            debug!(connection = %conn, %error, "closed already");
        }
    }

    fn on_lost(&mut self, conn: ConnId) {
        let now = self.now();
        match self.roles.remove(&conn) {
            Some(Role::Worker) => {
                info!(worker = %conn, "worker lost");
                self.pool.on_worker_lost(now, WorkerId::new(conn.get()));
            }
            Some(Role::Client) => {
                info!(client = %conn, "client lost");
                self.pool.on_client_lost(now, ClientId::new(conn.get()));
            }
            None => {}
        }
    }

    /// Performs the pool's actions.
    async fn obey(&mut self) {
        while let Some(action) = self.pool.poll_action() {
            match action {
                Action::Assign { worker, range, extended, problem, message, nonces } => {
                    let ends = (nonces.first(), nonces.last());
                    let range = range.get();
                    let extension = if extended {
                        RequestExtension::Worker { range, problem }
                    } else {
                        RequestExtension::None
                    };
                    let request = request(&message, ends, extension);
                    self.send(ConnId::new(worker.get()), request).await;
                }
                Action::Cancel { worker, range } => {
                    let range = range.get();
                    let cancel = Message::Cancel { range }.encode();
                    self.send(ConnId::new(worker.get()), cancel).await;
                }
                Action::Drop { worker, reason } => {
                    warn!(%worker, %reason, "worker dropped");
                    let conn = ConnId::new(worker.get());
                    self.roles.remove(&conn);
                    self.refuse(conn, reason.to_string()).await;
                }
                Action::Answer { client, best } => {
                    info!(%client, ?best, "job answered");
                    let result = Message::Result { best, range: None };
                    self.send(ConnId::new(client.get()), result.encode()).await;
                }
                Action::Progress { client, done, total } => {
                    let small = |count| u64::try_from(count).unwrap_or(u64::MAX);
                    let (done, total) = (small(done), small(total));
                    let progress = Message::Progress { done, total }.encode();
                    self.send(ConnId::new(client.get()), progress).await;
                }
                Action::Check { check, puzzle, nonces } => {
                    let kernel = self.kernel;
                    let all = nonces.first()..=nonces.last();
                    self.checks.spawn_blocking(move || (check, puzzle.minimum(kernel, all)));
                }
                Action::Save(record) => self.saver.save(&record),
                Action::Forget { key } => self.saver.forget(&key),
            }
        }
    }

    /// Sends a message, or disconnects a peer whose send queue is full, so that it cannot block
    /// others.
    async fn send(&mut self, conn: ConnId, bytes: Vec<u8>) {
        match self.try_write(conn, bytes).await {
            Some(Ok(())) => {}
            // The endpoint also reports the lost connection.
            Some(Err(error)) => debug!(connection = %conn, %error, "message not sent"),
            None => {
                let why = "its send queue is full".to_owned();
                self.turn_away(conn, why).await;
            }
        }
    }

    /// Queues a message; `None` if that would block.
    async fn try_write(&self, conn: ConnId, bytes: Vec<u8>) -> Option<Result<(), WriteError>> {
        tokio::select! {
            biased;
            sent = self.lsp.write(conn, Bytes::from(bytes)) => Some(sent),
            () = ready(()) => None,
        }
    }
}

fn request(message: &str, (lower, upper): (u64, u64), extension: RequestExtension) -> Vec<u8> {
    let request = Message::Request { data: message.to_owned(), lower, upper, extension };
    request.encode()
}
