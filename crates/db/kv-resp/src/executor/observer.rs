//! Follows a round's transactions: for early answers, and for `CLIENT TRACKING NOLOOP` in commits
//! that have the writes of one client only.

use std::cell::RefCell;
use std::collections::BTreeMap;

use bytes::Bytes;
use kv_core::overlay::Overlay;
use kv_node::api::Database;
use script_core::Observer;

use super::job::{Attempt, Requests, Work};

pub(super) struct CommitObserver<'a> {
    database: &'a Database,
    overlay: &'a Overlay,
    /// The clients that use `NOLOOP`, by unit.
    clients: BTreeMap<usize, u64>,
    /// The units that have committed, until they are answered early.
    pub(super) committed: RefCell<Vec<usize>>,
}

/// A commit whose invalidations are withheld from its client.
pub(super) struct OwnCommit {
    client: u64,
    keys: Vec<Bytes>,
}

impl<'a> CommitObserver<'a> {
    pub(super) fn new(database: &'a Database, overlay: &'a Overlay, ran: &[Attempt]) -> Self {
        let mut clients = BTreeMap::new();
        for (unit, (job, _)) in ran.iter().enumerate() {
            if database.broker().has_caches()
                && let Work::Requests(Requests { caller, .. }) = &job.work
                && caller.client.pushes.lock().tracking.as_ref().is_some_and(|it| it.no_loop)
            {
                clients.insert(unit, caller.client.id);
            }
        }
        Self { database, overlay, clients, committed: RefCell::default() }
    }
}

impl Observer for CommitObserver<'_> {
    type Pending = OwnCommit;

    /// Withholds invalidations.
    fn begin(&self, units: &[usize], keys: impl FnOnce() -> Vec<Bytes>) -> Option<OwnCommit> {
        let [unit] = units else { return None };
        let (client, mut keys) = (*self.clients.get(unit)?, keys());
        // A key that does not change would cancel the invalidation of another client's write.
        keys.retain(|key| {
            let written = self.overlay.written_key(key);
            written.is_some_and(|(kind, existed)| kind.map_or(existed, |it| !it.is_hidden()))
        });
        self.database.broker().begin_commit(client, &keys);
        Some(OwnCommit { client, keys })
    }

    /// Sends the withheld invalidations that the commit has not caused. The client has not been
    /// answered yet, and so cannot have announced its next write.
    fn end(&self, own: OwnCommit, has_succeeded: bool) {
        self.database.broker().end_commit(own.client, &own.keys, has_succeeded);
    }

    fn committed(&self, units: &[usize]) {
        self.committed.borrow_mut().extend(units);
    }
}
