//! Keeps long reads of collections from holding a view, for which the node's writes wait.

use engine::ViewTimer;
use kv_commands::{Flags, Spec};
use kv_core::ClusterTime;
use kv_core::opcode::{Found, Records};
use kv_node::api::{Database, Feature, Freshness};
use resp::Request;

use crate::error::CommandError;

/// The records of a view, for one request. If that takes too long, it fails as if its reply were
/// too large, and so runs again on a pin or in the executor.
pub(super) struct Timed<'a, R> {
    records: R,
    timer: ViewTimer,
    database: &'a Database,
    spec: &'a Spec,
    request: &'a Request<'a>,
}

impl<'a, R> Timed<'a, R> {
    #[inline]
    pub(super) fn new(
        records: R,
        database: &'a Database,
        spec: &'a Spec,
        request: &'a Request<'a>,
    ) -> Self {
        Self { records, timer: ViewTimer::default(), database, spec, request }
    }

    /// Counts a record that is about to be read.
    #[inline]
    fn admit(&mut self) -> Result<(), CommandError> {
        match self.timer.admit_page() || !self.can_run_again() {
            true => Ok(()),
            false => Err(CommandError::ANSWER_TOO_LARGE),
        }
    }

    /// A pin has only the keys that its request names, and the executor needs feature level 11.
    #[cold]
    fn can_run_again(&self) -> bool {
        let args = || self.request.iter().collect::<Vec<_>>();
        self.spec.op.is_some_and(|op| {
            self.database.supports(Feature::Level11) || !(op.reads_unnamed_keys)(&args())
        })
    }
}

impl<R: Records<Error = CommandError>> Records for Timed<'_, R> {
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
