//! The connected clients: for `CLIENT LIST`, `CLIENT KILL`, the limit and the shutdown.

use core::sync::atomic::{AtomicBool, AtomicU8, AtomicU16, AtomicU64, AtomicUsize, Ordering};
use core::task::{Poll, Waker};
use core::time::Duration;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};
use std::time::Instant;

use accounts::rules::Asked;
use kv_node::api::accounts::{Caller, Permissions};
use kv_node::api::push::{Kind, Mailbox};
use kv_node::api::visitors::{Connections, Frontend, Registration};
use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::idle::IdleTimer;
use crate::limits;
use crate::pushes::Pushes;

/// The labels that a client sets for itself.
#[derive(Clone, Debug, Default)]
pub(super) struct Labels {
    pub(super) name: Vec<u8>,
    pub(super) library: Vec<u8>,
    pub(super) library_version: Vec<u8>,
}

impl Labels {
    /// Whether the library is known to skip a push that it does not know. Others may take it for
    /// the reply, as redis-py before version 8 can with an old hiredis.
    pub(super) fn ignores_unknown_pushes(&self) -> bool {
        let major = self.library_version.split(|byte| *byte == b'.').next();
        let major = major.and_then(|it| str::from_utf8(it).ok()?.parse::<u32>().ok());
        // Frameworks append their own name, as in `redis-py(django-redis_v7)`.
        self.library.split(|byte| *byte == b'(').next() == Some(b"redis-py") && major >= Some(8)
    }
}

/// A connection's shared state, and the means to close it.
#[derive(Debug)]
pub(super) struct Client {
    pub(super) id: u64,
    _registration: Registration,
    pub(super) peer: SocketAddr,
    pub(super) local: SocketAddr,
    pub(super) since: Instant,
    /// On TLS connections: the name that the client sent (SNI), or else one from the certificate.
    pub(super) server_name: OnceLock<Box<str>>,
    pub(super) labels: Mutex<Labels>,
    /// The client's identity, as its connection last saw it.
    pub(super) caller: Mutex<Caller>,
    /// The client is changing users, perhaps its own password.
    pub(super) is_changing: AtomicBool,
    pub(super) resp3: AtomicBool,
    /// See [`Labels::ignores_unknown_pushes`].
    pub(super) accepts_heartbeats: AtomicBool,
    pub(super) no_evict: AtomicBool,
    pub(super) no_touch: AtomicBool,
    /// It has sent `CLIENT CAPA redirect`.
    pub(super) follows_redirects: AtomicBool,
    /// Held while a blocking pop is in flight, whose reply precedes its invalidations.
    pub(super) popping: tokio::sync::Mutex<()>,
    /// `REPLCONF` has announced `capa eof`, and `rdb-only 1`. `SYNC` needs both.
    pub(super) dump_options: [AtomicBool; 2],
    /// Reads may be as stale as the frontend's options allow.
    pub(super) read_only: AtomicBool,
    database: AtomicU8,
    /// The last command, by its index in the table.
    pub(super) last_command: AtomicU16,
    /// The time of its last input, in milliseconds after `since`.
    pub(super) last_request_ms: AtomicU64,
    pub(super) idle_timer: IdleTimer,
    /// The start of its blocking command, and that command's timeout.
    pub(super) blocked: Mutex<Option<(Instant, Option<Duration>)>>,
    pub(super) pushes: Mutex<Pushes>,
    /// Absent until the client can be sent a notice.
    pub(super) mailbox: OnceLock<Arc<Mailbox>>,
    stopped: AtomicBool,
    waker: Mutex<Option<Waker>>,
}

impl Client {
    /// The selected database.
    #[inline]
    pub(crate) fn database(&self) -> u8 {
        self.database.load(Ordering::Relaxed)
    }

    pub(crate) fn select(&self, database: u8) {
        self.database.store(database, Ordering::Relaxed);
    }

    /// The time since its last input.
    pub(super) fn idle_time(&self) -> Duration {
        let last_request = Duration::from_millis(self.last_request_ms.load(Ordering::Relaxed));
        self.since.elapsed().saturating_sub(last_request)
    }

    /// Ready once the connection was asked to close; until then `waker` is registered.
    #[inline]
    pub(super) fn poll_stopped(&self, waker: &Waker) -> Poll<()> {
        let mut slot = self.waker.lock();
        if self.stopped.load(Ordering::Acquire) {
            return Poll::Ready(());
        }
        match &*slot {
            Some(known) if known.will_wake(waker) => {}
            _ => *slot = Some(waker.clone()),
        }
        Poll::Pending
    }

    /// Closes the connection when it next waits for the client.
    pub(super) fn stop(&self) {
        let waker = {
            let slot = self.waker.lock();
            self.stopped.store(true, Ordering::Release);
            slot.clone()
        };
        if let Some(waker) = waker {
            waker.wake();
        }
    }

    /// The client's mailbox, which is created if it has none.
    pub(super) fn open_mailbox(self: &Arc<Self>) -> Arc<Mailbox> {
        if let Some(mailbox) = self.mailbox.get() {
            return Arc::clone(mailbox);
        }
        let client = Arc::downgrade(self);
        let disconnect = move || {
            if let Some(client) = client.upgrade() {
                tracing::warn!(
                    "closing Redis client {} at {}: more than 32 MiB or 262,144 messages wait for it",
                    client.id,
                    client.peer
                );
                client.stop();
            }
        };
        let create = || Mailbox::new(limits::MAILBOX, disconnect);
        let mailbox = Arc::clone(self.mailbox.get_or_init(create));
        // The target of a `REDIRECT` may be idle, and must start to wait for its mailbox.
        self.waker.lock().iter().for_each(Waker::wake_by_ref);
        mailbox
    }

    /// Whether the user may no longer have one of the client's subscriptions, monitor, or track.
    fn has_lost_a_push(&self, permissions: &Permissions) -> bool {
        let mut caller = self.caller.lock().clone();
        permissions.refresh(&mut caller);
        let (Some(known), pushes) = (caller.who(), self.pushes.lock()) else {
            return false;
        };
        let may_run = |name: &str, first_argument| {
            let command = permissions.catalogue.find(name.as_bytes()).flatten();
            command.is_some_and(|command| {
                let asked = Asked { first_argument, ..Asked::command(command) };
                known.user.check(&asked).is_ok()
            })
        };
        let mut kinds = Kind::ALL.into_iter().zip(&pushes.subscriptions);
        pushes.is_monitor && !may_run("monitor", None)
            || pushes.tracking.is_some() && !may_run("client|tracking", Some(&b"on"[..]))
            || kinds.any(|(kind, names)| {
                names.keys().any(|name| !known.user.may_hear(name, kind == Kind::Pattern))
            })
    }

    /// The name of the client's user.
    pub(super) fn user_name(&self) -> Option<Vec<u8>> {
        self.caller.lock().who().map(|known| known.name.to_vec())
    }

    /// The host by which the client reaches this node: the TLS server name, or else the local
    /// address.
    pub(super) fn host(&self) -> String {
        let name = self.server_name.get();
        name.map_or_else(|| self.local.ip().to_canonical().to_string(), ToString::to_string)
    }

    pub(super) fn is_stopped(&self) -> bool {
        self.stopped.load(Ordering::Acquire)
    }
}

/// All connected clients.
#[derive(Debug)]
pub(super) struct Clients {
    limit: AtomicUsize,
    connections: Connections,
    refused: AtomicU64,
    connected: Mutex<BTreeMap<u64, Arc<Client>>>,
    /// No more clients are accepted.
    closed: AtomicBool,
    /// Notified when the last one leaves.
    empty: Notify,
}

impl Clients {
    pub(super) fn new(limit: usize, connections: Connections) -> Self {
        Self {
            limit: AtomicUsize::new(limit),
            connections,
            refused: AtomicU64::new(0),
            connected: Mutex::default(),
            closed: AtomicBool::new(false),
            empty: Notify::new(),
        }
    }

    /// Registers a client; `None` if there are too many.
    pub(super) fn enter(
        &self,
        peer: SocketAddr,
        local: SocketAddr,
        read_only: bool,
        caller: Caller,
    ) -> Option<Arc<Client>> {
        let mut connected = self.connected.lock();
        if self.closed.load(Ordering::Relaxed)
            || connected.len() >= self.limit.load(Ordering::Relaxed)
        {
            self.refused.fetch_add(1, Ordering::Relaxed);
            return None;
        }
        let registration = self.connections.enter(Frontend::Redis, Some(peer), Some(local));
        let client = Arc::new(Client {
            id: registration.id,
            _registration: registration,
            peer,
            local,
            since: Instant::now(),
            server_name: OnceLock::new(),
            labels: Mutex::default(),
            caller: Mutex::new(caller),
            is_changing: AtomicBool::new(false),
            resp3: AtomicBool::new(false),
            no_evict: AtomicBool::new(false),
            no_touch: AtomicBool::new(false),
            follows_redirects: AtomicBool::new(false),
            accepts_heartbeats: AtomicBool::new(false),
            popping: tokio::sync::Mutex::new(()),
            dump_options: Default::default(),
            database: AtomicU8::new(0),
            read_only: AtomicBool::new(read_only),
            last_command: AtomicU16::new(u16::MAX),
            last_request_ms: AtomicU64::new(0),
            idle_timer: IdleTimer::default(),
            blocked: Mutex::default(),
            pushes: Mutex::default(),
            mailbox: OnceLock::new(),
            stopped: AtomicBool::new(false),
            waker: Mutex::new(None),
        });
        connected.insert(client.id, Arc::clone(&client));
        Some(client)
    }

    /// Unregisters a client.
    pub(super) fn leave(&self, id: u64) {
        let mut connected = self.connected.lock();
        connected.remove(&id);
        if connected.is_empty() {
            self.empty.notify_waiters();
        }
    }

    /// All clients, the oldest first.
    pub(super) fn list(&self) -> Vec<Arc<Client>> {
        self.connected.lock().values().map(Arc::clone).collect()
    }

    pub(super) fn get(&self, id: u64) -> Option<Arc<Client>> {
        self.connected.lock().get(&id).cloned()
    }

    pub(super) fn len(&self) -> usize {
        self.connected.lock().len()
    }

    pub(super) fn refused(&self) -> u64 {
        self.refused.load(Ordering::Relaxed)
    }

    pub(super) fn limit(&self) -> usize {
        self.limit.load(Ordering::Relaxed)
    }

    pub(super) fn set_limit(&self, limit: usize) {
        self.limit.store(limit, Ordering::Relaxed);
    }

    /// Accepts no more clients.
    pub(super) fn close(&self) {
        let connected = self.connected.lock();
        self.closed.store(true, Ordering::Relaxed);
        drop(connected);
    }

    /// Returns true if no more clients are accepted.
    pub(super) fn is_closed(&self) -> bool {
        self.closed.load(Ordering::Relaxed)
    }

    /// Disconnects clients whose user was deleted, has another password, or has lost the permission
    /// for something that is pushed to them.
    pub(super) fn expel(&self, permissions: &Permissions) {
        for client in self.list() {
            let is_gone = || {
                let mut caller = client.caller.lock().clone();
                caller.who().is_some() && !permissions.refresh(&mut caller)
            };
            // Once more, because it may have finished changing its own password in between.
            if is_gone() && !client.is_changing.load(Ordering::Acquire) && is_gone()
                || client.has_lost_a_push(permissions)
            {
                client.stop();
            }
        }
    }

    /// Asks all connections to close, and waits until they have.
    pub(super) async fn stop_all(&self) {
        loop {
            let empty = self.empty.notified();
            let clients = self.list();
            if clients.is_empty() {
                return;
            }
            for client in clients {
                client.stop();
            }
            empty.await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Labels;

    #[test]
    fn only_redis_py_from_version_8_is_known_to_ignore_pushes() {
        for (library, version, expected) in [
            ("redis-py", "8.2.1", true),
            ("redis-py(django-redis_v7)", "10.0.0", true),
            ("redis-py", "7.1.0", false),
            ("redis-py", "", false),
            ("redis-pyx", "8.0.0", false),
            ("redis-rb", "8.0.0", false),
        ] {
            let (library, library_version) = (library.into(), version.into());
            let labels = Labels { library, library_version, ..Labels::default() };
            assert_eq!(labels.ignores_unknown_pushes(), expected, "{labels:?}");
        }
    }
}
