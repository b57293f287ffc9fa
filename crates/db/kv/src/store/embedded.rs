//! An embedded store: a node without listeners.

use core::time::Duration;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use engine::{EngineError, ReadView};
use kv_core::limits::{KEY_BYTES_MAX, VALUE_BYTES_MAX};
use kv_core::{Batch, Command, Condition, Fence, ListQuery, Put, Reply, ReplyError, Returning};
use parking_lot::Mutex;
use stdx::{Backoff, ByteSize};
use tokio::sync::watch;
use tokio::task::coop::consume_budget;
use tokio::time::{sleep, timeout};
use tonic::Code;

use crate::lock::{Lock, LockOptions};
use crate::store::remote::refused;
use crate::store::{Conflict, Done, Expected, Found, StoreError, Txn, txn};
use kv_node::api::{Freshness, ReadSet};
use kv_node::config::{Cluster, Config, OnFatal};
use kv_node::node::{ExecuteError, Handle, Node, ReadError};

/// The timeout of an operation's retries, and the bounds of their backoff.
const READY_TIMEOUT: Duration = Duration::from_secs(10);
const PAUSE_MIN: Duration = Duration::from_millis(2);
const PAUSE_MAX: Duration = Duration::from_millis(250);

/// Entries per page. A listing blocks writes while it reads one.
const PAGE_ENTRIES: usize = 1_000;

/// A store, whose clones share the node.
#[derive(Clone, Debug)]
pub(crate) struct Embedded {
    node: Arc<Running>,
    /// The lock that must be held for every write, and its token.
    fence: Option<(Bytes, u64)>,
}

/// A running node, and the means to stop it.
#[derive(Debug)]
struct Running {
    /// None once it was closed.
    running: Mutex<Option<(Node, Handle)>>,
    failed: watch::Receiver<Option<Arc<str>>>,
}

impl Embedded {
    pub(super) async fn open(dir: &Path) -> Result<Self, StoreError> {
        let config = Config {
            data_dir: dir.to_path_buf(),
            cluster: Cluster::Embedded,
            // There are no followers to keep log entries for.
            log_segment: ByteSize::mib(16),
            log_keep: ByteSize::mib(1),
            engine_memory: ByteSize::mib(1 << 10).min(Cluster::Embedded.default_engine_memory()),
            // The process belongs to the embedding service, which sees a failure on its next call.
            on_fatal: OnFatal::Stop,
            ..Config::default()
        };
        let config = config.validate().expect("nothing in it comes from outside but the directory");
        let node = Node::start(config).await?;
        let (handle, failed) = (node.handle(), node.failed());
        let running = Running { running: Mutex::new(Some((node, handle.clone()))), failed };
        let store = Self { node: Arc::new(running), fence: None };
        if timeout(READY_TIMEOUT, handle.monitor().wait_ready()).await.is_err() {
            let reason = format!("{} did not become ready in time", dir.display());
            let reason = reason.into();
            return Err(store.failure().unwrap_or(StoreError::Failed { reason }));
        }
        Ok(store)
    }

    pub(super) async fn get(&self, key: &[u8]) -> Result<Option<Found>, StoreError> {
        check(key, &[])?;
        self.read(ReadSet::Key(key), |view| {
            Ok(view.get(key)?.map(|found| match found.meta.kind.is_collection() {
                true => Err(StoreError::Invalid { what: ReplyError::WrongType.to_string().into() }),
                false => Ok(Found {
                    value: Bytes::copy_from_slice(&found.value),
                    version: found.meta.version,
                }),
            }))
        })
        .await?
        .transpose()
    }

    pub(super) async fn put(&self, key: &[u8], value: &[u8]) -> Result<u64, StoreError> {
        check(key, value)?;
        let put = Put { returning: Returning::Version, ..Put::new(key, value) };
        match self.write(&Command::Put(put)).await? {
            Reply::Version(version) => Ok(version),
            other => Err(unexpected(&other)),
        }
    }

    pub(super) async fn put_if(
        &self,
        key: &[u8],
        value: &[u8],
        expected: Expected,
    ) -> Result<Result<u64, Conflict>, StoreError> {
        check(key, value)?;
        let version = match expected {
            Expected::Absent => 0,
            Expected::Version(version) => version,
        };
        let put = Put {
            condition: Condition::IfVersion(version),
            returning: Returning::Version,
            ..Put::new(key, value)
        };
        match self.write(&Command::Put(put)).await? {
            Reply::Version(version) => Ok(Ok(version)),
            Reply::Error(ReplyError::VersionMismatch { current }) => {
                Ok(Err(Conflict::new(current)))
            }
            other => Err(unexpected(&other)),
        }
    }

    pub(super) async fn transact(&self, txn: &Txn) -> Result<Done, StoreError> {
        let mut batch = Batch::new();
        let refused = |status: tonic::Status| {
            let what = status.message().into();
            match status.code() {
                Code::AlreadyExists | Code::Aborted => StoreError::Unknown { what },
                Code::Unavailable | Code::ResourceExhausted => StoreError::Unavailable { what },
                _ => StoreError::Invalid { what },
            }
        };
        let fenced;
        let request = match &self.fence {
            Some((lock, token)) if txn.request.fence.is_none() => {
                fenced = txn.clone().fenced(lock, *token);
                &fenced.request
            }
            _ => &txn.request,
        };
        kv_grpc::txn::encode(request, &mut batch).map_err(refused)?;
        let reply = self.run(batch).await?;
        txn::done(kv_grpc::txn::decode(request, vec![reply]).map_err(refused)?)
    }

    pub(super) async fn lock(
        &self,
        name: Bytes,
        options: &LockOptions,
    ) -> Result<Option<Lock>, StoreError> {
        let taken = Lock::take(Arc::new(self.clone()), name, options).await;
        taken.map_err(|failed| self.failure().unwrap_or_else(|| refused(failed)))
    }

    pub(super) fn fenced(&self, lock: Bytes, token: u64) -> Self {
        Self { node: Arc::clone(&self.node), fence: Some((lock, token)) }
    }

    pub(super) async fn delete(&self, key: &[u8]) -> Result<bool, StoreError> {
        check(key, &[])?;
        match self.write(&Command::Delete { keys: vec![key] }).await? {
            Reply::Integer(removed) => Ok(removed > 0),
            other => Err(unexpected(&other)),
        }
    }

    pub(super) async fn page(
        &self,
        prefix: &[u8],
        after: Option<&[u8]>,
    ) -> Result<(Vec<(Bytes, Found)>, bool), StoreError> {
        let query = ListQuery::new(prefix, after, PAGE_ENTRIES);
        let prepared = self.handle()?.database().prepare_listing(&query).await;
        let _prepared =
            prepared.map_err(|error| StoreError::Failed { reason: error.to_string().into() })?;
        let page = self.read(ReadSet::Prefix(prefix), |view| view.list(&query)).await?;
        let found = page.items.into_iter().map(|item| {
            let found = Found { value: item.value, version: item.meta.version };
            (item.key, found)
        });
        Ok((found.collect(), page.more))
    }

    pub(super) async fn close(&self) -> Result<(), StoreError> {
        let running = self.node.running.lock().take();
        let Some((node, handle)) = running else {
            return Ok(());
        };
        let failure = self.failure();
        handle.admin().shutdown().await;
        drop(node);
        handle.released().await;
        failure.map_or(Ok(()), Err)
    }

    /// A handle to the node, for one call: holding it blocks [`Self::close`].
    pub(crate) fn handle(&self) -> Result<Handle, StoreError> {
        let running = self.node.running.lock();
        let (_, handle) = running.as_ref().ok_or(StoreError::Closed)?;
        Ok(handle.clone())
    }

    /// The node's fatal error, if any.
    fn failure(&self) -> Option<StoreError> {
        let reason = self.node.failed.borrow().clone()?;
        Some(StoreError::Failed { reason })
    }

    async fn write(&self, command: &Command<'_>) -> Result<Reply, StoreError> {
        let mut batch = Batch::new();
        batch.push(command);
        if let Some((name, token)) = &self.fence {
            let (name, token) = (&**name, *token);
            let checked = kv_core::types::locks::check_name(name);
            checked.map_err(|what| StoreError::Invalid { what: what.into() })?;
            let mut fenced = Batch::new();
            fenced.push_fenced(Fence { name, token }, &batch);
            batch = fenced;
        }
        self.run(batch).await
    }

    /// Runs a batch of one command.
    async fn run(&self, batch: Batch) -> Result<Reply, StoreError> {
        let handle = self.handle()?;
        let mut backoff = Backoff::new(PAUSE_MIN, PAUSE_MAX);
        let mut waited = Duration::ZERO;
        loop {
            let error = match handle.database().execute(batch.clone()).await {
                Ok(replies) => {
                    let reply = replies.into_iter().next();
                    return match reply.expect("the node answers each command") {
                        Reply::Error(
                            error @ (ReplyError::Fenced { .. } | ReplyError::UnknownToken),
                        ) => Err(StoreError::Fenced { what: error.to_string().into() }),
                        reply => Ok(reply),
                    };
                }
                Err(error) => error,
            };
            if error != ExecuteError::Overloaded || waited >= READY_TIMEOUT {
                return Err(self.refusal(error));
            }
            waited += backoff.delay();
            sleep(backoff.advance()).await;
        }
    }

    fn refusal(&self, error: ExecuteError) -> StoreError {
        let what = error.to_string().into();
        match error {
            // Includes a node that failed while the write was in flight.
            ExecuteError::Unknown => StoreError::Unknown { what },
            ExecuteError::TooLarge { .. } => StoreError::Invalid { what },
            ExecuteError::ShuttingDown => self.failure().unwrap_or(StoreError::Closed),
            ExecuteError::NoLeader { .. } | ExecuteError::Overloaded | ExecuteError::DiskFull => {
                self.failure().unwrap_or(StoreError::Unavailable { what })
            }
        }
    }

    async fn read<T>(
        &self,
        reads: ReadSet<'_>,
        read: impl FnOnce(&ReadView<'_>) -> Result<T, EngineError>,
    ) -> Result<T, StoreError> {
        // Reads under a lease never wait, so a loop of them would starve the node's own tasks.
        consume_budget().await;
        let handle = self.handle()?;
        let damaged = |error: EngineError| StoreError::Failed { reason: error.to_string().into() };
        let view = handle.database().reads(Freshness::Linearizable).home_view(|| reads);
        let view = view.await.map_err(|error| match error {
            ReadError::ShuttingDown => self.failure().unwrap_or(StoreError::Closed),
            ReadError::NoLeader { .. }
            | ReadError::Overloaded
            | ReadError::Behind
            | ReadError::TooOld { .. }
            | ReadError::TimedOut => {
                let what = error.to_string().into();
                self.failure().unwrap_or(StoreError::Unavailable { what })
            }
        })?;
        read(&view).map_err(damaged)
    }
}

/// Rejects keys and values that the state machine would refuse.
fn check(key: &[u8], value: &[u8]) -> Result<(), StoreError> {
    let what = if key.is_empty() {
        "the key is empty".to_owned()
    } else if key.len() > KEY_BYTES_MAX {
        let bytes = key.len();
        format!("the key of {bytes} bytes exceeds the limit of {KEY_BYTES_MAX}")
    } else if value.len() > VALUE_BYTES_MAX {
        let bytes = value.len();
        format!("the value of {bytes} bytes exceeds the limit of {VALUE_BYTES_MAX}")
    } else {
        return Ok(());
    };
    Err(StoreError::Invalid { what: what.into() })
}

/// The error for a reply that does not match its command.
fn unexpected(reply: &Reply) -> StoreError {
    let reason = match reply {
        Reply::Error(error) => error.to_string(),
        other => format!("unexpected reply {other:?}"),
    };
    StoreError::Failed { reason: reason.into() }
}
