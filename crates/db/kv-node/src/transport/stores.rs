//! The id of each member's data directory, recorded at first contact.
//!
//! A node that lost its directory has lost its votes and the writes that it acknowledged. If it
//! rejoined unnoticed, it could form a majority with a lagging node, and acknowledged writes would
//! be lost. So every directory has a random id (in `IDENTITY`), which nodes send when they connect.
//! A member whose id has changed is refused until it is removed from the cluster. It may then join
//! again, since its lost state no longer counts.
//!
//! A member that was down meanwhile may never see that removal: it gets a snapshot instead, or the
//! replaced node is the leader. So the nodes that did see it tell their peers.
//!
//! An earlier copy of a directory has the right id. A leader that finds acknowledged entries missing
//! there *fences* the member: it records an id that no directory has, and its peers follow.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};

use stdx::NodeId;

use crate::error::StartError;

/// The first line: the file's format.
const HEADER: &str = "kontiki 1";

/// The extension of the file of removed directories.
const REMOVED: &str = "removed";

/// The number of removed directories that are remembered.
const REMOVED_MAX: usize = 32;

/// The id that is recorded for a fenced member.
const FENCED: u64 = u64::MAX;

/// The directory ids of the other members.
#[derive(Debug)]
pub(crate) struct Stores {
    file: PathBuf,
    known: BTreeMap<NodeId, u64>,
    members: BTreeSet<NodeId>,
    /// Members that last connected with another directory, and its id.
    replaced: BTreeMap<NodeId, u64>,
    /// The directories of nodes whose removal may still be rolled back.
    leaving: BTreeMap<NodeId, u64>,
    /// The directories that this node has seen removed from the cluster, oldest first.
    removed: Vec<(NodeId, u64)>,
}

/// A member was removed with one directory, and has joined again with another.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) struct Replacement {
    pub(crate) node: NodeId,
    pub(crate) old: u64,
    pub(crate) new: u64,
}

/// Why a peer is refused.
#[derive(Debug)]
pub(crate) enum StoreError {
    /// Its directory id has changed.
    Replaced,
    /// Its directory id could not be saved.
    Unsaved(io::Error),
}

impl Stores {
    /// Reads the file; a missing one is empty.
    pub(crate) fn load(file: &Path) -> Result<Self, StartError> {
        Ok(Self {
            file: file.to_path_buf(),
            known: read(file)?.into_iter().collect(),
            members: BTreeSet::new(),
            replaced: BTreeMap::new(),
            leaving: BTreeMap::new(),
            removed: read(&file.with_extension(REMOVED))?,
        })
    }

    /// Checks and records the directory id that a peer presents.
    pub(crate) fn meet(&mut self, node: NodeId, store: u64) -> Result<(), StoreError> {
        self.replaced.remove(&node);
        match self.known.get(&node) {
            Some(known) if *known == store => Ok(()),
            Some(_) => {
                self.replaced.insert(node, store);
                Err(StoreError::Replaced)
            }
            None if self.members.contains(&node) => {
                self.known.insert(node, store);
                self.save().map_err(|error| {
                    self.known.remove(&node);
                    StoreError::Unsaved(error)
                })
            }
            // Not recorded: this may be a removed node's last connection before it returns with a
            // new directory.
            None => Ok(()),
        }
    }

    /// Updates the members; a removed node may return with any directory. Returns true if the file
    /// must be saved.
    pub(crate) fn set_members(&mut self, members: &BTreeSet<NodeId>) -> bool {
        let before = self.known.len();
        self.members.clone_from(members);
        let gone = self.known.extract_if(.., |node, _| !members.contains(node));
        self.leaving.extend(gone);
        self.known.len() != before
    }

    /// Records that these members are committed. Returns true if the file must be saved.
    pub(crate) fn commit_members(&mut self, members: &BTreeSet<NodeId>) -> bool {
        let before = self.leaving.len();
        let gone = self.leaving.extract_if(.., |node, _| !members.contains(node));
        self.removed.extend(gone);
        let excess = self.removed.len().saturating_sub(REMOVED_MAX);
        self.removed.drain(..excess);
        self.leaving.len() != before
    }

    /// The directories of the members that this node has met, except fenced ones.
    pub(crate) fn met(&self) -> impl Iterator<Item = (NodeId, u64)> {
        self.known.iter().map(|(node, store)| (*node, *store)).filter(|it| it.1 != FENCED)
    }

    /// Records a voter's [`Self::met`] for the members that this node has no link to. It may have to
    /// recognize them later, as a voter or in a new group. Returns true if the file must be saved.
    pub(crate) fn adopt(&mut self, own: NodeId, met: &[(NodeId, u64)]) -> bool {
        let before = self.known.len();
        for &(node, store) in met.iter().filter(|it| it.0 != own && self.members.contains(&it.0)) {
            // The voter may not have seen the removal of that directory yet.
            if self.leaving.get(&node) != Some(&store) && !self.removed.contains(&(node, store)) {
                self.known.entry(node).or_insert(store);
            }
        }
        self.known.len() != before
    }

    /// The replacements that this node has seen.
    pub(crate) fn replacements(&self) -> Vec<Replacement> {
        let replacement = |&(node, old): &(NodeId, u64)| {
            let new = self.of(node).filter(|new| *new != old)?;
            Some(Replacement { node, old, new })
        };
        self.removed.iter().filter_map(replacement).collect()
    }

    /// Follows a replacement that a peer has seen, if it is why a member is refused here. Returns
    /// true if the file must be saved.
    pub(crate) fn follow(&mut self, Replacement { node, old, new }: Replacement) -> bool {
        if new == FENCED {
            return self.of(node) == Some(old) && self.fence(node);
        }
        let is_missed = self.of(node) == Some(old) && self.replaced.get(&node) == Some(&new);
        if is_missed {
            self.replaced.remove(&node);
            self.known.insert(node, new);
        }
        is_missed
    }

    /// Refuses a member's directory until the member is removed. Returns true if the file must be
    /// saved.
    pub(crate) fn fence(&mut self, node: NodeId) -> bool {
        let Some(old) = self.of(node).filter(|old| *old != FENCED) else {
            return false;
        };
        self.known.insert(node, FENCED);
        self.replaced.insert(node, old);
        self.removed.push((node, old));
        true
    }

    pub(crate) fn is_fenced(&self, node: NodeId) -> bool {
        self.of(node) == Some(FENCED)
    }

    /// Forgets a member's directory, so that the next one that it presents is recorded.
    pub(crate) fn forget(&mut self, node: NodeId) {
        self.known.remove(&node);
    }

    pub(crate) fn is_member(&self, node: NodeId) -> bool {
        self.members.contains(&node)
    }

    /// Whether this node has seen a node leave the cluster.
    pub(crate) fn was_removed(&self, node: NodeId) -> bool {
        self.leaving.contains_key(&node) || self.removed.iter().any(|(it, _)| *it == node)
    }

    /// Whether a member is refused because it has another directory.
    pub(crate) fn is_replaced(&self, node: NodeId) -> bool {
        self.replaced.contains_key(&node) && self.known.contains_key(&node)
    }

    /// The directory ids of all other members that this node has met.
    pub(crate) fn all(&self) -> Vec<u64> {
        self.known.values().copied().collect()
    }

    /// A member's directory id, if it is known.
    pub(crate) fn of(&self, node: NodeId) -> Option<u64> {
        self.known.get(&node).copied()
    }

    /// The same, but for a fenced member the id that it had before.
    pub(crate) fn directory_of(&self, node: NodeId) -> Option<u64> {
        let fenced = || self.removed.iter().rfind(|(it, _)| *it == node).map(|(_, store)| *store);
        if self.is_fenced(node) { fenced() } else { self.of(node) }
    }

    pub(crate) fn save(&self) -> io::Result<()> {
        write(&self.file, self.known.clone())?;
        if self.removed.is_empty() {
            return Ok(());
        }
        write(&self.file.with_extension(REMOVED), self.removed.clone())
    }
}

fn write(file: &Path, stores: impl IntoIterator<Item = (NodeId, u64)>) -> io::Result<()> {
    let lines = stores.into_iter();
    let lines = lines.map(|(node, store)| format!("{} {store:016x}\n", node.get()));
    let text = format!("{HEADER}\n{}", lines.collect::<String>());
    files::replace(file, text.as_bytes())
}

fn read(file: &Path) -> Result<Vec<(NodeId, u64)>, StartError> {
    let text = match std::fs::read_to_string(file) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => HEADER.to_owned(),
        other => other.map_err(|source| StartError::Io {
            action: "read",
            path: file.to_path_buf(),
            source,
        })?,
    };
    let malformed = |line, what| StartError::Malformed { file: file.to_path_buf(), line, what };
    let mut lines = text.lines();
    if lines.next() != Some(HEADER) {
        return Err(malformed(1, "expected `kontiki 1`"));
    }
    let mut stores = Vec::new();
    for (number, line) in lines.enumerate() {
        let entry = line.split_once(' ').and_then(|(node, store)| {
            let node = NodeId::new(node.parse().ok()?);
            Some((node, u64::from_str_radix(store, 16).ok()?))
        });
        let (node, store) =
            entry.ok_or_else(|| malformed(number + 2, "expected a node's id and a number"))?;
        stores.push((node, store));
    }
    Ok(stores)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_fence_spreads_and_lasts_until_the_member_is_removed() {
        let (node, dir) = (NodeId::new(2), tempfile::tempdir().unwrap());
        let load = |name: &str| Stores::load(&dir.path().join(name)).unwrap();
        let (mut leader, mut other) = (load("leader"), load("other"));
        for stores in [&mut leader, &mut other] {
            stores.set_members(&[node].into());
            stores.meet(node, 0xa).unwrap();
        }
        assert!(leader.fence(node) && !leader.fence(node));
        leader.save().unwrap();
        let fence = load("leader").replacements()[0];
        assert!(other.follow(fence) && !other.follow(fence));
        other.meet(node, 0xa).unwrap_err();
        other.set_members(&BTreeSet::new());
        other.set_members(&[node].into());
        other.meet(node, 0xb).unwrap();
        assert!(!other.follow(fence), "the fence is for the old directory");
    }

    #[test]
    fn a_member_that_missed_a_replacement_follows_one_that_saw_it() {
        let (node, dir) = (NodeId::new(2), tempfile::tempdir().unwrap());
        let load = |name: &str| Stores::load(&dir.path().join(name)).unwrap();
        let (mut saw, mut missed) = (load("saw"), load("missed"));
        for stores in [&mut saw, &mut missed] {
            stores.set_members(&[node].into());
            stores.meet(node, 0xa).unwrap();
        }
        saw.meet(node, 0xb).unwrap_err();
        assert_eq!(saw.replacements(), [], "a lost directory is no replacement");
        saw.set_members(&BTreeSet::new());
        saw.set_members(&[node].into());
        saw.meet(node, 0xb).unwrap();
        assert_eq!(saw.replacements(), [], "the removal may be rolled back");
        assert!(saw.commit_members(&BTreeSet::new()));
        saw.save().unwrap();
        let replacement = load("saw").replacements()[0];
        missed.meet(node, 0xc).unwrap_err();
        assert!(!missed.follow(replacement), "the node has lost its data again");
        missed.meet(node, 0xb).unwrap_err();
        assert!(missed.follow(replacement));
        assert!(!missed.is_replaced(node));
        missed.meet(node, 0xb).unwrap();
        missed.meet(node, 0xa).unwrap_err();
        assert!(!missed.follow(replacement));
    }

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
        // The old process connects once more before it exits; it isn't a member.
        assert!(stores.meet(n(2), 0xa).is_ok());
        assert!(!stores.set_members(&BTreeSet::from([n(1), n(2), n(3)])));
        assert!(stores.meet(n(2), 0xc).is_ok());
        assert!(matches!(stores.meet(n(2), 0xa), Err(StoreError::Replaced)));
        std::fs::write(&file, "kontiki 1\n2 x\n").unwrap();
        let error = Stores::load(&file).unwrap_err().to_string();
        assert!(error.contains("STORES line 2"), "{error}");
    }
}
