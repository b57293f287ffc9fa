//! The scripts that a node has seen, which all its threads share.

use std::collections::HashMap;

use kv_core::SystemRecords;
use kv_script::Script;

pub(super) const BODY: &[u8] = b"scripts/body/";
pub(super) const FLUSHED: &[u8] = b"scripts/flushed";

/// The scripts that a node caches, and their bytes. The least recently used one is evicted.
const CACHED_MAX: usize = 500;
const CACHED_BYTES_MAX: usize = 32 << 20;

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
