//! Foresees writes whose replies exceed what a log entry may return. The executor runs those.
//!
//! A single write is refused without effect, so it only has to be the last of its batch to run
//! again. A transaction would keep its effects, so it must not be proposed at all.

use kv_commands::{Handler, Placement, Spec};
use kv_core::limits::{ANSWER_BYTES_MAX, BATCH_COMMANDS_MAX};
use kv_core::{Batch, Command, Kind};
use kv_node::api::{Database, Feature, Freshness};
use resp::Request;

use super::check;
use super::transaction::Queue;
use crate::session::Frontend;

/// Half the limit, because the estimate comes from an earlier state.
const ESTIMATE_MAX: usize = ANSWER_BYTES_MAX / 2;

/// A transaction may return what it has written itself, so larger requests count as replies.
const UNCOUNTED_REQUEST_BYTES_MAX: usize = 1 << 20;

/// Whether a write may return more than one element or record.
#[inline]
pub(super) fn is_possible(spec: &Spec, request: &Request<'_>) -> bool {
    spec.fetches(request) && (spec.op.is_none() || request.len() > 2)
}

/// Such a write as a batch of its own, if its keys make it worth an estimate.
pub(super) fn candidate(database: &Database, encoded: &[u8]) -> Option<Batch> {
    let (command, mut has_pages) = (Command::decode(&mut &*encoded).ok()?, false);
    let is_bounded = kv_core::cost::is_bounded(&command);
    command.for_each_key(&mut |key| {
        let kind = database.reads(Freshness::Any).paged_kind(key);
        has_pages |= kind.is_some_and(|it| !is_bounded || it == Kind::LargeString);
    });
    let mut batch = has_pages.then(Batch::new)?;
    batch.push_encoded(encoded);
    Some(batch)
}

pub(super) async fn is_likely(database: &Database, commands: &Batch) -> bool {
    database.reads(Freshness::Any).may_return_more(commands, ESTIMATE_MAX).await
}

/// The same for a transaction that the executor can run. `commands` are all of its own.
pub(super) async fn is_likely_in(frontend: &Frontend, queue: &Queue, commands: &Batch) -> bool {
    let database = frontend.handle.database();
    if commands.len() > BATCH_COMMANDS_MAX || !database.supports(Feature::Level11) {
        return false;
    }
    let (mut returning, mut written) = (Batch::new(), 0);
    queue.for_each(|request| {
        if request.consumed() > UNCOUNTED_REQUEST_BYTES_MAX {
            written += request.consumed();
        }
        // An invalid request returns no value.
        match check(frontend, request).map(|it| (it.spec, it.spec.handler)) {
            Ok((spec, Handler::Read(read))) => {
                let reads = read.commands(spec, request, Placement::AtData);
                reads.iter().flatten().for_each(|it| returning.push(it));
            }
            Ok((spec, Handler::Write(write)))
                if spec.fetches(request) && written <= ESTIMATE_MAX =>
            {
                drop(write(request, &mut returning));
            }
            _ => {}
        }
    });
    let needs_log = |it: Command<'_>| it.is_keyspace_wide() || it.first_key().is_none();
    (written > ESTIMATE_MAX || is_likely(database, &returning).await)
        && !commands.each_except_calls().any(needs_log)
}
