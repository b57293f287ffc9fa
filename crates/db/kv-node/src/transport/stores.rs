//! The id of each member's data directory, recorded at first contact.
//!
//! A node that lost its directory has forgotten what it promised: its votes, and the writes that
//! count on it. If it came back as if nothing had happened, a majority could be made of it and of a
//! node that lags behind, and acknowledged writes would be gone. So every directory has a random
//! number (in `IDENTITY`), nodes tell it when they connect, and a member whose number is another
//! one is refused until it is removed from the cluster. After that it may join again: what it has
//! forgotten doesn't count any more.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};

use stdx::NodeId;

use crate::error::StartError;

/// The first line: the file's format.
const HEADER: &str = "kontiki 1";

/// The directories of other members, by their numbers.
#[derive(Debug)]
pub(crate) struct Stores {
    file: PathBuf,
    known: BTreeMap<NodeId, u64>,
    members: BTreeSet<NodeId>,
    /// Members that last connected with another directory.
    replaced: BTreeSet<NodeId>,
}

/// Why a node isn't talked to.
#[derive(Debug)]
pub(crate) enum StoreError {
    /// It has another directory than before.
    Replaced,
    /// The number of its directory can't be kept.
    Unsaved(io::Error),
}

impl Stores {
    /// Reads the file; a missing one is empty.
    pub(crate) fn load(file: &Path) -> Result<Self, StartError> {
        let text = match std::fs::read_to_string(file) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => HEADER.to_owned(),
            other => other.map_err(|source| StartError::Io {
                action: "read",
                path: file.to_path_buf(),
                source,
            })?,
        };
        let malformed = |line, what| StartError::Malformed {
            file: file.to_path_buf(),
            line,
            what,
        };
        let mut lines = text.lines();
        if lines.next() != Some(HEADER) {
            return Err(malformed(1, "expected `kontiki 1`"));
        }
        let mut known = BTreeMap::new();
        for (number, line) in lines.enumerate() {
            let entry = line.split_once(' ').and_then(|(node, store)| {
                let node = NodeId::new(node.parse().ok()?);
                Some((node, u64::from_str_radix(store, 16).ok()?))
            });
            let (node, store) =
                entry.ok_or_else(|| malformed(number + 2, "expected a node's id and a number"))?;
            known.insert(node, store);
        }
        Ok(Self {
            file: file.to_path_buf(),
            known,
            members: BTreeSet::new(),
            replaced: BTreeSet::new(),
        })
    }

    /// A node says which directory it has.
    pub(crate) fn meet(&mut self, node: NodeId, store: u64) -> Result<(), StoreError> {
        self.replaced.remove(&node);
        match self.known.get(&node) {
            Some(known) if *known == store => Ok(()),
            Some(_) => {
                self.replaced.insert(node);
                Err(StoreError::Replaced)
            }
            None if self.members.contains(&node) => {
                self.known.insert(node, store);
                self.save().map_err(|error| {
                    self.known.remove(&node);
                    StoreError::Unsaved(error)
                })
            }
            // It may be the last that is heard of a node that was removed, before it comes back with another
            // directory.
            None => Ok(()),
        }
    }

    /// The members are others: who left may come back with any directory. True if that must be saved.
    pub(crate) fn set_members(&mut self, members: &BTreeSet<NodeId>) -> bool {
        let before = self.known.len();
        self.members.clone_from(members);
        self.known.retain(|node, _| members.contains(node));
        self.known.len() != before
    }

    /// Whether a member is refused because it has another directory.
    pub(crate) fn is_replaced(&self, node: NodeId) -> bool {
        self.replaced.contains(&node) && self.known.contains_key(&node)
    }

    /// The directories of all other members that this node has met.
    pub(crate) fn all(&self) -> Vec<u64> {
        self.known.values().copied().collect()
    }

    /// This member's directory, if it is known.
    pub(crate) fn of(&self, node: NodeId) -> Option<u64> {
        self.known.get(&node).copied()
    }

    pub(crate) fn save(&self) -> io::Result<()> {
        let lines = self.known.iter();
        let lines = lines.map(|(node, store)| format!("{} {store:016x}\n", node.get()));
        let text = format!("{HEADER}\n{}", lines.collect::<String>());
        files::replace(&self.file, text.as_bytes())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_member_keeps_its_directory_until_it_is_removed() {
        let n = NodeId::new;
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("STORES");
        let mut stores = Stores::load(&file).unwrap();
        stores.set_members(&BTreeSet::from([n(1), n(2), n(3)]));
        assert!(stores.meet(n(2), 0xa).is_ok());
        assert!(stores.meet(n(3), 0xb).is_ok());
        let mut stores = Stores::load(&file).unwrap();
        assert!(matches!(stores.meet(n(2), 0xc), Err(StoreError::Replaced)));
        assert!(matches!(stores.meet(n(3), 0xc), Err(StoreError::Replaced)));
        assert!(stores.meet(n(3), 0xb).is_ok());
        assert!(stores.set_members(&BTreeSet::from([n(1), n(3)])));
        // The old one asks once more before it ends; it isn't a member.
        assert!(stores.meet(n(2), 0xa).is_ok());
        assert!(!stores.set_members(&BTreeSet::from([n(1), n(2), n(3)])));
        assert!(stores.meet(n(2), 0xc).is_ok());
        assert!(matches!(stores.meet(n(2), 0xa), Err(StoreError::Replaced)));
        std::fs::write(&file, "kontiki 1\n2 x\n").unwrap();
        let error = Stores::load(&file).unwrap_err().to_string();
        assert!(error.contains("STORES line 2"), "{error}");
    }
}
