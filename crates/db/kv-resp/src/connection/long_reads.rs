//! Keeps long reads of collections from holding a view, for which the node's writes wait.

use engine::ViewTimer;
use kv_commands::{Flags, Spec};
use kv_core::ClusterTime;
use kv_core::opcode::{Found, Records};
use kv_node::api::{Database, Freshness};
use resp::Request;

use crate::error::CommandError;

/// The records of a view, for one request. If that takes too long, it fails as if its reply were too large, and so
/// runs again on a pin.
pub(super) struct Timed<'a, R> {
    records: R,
    timer: ViewTimer,
    spec: &'a Spec,
    request: &'a Request<'a>,
}

impl<'a, R> Timed<'a, R> {
    #[inline]
    pub(super) fn new(records: R, spec: &'a Spec, request: &'a Request<'a>) -> Self {
        Self { records, timer: ViewTimer::default(), spec, request }
    }

    /// A pin has only the keys that its request names.
    fn can_be_pinned(&self) -> bool {
        let args: Vec<_> = self.request.iter().collect();
        self.spec.op.is_some_and(|op| !(op.reads_unnamed_keys)(&args))
    }
}

impl<R: Records<Error = CommandError>> Records for Timed<'_, R> {
    type Error = CommandError;

    fn time(&self) -> ClusterTime {
        self.records.time()
    }

    fn get(&mut self, key: &[u8]) -> Result<Option<Found<'_>>, CommandError> {
        self.records.get(key)
    }

    fn page(&mut self, key: &[u8]) -> Result<Option<Found<'_>>, CommandError> {
        if !self.timer.admit_page() && self.can_be_pinned() {
            return Err(CommandError::ANSWER_TOO_LARGE);
        }
        self.records.page(key)
    }
}

/// Whether a read may visit many pages, as far as this node's replicas show.
pub(super) fn may_be_long(database: &Database, spec: &Spec, request: &Request<'_>) -> bool {
    let reads = database.reads(Freshness::Any);
    // The type of a record that is only on disk is unknown.
    let may_have_pages = |key| reads.are_cold() || reads.paged_kind(key).is_some();
    spec.op.is_some() && !spec.flags.has(Flags::FAST) && spec.keys_of(request).any(may_have_pages)
}
