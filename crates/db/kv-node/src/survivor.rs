//! Disaster recovery: turns one node's data into a new cluster when the majority is lost for good.
//!
//! The old directory is never changed. The work happens in a temporary copy, which is renamed when
//! it is complete. The copy keeps the cluster's name, so that it starts with the old settings. It gets
//! a new unique id, so that remaining nodes of the old cluster never talk to it.
#![expect(clippy::disallowed_methods, reason = "the engines of a stopped node have no applier")]

mod copy;
mod error;
mod groups;
pub(crate) mod online;

use core::time::Duration;
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::BytesMut;
use engine::{Engine as _, EngineError, FjallEngine, SnapshotSource};
use group_core::voters::is_large;
use kv_core::system::{PENDING_SPAN, SHARDS};
use kv_core::{Batch, Command, Reply, SlotSet, SystemChange, begin_payload};
use raft::{LogBase, Membership, Payload};
use shard_core::CONTROLLER;
use stdx::{GroupId, LogIndex, NodeId, Term};
use wal::{CorruptError, DumpError, LogReader, OpenError, Opened, Recovered};

use crate::bootstrap::cluster_id::ClusterId;
use crate::disk::{DataDir, Identity, group_dir};
use crate::ids::HOME_GROUP;
use crate::log_entry::{KIND_MEMBERSHIP, decode_entry};
use crate::log_lines::LogLines;
use crate::replica::hosting;
use crate::replica::recovery::write_base;
use crate::replica::snapshot::pending_installation;
pub use error::SurvivorError;

/// Bytes of entries that are applied at once.
const CHUNK_BYTES: usize = 4 << 20;
/// The limit on truncations at corrupt records; each may hide another one.
const CUTS_MAX: u32 = 100;

/// A node's data directory, locked.
#[derive(Debug)]
pub struct Survivor {
    data: DataDir,
    identity: Identity,
    /// Its cluster's unique id, if it has learnt one.
    cluster_id: Option<u64>,
    /// The node id that the new directory gets.
    successor: NodeId,
    members: BTreeSet<NodeId>,
    /// The learners of a large cluster, which vote in its other groups.
    standbys: BTreeSet<NodeId>,
    last: Option<(Term, LogIndex)>,
    /// The same for the groups other than the home group.
    others: BTreeMap<GroupId, Option<(Term, LogIndex)>>,
    /// The ends of the groups in a corrupt log, once it is truncated.
    before_damage: BTreeMap<GroupId, (Term, LogIndex)>,
    /// The voters of those groups.
    voters: BTreeMap<GroupId, BTreeSet<NodeId>>,
    damage: Option<CorruptError>,
}

/// A cluster that was recovered from a surviving node's directory.
#[derive(Clone, Debug)]
pub struct Revived {
    /// The new cluster's id.
    pub cluster: u64,
    /// The last entry that it holds.
    pub revision: LogIndex,
    /// The survivor's commit index. Later entries may never have been committed.
    pub committed: LogIndex,
    /// The number of keys.
    pub keys: u64,
    /// When the last entry was written, in milliseconds since 1970.
    pub date_ms: u64,
    /// The corruption in the old log, if any; the entries after it are missing.
    pub damage: Option<CorruptError>,
    /// The groups that were merged into it, if there were several.
    pub groups: Vec<Found>,
    /// The slots that no survivor had.
    pub lost: SlotSet,
}

/// The recovered state of one group.
#[derive(Clone, Copy, Debug)]
pub struct Found {
    /// The group.
    pub group: GroupId,
    /// The node with the most advanced log of it.
    pub node: NodeId,
    /// Its last entry.
    pub revision: LogIndex,
}

impl Survivor {
    /// Inspects the data directory of a stopped node.
    ///
    /// # Errors
    ///
    /// When it is not a data directory, or is in use.
    pub fn open(dir: &Path) -> Result<Self, SurvivorError> {
        let no_node = || SurvivorError::NoNode { dir: dir.to_path_buf() };
        // Opening the directory would create it.
        if !dir.join("IDENTITY").is_file() {
            return Err(no_node());
        }
        let data = DataDir::open(dir)?;
        let identity = data.identity()?.ok_or_else(no_node)?;
        let copied = wal::open_copy(&data.join("wal"), Arc::new(LogLines), vec![KIND_MEMBERSHIP]);
        let (mut groups, damage) = match copied {
            Ok(copied) => (copied.opened.groups, None),
            Err(DumpError::Open(OpenError::Corrupt(damage))) => (BTreeMap::new(), Some(damage)),
            Err(error) => return Err(error.into()),
        };
        let found = groups.remove(&HOME_GROUP).unwrap_or_default();
        let (mut others, mut voters) = (BTreeMap::new(), BTreeMap::new());
        for (group, founders) in hosting::on_disk(dir)? {
            let found = groups.get(&group);
            others.insert(group, found.map(last));
            let logged = found.and_then(members);
            voters.insert(group, logged.unwrap_or_else(|| founders.into_iter().collect()));
        }
        Ok(Self {
            cluster_id: ClusterId::load(dir)?.get(),
            successor: identity.node,
            others,
            before_damage: BTreeMap::new(),
            voters,
            standbys: membership(&found).filter(is_large).map(|it| it.learners).unwrap_or_default(),
            members: members(&found).unwrap_or_else(|| identity.voters.iter().copied().collect()),
            last: damage.is_none().then(|| last(&found)),
            data,
            identity,
            damage,
        })
    }

    /// Its data directory.
    #[must_use]
    pub fn dir(&self) -> &Path {
        self.data.path()
    }

    /// Its node id.
    #[must_use]
    pub const fn node(&self) -> NodeId {
        self.identity.node
    }

    /// Its cluster.
    #[must_use]
    pub const fn cluster(&self) -> u64 {
        match self.cluster_id {
            Some(id) => id,
            None => self.identity.cluster,
        }
    }

    /// Whether both may belong to one cluster: a node that was down may lack the unique id.
    #[must_use]
    pub fn shares_cluster_with(&self, other: &Self) -> bool {
        let ids = self.cluster_id.zip(other.cluster_id);
        self.identity.cluster == other.identity.cluster && ids.is_none_or(|(one, two)| one == two)
    }

    /// Gives the new directory another node id.
    pub const fn revive_as(&mut self, node: NodeId) {
        self.successor = node;
    }

    /// The cluster's voters, as far as this node knew.
    #[must_use]
    pub const fn members(&self) -> &BTreeSet<NodeId> {
        &self.members
    }

    /// The nodes that may have acknowledged a write: the voters, and the standbys.
    #[must_use]
    pub fn voters_and_standbys(&self) -> BTreeSet<NodeId> {
        &self.members | &self.standbys
    }

    /// The term and index of its last entry; `None` if its log is corrupt.
    #[must_use]
    pub const fn last(&self) -> Option<(Term, LogIndex)> {
        self.last
    }

    /// The same for any of its groups.
    fn last_of(&self, group: GroupId) -> Option<(Term, LogIndex)> {
        match group {
            HOME_GROUP => self.last,
            group => self.others.get(&group).copied().flatten(),
        }
    }

    /// Finds each group's last entry before the corruption in the log, for [`Self::rank`]. The log
    /// is copied into a temporary directory in `scratch`.
    ///
    /// # Errors
    ///
    /// When the log cannot be copied, or has no readable beginning.
    pub fn read_up_to_damage(&mut self, scratch: &Path) -> Result<(), SurvivorError> {
        let copied = scratch.join(format!("wal.part-{:016x}", stdx::random_id()));
        let opened =
            copy::copy(&self.data.join("wal"), &copied).and_then(|()| open_damaged(&copied));
        let groups = opened.map(|(opened, _)| opened.map(|it| it.groups));
        copy::remove(&copied)?;
        let groups = groups?.into_iter().flatten();
        self.before_damage = groups.map(|(id, found)| (id, last(&found))).collect();
        Ok(())
    }

    /// A sort key that is greatest for the best survivor: the term and index of the home group's
    /// last usable entry, then whether the log is intact.
    #[must_use]
    pub fn rank(&self) -> (Option<(Term, LogIndex)>, bool) {
        self.rank_in(HOME_GROUP)
    }

    /// The same for any of its groups.
    fn rank_in(&self, group: GroupId) -> (Option<(Term, LogIndex)>, bool) {
        let usable = self.last_of(group).or_else(|| self.before_damage.get(&group).copied());
        (usable, self.damage.is_none())
    }

    /// Finds a group, other than the home group, in which the survivors with intact logs are not a
    /// majority of the voters.
    #[must_use]
    pub fn group_without_majority(survivors: &[Self]) -> Option<GroupId> {
        let groups: BTreeSet<_> = survivors.iter().flat_map(|it| it.voters.keys()).collect();
        groups.into_iter().copied().find(|group| {
            let hosts = survivors.iter().filter(|it| it.voters.contains_key(group));
            let latest = hosts.clone().max_by_key(|it| it.last_of(*group));
            let voters = latest.and_then(|it| it.voters.get(group));
            voters.is_none_or(|voters| {
                let sound = hosts.filter(|it| it.damage.is_none() && voters.contains(&it.node()));
                sound.count() <= voters.len() / 2
            })
        })
    }

    /// The data groups that it has replicas of, except the home group.
    pub fn groups(&self) -> impl Iterator<Item = GroupId> {
        let groups = self.others.keys().copied();
        groups.filter(|group| *group != CONTROLLER)
    }

    /// Whether its cluster has had several groups. This node may have none of the others.
    #[must_use]
    pub fn has_groups(&self) -> bool {
        !self.others.is_empty()
    }

    /// The corruption in its log, if any.
    #[must_use]
    pub const fn damage(&self) -> Option<&CorruptError> {
        self.damage.as_ref()
    }

    /// The state that its last checkpoint left on disk, as a snapshot.
    ///
    /// # Errors
    ///
    /// When the storage engine can't be read.
    pub fn checkpoint(&self) -> Result<Box<dyn SnapshotSource>, SurvivorError> {
        self.checkpoint_of(HOME_GROUP)
    }

    /// The same for any of its groups.
    ///
    /// # Errors
    ///
    /// When the storage engine can't be read.
    pub fn checkpoint_of(&self, group: GroupId) -> Result<Box<dyn SnapshotSource>, SurvivorError> {
        let dir = group_dir(self.dir(), group).join("engine");
        let read = open_engine(&dir, group).and_then(|engine| engine.snapshot());
        read.map_err(|source| SurvivorError::Engine { dir, source })
    }

    /// Creates a new cluster from it, in a missing or empty directory.
    ///
    /// # Errors
    ///
    /// If the directory is in use, the disk is full, or the storage engine is corrupt. Nothing is
    /// left behind then.
    pub fn revive(self, into: &Path) -> Result<Revived, SurvivorError> {
        if self.has_groups() {
            return Self::revive_together(&[self], into, Lost::Refuse);
        }
        stage(into, |staged| self.revive_in(staged))
    }

    /// Merges the survivors of a sharded cluster into a cluster of one group, taking each group
    /// from its most advanced survivor. `lost` selects the action for slots that no survivor has.
    ///
    /// # Errors
    ///
    /// As [`Self::revive`].
    pub fn revive_together(
        survivors: &[Self],
        into: &Path,
        lost: Lost,
    ) -> Result<Revived, SurvivorError> {
        stage(into, |staged| groups::revive(survivors, staged, lost))
    }

    fn revive_in(self, staged: &Path) -> Result<Revived, SurvivorError> {
        let new = DataDir::open(staged)?;
        for name in ["engine", "snapshots"] {
            copy::copy(&self.data.join(name), &new.join(name))?;
        }
        let old_log = new.join("old-wal");
        copy::copy(&self.data.join("wal"), &old_log)?;

        let dir = new.join("engine");
        let of_engine = |source| SurvivorError::Engine { dir: self.data.join("engine"), source };
        let engine = open_engine(&dir, HOME_GROUP).map_err(of_engine)?;
        // A crash may have left the engine behind the log's base.
        pending_installation(&new.join("snapshots"), &engine)?;
        let committed = engine.applied();
        let (mut opened, mut damage) = open_damaged(&old_log)?;
        let found = opened.as_mut().and_then(|it| it.groups.remove(&HOME_GROUP));
        let found = found.unwrap_or_default();
        if let Some(opened) = &opened {
            let reader = opened.log.reader();
            let last = (HOME_GROUP, found.last_index);
            damage = apply(&engine, &*reader, last)?.or(damage);
        }
        drop(opened);
        if engine.view().system().list(SHARDS).next().is_some() {
            // The node stopped before group 0 was created on it.
            drop(engine);
            for dir in [dir, new.join("snapshots"), old_log] {
                copy::remove(&dir)?;
            }
            drop(new);
            return groups::revive(&[self], staged, Lost::Refuse);
        }
        if engine.view().is_restoring() {
            return Err(SurvivorError::Restoring);
        }
        let revision = engine.persist().map_err(of_engine)?;
        let view = engine.view();
        let (keys, time) = (view.len(), view.time());
        drop(view);
        let term = engine.applied_term();
        drop(engine);
        copy::remove(&new.join("snapshots"))?;
        let cluster = self.begin(&new, &old_log, (revision, term))?;
        copy::remove(&old_log)?;
        Ok(Revived {
            cluster,
            revision,
            committed,
            keys,
            date_ms: time.date_of(time.now_ms()),
            damage: damage.map(|damage| self.damage_in(&old_log, damage)),
            groups: Vec::new(),
            lost: SlotSet::default(),
        })
    }

    /// Creates a single-node cluster whose log starts after an entry, in the format of the old log.
    fn begin(
        &self,
        new: &DataDir,
        old_log: &Path,
        (index, term): (LogIndex, Term),
    ) -> Result<u64, SurvivorError> {
        let identity = Identity {
            cluster: self.identity.cluster,
            node: self.successor,
            voters: vec![self.successor],
            joining: false,
            store: stdx::random_id(),
            promise: Duration::ZERO,
        };
        let (opened, _) = open_damaged(old_log)?;
        let old = opened.and_then(|it| membership(it.groups.get(&HOME_GROUP)?)).unwrap_or_default();
        let mut members = Membership::of_voters([self.successor]).with_lease(old.lease);
        members.zones.preferred = old.zones.preferred;
        let index = match old.zones.commit {
            0 | 1 => index,
            zones => postpone_span(&new.join("engine"), zones)?,
        };
        let base = LogBase { index, term, membership: Arc::new(members) };
        begin_log(&new.join("wal"), old_log, identity.node, &base)?;
        let id = stdx::random_id();
        ClusterId::create(new.path(), Some(id), true)?;
        new.create_identity(&identity, self.data.identity_file().levels()?.raised())?;
        Ok(id)
    }

    /// Maps corruption in a copied log to its location in the original.
    fn damage_in(&self, copy: &Path, damage: CorruptError) -> CorruptError {
        CorruptError { file: self.original(copy, &damage.file), ..damage }
    }

    /// The file that a file of the copied log was copied from.
    fn original(&self, copy: &Path, file: &Path) -> PathBuf {
        let name = file.strip_prefix(copy).unwrap_or(file);
        self.data.join("wal").join(name)
    }
}

/// The action when no survivor has some slots.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Lost {
    /// Fail, and create nothing.
    Refuse,
    /// Continue without them.
    Accept,
}

/// Builds a directory under a temporary name, and renames it once it is complete.
fn stage(
    into: &Path,
    make: impl FnOnce(&Path) -> Result<Revived, SurvivorError>,
) -> Result<Revived, SurvivorError> {
    if !copy::is_free(into) {
        return Err(SurvivorError::Taken { dir: into.to_path_buf() });
    }
    let into = &copy::replaceable(into)?;
    let mut name = into.file_name().unwrap_or_default().to_owned();
    // A fixed name could be another run's, or the user's.
    name.push(format!(".part-{:016x}", stdx::random_id()));
    let staged = into.with_file_name(name);
    let revived = make(&staged).and_then(|revived| {
        copy::rename(&staged, into)?;
        Ok(revived)
    });
    if revived.is_err() {
        // The first error is the more useful one.
        let _left = copy::remove(&staged);
    }
    revived
}

/// Records the zones that a commit must span, which one node cannot. Returns the index of that entry.
fn postpone_span(dir: &Path, zones: u8) -> Result<LogIndex, SurvivorError> {
    let failed = |source| SurvivorError::Engine { dir: dir.to_path_buf(), source };
    let engine = open_engine(dir, HOME_GROUP).map_err(failed)?;
    let (zones, mut batch) = ([zones], Batch::new());
    let writes = vec![(PENDING_SPAN, Some(&zones[..]))];
    batch.push(&Command::System(Box::new(SystemChange { expected: Vec::new(), writes })));
    run_batch(&engine, 0, &batch)?;
    engine.persist().map_err(failed)
}

/// Applies commands as if they were the next entry, this long after the last one.
pub(crate) fn run_batch(
    engine: &FjallEngine,
    delay_ms: u64,
    commands: &Batch,
) -> Result<Vec<Reply>, SurvivorError> {
    let (mut payload, mut replies) = (BytesMut::new(), Vec::new());
    begin_payload(&mut payload, engine.view().now_ms() + delay_ms);
    payload.extend_from_slice(commands.bytes());
    let (index, term) = (engine.applied().next(), engine.applied_term());
    let applied = engine.apply(index, term, &payload, Some(&mut replies));
    applied.map_err(|source| SurvivorError::Apply { index, source })?;
    Ok(replies)
}

fn last(found: &Recovered) -> (Term, LogIndex) {
    let term = found.terms.last().map_or(found.base.term, |(_, term)| *term);
    (term, found.last_index)
}

/// The voters according to the log; `None` if it has no membership.
fn members(found: &Recovered) -> Option<BTreeSet<NodeId>> {
    membership(found).map(|it| it.voters)
}

fn membership(found: &Recovered) -> Option<Membership> {
    let newest = found.special.last().map(|entry| &entry.payload);
    let mut encoded = newest.unwrap_or(&found.base.data).clone();
    raft::wire::decode_membership(&mut encoded).ok()
}

fn open_engine(dir: &Path, group: GroupId) -> Result<FjallEngine, EngineError> {
    let options = engine::Options {
        group: u32::try_from(group.get()).expect("groups are numbered densely"),
        ..engine::Options::default()
    };
    FjallEngine::open(dir, options)
}

/// The options for a log like the one in `like`.
fn log_options(like: &Path, node: Option<NodeId>) -> Result<wal::Options, SurvivorError> {
    let missing = || DumpError::Missing { dir: like.to_path_buf() };
    let found = wal::identity(like)?.ok_or_else(missing)?;
    let mut options =
        wal::Options::new(wal::Identity { node: node.unwrap_or(found.node), ..found });
    options.special_kinds = vec![KIND_MEMBERSHIP];
    if wal::format(like)?.as_deref() != Some(options.format.name()) {
        options.format = wal::Format::Text(Arc::new(LogLines));
    }
    Ok(options)
}

/// Opens a copied log, truncated before any corruption.
fn open_damaged(dir: &Path) -> Result<(Option<Opened>, Option<CorruptError>), SurvivorError> {
    let options = log_options(dir, None)?;
    let mut first = None;
    for _ in 0..CUTS_MAX {
        match wal::open(dir, options.clone()) {
            Ok(opened) => return Ok((Some(opened), first)),
            Err(OpenError::Corrupt(damage)) => {
                let is_cut = copy::cut(&damage.file, damage.offset)?;
                first.get_or_insert(damage);
                if !is_cut {
                    break;
                }
            }
            Err(error) => return Err(error.into()),
        }
    }
    Ok((None, first))
}

/// Applies the entries after the engine's applied index. Returns the corruption that stopped it, if
/// any.
fn apply(
    engine: &FjallEngine,
    log: &dyn LogReader,
    (group, last): (GroupId, LogIndex),
) -> Result<Option<CorruptError>, SurvivorError> {
    while engine.applied() < last {
        let from = engine.applied().next();
        let entries = match log.entries(group, from, last, CHUNK_BYTES) {
            Ok(entries) => entries,
            Err(wal::ReadError::Corrupt(damage)) => return Ok(Some(damage)),
            Err(error) => {
                return Err(SurvivorError::Entries { from, source: error });
            }
        };
        for entry in entries {
            let index = entry.index;
            let entry = decode_entry(entry).ok_or(SurvivorError::Unknown { index })?;
            let payload: &[u8] = match &entry.payload {
                Payload::Data(data) => data,
                Payload::Noop | Payload::Membership(_) => &[],
            };
            let applied = engine.apply(index, entry.term, payload, None);
            applied.map_err(|source| SurvivorError::Apply { index, source })?;
        }
    }
    Ok(None)
}

/// Creates a log that begins after `base`, in the format of another one.
fn begin_log(dir: &Path, like: &Path, node: NodeId, base: &LogBase) -> Result<(), SurvivorError> {
    let Opened { mut log, .. } = wal::open(dir, log_options(like, Some(node))?)?;
    if base.index > LogIndex::ZERO {
        write_base(&mut *log, HOME_GROUP, base)?;
    }
    Ok(())
}
