//! Holds back the replies to writes until this node's tracking clients have their invalidations.
//!
//! Otherwise a client with a cache could read its old value after its own write.

use std::collections::BTreeSet;

use kv_commands::{Flags, Role, Spec};
use kv_node::api::push::Cluster;
use kv_node::api::{Database, HOME_GROUP};
use resp::Request;
use stdx::GroupId;

/// The groups that a connection's unanswered requests may have changed.
#[derive(Debug, Default)]
pub(super) struct Written {
    groups: BTreeSet<GroupId>,
    /// A request, such as `FLUSHALL`, has named no key.
    is_any: bool,
    has_flush: bool,
}

impl Written {
    pub(super) fn add(&mut self, database: &Database, spec: &Spec, request: &Request<'_>) {
        if spec.flags.has(Flags::WRITE) || spec.runs_script() && !spec.flags.has(Flags::READONLY) {
            let mut keys = spec.keys_of(request).peekable();
            self.is_any |= keys.peek().is_none();
            self.has_flush |= matches!(spec.role, Role::FlushAll | Role::FlushDatabase);
            self.groups.extend(keys.map(|key| database.group_of(key).unwrap_or(HOME_GROUP)));
        }
    }

    #[inline]
    pub(super) fn is_empty(&self) -> bool {
        self.groups.is_empty() && !self.is_any
    }

    pub(super) async fn until_invalidated(&self, database: &Database) {
        Cluster(database).until_invalidated((!self.is_any).then(|| self.groups.clone())).await;
        if self.has_flush {
            Cluster(database).invalidate_flushed();
        }
    }
}
