//! `CLIENT TRACKING NOLOOP` for commits that have the writes of one client only.

use kv_core::Reply;
use kv_core::overlay::Commit;
use kv_node::api::Database;

use super::job::{Job, Work};

/// A larger commit invalidates its client's keys, since announcing it holds up all invalidations.
const COMMIT_BYTES_MAX: usize = 1 << 20;

/// The announced commits of a round: the unit and the client of each.
pub(super) struct OwnCommits(Vec<(usize, u64)>);

impl OwnCommits {
    /// Withholds invalidations. Call it before the commits are submitted.
    pub(super) fn begin<T>(database: &Database, commits: &[Commit], ran: &[(Job, T)]) -> Self {
        let mut announced = Vec::new();
        for commit in commits {
            if database.broker().has_caches()
                && let [unit] = commit.units[..]
                && let Work::Pipeline(caller, ..) | Work::Transaction(caller, ..) =
                    &ran[unit].0.work
                && commit.batch.bytes().len() <= COMMIT_BYTES_MAX
                && caller.client.pushes.lock().tracking.as_ref().is_some_and(|it| it.no_loop)
            {
                database.broker().begin_writes(caller.client.id, &commit.batch);
                announced.push((unit, caller.client.id));
            }
        }
        Self(announced)
    }

    /// Sends the withheld invalidations that a commit has not caused. Call it before the client
    /// is answered, and so can announce its next write.
    pub(super) fn end(&self, database: &Database, commit: &Commit, has_succeeded: bool) {
        if let Some((_, client)) = self.0.iter().find(|it| commit.units == [it.0]) {
            let reply = has_succeeded.then_some(Reply::Ok);
            database.broker().end_writes(*client, &commit.batch, reply.as_slice());
        }
    }
}
