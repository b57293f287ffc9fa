//! Recovery: opens the log and the storage engines, and reconciles them.

use core::time::Duration;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::{io, panic, thread};

use engine::{Engine, EngineError, FjallEngine};
use raft::{HardState, LogBase, Membership, Payload, Restored};
use stdx::{ByteSize, GroupId, LogIndex, NodeId};
use wal::{Append, CorruptError, Log, OpenError, Opened};

use crate::config::{Config, LogFormat};
use crate::disk::{DataDir, group_dir};
use crate::error::StartError;
use crate::ids::HOME_GROUP;
use crate::log_entry::{KIND_MEMBERSHIP, decode_entry, encode_base};
use crate::log_lines::LogLines;
use crate::replica::left::{self, Memory};
use crate::replica::{hosting, lost, snapshot, stopped};
use crate::transport::Identity;

/// The number of attempts to reopen a storage engine that was just closed, and the pause between
/// them.
const REOPEN_ATTEMPTS: u32 = 200;
const REOPEN_PAUSE: Duration = Duration::from_millis(10);

/// Records that a start reads before the node serves, in all groups together: a quarter of a second.
/// The engines of the others warm up in the background.
const EAGER_BYTES_MAX: ByteSize = ByteSize::mib(32);

/// An engine without a running replica gets this fraction of the memory for records.
const ASIDE_MEMORY_DIVISOR: u64 = 8;

/// Opening an engine mostly waits for syncs, so a node with many groups opens them on several threads.
const GROUPS_PER_THREAD: usize = 8;
const OPEN_THREADS_MAX: usize = 8;

/// A node's recovered state.
pub(crate) struct Recovery {
    pub(crate) log: Box<dyn Log>,
    pub(crate) home: Recovered,
    /// The other groups on this node.
    pub(crate) others: Vec<Recovered>,
}

/// A group's recovered state.
pub(crate) struct Recovered {
    pub(crate) group: GroupId,
    pub(crate) engine: Arc<dyn Engine>,
    pub(crate) restored: Restored,
    /// The state kept if the node left the group before.
    pub(crate) memory: Memory,
}

/// Opens the log and the engines, and reconciles them.
pub(crate) fn recover(
    config: &Config,
    data: &DataDir,
    identity: Identity,
    voters: &[NodeId],
) -> Result<Recovery, StartError> {
    check_log_exists(config, data)?;
    let Opened { mut log, mut groups, torn_bytes, .. } = open_log(config, data, identity)?;
    if torn_bytes > 0 {
        tracing::info!("dropped {torn_bytes} bytes of a write that a crash interrupted");
    }
    if config.log_format == LogFormat::Text && config.log_disk.is_none() {
        link_text_files(data, HOME_GROUP)?;
    }
    check_none_is_missing(data.path(), groups.keys())?;
    let mut hosted = vec![(HOME_GROUP, voters.to_vec())];
    let mut others = hosting::on_disk(data.path())?;
    others.retain(|(group, _)| {
        let dir = group_dir(data.path(), *group);
        !lost::is_lost(&dir) && !stopped::is_stopped(&dir)
    });
    hosted.extend(others);
    let ids: Vec<_> = hosted.iter().map(|(group, _)| *group).collect();
    let engines = start_engines(config, data.path(), &ids)?;
    let mut is_rebased = false;
    for (group, engine) in ids.iter().zip(&engines) {
        let snapshots = group_dir(data.path(), *group).join("snapshots");
        if let Some(installation) = snapshot::pending_installation(&snapshots, &**engine)? {
            Arc::clone(engine).warm_up();
            let base_index = groups.get(group).map_or(LogIndex::ZERO, |it| it.base.index);
            if base_index < installation.base.index {
                write_base(&mut *log, *group, &installation.base)?;
                is_rebased = true;
            }
        }
    }
    if is_rebased {
        drop(log);
        // Reopen the log to read its state after the rebase.
        Opened { log, groups, .. } = open_log(config, data, identity)?;
    }
    let mut recovered = Vec::with_capacity(hosted.len());
    for ((group, voters), engine) in hosted.into_iter().zip(engines) {
        let dir = group_dir(data.path(), group);
        snapshot::clean_up(&dir.join("snapshots"))?;
        let written = groups.remove(&group).unwrap_or_default();
        let mut restored = restore(written, &*engine, data.path(), &voters)?;
        let memory = Memory::read(&dir)?;
        memory.recall(&mut restored);
        recovered.push(Recovered { group, engine, restored, memory });
    }
    finish_leaving(data, &mut *log, |group| groups.contains_key(&group))?;
    let home = recovered.remove(0);
    Ok(Recovery { log, home, others: recovered })
}

/// Refuses to create a new log for a node that has run before, which would forget its votes and
/// the entries since its last checkpoint. A first start creates the log before these files.
fn check_log_exists(config: &Config, data: &DataDir) -> Result<(), OpenError> {
    let has_run = ["engine/CURRENT", "STORES"].map(|it| data.join(it).exists());
    let file = data.join("wal");
    if config.log_disk.is_some() || !has_run.contains(&true) || wal::identity(&file)?.is_some() {
        return Ok(());
    }
    Err(OpenError::Corrupt(CorruptError {
        file,
        offset: 0,
        expected: "the log of a node that has run before".into(),
        found: "no log".into(),
    }))
}

/// Refuses to start if a group that has records in the log has no directory. The node would create
/// it again, and so forget its votes and the entries that it has acknowledged.
fn check_none_is_missing<'g>(
    data_dir: &Path,
    logged: impl Iterator<Item = &'g GroupId>,
) -> Result<(), StartError> {
    for &group in logged.filter(|group| **group != HOME_GROUP) {
        let dir = group_dir(data_dir, group);
        let states = [hosting::is_hosted, hosting::is_inherited, left::is_left, lost::is_lost];
        if !states.iter().any(|is_in| is_in(&dir)) {
            let reason = "it or its GROUP file is missing, although the log has records of this \
                          group; put it back, or replace the node (`kontiki member replace`)";
            return Err(StartError::Io {
                action: "open the group in",
                path: dir,
                source: io::Error::new(io::ErrorKind::NotFound, reason),
            });
        }
    }
    Ok(())
}

/// Removes the remains of groups that the node was leaving when it stopped.
fn finish_leaving(
    data: &DataDir,
    log: &mut dyn Log,
    is_logged: impl Fn(GroupId) -> bool,
) -> Result<(), StartError> {
    for group in hosting::left_on_disk(data.path())? {
        let dir = group_dir(data.path(), group);
        left::clean_up(&dir).map_err(|source| StartError::Io {
            action: "remove what is left of a group in",
            path: dir,
            source,
        })?;
        if is_logged(group) {
            log.forget(group)?;
            log.sync()?;
        }
    }
    Ok(())
}

pub(crate) fn make_snapshots_dir(group_dir: &Path) -> Result<PathBuf, StartError> {
    let snapshots = group_dir.join("snapshots");
    files::make_dir(&snapshots).map_err(|source| StartError::Io {
        action: "create",
        path: snapshots.clone(),
        source,
    })?;
    Ok(snapshots)
}

fn open_log(config: &Config, data: &DataDir, identity: Identity) -> Result<Opened, StartError> {
    let identity = wal::Identity { cluster: identity.cluster, node: identity.node };
    let mut options = wal::Options::new(identity);
    options.format = match config.log_format {
        LogFormat::Binary => wal::Format::Binary,
        LogFormat::Text => wal::Format::Text(Arc::new(LogLines)),
    };
    options.segment_bytes = config.log_segment;
    // Keep as many spare segments as are written between two checkpoints. Deleting and creating
    // files costs far more I/O than overwriting old ones.
    let between_checkpoints = config.checkpoint_log.get() / config.log_segment.get().max(1);
    options.spare_segments_max = usize::try_from(between_checkpoints).unwrap_or(usize::MAX);
    options.special_kinds = vec![KIND_MEMBERSHIP];
    Ok(match &config.log_disk {
        Some(disk) => wal::open_on(Arc::clone(disk), options)?,
        None => wal::open(&data.join("wal"), options)?,
    })
}

/// Links the text log's files into the data directory, where users find them. The links are
/// symbolic, because the log replaces its files.
fn link_text_files(data: &DataDir, group: GroupId) -> Result<(), StartError> {
    for name in ["logs.txt", "metadata.txt"] {
        let path = data.join(name);
        let target = format!("wal/group-{}/{name}", group.get());
        match std::os::unix::fs::symlink(target, &path) {
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {}
            linked => linked.map_err(|source| StartError::Io { action: "link", path, source })?,
        }
    }
    Ok(())
}

/// Opens the engines of these groups and starts their warm-up. Returns them in the same order, or
/// the error of the first group that failed.
fn start_engines(
    config: &Config,
    data_dir: &Path,
    groups: &[GroupId],
) -> Result<Vec<Arc<dyn Engine>>, StartError> {
    let threads = (groups.len() / GROUPS_PER_THREAD).clamp(1, OPEN_THREADS_MAX);
    thread::scope(|scope| {
        let mut opening = Vec::with_capacity(threads);
        for chunk in groups.chunks(groups.len().div_ceil(threads)) {
            let open = move || start_in_turn(config, data_dir, chunk, threads as u64);
            let thread = thread::Builder::new().name("engine-open".to_owned());
            let spawned = thread.spawn_scoped(scope, open);
            opening.push(spawned.map_err(|source| StartError::Io {
                action: "start the threads for",
                path: data_dir.to_path_buf(),
                source,
            })?);
        }
        let mut engines = Vec::with_capacity(groups.len());
        for thread in opening {
            engines.extend(thread.join().unwrap_or_else(|it| panic::resume_unwind(it))?);
        }
        Ok(engines)
    })
}

/// The work of one of `threads` threads, which share the memory budget equally.
fn start_in_turn(
    config: &Config,
    data_dir: &Path,
    groups: &[GroupId],
    threads: u64,
) -> Result<Vec<Arc<dyn Engine>>, StartError> {
    let (mut engines, mut loaded_bytes) = (Vec::<Arc<dyn Engine>>::new(), 0);
    for &group in groups {
        let left =
            |all: ByteSize| ByteSize::bytes((all.get() / threads).saturating_sub(loaded_bytes));
        let (dir, memory) = (group_dir(data_dir, group), left(config.engine_memory));
        let eager = left(EAGER_BYTES_MAX).min(memory);
        let engine = open_engine_lazily(config, &dir.join("engine"), group, memory, eager)?;
        make_snapshots_dir(&dir)?;
        loaded_bytes += engine.stats().resident_bytes;
        engine.warm_up_in_background();
        engines.push(engine);
    }
    Ok(engines)
}

/// Opens an engine and reads all its records, which finds any corruption.
pub(crate) fn open_engine(
    config: &Config,
    dir: &Path,
    group: GroupId,
) -> Result<Arc<dyn Engine>, StartError> {
    let all = ByteSize::bytes(u64::MAX);
    Ok(open_engine_lazily(config, dir, group, config.engine_memory, all)?)
}

/// Opens an engine beside those of the running replicas, which have the node's memory.
pub(crate) fn open_engine_aside(
    config: &Config,
    dir: &Path,
    group: GroupId,
) -> Result<Arc<FjallEngine>, StartError> {
    let memory = ByteSize::bytes(config.engine_memory.get() / ASIDE_MEMORY_DIVISOR);
    open_engine_lazily(config, dir, group, memory, EAGER_BYTES_MAX.min(memory))
}

/// Opens an engine with this `memory` budget, until the checkpointer assigns its share.
fn open_engine_lazily(
    config: &Config,
    dir: &Path,
    group: GroupId,
    memory: ByteSize,
    eager_bytes_max: ByteSize,
) -> Result<Arc<FjallEngine>, StartError> {
    let options = engine::Options {
        group: u32::try_from(group.get()).expect("no group with a larger number may join"),
        memory_bytes_max: memory,
        dirty_bytes_max: ByteSize::bytes(super::budget::dirty_bytes_max(config)),
        history_bytes_max: config.watch_history,
        compresses_all_levels: config.engine_compression,
        created_ms: if dir.exists() { 0 } else { crate::clock::wall_ms() },
        photo_bytes_max: ByteSize::bytes(config.engine_memory.get() / 2),
        ..engine::Options::default()
    };
    let mut attempts = REOPEN_ATTEMPTS;
    let opened = loop {
        match FjallEngine::open_lazily(dir, options, eager_bytes_max) {
            // We own the directory. Its previous user releases the lock a little later, without
            // notification.
            Err(EngineError::InUse { .. }) if attempts > 0 => {
                attempts -= 1;
                thread::sleep(REOPEN_PAUSE);
            }
            opened => break opened,
        }
    };
    let failed = |source| StartError::Engine { dir: dir.to_path_buf(), source };
    Ok(Arc::new(opened.map_err(failed)?))
}

/// Creates a new log, which is empty or starts after the engine's applied index.
pub(crate) fn begin_log(
    config: &Config,
    data: &DataDir,
    identity: Identity,
    group: GroupId,
    base: Option<&LogBase>,
) -> Result<(), StartError> {
    let Opened { mut log, .. } = open_log(config, data, identity)?;
    base.map_or(Ok(()), |base| write_base(&mut *log, group, base))
}

/// Durably sets a log's base.
pub(crate) fn write_base(
    log: &mut dyn Log,
    group: GroupId,
    base: &LogBase,
) -> Result<(), StartError> {
    let append = Append { group, vote: None, entries: &[], base: Some(encode_base(base)) };
    log.append(&[append])?;
    log.sync()?;
    Ok(())
}

/// Combines a group's log and engine into its Raft state. `voters` are its members until the log is
/// first compacted.
pub(crate) fn restore(
    written: wal::Recovered,
    engine: &dyn Engine,
    data_dir: &Path,
    voters: &[NodeId],
) -> Result<Restored, StartError> {
    let wal::Recovered { vote, base, last_index, terms, special } = written;
    let applied = engine.applied();
    if applied < base.index || applied > last_index {
        return Err(StartError::Mismatch {
            dir: data_dir.to_path_buf(),
            applied,
            last: last_index,
        });
    }
    let mut members = base.data;
    // The log has no stored base until its first compaction.
    let membership = if base.index == LogIndex::ZERO {
        Arc::new(Membership::of_voters(voters.iter().copied()))
    } else {
        let decoded = raft::wire::decode_membership(&mut members);
        Arc::new(decoded.map_err(|_| StartError::Membership)?)
    };
    let memberships = special.into_iter().map(|entry| {
        let index = entry.index;
        match decode_entry(entry).map(|entry| entry.payload) {
            Some(Payload::Membership(membership)) => Ok((index, membership)),
            Some(Payload::Noop | Payload::Data(_)) | None => Err(StartError::Membership),
        }
    });
    Ok(Restored {
        hard_state: HardState { term: vote.term, vote: vote.vote },
        base: LogBase { index: base.index, term: base.term, membership },
        last_index,
        terms,
        memberships: memberships.collect::<Result<_, _>>()?,
        applied,
        committed: applied,
    })
}
