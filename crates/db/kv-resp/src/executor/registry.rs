//! Storage of scripts and libraries in system records.
//!
//! ```text
//! scripts/body/<sha1>       a script of SCRIPT LOAD
//! scripts/flushed           written by SCRIPT FLUSH; its version invalidates the caches
//! scripts/library/<name>    a library of FUNCTION LOAD
//! scripts/libraries         written with every change of the libraries
//! ```

use kv_core::limits::SYSTEM_VALUE_BYTES_MAX;
pub(super) use kv_core::system::LIBRARY;
use kv_core::{Batch, Command, Reply, ReplyError, SystemChange, SystemRecords};
use kv_node::api::Freshness;
use kv_script::Script;

use super::cache::BODY;
use super::host::Node;
use crate::error::{CommandError, FromNode as _};

pub(super) const LIBRARIES: &[u8] = b"scripts/libraries";

/// The loaded scripts, and their bytes. The oldest is evicted; clients load it again on `NOSCRIPT`.
const LOADED_MAX: usize = 4_096;
const LOADED_BYTES_MAX: usize = 3 << 20;

pub(super) fn check_size(source: &[u8]) -> Result<(), CommandError> {
    if source.len() > SYSTEM_VALUE_BYTES_MAX {
        let text = "ERR a stored script or library is limited to 256 KiB";
        return Err(CommandError::fixed(text));
    }
    Ok(())
}

impl Node {
    /// The system records that this node has applied.
    pub(super) fn system(&self) -> SystemRecords {
        self.frontend.handle.database().reads(Freshness::Any).metadata()
    }

    /// Changes system records, and waits until every node will find that. Returns false if one of
    /// the expected versions was wrong.
    pub(super) fn change(&self, change: SystemChange<'_>) -> Result<bool, CommandError> {
        let (database, mut batch) = (self.frontend.handle.database(), Batch::new());
        batch.push(&Command::System(Box::new(change)));
        let replies = self.runtime.block_on(database.execute(batch));
        let is_changed = match replies.map_err(CommandError::of_execute)?.pop() {
            Some(Reply::Error(ReplyError::VersionMismatch { .. })) => false,
            Some(Reply::Error(ReplyError::TooLarge)) => {
                let text = "ERR users, scripts and libraries exceed 8 MiB together";
                return Err(CommandError::fixed(text));
            }
            Some(Reply::Error(error)) => return Err(CommandError::of_reply(error, "script")),
            Some(_) => true,
            None => return Err(CommandError::NO_REPLY),
        };
        let applied = self.runtime.block_on(database.publish_metadata());
        applied.map_err(|_| CommandError::UNKNOWN)?;
        Ok(is_changed)
    }

    /// Stores a script for all nodes, evicting the oldest ones if necessary.
    pub(super) fn store_script(&self, script: &Script) -> Result<(), CommandError> {
        let (system, name) = (self.system(), [BODY, script.sha().as_bytes()].concat());
        if system.get(&name).is_some() {
            return Ok(());
        }
        let mut newest_first: Vec<_> = system.list(BODY).collect();
        newest_first.sort_by_key(|(_, record)| core::cmp::Reverse(record.version));
        let mut writes = vec![(&name[..], Some(script.source()))];
        let mut bytes = script.source().len();
        for (nth, (name, record)) in newest_first.into_iter().enumerate() {
            bytes += name.len() + record.value.len();
            if nth + 1 >= LOADED_MAX || bytes > LOADED_BYTES_MAX {
                writes.push((name, None));
            }
        }
        let expected = Vec::new();
        self.change(SystemChange { expected, writes }).map(drop)
    }

    /// Removes all records under a prefix, and writes the marker that notifies other nodes.
    pub(super) fn flush(&self, prefix: &[u8], marker: &[u8]) -> Result<(), CommandError> {
        let system = self.system();
        let mut writes: Vec<_> = system.list(prefix).map(|it| (&it.0[..], None)).collect();
        writes.push((marker, Some(&[][..])));
        let expected = Vec::new();
        self.change(SystemChange { expected, writes }).map(drop)
    }
}
