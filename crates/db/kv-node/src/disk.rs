//! The data directory: its lock, its identity and its metadata files.
//!
//! ```text
//! LOCK          held while a node runs here
//! IDENTITY      format version, cluster, node, first voters, `member` or `joining`, directory id,
//!               the longest time for which the node may have promised not to vote,
//!               feature levels, checksum (text)
//! CLUSTER       the cluster's unique id, and whether `kontiki recover` made this directory
//!               (text; see `bootstrap/cluster_id.rs`)
//! ORIGIN        tells the directory from a copy of it (text; see `disk/origin.rs`)
//! MISTAKE       why the cluster in this directory must not run (text; see `node/enrol.rs`)
//! PEERS         addresses of nodes (text; see transport/book.rs)
//! STORES        the ids of other members' directories (text; see transport/stores.rs)
//! STORES.removed  the ids that the last 32 removed members had
//! wal/          the log
//! engine/       the state machine
//! snapshots/    sending-<id>, receiving, install.data and install.meta
//! ```

pub(crate) mod origin;

use core::time::Duration;
use std::fs::{self, File, OpenOptions};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::Mutex;
use rustix::fs::{FlockOperation, flock};
use stdx::{GroupId, NodeId};

use crate::error::StartError;
use crate::ids::HOME_GROUP;
use crate::levels::negotiation::Levels;

/// The version of the directory's layout.
const LAYOUT_VERSION: u32 = 2;

/// The layout that `fc7205b` and `09b40e6` stored. It has no feature levels, and stands for level 1.
const LAYOUT_WITHOUT_LEVELS: u32 = 1;
const FIRST_LEVEL: u32 = 1;

/// Starts the last line of `IDENTITY`. A file without that line has no checksum.
const CHECKSUM: &str = "checksum ";

/// The owner of a data directory.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(crate) struct Identity {
    pub(crate) cluster: u64,
    pub(crate) node: NodeId,
    /// The cluster's initial voters, fixed at this node's first start; empty if it joined later.
    pub(crate) voters: Vec<NodeId>,
    /// The node has asked to join and is not a voter yet.
    pub(crate) joining: bool,
    /// The directory's random id, by which peers recognize it; zero if it has none yet.
    pub(crate) store: u64,
    /// The longest time for which this node may have promised a leader not to vote for another.
    pub(crate) promise: Duration,
}

/// A locked data directory.
#[derive(Debug)]
pub(crate) struct DataDir {
    path: PathBuf,
    identity: IdentityFile,
    /// The lock lasts as long as the file is open.
    _lock: File,
}

impl DataDir {
    /// Creates the directory if necessary, and locks it.
    pub(crate) fn open(path: &Path) -> Result<Self, StartError> {
        let failed = |action: &'static str, at: &Path| {
            let at = at.to_path_buf();
            move |source| StartError::Io { action, path: at, source }
        };
        files::make_private_dir(path).map_err(failed("create", path))?;
        let lock_file = path.join("LOCK");
        let lock = OpenOptions::new()
            .create(true)
            .truncate(false)
            .write(true)
            .open(&lock_file)
            // A recovery only reads, perhaps from a failing disk or a volume snapshot.
            .or_else(|error| match error.kind() {
                io::ErrorKind::ReadOnlyFilesystem => File::open(&lock_file),
                _ => Err(error),
            })
            .map_err(failed("open", &lock_file))?;
        match flock(&lock, FlockOperation::NonBlockingLockExclusive) {
            Ok(()) => Ok(Self {
                path: path.to_path_buf(),
                identity: IdentityFile { path: path.join("IDENTITY"), writing: Arc::default() },
                _lock: lock,
            }),
            Err(rustix::io::Errno::WOULDBLOCK) => {
                Err(StartError::DirectoryInUse { dir: path.to_path_buf() })
            }
            Err(error) => Err(failed("lock", &lock_file)(error.into())),
        }
    }

    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    pub(crate) fn join(&self, name: &str) -> PathBuf {
        self.path.join(name)
    }

    /// The directory's owner; `None` if the directory is new.
    pub(crate) fn identity(&self) -> Result<Option<Identity>, StartError> {
        Ok(self.identity.read()?.map(|(identity, _)| identity))
    }

    /// Writes the identity of a new directory.
    pub(crate) fn create_identity(
        &self,
        identity: &Identity,
        levels: Levels,
    ) -> Result<(), StartError> {
        self.identity.write(identity, levels)
    }

    /// Replaces the identity and keeps the feature levels.
    pub(crate) fn set_identity(&self, identity: &Identity) -> Result<(), StartError> {
        let _writing = self.identity.writing.lock();
        self.identity.write(identity, self.identity.levels()?)
    }

    pub(crate) const fn identity_file(&self) -> &IdentityFile {
        &self.identity
    }
}

/// The file `IDENTITY`. It also holds the feature levels, because every release checks its version
/// before it touches anything else.
#[derive(Clone, Debug)]
pub(crate) struct IdentityFile {
    path: PathBuf,
    /// Held from reading to replacing the file: its two parts have different writers.
    writing: Arc<Mutex<()>>,
}

impl IdentityFile {
    pub(crate) fn levels(&self) -> Result<Levels, StartError> {
        Ok(self.read()?.map_or(Levels::LOWEST, |(_, levels)| levels))
    }

    /// Replaces the feature levels and keeps the identity.
    pub(crate) fn set_levels(&self, levels: Levels) -> Result<(), StartError> {
        let _writing = self.writing.lock();
        let missing = || self.failed("read", io::ErrorKind::NotFound.into());
        let (identity, _) = self.read()?.ok_or_else(missing)?;
        self.write(&identity, levels)
    }

    fn read(&self) -> Result<Option<(Identity, Levels)>, StartError> {
        match fs::read_to_string(&self.path) {
            Ok(text) => parse_identity(&self.path, &text).map(Some),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(source) => Err(self.failed("read", source)),
        }
    }

    fn write(&self, identity: &Identity, levels: Levels) -> Result<(), StartError> {
        let Identity { cluster, node, voters, joining, store, promise } = identity;
        let voters: Vec<String> = voters.iter().map(|voter| voter.get().to_string()).collect();
        let state = if *joining { "joining" } else { "member" };
        let founding = if levels.is_founding { " founding" } else { "" };
        let levels = format!("features {} {}{founding}\n", levels.enabled, levels.pledged);
        let text = format!(
            "kontiki {LAYOUT_VERSION}\ncluster {cluster:016x}\nnode {}\n\
             voters {}\nstate {state}\nstore {store:016x}\npromise {}\n{levels}",
            node.get(),
            voters.join(","),
            promise.as_millis()
        );
        let text = format!("{text}{CHECKSUM}{}", checksum_line(&text));
        files::replace(&self.path, text.as_bytes()).map_err(|source| self.failed("write", source))
    }

    fn failed(&self, action: &'static str, source: io::Error) -> StartError {
        StartError::Io { action, path: self.path.clone(), source }
    }
}

fn checksum_line(text: &str) -> String {
    format!("{:08x}\n", crc32c::crc32c(text.as_bytes()))
}

/// Parses `ENABLED PLEDGED [founding]`.
fn parse_levels(text: &str) -> Option<Levels> {
    let numbers = text.strip_suffix(" founding");
    let (enabled, pledged) = numbers.unwrap_or(text).split_once(' ')?;
    let levels = Levels {
        enabled: enabled.parse().ok()?,
        pledged: pledged.parse().ok()?,
        is_founding: numbers.is_some(),
    };
    let is_valid = (FIRST_LEVEL..=levels.pledged).contains(&levels.enabled);
    is_valid.then_some(levels)
}

fn parse_identity(file: &Path, text: &str) -> Result<(Identity, Levels), StartError> {
    let mut lines = text.lines();
    let mut number = 0;
    let mut value = |name: &'static str, what: &'static str| {
        number += 1;
        let found = lines.next().and_then(|line| line.strip_prefix(name)?.strip_prefix(' '));
        let malformed = StartError::Malformed { file: file.to_path_buf(), line: number, what };
        found.ok_or(malformed)
    };
    let malformed = |line, what| StartError::Malformed { file: file.to_path_buf(), line, what };
    // Line by line, so that the error names the first bad line: another version may have different
    // lines.
    let version = value("kontiki", "expected `kontiki` and the layout's version")?;
    let Ok(version @ (LAYOUT_VERSION | LAYOUT_WITHOUT_LEVELS)) = version.parse() else {
        let what = "unsupported layout version: use the release that wrote it";
        return Err(malformed(1, what));
    };
    let cluster = value("cluster", "expected `cluster` and 16 hexadecimal digits")?;
    let cluster = u64::from_str_radix(cluster, 16)
        .map_err(|_| malformed(2, "expected 16 hexadecimal digits"))?;
    let node = value("node", "expected `node` and a number")?;
    let node = node.parse().map_err(|_| malformed(3, "expected a number"))?;
    let voters = value("voters", "expected `voters` and comma-separated numbers")?;
    let voters = voters.split(',').filter(|voter| !voter.is_empty());
    let voters: Result<Vec<_>, _> = voters.map(|voter| voter.parse().map(NodeId::new)).collect();
    let voters = voters.map_err(|_| malformed(4, "expected numbers"))?;
    let joining = match value("state", "expected `state member` or `state joining`")? {
        "joining" => true,
        "member" => false,
        _ => return Err(malformed(5, "expected `member` or `joining`")),
    };
    // Directories of earlier versions have neither of these lines.
    let store = value("store", "").unwrap_or("0");
    let store = u64::from_str_radix(store, 16)
        .map_err(|_| malformed(6, "expected 16 hexadecimal digits"))?;
    let promise = value("promise", "").unwrap_or("0");
    let promise = promise.parse().map_err(|_| malformed(7, "expected milliseconds"))?;
    let levels = match version {
        LAYOUT_WITHOUT_LEVELS => Some(Levels::at(FIRST_LEVEL)),
        _ => value("features", "").ok().and_then(parse_levels),
    };
    let levels = levels.ok_or_else(|| malformed(8, "expected `features` and two levels"))?;
    if text.split_once(CHECKSUM).is_some_and(|(body, line)| line != checksum_line(body)) {
        return Err(malformed(text.lines().count(), "the checksum differs: the file is damaged"));
    }
    let identity = Identity {
        cluster,
        node: NodeId::new(node),
        voters,
        joining,
        store,
        promise: Duration::from_millis(promise),
    };
    Ok((identity, levels))
}

/// The directory of a group's engine and snapshots. The home group keeps the location that it had
/// before sharding.
pub(crate) fn group_dir(data_dir: &Path, group: GroupId) -> PathBuf {
    if group == HOME_GROUP {
        data_dir.to_path_buf()
    } else {
        data_dir.join("groups").join(group.get().to_string())
    }
}

/// Free bytes of the file system that a directory is on.
pub(crate) fn free_bytes(dir: &Path) -> io::Result<u64> {
    let stat = rustix::fs::statvfs(dir)?;
    Ok(stat.f_bavail.saturating_mul(stat.f_frsize))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_directory_has_one_owner_at_a_time_and_keeps_its_identity() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("deep/data");
        let data = DataDir::open(&path).unwrap();
        let error = DataDir::open(&path).unwrap_err().to_string();
        assert!(error.contains("is in use by another process"), "{error}");
        assert_eq!(data.identity().unwrap(), None);
        let identity = Identity {
            cluster: 0xabc,
            node: NodeId::new(3),
            voters: vec![NodeId::new(1), NodeId::new(3)],
            joining: true,
            store: 0xdef,
            promise: Duration::from_millis(300),
        };
        data.set_identity(&identity).unwrap();
        let text = || fs::read_to_string(path.join("IDENTITY")).unwrap();
        for levels in [Levels::founding(13), Levels::at(2)] {
            data.identity_file().set_levels(levels).unwrap();
            data.set_identity(&identity).unwrap();
            assert_eq!(data.identity_file().levels().unwrap(), levels);
            assert!(text().starts_with("kontiki 2\n"));
        }
        let intact = text();
        for bit in 0..8 * intact.find(CHECKSUM).unwrap() {
            let mut bytes = intact.clone().into_bytes();
            bytes[bit / 8] ^= 1 << (bit % 8);
            parse_identity(&path, &String::from_utf8_lossy(&bytes)).unwrap_err();
        }
        drop(data);
        assert_eq!(DataDir::open(&path).unwrap().identity().unwrap(), Some(identity));
    }

    #[test]
    fn a_damaged_identity_says_which_line() {
        let dir = tempfile::tempdir().unwrap();
        let data = DataDir::open(dir.path()).unwrap();
        let cases = [
            ("kontiki 9\ncluster 1\nnode 1\nstate member\n", "line 1"),
            ("kontiki 1\ncluster x\nnode 1\nstate member\n", "line 2"),
            ("kontiki 1\ncluster 1\nnode\n", "line 3"),
            ("kontiki 1\ncluster 1\nnode 1\nvoters 1,b\nstate member\n", "line 4"),
            ("kontiki 1\ncluster 1\nnode 1\nvoters \nstate odd\n", "line 5"),
            ("kontiki 2\ncluster 1\nnode 1\nvoters \nstate member\nstore 1\npromise 1\n", "line 8"),
        ];
        for (text, line) in cases {
            fs::write(dir.path().join("IDENTITY"), text).unwrap();
            let error = data.identity().unwrap_err().to_string();
            assert!(error.contains(line), "{error}");
        }
    }
}
