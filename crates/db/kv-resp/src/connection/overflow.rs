//! Leaves the reads of large values to the executor where it can. The log would return them too,
//! but their group would serve nothing else meanwhile.

use kv_core::limits::VALUE_BYTES_MAX;
use kv_core::{Batch, Command, Put, Returning, StringCommand};
use kv_node::api::{Database, Feature, Freshness};

/// Those of some commands that may return a value with pages. `None` if there are none, or if the
/// executor cannot run all commands atomically.
pub(super) fn candidates(database: &Database, mut encoded: &[u8]) -> Option<Batch> {
    let (reads, mut found) = (database.reads(Freshness::Any), Batch::new());
    while !encoded.is_empty() {
        let command = Command::decode(&mut encoded).ok()?;
        let key = command.first_key()?;
        let read = match command {
            Command::GetDelete { .. }
            | Command::GetExpire { .. }
            | Command::Put(Put { returning: Returning::Old, .. })
            | Command::String(StringCommand::PutLarge(Put { returning: Returning::Old, .. })) => {
                Command::Get { key }
            }
            read if read.is_read() => read,
            _ => continue,
        };
        let mut may_have_pages = false;
        read.for_each_key(&mut |key| may_have_pages |= reads.may_have_pages(key));
        if may_have_pages {
            found.push(&read);
        }
    }
    (!found.is_empty() && database.supports(Feature::Level11)).then_some(found)
}

/// Whether these candidates return more than a record can hold, by this node's replicas.
pub(super) async fn is_likely(database: &Database, candidates: &Batch) -> bool {
    database.reads(Freshness::Any).may_return_more(candidates, VALUE_BYTES_MAX).await
}
