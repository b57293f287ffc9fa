//! Estimates replies before their commands enter the log, from this node's replicas.
//!
//! The log returns a large value too, but its group serves nothing else meanwhile, and it cannot
//! undo a transaction whose replies exceed their limit. The executor has neither fault.

use core::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};

use kv_core::collections::Call;
use kv_core::limits::{LOGGED_REPLY_BYTES_MAX, VALUE_BYTES_MAX};
use kv_core::{Batch, Command, Put, Returning, StringCommand};
use kv_node::api::{Database, Feature, Freshness};

use crate::error::CommandError;

/// So many values without pages fit the reply of a logged transaction.
pub(super) const UNMEASURED_MAX: usize = LOGGED_REPLY_BYTES_MAX / VALUE_BYTES_MAX;

pub(super) const REFUSED: CommandError = CommandError::fixed(
    "EXECABORT Transaction discarded: its replies would exceed 1 GiB; this attempt wrote nothing",
);

/// The bytes of names that a forecast substitutes. Each use of a short name may copy a long one.
const SUBSTITUTED_BYTES_MAX: usize = 64 << 20;

/// Commands that would now return about as much as those of a transaction.
#[derive(Default)]
pub(super) struct Forecast {
    /// Those whose keys may have pages.
    pub(super) paged: Batch,
    /// The others, if they are wanted.
    pub(super) whole: Option<Batch>,
    /// The executor cannot run the transaction atomically.
    pub(super) has_keyless: bool,
    /// The numbers of the collection writes that return elements.
    pops: BTreeSet<u16>,
    sources: Sources,
}

impl Forecast {
    pub(super) fn new(pops: BTreeSet<u16>, wants_whole: bool) -> Self {
        Self { pops, whole: wants_whole.then(Batch::new), ..Self::default() }
    }

    /// Adds the transaction's next commands.
    pub(super) fn add(&mut self, database: &Database, mut encoded: &[u8]) {
        let reads = database.reads(Freshness::Any);
        while let Ok(command) = Command::decode(&mut encoded) {
            self.has_keyless |= command.first_key().is_none();
            if let Some((source, target)) = moved(&command) {
                let source = self.sources.of(source).to_vec();
                self.sources.names.insert(target.to_vec(), source);
            }
            let Some(read) = equivalent(&command, &self.pops, &self.sources) else { continue };
            let mut may_have_pages = false;
            read.for_each_key(&mut |key| may_have_pages |= reads.may_have_pages(key));
            if may_have_pages {
                self.paged.push(&read);
            } else if let Some(whole) = &mut self.whole {
                whole.push(&read);
            }
        }
    }
}

/// The read of the string that a write returns, if that may have pages.
pub(in crate::connection) fn candidates(database: &Database, write: &[u8]) -> Option<Batch> {
    if !super::is_needed(database) {
        return None;
    }
    let mut forecast = Forecast::default();
    forecast.add(database, write);
    (!forecast.paged.is_empty() && database.supports(Feature::Level11)).then_some(forecast.paged)
}

/// Whether these candidates return more than a record can hold.
pub(super) async fn is_likely(database: &Database, candidates: &Batch) -> bool {
    exceeds(database, candidates, VALUE_BYTES_MAX).await
}

pub(super) async fn exceeds(database: &Database, commands: &Batch, bytes: usize) -> bool {
    !commands.is_empty()
        && Box::pin(database.reads(Freshness::Any).may_return_more(commands, bytes)).await
}

/// The source and target of a rename or copy.
fn moved<'c>(command: &'c Command<'_>) -> Option<(&'c [u8], &'c [u8])> {
    match command {
        Command::Rename { source, target, .. } => Some((*source, *target)),
        Command::Call(call) if call.op().copies_key => {
            Some((*call.keys().first()?, *call.keys().get(1)?))
        }
        _ => None,
    }
}

/// For each target of a rename or copy, the key that has its value now.
#[derive(Default)]
struct Sources {
    names: BTreeMap<Vec<u8>, Vec<u8>>,
    substituted_bytes: Cell<usize>,
}

impl Sources {
    /// The key to measure in place of `key`. After [`SUBSTITUTED_BYTES_MAX`] it is `key` itself.
    fn of<'a>(&'a self, key: &'a [u8]) -> &'a [u8] {
        match self.names.get(key) {
            Some(source) if self.substituted_bytes.get() < SUBSTITUTED_BYTES_MAX => {
                self.substituted_bytes.update(|bytes| bytes + source.len());
                source
            }
            _ => key,
        }
    }
}

/// The command to measure in place of one that returns stored values.
fn equivalent<'c>(
    command: &'c Command<'_>,
    pops: &BTreeSet<u16>,
    sources: &'c Sources,
) -> Option<Command<'c>> {
    let key = sources.of(command.first_key()?);
    Some(match *command {
        Command::Get { .. }
        | Command::Look { with_value: true, .. }
        | Command::GetDelete { .. }
        | Command::GetExpire { .. }
        | Command::Put(Put { returning: Returning::Old, .. })
        | Command::String(StringCommand::PutLarge(Put { returning: Returning::Old, .. })) => {
            Command::Get { key }
        }
        Command::String(StringCommand::Range { start, end, .. }) => {
            Command::String(StringCommand::Range { key, start, end })
        }
        Command::Call(ref call) if command.is_read() || pops.contains(&call.op().number) => {
            let args = call.args().iter().skip(1).map(|arg| sources.of(arg));
            Command::Call(Call::new(call.op(), args, 0))
        }
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn many_uses_of_a_renamed_key_copy_a_bounded_number_of_bytes() {
        let source = vec![b'k'; 1 << 15];
        let names = [(b"a".to_vec(), source.clone())].into();
        let sources = Sources { names, ..Sources::default() };
        let followed = (0..100_000).filter(|_| sources.of(b"a").len() == source.len()).count();
        assert_eq!(followed * source.len(), SUBSTITUTED_BYTES_MAX);
    }
}
