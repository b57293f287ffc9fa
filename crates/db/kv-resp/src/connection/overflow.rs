//! Foresees writes whose replies exceed what a log entry may return. The executor runs those.
//!
//! A single write is refused without effect, so it only has to be the last of its batch to run
//! again. A transaction would keep its effects, so it must not be proposed at all.

use kv_commands::Spec;
use kv_core::limits::{ANSWER_BYTES_MAX, BATCH_COMMANDS_MAX};
use kv_core::{Batch, Command, Kind};
use kv_node::api::{Database, Feature, Freshness};
use resp::Request;

/// Half the limit, because the estimate comes from an earlier state.
const ESTIMATE_MAX: usize = ANSWER_BYTES_MAX / 2;

/// A transaction may return what it has written itself, so larger writes count as replies.
const UNCOUNTED_WRITE_BYTES_MAX: usize = 1 << 20;

/// What decides the size of a transaction's replies.
#[derive(Default)]
pub(super) struct Forecast {
    /// The first commands that return stored values.
    returning: Batch,
    written_bytes: usize,
    /// It has a command that the executor cannot run atomically.
    pub(super) needs_log: bool,
}

impl Forecast {
    pub(super) fn add_read(&mut self, command: &Command<'_>) {
        if self.returning.len() < BATCH_COMMANDS_MAX {
            self.returning.push(command);
        }
    }

    pub(super) fn add_write(&mut self, spec: &Spec, request: &Request<'_>, encoded: &[u8]) {
        if encoded.len() > UNCOUNTED_WRITE_BYTES_MAX {
            self.written_bytes += encoded.len();
        }
        let fetches = spec.fetches(request);
        if (fetches || spec.op.is_none())
            && let Ok(command) = Command::decode(&mut &*encoded)
        {
            match command.first_key() {
                None => self.needs_log = true,
                Some(_) if !fetches => {}
                Some(key) if spec.op.is_none() => self.add_read(&Command::Get { key }),
                Some(_) => self.add_read(&command),
            }
        }
    }

    /// Whether the executor should run the transaction.
    pub(super) async fn overflows(&self, database: &Database) -> bool {
        !self.returning.is_empty()
            && !self.needs_log
            && database.supports(Feature::Level11)
            && (self.written_bytes > ESTIMATE_MAX
                || Box::pin(is_likely(database, &self.returning)).await)
    }
}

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
