//! Finds the transactions that copy a large collection. In the log, such a copy would stop its
//! group until it is done, so the executor makes it and logs the pages.

use engine::ReadView;
use kv_commands::{Handler, Spec};
use kv_core::Batch;
use kv_core::collections::is_whole;
use kv_core::staging::Tail as _;
use kv_node::api::{Database, Freshness, Staging};
use resp::Request;

use super::plan::Plan;

/// The copies of one transaction that are measured. Each takes at least one read.
const MEASURED_MAX: usize = 64;

/// A larger transaction could exceed the limits of the executor, and stays in the log.
const TRANSACTION_BYTES_MAX: usize = 256 << 20;

/// The `COPY` and `RENAME` commands of a transaction whose sources may be large collections.
#[derive(Default)]
pub(super) struct Copies {
    measured: Batch,
    /// There are more, and one of their sources has pages. That counts as large.
    has_more: bool,
}

impl Copies {
    /// Takes a valid write with two keys.
    pub(super) fn add(&mut self, database: &Database, spec: &Spec, request: &Request<'_>) {
        let Handler::Write(write) = spec.handler else { return };
        if self.has_more || !may_copy_pages(database, spec, request) {
            return;
        }
        self.has_more = match self.measured.len() < MEASURED_MAX {
            true => write(request, &mut self.measured).is_err(),
            false => database.reads(Freshness::Any).paged_kind(&request[1]).is_some(),
        };
    }

    pub(super) fn is_empty(&self) -> bool {
        self.measured.is_empty()
    }

    /// Whether a transaction copies a large collection, and the executor should run it. That cannot
    /// run lock commands, and would lock all keys for a whole-database command.
    pub(super) async fn include_a_large_one(plan: &Plan, database: &Database) -> bool {
        let Self { measured, has_more } = &plan.copies;
        let is_keyed = |commands: &Batch| commands.each().all(|it| it.0.first_key().is_some());
        let is_large = plan.bytes <= TRANSACTION_BYTES_MAX
            && (*has_more || Staging(database).has_large_copy(measured).await)
            && is_keyed(&plan.commands);
        let Some(tail) = plan.tail.clone().filter(|_| is_large) else { return is_large };
        database.run_bulk_read(async move { tail.pieces().all(|piece| is_keyed(&piece)) }).await
    }
}

/// Whether a command may copy a large collection, as far as this node can tell.
pub(super) fn may_copy_pages(database: &Database, spec: &Spec, request: &Request<'_>) -> bool {
    let has_pages = |view: ReadView<'_>| {
        let source = view.get(&request[1]).ok().flatten();
        source.is_some_and(|it| !is_whole(it.meta.kind, &it.value))
    };
    // Without an operation, only a rename spans slots.
    spec.op.map_or_else(|| spec.spans_slots(request), |op| op.copies_key)
        && database.complete_view().is_none_or(has_pages)
}
