//! A simulated shard: a fault-free log, and replicas that lag, crash and get partitioned.

use core::convert::Infallible;
use core::time::Duration;

use bytes::{Bytes, BytesMut};
use kv_core::batch::{Rules, SweptKeys, take_payload_header};
use kv_core::database::Qualified;
use kv_core::machine::Sweep;
use kv_core::opcode::Found;
use kv_core::remap::{Location, Remap};
use kv_core::{
    ListPage, ListQuery, MapTable, Meta, Planted, Recorded, Recording, Reply, SlotSet,
    StateMachine, View, hash_slot,
};
use stdx::{GroupId, Instant};

use crate::queues::reseeded;
use crate::reservations::Queue;

/// The number of replicas per group.
pub const REPLICAS: usize = 3;

/// A replica that lags by more entries gets a snapshot, because the log is compacted.
const LOG_MAX: usize = 8;

/// The duration of an election.
const ELECTION: Duration = Duration::from_millis(300);

/// One replica of a group, and the node that has it.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub struct Server {
    /// The group.
    pub group: GroupId,
    /// The replica's index, from 0.
    pub replica: usize,
}

/// A server's connectivity.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub enum Reach {
    /// Fully connected.
    #[default]
    All,
    /// Partitioned from group 0: it learns of no configuration, and cannot change one.
    NotController,
    /// Partitioned from all others, without knowing it.
    Nobody,
    /// Crashed. It restarts from an older state on its disk.
    Down,
}

impl Reach {
    const fn is_in_touch(self) -> bool {
        matches!(self, Self::All | Self::NotController)
    }
}

/// A replica.
#[derive(Default)]
pub(crate) struct Replica {
    pub(crate) machine: StateMachine,
    pub(crate) table: MapTable,
    pub(crate) changes: Recording,
    pub(crate) reach: Reach,
    /// Its incarnation. The tasks of earlier ones have ended.
    pub(crate) starts: u32,
    applied: usize,
}

/// A replica's whole state, for its disk or for another replica.
struct Snapshot {
    machine: BytesMut,
    records: Vec<u8>,
    applied: usize,
}

impl Replica {
    /// Applies an entry. As on a node, a follower computes no replies.
    pub(crate) fn apply(&mut self, entry: &[u8], replies: Option<&mut Vec<Reply>>) {
        let mut table = Recorded { table: &mut self.table, changes: &mut self.changes };
        // There are too few keys to exhaust the real budget of a sweep.
        let header = take_payload_header(&mut &*entry).expect("it was encoded here");
        let sweep = match entry.len() % 3 {
            rest @ 1.. if header.rules >= Rules::BoundedExpiry => Sweep::at_most(rest - 1),
            _ => Sweep::of(entry),
        };
        let applied =
            self.machine.apply_entry_with(&mut table, entry, sweep.scaled_down(), replies);
        applied.expect("it was encoded here");
        self.machine.check_invariants();
        // There are no watches.
        drop(self.changes.take());
        self.applied += 1;
    }

    /// An entry as a leader with records on disk writes it, if its rules allow that. It names one
    /// record that is due or old, and one that is probably not.
    fn with_swept_keys(&self, entry: Bytes) -> Bytes {
        let (mut commands, mut payload) = (&entry[..], BytesMut::new());
        let header = take_payload_header(&mut commands).expect("it was encoded here");
        if header.rules < Rules::Level12 {
            return entry;
        }
        let swept = self.table.0.iter().find(|(key, (meta, _))| {
            meta.is_due(header.stamp.now_ms)
                || self.machine.remap().is_some_and(|it| it.is_old(key, *meta))
        });
        let named = swept.into_iter().chain(self.table.0.last_key_value());
        header.encode(&mut payload);
        SweptKeys::append(&mut payload, &Vec::from_iter(named.map(|it| Box::from(&it.0[..]))));
        payload.extend_from_slice(commands);
        payload.freeze()
    }

    /// The unexpired records of users, as they are stored.
    pub(crate) fn records(&self) -> impl Iterator<Item = (&[u8], Meta, &[u8])> {
        let all = self.table.0.iter().map(|(key, (meta, value))| (&key[..], *meta, &value[..]));
        all.filter(|(key, meta, _)| !meta.kind.is_hidden() && !self.machine.hides(key, *meta))
    }

    /// The same under the keys that users see, in their order.
    fn visible(&self) -> Vec<(Qualified, Meta, &[u8])> {
        let owned = self.records().filter_map(|(key, meta, value)| {
            let key = match self.machine.remap() {
                Some(remap) => remap.owner_of(key, meta)?,
                None => Qualified::from_slice(key),
            };
            Some((key, meta, value))
        });
        let mut records: Vec<_> = owned.collect();
        records.sort_by(|a, b| a.0.cmp(&b.0));
        records
    }

    /// The record that belongs to a key.
    fn locate(&self, key: &[u8]) -> Option<(Meta, &[u8])> {
        let stored = |key: &[u8]| self.table.0.get(key).map(|(meta, value)| (*meta, &value[..]));
        let Some(remap) = self.machine.remap() else { return stored(key) };
        let Ok(location) = remap.locate(key, |key| Ok::<_, Infallible>(stored(key).map(|it| it.0)));
        match location {
            Location::Settled => stored(key),
            Location::Old(source) => stored(&source)
                .map(|(meta, value)| (Meta { version: remap.version(), ..meta }, value)),
            Location::Absent => None,
        }
    }

    fn snapshot(&self) -> Snapshot {
        let mut machine = BytesMut::new();
        self.machine.encode(&mut machine);
        Snapshot { machine, records: self.table.encode(Planted::default()), applied: self.applied }
    }

    /// Its state, as the beginning of a new log.
    pub(crate) fn copy(&self) -> Self {
        let mut copy = Self::default();
        copy.install(&Snapshot { applied: 0, ..self.snapshot() });
        copy
    }

    /// Replaces the whole state, as the storage engine does.
    fn install(&mut self, snapshot: &Snapshot) {
        let machine = StateMachine::decode(&snapshot.machine);
        self.machine = machine.expect("it was encoded here");
        self.table = MapTable::decode(&snapshot.records).expect("they were encoded here");
        self.applied = snapshot.applied;
        let is_quiet = self.machine.shifts().is_empty();
        self.changes.begin(self.machine.slots(), is_quiet);
    }
}

impl View for Replica {
    type Error = Infallible;

    fn machine(&self) -> &StateMachine {
        &self.machine
    }

    fn applied(&self) -> Option<u64> {
        Some(self.applied as u64)
    }

    fn record(&self, key: &[u8], with_value: bool) -> Result<Option<(Meta, Bytes)>, Infallible> {
        let is_gone = |meta: Meta| !meta.kind.is_hidden() && self.machine.hides(key, meta);
        let record = self.locate(key).filter(|it| !is_gone(it.0));
        Ok(record.map(|(meta, value)| {
            let value = if with_value { value } else { &[] };
            (meta, Bytes::copy_from_slice(value))
        }))
    }

    fn borrow_page(&self, key: &[u8]) -> Result<Option<Found<'_>>, Infallible> {
        Ok(self.table.0.get(key).map(|(meta, value)| (*meta, value.into())))
    }

    fn page(&self, query: &ListQuery<'_>) -> Result<ListPage, Infallible> {
        Ok(ListPage::new(query, self.visible().iter().map(|it| (&it.0[..], it.1, it.2))))
    }

    fn count_outside(&self, excluded: &SlotSet) -> Result<u64, Infallible> {
        let keys = self.matching(&|key| !excluded.contains(hash_slot(key)))?;
        Ok(keys.len() as u64)
    }

    fn matching(&self, filter: &dyn Fn(&[u8]) -> bool) -> Result<Vec<Bytes>, Infallible> {
        let keys = self.visible().into_iter().map(|(key, ..)| key).filter(|key| filter(key));
        Ok(keys.map(|key| Bytes::copy_from_slice(&key)).collect())
    }
}

/// A group.
pub(crate) struct Group {
    log: Vec<Bytes>,
    pub(crate) replicas: [Replica; REPLICAS],
    /// The current or last leader, which has applied every entry.
    front: usize,
    leads: bool,
    /// When a leader is elected, if there is none and a majority is connected.
    election: Instant,
    /// The time at which its request queue will be drained.
    pub(crate) busy_until: Instant,
    pub(crate) reservations: Queue,
    /// Plants [`crate::QueueBug::FollowerReseeds`].
    pub(crate) reseeds: bool,
    /// The most flushes and swaps that have overlapped.
    pub(crate) remap_depth_max: usize,
    /// The survivor, if the other replicas are lost. It never leads again.
    pub(crate) stopped: Option<usize>,
}

/// A group that has lost its majority.
pub(crate) struct LostGroup {
    pub(crate) survivor: Server,
    /// The survivor's state at the end of its log.
    pub(crate) held: Replica,
    /// The group that succeeds it, once it is abandoned.
    pub(crate) successor: Option<GroupId>,
    pub(crate) has_returned: bool,
}

impl Group {
    pub(crate) fn new() -> Self {
        Self {
            log: Vec::new(),
            replicas: Default::default(),
            front: 0,
            leads: true,
            election: Instant::EPOCH,
            busy_until: Instant::EPOCH,
            reservations: Queue::default(),
            reseeds: false,
            remap_depth_max: 0,
            stopped: None,
        }
    }

    /// A group that begins with the state of another one.
    pub(crate) fn from_copy(copy: &Replica) -> Self {
        Self { replicas: core::array::from_fn(|_| copy.copy()), ..Self::new() }
    }

    /// The length of its log.
    pub(crate) const fn entries(&self) -> usize {
        self.log.len()
    }

    /// The state of a replica that has only this many entries.
    pub(crate) fn state_after(&self, entries: usize) -> Replica {
        let mut replica = Replica::default();
        self.log[..entries].iter().for_each(|entry| replica.apply(entry, None));
        replica
    }

    /// The leader, if any.
    pub(crate) fn leader(&self) -> Option<usize> {
        self.leads.then_some(self.front)
    }

    /// The replica that has applied every entry.
    pub(crate) fn led(&self) -> &Replica {
        &self.replicas[self.front]
    }

    /// Adds an entry to the log; the leader applies it.
    pub(crate) fn append(&mut self, entry: Bytes) -> Vec<Reply> {
        let is_cold = self.log.len() % 8 >= 6;
        let entry = if is_cold { self.led().with_swept_keys(entry) } else { entry };
        let mut replies = Vec::new();
        self.replicas[self.front].apply(&entry, Some(&mut replies));
        self.log.push(entry);
        let depth = self.led().machine.remap().map_or(0, Remap::depth);
        self.remap_depth_max = self.remap_depth_max.max(depth);
        replies
    }

    /// Brings a replica up to date.
    pub(crate) fn catch_up(&mut self, replica: usize) {
        if self.log.len() - self.replicas[replica].applied > LOG_MAX {
            let snapshot = self.led().snapshot();
            self.replicas[replica].install(&snapshot);
        } else {
            self.replay(replica);
        }
    }

    fn replay(&mut self, replica: usize) {
        let replica = &mut self.replicas[replica];
        for entry in &self.log[replica.applied..] {
            if self.reseeds {
                replica.apply(&reseeded(entry), None);
            } else {
                replica.apply(entry, None);
            }
        }
    }

    /// Makes a replica the leader, if it has a quorum. It first applies all committed entries.
    pub(crate) fn lead(&mut self, replica: usize) -> bool {
        let can_lead = self.is_quorate()
            && self.replicas[replica].reach.is_in_touch()
            && self.stopped != Some(replica);
        if can_lead {
            self.replay(replica);
            (self.front, self.leads) = (replica, true);
        }
        can_lead
    }

    /// Whether an election is due.
    pub(crate) fn elects(&self, now: Instant) -> bool {
        !self.leads && now >= self.election
    }

    fn is_quorate(&self) -> bool {
        let in_touch = self.replicas.iter().filter(|it| it.reach.is_in_touch());
        in_touch.count() > REPLICAS / 2
    }

    /// Sets a replica's connectivity.
    pub(crate) fn set_reach(&mut self, now: Instant, replica: usize, reach: Reach) {
        let before = core::mem::replace(&mut self.replicas[replica].reach, reach);
        if before == Reach::Down && reach != Reach::Down {
            self.start(replica);
        }
        self.leads &= self.led().reach.is_in_touch() && self.is_quorate();
        if !self.leads {
            self.election = now.after(ELECTION);
        }
    }

    /// Restarts a replica from its disk, which is as old as the replica that lags most.
    fn start(&mut self, replica: usize) {
        let replicas = self.replicas.iter();
        let oldest = replicas.min_by_key(|it| it.applied);
        let disk = oldest.expect("there are some").snapshot();
        let old = &mut self.replicas[replica];
        *old = Replica { reach: old.reach, starts: old.starts + 1, ..Replica::default() };
        old.install(&disk);
        if replica == self.front {
            self.replay(replica);
        }
    }

    /// The total size of the replicas once they are up to date.
    pub(crate) fn kept_bytes(&mut self) -> usize {
        let replicas = 0..REPLICAS;
        let sizes = replicas.map(|replica| {
            self.replay(replica);
            let Snapshot { machine, records, .. } = self.replicas[replica].snapshot();
            machine.len() + records.len()
        });
        sizes.sum()
    }

    /// Whether all replicas are equal once they are up to date.
    pub(crate) fn agrees(&mut self) -> bool {
        let replicas = 0..REPLICAS;
        let mut states = replicas.map(|replica| {
            self.replay(replica);
            let snapshot = self.replicas[replica].snapshot();
            (snapshot.machine, snapshot.records)
        });
        let first = states.next();
        states.all(|state| Some(state) == first)
    }
}
