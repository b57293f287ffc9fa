//! Delivers messages and invalidations to this node's clients.

use core::sync::atomic::{AtomicBool, Ordering};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use kv_core::database::{SERVICES, split};
use kv_core::glob::Glob;
use kv_core::{Batch, Change, Reply};
use parking_lot::{Mutex, RwLock};
use push_core::{Kind, Message, OwnWrites, Subscriptions, Tracking};
use stdx::{GroupId, Instant, LogIndex};
use tokio::sync::watch;

use crate::push::mailbox::Mailbox;
use crate::push::registry::Registrations;
use crate::replica::push::Notice;

/// Memory of the invalidation table. Beyond it, keys are invalidated although they did not change.
const TRACKING_BYTES_MAX: usize = 64 << 20;

/// A commit's keys are announced this many at a time, because that holds up all invalidations.
const KEYS_PER_LOCK: usize = 1_024;

/// Bytes of channel names that one node contributes to a listing.
const NAMES_BYTES_MAX: usize = 32 << 20;

/// The channel on which a RESP2 connection receives invalidations.
const INVALIDATIONS: &[u8] = b"__redis__:invalidate";

/// The subscriptions and tracked keys of this node's clients, which it knows by their ids.
#[derive(Debug)]
pub struct Broker {
    pub(super) subscriptions: RwLock<Subscriptions<Arc<Mailbox>>>,
    pub(super) registrations: Registrations,
    /// Whether a client may want keyspace events, and whether one has said so since the last
    /// review.
    pub(super) wants_events: watch::Sender<bool>,
    has_new_interest: AtomicBool,
    caches: Mutex<Caches>,
    /// Whether any client tracks keys.
    pub(super) is_tracking: watch::Sender<bool>,
    /// The same without a lock, for every request.
    has_caches: AtomicBool,
}

#[derive(Debug)]
struct Caches {
    table: Tracking,
    /// The mailbox that receives each tracking client's invalidations.
    clients: BTreeMap<u64, Arc<Mailbox>>,
    /// The own mailboxes of the clients that redirect their invalidations.
    redirected: BTreeMap<u64, Arc<Mailbox>>,
    /// The recent writes of clients with `NOLOOP`.
    own_writes: BTreeMap<u64, OwnWrites>,
    /// The prefixes of the clients in broadcast mode.
    prefixes: BTreeMap<u64, Vec<Bytes>>,
}

/// The changed keys of one entry, by client and by the position of its prefix.
type Broadcasts = BTreeMap<(u64, usize), BTreeSet<Bytes>>;

impl Broker {
    pub(super) fn new() -> Self {
        Self {
            subscriptions: RwLock::default(),
            registrations: Registrations::new(),
            wants_events: watch::Sender::new(false),
            has_new_interest: AtomicBool::new(false),
            caches: Mutex::new(Caches {
                table: Tracking::new(TRACKING_BYTES_MAX),
                clients: BTreeMap::new(),
                redirected: BTreeMap::new(),
                own_writes: BTreeMap::new(),
                prefixes: BTreeMap::new(),
            }),
            is_tracking: watch::Sender::new(false),
            has_caches: AtomicBool::new(false),
        }
    }

    /// Subscribes a client. It receives whatever is published after this returns, at any node. In a
    /// cluster of 16 nodes or more, that holds once
    /// [`until_subscribed`](crate::api::Database::until_subscribed) has returned.
    pub fn subscribe(&self, kind: Kind, name: Bytes, client: u64, mailbox: Arc<Mailbox>) {
        let own = name.clone();
        self.subscriptions.write().add(kind, name, client, mailbox);
        self.registrations.changed(kind, &own);
        if kind.may_hear_events(&own) {
            self.want_events();
        }
    }

    /// Ends a subscription.
    pub fn unsubscribe(&self, kind: Kind, name: &[u8], client: u64) {
        let was_last = {
            let mut subscriptions = self.subscriptions.write();
            subscriptions.remove(kind, name, client);
            subscriptions.count(kind, name) == 0
        };
        if was_last {
            self.registrations.changed(kind, name);
        }
    }

    /// Whether some publisher may not find the latest subscriptions yet.
    #[must_use]
    pub fn is_registering(&self) -> bool {
        self.registrations.is_pending()
    }

    /// Lets the feed deliver keyspace events, at least until the review after the next.
    pub(super) fn want_events(&self) {
        self.has_new_interest.store(true, Ordering::Relaxed);
        self.wants_events.send_if_modified(|it| !core::mem::replace(it, true));
    }

    /// Ends that, unless a client has wanted events since the last review.
    pub(super) fn review_interest(&self) {
        self.wants_events.send_if_modified(|wants_events| {
            let subscriptions = self.subscriptions.read();
            let has_ended = *wants_events
                && !self.has_new_interest.swap(false, Ordering::Relaxed)
                && !subscriptions.all().any(|(kind, name, _)| kind.may_hear_events(name));
            has_ended && core::mem::replace(wants_events, false)
        });
    }

    /// The number of deliveries that a message would have at this node.
    #[must_use]
    pub fn receivers(&self, message: &Message) -> u64 {
        self.subscriptions.read().receivers(message).count() as u64
    }

    /// The number of channels or patterns that have a subscriber at this node.
    #[must_use]
    pub fn name_count(&self, kind: Kind) -> usize {
        self.subscriptions.read().names(kind).len()
    }

    /// Queues a message for its receivers, and returns their number.
    pub(super) fn deliver(&self, message: Message, origin: Option<(GroupId, LogIndex)>) -> u64 {
        let (message, subscriptions) = (Arc::new(message), self.subscriptions.read());
        let mut count = 0;
        for (mailbox, pattern) in subscriptions.receivers(&message) {
            mailbox.send(Notice::Message {
                message: Arc::clone(&message),
                pattern: pattern.cloned(),
                origin,
            });
            count += 1;
        }
        count
    }

    /// Disconnects the subscribers from before a peer had to drop a message. The receivers of
    /// invalidations have missed nothing.
    pub(super) fn close_subscribers_since(&self, dropped: Instant) {
        self.close_subscribers(|_, name, it| it.opened <= dropped && name != INVALIDATIONS);
    }

    /// Publishes a message to this node's subscribers only.
    pub fn publish_here(&self, message: Message) {
        self.deliver(message, None);
    }

    /// Disconnects the clients with a subscription that may have missed a message.
    pub(super) fn close_subscribers(&self, has_missed: impl Fn(Kind, &[u8], &Mailbox) -> bool) {
        let subscriptions = self.subscriptions.read();
        let affected = subscriptions.all().filter(|(kind, name, it)| has_missed(*kind, name, it));
        affected.for_each(|(.., mailbox)| mailbox.close());
    }

    /// Flushes the caches of all tracking clients, and disconnects them.
    pub(super) fn close_caches(&self) {
        let mut caches = self.caches.lock();
        caches.invalidate_all();
        caches.clients.values().chain(caches.redirected.values()).for_each(|it| it.close());
    }

    /// Registers the own mailbox of a tracking client that redirects its invalidations, so that it
    /// is disconnected together with their receiver.
    pub fn redirect_from(&self, client: u64, own: Arc<Mailbox>) {
        self.caches.lock().redirected.insert(client, own);
    }

    pub(crate) fn names(&self, kind: Kind, pattern: &[u8]) -> Vec<Bytes> {
        let glob = Glob::for_keys(pattern);
        let (subscriptions, mut bytes) = (self.subscriptions.read(), 0);
        let names = subscriptions.names(kind);
        let matching = names.filter(|name| glob.matches(name));
        let fitting = matching.take_while(|name| {
            bytes += name.len() + size_of::<u32>();
            bytes <= NAMES_BYTES_MAX
        });
        fitting.cloned().collect()
    }

    pub(super) fn counts(&self, kind: Kind, names: &[Bytes]) -> Vec<u64> {
        let subscriptions = self.subscriptions.read();
        let counts = names.iter().map(|name| subscriptions.count(kind, name));
        counts.map(|count| count as u64).collect()
    }

    /// Sends a client's invalidations to a mailbox: those of the keys that it reads, and of all
    /// keys with these prefixes. See [`crate::api::Database::until_following`].
    pub fn start_tracking(&self, client: u64, mailbox: Arc<Mailbox>, prefixes: &[Bytes]) {
        let mut caches = self.caches.lock();
        caches.clients.insert(client, mailbox);
        caches.prefixes.insert(client, prefixes.to_vec());
        for prefix in prefixes {
            caches.table.follow(client, prefix.clone());
        }
        self.is_tracking.send_replace(true);
        self.has_caches.store(true, Ordering::Relaxed);
    }

    /// Ends a client's tracking.
    pub fn stop_tracking(&self, client: u64) {
        let mut caches = self.caches.lock();
        caches.clients.remove(&client);
        caches.redirected.remove(&client);
        caches.own_writes.remove(&client);
        caches.table.unfollow(client);
        caches.prefixes.remove(&client);
        if caches.clients.is_empty() {
            caches.table.clear();
            self.is_tracking.send_replace(false);
            self.has_caches.store(false, Ordering::Relaxed);
        }
    }

    /// Records that a client may cache a key. Call it before the read, or a write could be missed.
    /// As in Redis, a key of the same name in another database also invalidates it.
    pub fn track(&self, client: u64, key: &[u8]) {
        self.caches.lock().track(client, split(key).1);
    }

    /// Tells one client not to cache a key, whose read could not be tracked.
    pub fn invalidate_for(&self, client: u64, key: &[u8]) {
        self.caches.lock().invalidate(split(key).1, &BTreeSet::from([client]));
    }

    /// Withholds a client's invalidations of the keys of its batch, until [`Self::end_writes`].
    pub fn begin_writes(&self, client: u64, batch: &Batch) {
        let mut caches = self.caches.lock();
        caches.own_writes.entry(client).or_default().begin(batch);
    }

    /// Sends the withheld invalidations that the replies do not attribute to the client itself.
    pub fn end_writes(&self, client: u64, batch: &Batch, replies: &[Reply]) {
        self.caches.lock().end_writes(client, |own| own.end(batch, replies));
    }

    /// As [`Self::begin_writes`] for a commit that changes each of these keys, or none.
    pub fn begin_commit(&self, client: u64, keys: &[Bytes]) {
        for keys in keys.chunks(KEYS_PER_LOCK) {
            let mut caches = self.caches.lock();
            let own = caches.own_writes.entry(client).or_default();
            keys.iter().for_each(|key| own.begin_key(key.clone()));
        }
    }

    /// As [`Self::end_writes`] for such a commit.
    pub fn end_commit(&self, client: u64, keys: &[Bytes], has_succeeded: bool) {
        for keys in keys.chunks(KEYS_PER_LOCK) {
            self.caches.lock().end_writes(client, |own| {
                keys.iter().filter(|key| own.end_key(key, has_succeeded.into())).cloned().collect()
            });
        }
    }

    /// The number of tracking clients, and of the keys that they have read.
    #[must_use]
    pub fn tracking_counts(&self) -> (usize, usize) {
        let caches = self.caches.lock();
        (caches.clients.len(), caches.table.key_count())
    }

    /// Whether any client of this node tracks keys.
    #[inline]
    pub fn has_caches(&self) -> bool {
        self.has_caches.load(Ordering::Relaxed)
    }

    /// The most tracked keys, the sum of their readers, and the number of prefixes.
    pub fn tracking_sizes(&self) -> [usize; 3] {
        self.caches.lock().table.sizes()
    }

    /// Sets the most tracked keys, and invalidates those beyond it.
    pub fn limit_tracked_keys(&self, keys_max: usize) {
        let mut caches = self.caches.lock();
        for (evicted, readers) in caches.table.limit_keys(keys_max) {
            caches.invalidate(&evicted, &readers);
        }
    }

    /// Invalidates the keys that an entry changed.
    pub(super) fn invalidate(&self, changes: &[u8]) {
        let mut caches = self.caches.lock();
        if caches.clients.is_empty() {
            return;
        }
        let mut broadcasts = Broadcasts::new();
        for change in Change::all(changes) {
            if let Some(key) = change.key() {
                caches.changed(key, &mut broadcasts);
            } else if change == Change::Cleared {
                caches.invalidate_all();
            }
        }
        for ((client, _), keys) in broadcasts {
            caches.send(client, Notice::InvalidateMany(keys.into_iter().collect()));
        }
    }

    /// Makes all clients drop their caches, because changes may have been missed.
    pub(crate) fn invalidate_all(&self) {
        self.caches.lock().invalidate_all();
    }
}

impl Caches {
    /// Sends a client the invalidations that `end` returns.
    fn end_writes(&mut self, client: u64, end: impl FnOnce(&mut OwnWrites) -> Vec<Bytes>) {
        let Some(mut own) = self.own_writes.remove(&client) else {
            return;
        };
        for key in end(&mut own) {
            self.invalidate(split(&key).1, &BTreeSet::from([client]));
        }
        if !own.is_empty() {
            self.own_writes.insert(client, own);
        }
    }

    fn track(&mut self, client: u64, key: &[u8]) {
        for (evicted, readers) in self.table.read(client, key) {
            self.invalidate(&evicted, &readers);
        }
    }

    fn changed(&mut self, stored_key: &[u8], broadcasts: &mut Broadcasts) {
        let ((database, key), mut spared) = (split(stored_key), Vec::new());
        if database == SERVICES {
            return;
        }
        let mut clients = self.table.changed(key);
        self.own_writes.retain(|client, own| {
            if own.withholds(stored_key, clients.contains(client)) && clients.remove(client) {
                spared.push(*client);
            }
            !own.is_empty()
        });
        let mut copy = None;
        clients.retain(|client| {
            let mut prefixes = self.prefixes.get(client).into_iter().flatten();
            let Some(nth) = prefixes.position(|it| key.starts_with(it)) else { return true };
            let key = copy.get_or_insert_with(|| Bytes::copy_from_slice(stored_key));
            broadcasts.entry((*client, nth)).or_default().insert(key.clone());
            false
        });
        self.invalidate(key, &clients);
        // They still cache the key.
        spared.into_iter().for_each(|it| self.track(it, key));
    }

    fn invalidate(&self, key: &[u8], clients: &BTreeSet<u64>) {
        let mut copy = None;
        for client in clients {
            let key = copy.get_or_insert_with(|| Bytes::copy_from_slice(key));
            self.send(*client, Notice::Invalidate(Some(key.clone())));
        }
    }

    fn send(&self, client: u64, notice: Notice) {
        match (self.clients.get(&client), self.redirected.get(&client)) {
            (Some(target), Some(own)) if target.is_closed() => own.send(Notice::RedirectBroken),
            (Some(target), _) => target.send(notice),
            (None, _) => {}
        }
    }

    fn invalidate_all(&mut self) {
        self.table.clear();
        self.own_writes.clear();
        for client in self.clients.keys() {
            self.send(*client, Notice::Invalidate(None));
        }
    }
}
