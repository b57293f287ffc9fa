//! `CLIENT TRACKING NOLOOP` for commits that have the writes of one client only.

use std::collections::BTreeMap;

use bytes::Bytes;
use kv_core::overlay::{Commit, Overlay};
use kv_node::api::Database;

use super::job::{Job, Work};

/// The clients of a round that use `NOLOOP`, by unit.
pub(super) struct NoLoop<'a> {
    database: &'a Database,
    overlay: &'a Overlay,
    clients: BTreeMap<usize, u64>,
}

/// A commit whose invalidations are withheld from its client.
pub(super) struct OwnCommit<'a> {
    database: &'a Database,
    client: u64,
    keys: Vec<Bytes>,
}

impl<'a> NoLoop<'a> {
    pub(super) fn new<T>(database: &'a Database, overlay: &'a Overlay, ran: &[(Job, T)]) -> Self {
        let mut clients = BTreeMap::new();
        for (unit, (job, _)) in ran.iter().enumerate() {
            if database.broker().has_caches()
                && let Work::Pipeline(caller, ..) | Work::Transaction(caller, ..) = &job.work
                && caller.client.pushes.lock().tracking.as_ref().is_some_and(|it| it.no_loop)
            {
                clients.insert(unit, caller.client.id);
            }
        }
        Self { database, overlay, clients }
    }

    /// Withholds invalidations. Call it before the commit is submitted.
    pub(super) fn begin(
        &self,
        commit: &Commit,
        used_keys: impl FnOnce() -> Vec<Bytes>,
    ) -> Option<OwnCommit<'a>> {
        let [unit] = commit.units[..] else { return None };
        let (client, mut keys) = (*self.clients.get(&unit)?, used_keys());
        // A key that does not change would cancel the invalidation of another client's write.
        keys.retain(|key| {
            let written = self.overlay.written_key(key);
            written.is_some_and(|(kind, existed)| kind.map_or(existed, |it| !it.is_hidden()))
        });
        self.database.broker().begin_commit(client, &keys);
        Some(OwnCommit { database: self.database, client, keys })
    }
}

impl OwnCommit<'_> {
    /// Sends the withheld invalidations that the commit has not caused. Call it before the client
    /// is answered, and so can announce its next write.
    pub(super) fn end(self, has_succeeded: bool) {
        self.database.broker().end_commit(self.client, &self.keys, has_succeeded);
    }
}
