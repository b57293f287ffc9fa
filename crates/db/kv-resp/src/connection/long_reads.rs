//! Keeps long reads of collections from holding a view, for which the node's writes wait.

use engine::ViewTimer;
use kv_commands::{Flags, Spec};
use kv_core::ClusterTime;
use kv_core::opcode::{Found, Records};
use kv_node::api::{Database, Freshness};
use resp::Request;

use crate::error::CommandError;

/// The records of a view, for one request. If that takes too long, it fails as if its reply were
/// too large, and so runs again on a pin or in the executor.
pub(super) struct Timed<R> {
    records: R,
    /// `None` unless the request is a collection command, which can run again.
    timer: Option<ViewTimer>,
}

impl<R> Timed<R> {
    #[inline]
    pub(super) fn new(records: R, spec: &Spec) -> Self {
        Self { records, timer: spec.op.map(|_| ViewTimer::default()) }
    }

    /// Counts a record that is about to be read.
    #[inline]
    fn admit(&mut self) -> Result<(), CommandError> {
        match self.timer.as_mut().is_none_or(ViewTimer::admit_page) {
            true => Ok(()),
            false => Err(CommandError::ANSWER_TOO_LARGE),
        }
    }
}

impl<R: Records<Error = CommandError>> Records for Timed<R> {
    type Error = CommandError;

    fn time(&self) -> ClusterTime {
        self.records.time()
    }

    fn get(&mut self, key: &[u8]) -> Result<Option<Found<'_>>, CommandError> {
        self.admit()?;
        self.records.get(key)
    }

    fn page(&mut self, key: &[u8]) -> Result<Option<Found<'_>>, CommandError> {
        self.admit()?;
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
