//! Storage of scripts and libraries: system records for the cluster, and a bounded cache on each
//! node.
//!
//! ```text
//! scripts/body/<sha1>       a script of SCRIPT LOAD
//! scripts/flushed           written by SCRIPT FLUSH; its version invalidates the caches
//! scripts/library/<name>    a library of FUNCTION LOAD
//! scripts/libraries         written with every change of the libraries
//! ```

use std::collections::HashMap;

use kv_core::limits::SYSTEM_VALUE_BYTES_MAX;
use kv_core::{Batch, Command, Reply, ReplyError, SystemChange, SystemRecords};
use kv_script::Script;

use super::host::Node;
use crate::error::{CommandError, FromNode as _};

pub(super) const BODY: &[u8] = b"scripts/body/";
pub(super) const FLUSHED: &[u8] = b"scripts/flushed";
pub(super) const LIBRARY: &[u8] = b"scripts/library/";
pub(super) const LIBRARIES: &[u8] = b"scripts/libraries";

/// The scripts that a node caches, and their bytes. The least recently used one is evicted.
const CACHED_MAX: usize = 500;
const CACHED_BYTES_MAX: usize = 32 << 20;

/// The loaded scripts, and their bytes. The oldest is evicted; clients load it again on `NOSCRIPT`.
const LOADED_MAX: usize = 4_096;
const LOADED_BYTES_MAX: usize = 3 << 20;

#[derive(Default)]
pub(super) struct Cache {
    /// Each script by its digest, with the time of its last use.
    scripts: HashMap<String, (Script, u64)>,
    bytes: usize,
    uses: u64,
    /// The version of [`FLUSHED`] that the content belongs to.
    flushed: u64,
}

pub(super) fn version(system: &SystemRecords, name: &[u8]) -> u64 {
    system.get(name).map_or(0, |record| record.version)
}

impl Cache {
    /// Empties the cache if any node has run `SCRIPT FLUSH` since it was filled.
    pub(super) fn refresh(&mut self, system: &SystemRecords) {
        let flushed = version(system, FLUSHED);
        if flushed != self.flushed {
            *self = Self { flushed, ..Self::default() };
        }
    }

    /// The script with this digest, cached or loaded.
    pub(super) fn find(&mut self, system: &SystemRecords, sha: &[u8]) -> Option<Script> {
        let sha = str::from_utf8(sha).ok().filter(|it| it.len() == 40)?;
        let sha = sha.to_ascii_lowercase();
        self.uses += 1;
        if let Some((script, used)) = self.scripts.get_mut(&sha) {
            *used = self.uses;
            return Some(script.clone());
        }
        let script = Script::new(&system.get(&[BODY, sha.as_bytes()].concat())?.value);
        self.insert(&script);
        Some(script)
    }

    pub(super) fn insert(&mut self, script: &Script) {
        self.uses += 1;
        let entry = (script.clone(), self.uses);
        if self.scripts.insert(script.sha().to_owned(), entry).is_none() {
            self.bytes += script.source().len();
        }
        while (self.scripts.len() > CACHED_MAX || self.bytes > CACHED_BYTES_MAX)
            && let Some((oldest, _)) = self.scripts.values().min_by_key(|it| it.1).cloned()
        {
            self.scripts.remove(oldest.sha());
            self.bytes -= oldest.source().len();
        }
    }
}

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
        self.frontend.handle.database().view().system().clone()
    }

    /// Changes system records, and waits until this node has applied that. Returns false if one of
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
        let applied = self.runtime.block_on(database.read_barrier());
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
