//! Receives a leader's snapshot into a file, and installs it atomically.
//!
//! An installation changes both the engine and the log, which cannot be done in one write. An
//! intent file makes it atomic: it records the log's new base and members, and that `install.data`
//! is the state there. It is written once all data is durable, and removed once the log has its new
//! base. A start that finds it repeats the installation, which is idempotent.
//!
//! Without room for both the file and the engine's tables, the installation consumes the file. If a
//! crash interrupts that, the engine and the log are unchanged and nothing was acknowledged, so the
//! start abandons the installation, and the leader sends another snapshot.
//!
//! ```text
//! receiving       chunks so far; removed at a start
//! install.data    the complete snapshot
//! install.meta    "KINS" version u8 | group u64 | index u64 | term u64 | length u32 | members |
//!                 crc32c u32
//! ```

use std::fs::{self, File};
use std::io::{self, BufReader, Read};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use engine::{Engine, EngineError};
use raft::{LogBase, SnapshotId};
use stdx::{GroupId, LogIndex, Term};
use thiserror::Error;

use crate::disk::free_bytes;
use crate::error::{StartError, describe};
use crate::replica::snapshot::consume::ConsumedFile;

const MAGIC: &[u8; 5] = b"KINS\x01";

/// Why a snapshot could not be installed. Nothing was changed.
#[derive(Debug, Error)]
pub(super) enum InstallError {
    #[error("it is incomplete")]
    Incomplete,
    #[error("{0}")]
    Io(#[from] io::Error),
    #[error("it is damaged: {0}")]
    Damaged(EngineError),
    #[error("it is at {found}, not at {expected}")]
    WrongIndex { found: LogIndex, expected: LogIndex },
}

/// The snapshot that is being received.
#[derive(Debug)]
struct Receiving {
    id: SnapshotId,
    file: File,
    bytes: u64,
}

/// The receiving side.
#[derive(Debug)]
pub(super) struct Receiver {
    dir: PathBuf,
    receiving: Option<Receiving>,
}

impl Receiver {
    pub(super) fn new(dir: PathBuf) -> Self {
        Self { dir, receiving: None }
    }

    /// Stores a chunk. Returns the number of bytes received so far.
    pub(super) fn store(&mut self, id: SnapshotId, offset: u64, data: &[u8]) -> io::Result<u64> {
        if offset == 0 {
            let path = self.dir.join("receiving");
            let file =
                File::options().read(true).write(true).create(true).truncate(true).open(path)?;
            self.receiving = Some(Receiving { id, file, bytes: 0 });
        }
        let receiving = self.receiving.as_mut().filter(|receiving| receiving.id == id);
        let Some(receiving) = receiving.filter(|receiving| receiving.bytes == offset) else {
            return Err(io::Error::other("a chunk is out of order"));
        };
        receiving.file.write_all_at(data, offset)?;
        receiving.bytes += data.len() as u64;
        Ok(receiving.bytes)
    }

    /// Durably replaces the engine's state with a complete snapshot.
    ///
    /// The outer error is fatal to the node.
    pub(super) fn install(
        &mut self,
        engine: &dyn Engine,
        group: GroupId,
        id: SnapshotId,
        base: &LogBase,
    ) -> Result<Result<(), InstallError>, String> {
        if let Err(error) = self.prepare(group, id, base) {
            return Ok(Err(error));
        }
        match install_file(engine, &self.dir, base.index) {
            Ok(()) => Ok(Ok(())),
            Err(InstallError::Damaged(
                error @ (EngineError::Snapshot { .. }
                | EngineError::SnapshotRead(_)
                | EngineError::DiskFull { .. }),
            )) => {
                self.forget();
                Ok(Err(InstallError::Damaged(error)))
            }
            // The engine may have lost its state: only a restart finds out.
            Err(error) => Err(describe(&error)),
        }
    }

    /// Makes the snapshot and its intent file durable.
    fn prepare(
        &mut self,
        group: GroupId,
        id: SnapshotId,
        base: &LogBase,
    ) -> Result<(), InstallError> {
        let complete = self.receiving.take().filter(|receiving| receiving.id == id);
        let Some(receiving) = complete else {
            return Err(InstallError::Incomplete);
        };
        // A snapshot that cannot be installed must not keep a full disk full.
        let (chunks, data) = (self.dir.join("receiving"), self.dir.join("install.data"));
        receiving
            .file
            .sync_all()
            .and_then(|()| fs::rename(&chunks, &data))
            .inspect_err(|_| remove(&chunks))?;
        let meta = Installation { group, base: base.clone() };
        files::sync_names_around(&data)
            .and_then(|()| files::replace(&self.dir.join("install.meta"), &meta.encode()))
            .inspect_err(|_| self.forget())?;
        Ok(())
    }

    /// Discards the chunks of a snapshot that is no longer needed.
    pub(super) fn discard(&mut self, id: SnapshotId) {
        if self.receiving.take_if(|receiving| receiving.id == id).is_some() {
            remove(&self.dir.join("receiving"));
        }
    }

    /// Removes the installation's files, once the log's base is the snapshot.
    pub(super) fn forget(&self) {
        remove(&self.dir.join("install.meta"));
        remove(&self.dir.join("install.data"));
    }
}

fn install_file(engine: &dyn Engine, dir: &Path, expected: LogIndex) -> Result<(), InstallError> {
    let path = dir.join("install.data");
    let bytes = fs::metadata(&path)?.len();
    // Tables also have indexes and filters.
    let file: Box<dyn Read> = if free_bytes(dir).is_ok_and(|free| free < bytes + bytes / 4) {
        Box::new(ConsumedFile::open(&path)?)
    } else {
        Box::new(File::open(&path)?)
    };
    let mut source = BufReader::with_capacity(1 << 20, file);
    let (found, _) = engine.install(&mut source).map_err(InstallError::Damaged)?;
    if found == expected { Ok(()) } else { Err(InstallError::WrongIndex { found, expected }) }
}

/// Removes a file, if it exists. After a failure, the next start removes it.
fn remove(path: &Path) {
    match fs::remove_file(path) {
        Ok(()) => {}
        Err(error) if error.kind() == io::ErrorKind::NotFound => {}
        Err(error) => tracing::warn!("could not remove {}: {error}", path.display()),
    }
}

/// An installation in progress.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(crate) struct Installation {
    pub(crate) group: GroupId,
    pub(crate) base: LogBase,
}

impl Installation {
    fn encode(&self) -> Bytes {
        let mut members = BytesMut::new();
        raft::wire::encode_membership(&self.base.membership, &mut members);
        let mut meta = BytesMut::new();
        meta.put_slice(MAGIC);
        meta.put_u64_le(self.group.get());
        meta.put_u64_le(self.base.index.get());
        meta.put_u64_le(self.base.term.get());
        meta.put_u32_le(u32::try_from(members.len()).expect("a membership is short"));
        meta.put_slice(&members);
        let checksum = crc32c::crc32c(&meta);
        meta.put_u32_le(checksum);
        meta.freeze()
    }

    fn decode(mut meta: Bytes) -> Option<Self> {
        let checked = meta.len().checked_sub(4)?;
        let checksum = u32::from_le_bytes(meta.get(checked..)?.try_into().ok()?);
        meta.truncate(checked);
        if crc32c::crc32c(&meta) != checksum || !meta.starts_with(MAGIC) {
            return None;
        }
        meta.advance(MAGIC.len());
        let group = GroupId::new(meta.try_get_u64_le().ok()?);
        let index = LogIndex::new(meta.try_get_u64_le().ok()?);
        let term = Term::new(meta.try_get_u64_le().ok()?);
        let length = meta.try_get_u32_le().ok()? as usize;
        if length != meta.len() {
            return None;
        }
        let membership = Arc::new(raft::wire::decode_membership(&mut meta).ok()?);
        Some(Self { group, base: LogBase { index, term, membership } })
    }
}

/// Completes the engine's part of an installation that a crash interrupted. The caller must then
/// give the log the returned base, and call [`clean_up`].
pub(crate) fn pending_installation(
    dir: &Path,
    engine: &dyn Engine,
) -> Result<Option<Installation>, StartError> {
    let path = dir.join("install.meta");
    let bytes = match fs::read(&path) {
        Ok(bytes) => bytes,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(source) => {
            return Err(StartError::Io { action: "read", path, source });
        }
    };
    let what = "it is damaged";
    let Some(installation) = Installation::decode(bytes.into()) else {
        return Err(StartError::Malformed { file: path, line: 1, what });
    };
    if engine.applied() < installation.base.index {
        if dir.join("install.data").try_exists().is_ok_and(|exists| !exists) {
            return Ok(None);
        }
        install_file(engine, dir, installation.base.index).map_err(|error| match error {
            InstallError::Damaged(source) => StartError::Engine { dir: dir.to_path_buf(), source },
            InstallError::Io(source) => {
                StartError::Io { action: "read the snapshot in", path: dir.to_path_buf(), source }
            }
            InstallError::Incomplete | InstallError::WrongIndex { .. } => {
                StartError::Malformed { file: dir.join("install.data"), line: 1, what }
            }
        })?;
    }
    Ok(Some(installation))
}

/// Removes everything that an earlier run left.
pub(crate) fn clean_up(dir: &Path) -> Result<(), StartError> {
    let failed = |source| StartError::Io { action: "clean up", path: dir.to_path_buf(), source };
    // An abandoned intent must not return: once the engine has caught up by the log, it would look
    // like a finished installation, and reset that log.
    let meta = dir.join("install.meta");
    if meta.is_file() {
        fs::remove_file(&meta).and_then(|()| files::sync_names_around(&meta)).map_err(failed)?;
    }
    for entry in fs::read_dir(dir).map_err(failed)? {
        let entry = entry.map_err(failed)?;
        // The data directory may have had a folder of this name before its first start.
        let is_own = |start| entry.file_name().to_string_lossy().starts_with(start);
        if ["install.", "receiving", "sending-"].into_iter().any(is_own) {
            remove(&entry.path());
        }
    }
    Ok(())
}

#[cfg(test)]
#[expect(clippy::disallowed_methods, reason = "a test may block")]
mod tests {
    use engine::{FjallEngine, MemoryEngine, Options};
    use kv_core::begin_payload;
    use raft::Membership;
    use stdx::NodeId;
    use testkit::SmallDisk;

    use super::*;

    fn filled_engine() -> MemoryEngine {
        let engine = MemoryEngine::new();
        let mut payload = BytesMut::new();
        begin_payload(&mut payload, 1);
        kv_core::encode_put(&mut payload, b"key", b"value");
        engine.apply(LogIndex::new(1), Term::new(1), &payload, None).unwrap();
        engine
    }

    #[test]
    fn cleaning_up_leaves_the_files_of_others() {
        let dir = tempfile::tempdir().unwrap();
        for name in ["install.data", "receiving", "sending-01", "monday.tar"] {
            fs::write(dir.path().join(name), "").unwrap();
        }
        clean_up(dir.path()).unwrap();
        let left = fs::read_dir(dir.path()).unwrap();
        let left: Vec<_> = left.map(|it| it.unwrap().file_name()).collect();
        assert_eq!(left, ["monday.tar"]);
    }

    fn base() -> LogBase {
        LogBase {
            index: LogIndex::new(1),
            term: Term::new(1),
            membership: Arc::new(Membership::of_voters([NodeId::new(1)])),
        }
    }

    fn receive(dir: &Path) -> Receiver {
        let mut bytes = Vec::new();
        io::copy(&mut filled_engine().snapshot().unwrap(), &mut bytes).unwrap();
        let mut receiver = Receiver::new(dir.to_path_buf());
        let mut offset = 0;
        for chunk in bytes.chunks(7) {
            offset = receiver.store(SnapshotId(9), offset, chunk).unwrap();
        }
        receiver
    }

    #[test]
    fn an_interrupted_installation_is_finished_at_the_next_start() {
        let dir = tempfile::tempdir().unwrap();
        let mut receiver = receive(dir.path());
        receiver.prepare(GroupId::new(1), SnapshotId(9), &base()).unwrap();
        drop(receiver);
        let engine = MemoryEngine::new();
        let found = pending_installation(dir.path(), &engine).unwrap().unwrap();
        assert_eq!(found, Installation { group: GroupId::new(1), base: base() });
        assert_eq!(engine.applied(), LogIndex::new(1));
        assert!(engine.view().exists(b"key").unwrap());
        clean_up(dir.path()).unwrap();
        assert_eq!(pending_installation(dir.path(), &engine).unwrap(), None);
    }

    #[test]
    fn after_a_crash_a_consumed_snapshot_counts_only_if_the_engine_has_it() {
        let dir = tempfile::tempdir().unwrap();
        receive(dir.path()).prepare(GroupId::new(1), SnapshotId(9), &base()).unwrap();
        let mut file = ConsumedFile::open(&dir.path().join("install.data")).unwrap();
        let engine = MemoryEngine::new();
        assert_eq!(pending_installation(dir.path(), &engine).unwrap(), None);
        engine.install(&mut file).unwrap();
        assert_eq!(pending_installation(dir.path(), &engine).unwrap().unwrap().base, base());
    }

    #[test]
    fn a_snapshot_of_more_than_half_of_the_disk_is_installed() {
        let Some(disk) = SmallDisk::mount("size=24m") else {
            return;
        };
        let (source, mut payload, mut bytes) = (MemoryEngine::new(), BytesMut::new(), Vec::new());
        let mut value = vec![0; 64 << 10];
        stdx::Prng::from_seed(1).fill(&mut value);
        begin_payload(&mut payload, 1);
        (0..=u8::MAX).for_each(|key| kv_core::encode_put(&mut payload, &[b'k', key], &value));
        source.apply(LogIndex::new(1), Term::new(1), &payload, None).unwrap();
        io::copy(&mut source.snapshot().unwrap(), &mut bytes).unwrap();
        let engine = FjallEngine::open(&disk.path().join("engine"), Options::default()).unwrap();
        let mut receiver = Receiver::new(disk.path().to_owned());
        assert!(receiver.store(SnapshotId(9), 0, &bytes).unwrap() > 16 << 20);
        receiver.install(&engine, GroupId::new(1), SnapshotId(9), &base()).unwrap().unwrap();
        assert_eq!(engine.stats().keys, 256);
    }

    #[test]
    fn a_snapshot_is_installed_only_when_it_is_complete() {
        let dir = tempfile::tempdir().unwrap();
        let engine = MemoryEngine::new();
        let mut receiver = receive(dir.path());
        let other = receiver.install(&engine, GroupId::new(1), SnapshotId(8), &base()).unwrap();
        assert!(matches!(other, Err(InstallError::Incomplete)));
        let mut receiver = receive(dir.path());
        receiver.install(&engine, GroupId::new(1), SnapshotId(9), &base()).unwrap().unwrap();
        assert_eq!(engine.applied(), LogIndex::new(1));
    }

    #[test]
    fn a_snapshot_that_is_not_installed_leaves_no_data() {
        let dir = tempfile::tempdir().unwrap();
        let files = || fs::read_dir(dir.path()).unwrap().count();
        let mut receiver = receive(dir.path());
        receiver.discard(SnapshotId(8));
        assert_eq!(files(), 1);
        receiver.discard(SnapshotId(9));
        assert_eq!(files(), 0);
        for blocked in ["install.data", "install.meta"] {
            let (mut receiver, blocked) = (receive(dir.path()), dir.path().join(blocked));
            fs::create_dir(&blocked).unwrap();
            let engine = MemoryEngine::new();
            let failed = receiver.install(&engine, GroupId::new(1), SnapshotId(9), &base());
            assert!(matches!(failed, Ok(Err(InstallError::Io(_)))));
            fs::remove_dir(&blocked).unwrap();
            assert_eq!(files(), 0);
        }
    }

    #[test]
    fn a_damaged_meta_file_stops_the_start() {
        let dir = tempfile::tempdir().unwrap();
        let mut receiver = receive(dir.path());
        receiver.prepare(GroupId::new(1), SnapshotId(9), &base()).unwrap();
        let path = dir.path().join("install.meta");
        let mut meta = fs::read(&path).unwrap();
        meta[10] ^= 1;
        fs::write(&path, meta).unwrap();
        let error = pending_installation(dir.path(), &MemoryEngine::new()).unwrap_err();
        assert!(error.to_string().contains("install.meta"), "{error}");
    }
}
