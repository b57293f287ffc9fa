//! Reads are never stale: a read sees at least every result that any client received before it
//! started (Ongaro 2014, thesis section 6.4; the lease variants of section 6.4.1). The
//! linearizability checker implies this; this checker reports it at once, and by index.

use std::collections::BTreeMap;

use sim::Violation;
use stdx::{LogIndex, NodeId};

const PROPERTY: &str = "lease_reads";

/// The newest index that any client knows of, by an answered write or read.
#[derive(Clone, Debug, Default)]
pub struct ReadCheck {
    acknowledged: LogIndex,
    /// The newest answered write to each key.
    keys: BTreeMap<u8, LogIndex>,
}

impl ReadCheck {
    /// Records that a client was answered from the state at `index`.
    pub fn tell(&mut self, index: LogIndex) {
        self.acknowledged = self.acknowledged.max(index);
    }

    /// Records that a client's write to a key was acknowledged.
    pub(crate) fn tell_key(&mut self, key: Option<u8>, index: LogIndex) {
        if let Some(key) = key {
            let acknowledged = self.keys.entry(key).or_default();
            *acknowledged = index.max(*acknowledged);
        }
    }

    /// The newest acknowledged write to a key.
    #[must_use]
    pub(crate) fn key_floor(&self, key: u8) -> LogIndex {
        self.keys.get(&key).copied().unwrap_or_default()
    }

    /// Checks a single-key read that was served from the state at `index` by a new leader that has
    /// committed nothing yet, or by a read lease holder. Other keys may have been written since.
    ///
    /// # Errors
    ///
    /// If the read is stale: `index` is below `floor`, the key's last acknowledged write.
    pub fn inherited(
        &self,
        node: NodeId,
        index: LogIndex,
        floor: LogIndex,
    ) -> Result<(), Violation> {
        if index < floor {
            let detail =
                format!("{node} read a key at {index}, a write to it at {floor} was known");
            return Err(Violation::new(PROPERTY, detail));
        }
        Ok(())
    }

    /// The index that a read starting now must see.
    #[must_use]
    pub const fn floor(&self) -> LogIndex {
        self.acknowledged
    }

    /// Checks a read that began at index `floor` and is served from the state at `index`.
    ///
    /// # Errors
    ///
    /// If the read is stale.
    pub fn served(
        &mut self,
        node: NodeId,
        how: &str,
        index: LogIndex,
        floor: LogIndex,
    ) -> Result<(), Violation> {
        if index < floor {
            let detail = format!("{node} answered a read ({how}) at {index}, {floor} was known");
            return Err(Violation::new(PROPERTY, detail));
        }
        self.tell(index);
        Ok(())
    }
}
