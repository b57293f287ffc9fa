//! A group: a log that is perfect, and replicas that aren't.

use core::convert::Infallible;
use core::time::Duration;

use bytes::{Bytes, BytesMut};
use kv_core::{
    Kind, ListPage, ListQuery, MapTable, Meta, Planted, Recorded, Recording, Reply, SlotSet,
    StateMachine, View, hash_slot,
};
use stdx::{GroupId, Instant};

/// Replicas of a group.
pub const REPLICAS: usize = 3;

/// A replica that lacks more entries gets a snapshot instead: the log doesn't go back that far.
const LOG_MAX: usize = 8;

/// How long a group has no leader when it lost one.
const ELECTION: Duration = Duration::from_millis(300);

/// One replica of a group, and the node that has it.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub struct Server {
    /// The group.
    pub group: GroupId,
    /// Which of its replicas, from 0.
    pub replica: usize,
}

/// Whom a server reaches, and who reaches it.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub enum Reach {
    /// Everybody.
    #[default]
    All,
    /// All but group 0: it hears of no configuration, and can't change any.
    NotController,
    /// Nobody, and it knows nothing of that.
    Nobody,
    /// It is down. When it starts, it has what it had written to its disk some time ago.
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
    /// How often it was started: whatever it did before has ended.
    pub(crate) starts: u32,
    applied: usize,
}

/// All that a replica has, as it goes to a disk or to others.
struct Snapshot {
    machine: BytesMut,
    records: Vec<u8>,
    applied: usize,
}

impl Replica {
    fn apply(&mut self, entry: &[u8]) -> Vec<Reply> {
        let mut replies = Vec::new();
        let mut table = Recorded {
            table: &mut self.table,
            changes: &mut self.changes,
        };
        let applied = self
            .machine
            .apply_entry(&mut table, entry, Some(&mut replies));
        applied.expect("it was encoded here");
        // Nobody watches.
        drop(self.changes.take());
        self.applied += 1;
        replies
    }

    /// The records that users see, in key order.
    fn records(&self) -> impl Iterator<Item = (&[u8], Meta, &[u8])> {
        let records = self
            .table
            .0
            .iter()
            .filter(|(_, it)| it.0.kind != Kind::Answer);
        records.map(|(key, (meta, value))| (&key[..], *meta, &value[..]))
    }

    fn snapshot(&self) -> Snapshot {
        let mut machine = BytesMut::new();
        self.machine.encode(&mut machine);
        Snapshot {
            machine,
            records: self.table.encode(Planted::default()),
            applied: self.applied,
        }
    }

    /// Replaces all that is here, as the storage engine does.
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
        Ok(self.table.0.get(key).map(|(meta, value)| {
            let value = if with_value { &value[..] } else { &[] };
            (*meta, Bytes::copy_from_slice(value))
        }))
    }

    fn page(&self, query: &ListQuery<'_>) -> Result<ListPage, Infallible> {
        Ok(ListPage::new(query, self.records()))
    }

    fn count_outside(&self, excluded: &SlotSet) -> Result<u64, Infallible> {
        let keys = self.matching(&|key| !excluded.contains(hash_slot(key)))?;
        Ok(keys.len() as u64)
    }

    fn matching(&self, filter: &dyn Fn(&[u8]) -> bool) -> Result<Vec<Bytes>, Infallible> {
        let keys = self
            .records()
            .map(|(key, ..)| key)
            .filter(|key| filter(key));
        Ok(keys.map(Bytes::copy_from_slice).collect())
    }
}

/// A group.
pub(crate) struct Group {
    log: Vec<Bytes>,
    pub(crate) replicas: [Replica; REPLICAS],
    /// Who leads, or did last. It has applied everything.
    front: usize,
    leads: bool,
    /// When there will be a leader, if there is none and a majority is in touch.
    election: Instant,
    /// When it has done what it was asked so far.
    pub(crate) busy_until: Instant,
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
        }
    }

    /// Who leads, if anybody does.
    pub(crate) fn leader(&self) -> Option<usize> {
        self.leads.then_some(self.front)
    }

    /// The replica that has everything.
    pub(crate) fn led(&self) -> &Replica {
        &self.replicas[self.front]
    }

    /// Adds an entry to the log; the leader applies it.
    pub(crate) fn append(&mut self, entry: Bytes) -> Vec<Reply> {
        let replies = self.replicas[self.front].apply(&entry);
        self.log.push(entry);
        replies
    }

    /// Has a replica learn what others have applied.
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
            replica.apply(entry);
        }
    }

    /// Makes a replica the leader, if it can be. Nobody serves before everything is applied that was committed.
    pub(crate) fn lead(&mut self, replica: usize) -> bool {
        let can_lead = self.is_quorate() && self.replicas[replica].reach.is_in_touch();
        if can_lead {
            self.replay(replica);
            (self.front, self.leads) = (replica, true);
        }
        can_lead
    }

    /// Whether it is time for another leader.
    pub(crate) fn elects(&self, now: Instant) -> bool {
        !self.leads && now >= self.election
    }

    fn is_quorate(&self) -> bool {
        let in_touch = self.replicas.iter().filter(|it| it.reach.is_in_touch());
        in_touch.count() > REPLICAS / 2
    }

    /// Changes whom a replica reaches.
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

    /// Starts a replica with what was on its disk: as much as the one has that lags most.
    fn start(&mut self, replica: usize) {
        let replicas = self.replicas.iter();
        let oldest = replicas.min_by_key(|it| it.applied);
        let disk = oldest.expect("there are some").snapshot();
        let old = &mut self.replicas[replica];
        *old = Replica {
            reach: old.reach,
            starts: old.starts + 1,
            ..Replica::default()
        };
        old.install(&disk);
        if replica == self.front {
            self.replay(replica);
        }
    }

    /// The bytes that all replicas keep, when they have applied everything.
    pub(crate) fn kept_bytes(&mut self) -> usize {
        let replicas = 0..REPLICAS;
        let sizes = replicas.map(|replica| {
            self.replay(replica);
            let Snapshot {
                machine, records, ..
            } = self.replicas[replica].snapshot();
            machine.len() + records.len()
        });
        sizes.sum()
    }

    /// Whether all replicas have the same when they have applied everything.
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
