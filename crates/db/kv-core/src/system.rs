//! System records: users and other replicated metadata.
//!
//! They belong to the state machine rather than the table, so key commands cannot read, count or
//! remove them. Checkpoints and snapshots include them in full, so they must be few and small.
//!
//! Every change has a revision, and a record's version is the revision of its last change. Versions
//! therefore never repeat, even if a record is deleted and recreated.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use rpds::RedBlackTreeMapSync;

use crate::limits::{SYSTEM_BYTES_MAX, SYSTEM_NAME_BYTES_MAX, SYSTEM_VALUE_BYTES_MAX};
use crate::reply::{Reply, ReplyError};
use crate::rules::Rules;
use crate::wire::{DecodeError, put_number, put_string, take_number, take_string};

/// The name prefix of cluster-specific records, such as slot configurations, which a restored
/// cluster does not inherit.
pub const SHARDS: &[u8] = b"shards";
/// The cluster-specific prefix of the nodes' listener addresses.
pub const LISTENERS: &[u8] = b"doors/";
/// The record with the value of `notify-keyspace-events`.
pub const KEYSPACE_EVENTS: &[u8] = b"doors/notify-keyspace-events";
/// The record with the value of `standalone-databases`.
pub const STANDALONE: &[u8] = b"doors/standalone-databases";
/// The records with the values of `maxmemory`, `maxmemory-policy` and `maxmemory-databases`.
pub const MAXMEMORY: [&[u8]; 3] =
    [b"doors/maxmemory", b"doors/maxmemory-policy", b"doors/maxmemory-databases"];
/// The cluster-specific prefix of the roster of nodes that hold read leases.
pub const LEASES: &[u8] = b"leases/";
/// The cluster-specific prefix of the marks of the learners that may become voters.
pub const STANDBYS: &[u8] = b"standbys/";
/// One byte: the zones that a commit must span again, once the voters of a recovered cluster are in so
/// many. It is among the marks above, because it is about future voters too.
pub const PENDING_SPAN: &[u8] = b"standbys/zones-per-commit";

/// The prefix of group 0's copy of the users and the code.
pub const COPY: &[u8] = b"copy";

/// The cluster-specific prefix of the outcomes of restores.
pub const RESTORES: &[u8] = b"restores/";

/// The prefix of loaded scripts and function libraries, which backups include.
pub const SCRIPTS: &[u8] = b"scripts/";
/// The prefix of the function libraries among those.
pub const LIBRARY: &[u8] = b"scripts/library/";

/// An atomic change of several system records.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct SystemChange<'a> {
    /// Names, and the versions that they must have; 0 means absent.
    pub expected: Vec<(&'a [u8], u64)>,
    /// Names and their new values; `None` removes the record.
    pub writes: Vec<(&'a [u8], Option<&'a [u8]>)>,
}

/// One record.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct SystemRecord {
    /// The revision of its last change.
    pub version: u64,
    /// The value.
    pub value: Bytes,
}

/// A snapshot of all system records. Cheap to clone.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct SystemRecords(Arc<Records>);

#[derive(Clone, Debug, Default)]
struct Records {
    /// A change copies only a path of it, however many snapshots share the rest.
    by_name: RedBlackTreeMapSync<Bytes, SystemRecord>,
    revision: u64,
    bytes: usize,
    /// The latest changes, without a gap: the revision before each, and the names that it wrote.
    recent: VecDeque<(u64, Arc<[Bytes]>)>,
}

/// The changes that a snapshot remembers. An older snapshot is compared with it record by record.
const RECENT_CHANGES_MAX: usize = 32;

impl PartialEq for Records {
    fn eq(&self, other: &Self) -> bool {
        (self.revision, &self.by_name) == (other.revision, &other.by_name)
    }
}

impl Eq for Records {}

impl SystemRecords {
    /// Some records of another state machine, at its revision.
    fn copied(revision: u64, records: impl IntoIterator<Item = (Bytes, SystemRecord)>) -> Self {
        let by_name = RedBlackTreeMapSync::from_iter(records);
        let bytes = by_name.iter().map(|(name, record)| name.len() + record.value.len()).sum();
        Self(Arc::new(Records { by_name, revision, bytes, recent: VecDeque::new() }))
    }

    /// Writes or removes records whose versions are given, and moves to a later revision.
    pub fn advance(
        &mut self,
        revision: u64,
        writes: impl IntoIterator<Item = (Bytes, Option<SystemRecord>)>,
    ) {
        let (records, mut names) = (Arc::make_mut(&mut self.0), Vec::new());
        for (name, record) in writes {
            let size = |it: Option<&SystemRecord>| it.map_or(0, |it| name.len() + it.value.len());
            records.bytes =
                records.bytes + size(record.as_ref()) - size(records.by_name.get(&name));
            match record {
                Some(record) => records.by_name.insert_mut(name.clone(), record),
                None => drop(records.by_name.remove_mut(&name)),
            }
            names.push(name);
        }
        if records.recent.len() == RECENT_CHANGES_MAX {
            records.recent.pop_front();
        }
        records.recent.push_back((records.revision, names.into()));
        records.revision = revision;
    }

    /// The names of the records that differ in another snapshot of the same state machine, or in a
    /// copy of some of its records. With a copy, names that it does not cover may be missing.
    #[must_use]
    pub fn differences(&self, other: &Self) -> BTreeSet<Bytes> {
        let first = self.0.recent.iter().rposition(|(before, _)| *before == other.revision());
        let names: BTreeSet<_> = match first {
            _ if self.revision() == other.revision() => BTreeSet::new(),
            Some(first) => self.0.recent.range(first..).flat_map(|(_, it)| it.iter()).collect(),
            None => self.0.by_name.keys().chain(other.0.by_name.keys()).collect(),
        };
        let differs = |name: &&Bytes| self.get(name) != other.get(name);
        names.into_iter().filter(differs).cloned().collect()
    }

    /// The number of records, and the bytes of their names and values.
    #[must_use]
    pub fn size(&self) -> (usize, usize) {
        (self.0.by_name.size(), self.0.bytes)
    }

    /// The number of changes so far: equal revisions mean equal records.
    #[inline]
    #[must_use]
    pub fn revision(&self) -> u64 {
        self.0.revision
    }

    /// A record.
    #[must_use]
    pub fn get(&self, name: &[u8]) -> Option<&SystemRecord> {
        self.0.by_name.get(name)
    }

    /// The records whose names begin with a prefix, in the order of their names.
    pub fn list<'s>(
        &'s self,
        prefix: &'s [u8],
    ) -> impl Iterator<Item = (&'s Bytes, &'s SystemRecord)> {
        let from = self.0.by_name.range(Bytes::copy_from_slice(prefix)..);
        from.take_while(move |(name, _)| name.starts_with(prefix))
    }

    /// The records that a backup keeps.
    pub(crate) fn portable(&self) -> Self {
        self.filtered(|name| is_setting(name) || !is_cluster_specific(name))
    }

    fn filtered(&self, is_kept: impl Fn(&[u8]) -> bool) -> Self {
        let records = self.0.by_name.iter();
        let records = records.filter(|(name, _)| is_kept(name));
        let by_name: Vec<_> = records.map(|(name, it)| (name.clone(), it.clone())).collect();
        if by_name.is_empty() {
            return Self::default();
        }
        Self::copied(self.0.revision, by_name)
    }

    /// Takes over the scripts of a backup, and its other records unless there are such records
    /// here. Without sharding, any record but scripts and the cluster's settings rules those out.
    /// It also takes each setting that was never made here.
    pub(crate) fn adopt(&mut self, backup: &Self, is_sharded: bool, rules: Rules) {
        let is_script = |name: &[u8]| name.starts_with(SCRIPTS);
        let mut own = self.0.by_name.keys();
        let takes_all = if is_sharded {
            own.all(|it| is_script(it) || is_cluster_specific(it))
        } else {
            let is_neutral = |name: &[u8]| {
                [SCRIPTS, LISTENERS, LEASES, STANDBYS].iter().any(|it| name.starts_with(it))
            };
            !self.0.by_name.is_empty() && own.all(|it| is_neutral(it))
        };
        let backup = backup.filtered(|name| match is_setting(name) {
            true => rules.restores_settings() && self.get(name).is_none(),
            false => is_script(name) || takes_all && !is_cluster_specific(name),
        });
        let taken = &backup.0.by_name;
        if taken.is_empty() {
            return;
        }
        let version = self.revision() + 1;
        let record = |it: &SystemRecord| SystemRecord { version, value: it.value.clone() };
        self.advance(version, taken.iter().map(|(name, it)| (name.clone(), Some(record(it)))));
    }

    /// Whether nothing was ever written.
    pub(crate) fn is_untouched(&self) -> bool {
        self.0.revision == 0
    }

    /// Changes records if all have the expected versions. Reply: `Version`, the revision of the
    /// change; or the version that was found instead.
    pub fn change(&mut self, change: &SystemChange<'_>) -> Reply {
        for (name, version) in &change.expected {
            let current = self.get(name).map_or(0, |record| record.version);
            if current != *version {
                return Reply::Error(ReplyError::VersionMismatch { current });
            }
        }
        let size = |name: &[u8], value: &[u8]| name.len() + value.len();
        let mut bytes = self.0.bytes;
        for (name, value) in &change.writes {
            bytes -= self.get(name).map_or(0, |old| size(name, &old.value));
            bytes += value.map_or(0, |value| size(name, value));
        }
        if bytes > SYSTEM_BYTES_MAX && bytes > self.0.bytes {
            return Reply::Error(ReplyError::TooLarge);
        }
        let version = self.revision() + 1;
        let record = |value| SystemRecord { version, value: Bytes::copy_from_slice(value) };
        let writes = change.writes.iter();
        self.advance(
            version,
            writes.map(|(name, it)| (Bytes::copy_from_slice(name), it.map(record))),
        );
        Reply::Version(version)
    }

    /// Appends the binary form: revision, a count, then name, version and value of each.
    pub(crate) fn encode(&self, buf: &mut BytesMut) {
        put_number(buf, self.0.revision);
        put_number(buf, self.0.by_name.size() as u64);
        for (name, record) in &self.0.by_name {
            put_string(buf, name);
            put_number(buf, record.version);
            put_string(buf, &record.value);
        }
    }

    /// Reads what [`Self::encode`] wrote.
    pub(crate) fn decode(input: &mut &[u8]) -> Result<Self, DecodeError> {
        let mut records =
            Records { revision: take_number(input, "a revision")?, ..Records::default() };
        for _ in 0..take_number(input, "records of the system")? {
            let name = take_name(input)?;
            let version = take_number(input, "a version")?;
            let value = Bytes::copy_from_slice(take_content(input)?);
            records.bytes += name.len() + value.len();
            let record = SystemRecord { version, value };
            records.by_name.insert_mut(Bytes::copy_from_slice(name), record);
        }
        Ok(Self(Arc::new(records)))
    }
}

/// Whether a record is a setting of `CONFIG SET`. Their names are among the cluster-specific ones.
fn is_setting(name: &[u8]) -> bool {
    name == KEYSPACE_EVENTS || name == STANDALONE || MAXMEMORY.contains(&name)
}

fn is_cluster_specific(name: &[u8]) -> bool {
    [SHARDS, LISTENERS, LEASES, STANDBYS, RESTORES].iter().any(|prefix| name.starts_with(prefix))
}

/// Encodes a change: the counted names and versions of the expected records, then the counted
/// writes, each a name followed by 1 and the value, or by 0 for a removal.
pub(crate) fn put_change(buf: &mut BytesMut, change: &SystemChange<'_>) {
    put_number(buf, change.expected.len() as u64);
    for (name, version) in &change.expected {
        put_string(buf, name);
        put_number(buf, *version);
    }
    put_number(buf, change.writes.len() as u64);
    for (name, value) in &change.writes {
        put_string(buf, name);
        put_number(buf, u64::from(value.is_some()));
        if let Some(value) = value {
            put_string(buf, value);
        }
    }
}

pub(crate) fn take_change<'a>(input: &mut &'a [u8]) -> Result<SystemChange<'a>, DecodeError> {
    let (mut change, mut names) = (SystemChange::default(), BTreeSet::new());
    for _ in 0..take_number(input, "expected versions")? {
        change.expected.push((take_name(input)?, take_number(input, "a version")?));
    }
    for _ in 0..take_number(input, "changed records")? {
        let name = take_name(input)?;
        let value = match take_number(input, "a flag")? {
            0 => None,
            1 => Some(take_content(input)?),
            value => {
                let what = "flag";
                return Err(DecodeError::Unknown { what, value });
            }
        };
        if !names.insert(name) {
            let (what, value) = ("record that is written twice", 2);
            return Err(DecodeError::Unknown { what, value });
        }
        change.writes.push((name, value));
    }
    Ok(change)
}

fn take_name<'a>(input: &mut &'a [u8]) -> Result<&'a [u8], DecodeError> {
    take_string(input, "the name of a record", SYSTEM_NAME_BYTES_MAX)
}

fn take_content<'a>(input: &mut &'a [u8]) -> Result<&'a [u8], DecodeError> {
    take_string(input, "a record of the system", SYSTEM_VALUE_BYTES_MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn change<'a>(
        expected: &[(&'a str, u64)],
        writes: &[(&'a str, Option<&'a str>)],
    ) -> SystemChange<'a> {
        let expected = expected.iter().map(|(name, at)| (name.as_bytes(), *at));
        let writes = writes.iter();
        let writes = writes.map(|(name, value)| (name.as_bytes(), value.map(str::as_bytes)));
        SystemChange { expected: expected.collect(), writes: writes.collect() }
    }

    #[test]
    fn no_version_comes_twice_and_a_change_is_whole_or_not_at_all() {
        let mut records = SystemRecords::default();
        let mismatch = |current| Reply::Error(ReplyError::VersionMismatch { current });
        let both = change(&[("a", 0)], &[("a", Some("1")), ("b", Some("2"))]);
        assert_eq!(records.change(&both), Reply::Version(1));
        assert_eq!(records.change(&both), mismatch(1));
        let before = records.clone();
        let stale = change(&[("a", 1), ("b", 7)], &[("a", None)]);
        assert_eq!(records.change(&stale), mismatch(1));
        assert_eq!(records, before);
        assert_eq!(records.change(&change(&[], &[("a", None)])), Reply::Version(2));
        assert_eq!(records.change(&both), Reply::Version(3));
        assert_eq!(records.get(b"a").unwrap().version, 3);
        assert_eq!(before.get(b"a").unwrap().version, 1, "a view stays as it is");
        let mut encoded = BytesMut::new();
        records.encode(&mut encoded);
        let decoded = SystemRecords::decode(&mut &encoded[..]).unwrap();
        assert_eq!(decoded, records);
        let names: Vec<_> = records.list(b"").map(|(name, _)| &name[..]).collect();
        assert_eq!(names, [b"a", b"b"]);
        assert_eq!(records.list(b"b").count(), 1);
    }

    #[test]
    fn the_differences_between_any_two_snapshots_are_exact() {
        let (mut prng, mut history) = (stdx::Prng::from_seed(1), vec![SystemRecords::default()]);
        let names: Vec<_> = (0..40).map(|name| name.to_string()).collect();
        for _ in 0..100 {
            let (mut next, name) = (history[history.len() - 1].clone(), &names[prng.index(40)]);
            next.change(&change(&[], &[(name, prng.chance(3, 4).then_some("value"))]));
            history.push(next);
        }
        for (one, other) in history.iter().flat_map(|one| history.iter().map(move |it| (one, it))) {
            let names = names.iter().map(|it| Bytes::from(it.clone()));
            let expected: BTreeSet<_> = names.filter(|it| one.get(it) != other.get(it)).collect();
            assert_eq!(one.differences(other), expected);
        }
    }

    #[test]
    fn there_is_an_end_to_what_the_system_keeps() {
        let mut records = SystemRecords::default();
        let large = "x".repeat(SYSTEM_VALUE_BYTES_MAX);
        let names: Vec<_> = (0..100).map(|name| format!("{name:02}")).collect();
        let full = names.iter().position(|name| {
            let write = change(&[], &[(name, Some(&large))]);
            records.change(&write) == Reply::Error(ReplyError::TooLarge)
        });
        assert_eq!(full, Some(SYSTEM_BYTES_MAX / (SYSTEM_VALUE_BYTES_MAX + 2)));
        let rest = &large[..SYSTEM_BYTES_MAX - records.0.bytes - "rest".len()];
        let is_refused = |records: &mut SystemRecords, name, value| {
            let write = change(&[], &[(name, Some(value))]);
            records.change(&write) == Reply::Error(ReplyError::TooLarge)
        };
        assert!(is_refused(&mut records, "rest+", rest));
        assert!(!is_refused(&mut records, "rest", rest));
        // A backup may exceed the limit. Writes that don't increase the size are still accepted.
        let too_many = names[..40].iter().map(|name| {
            let value = Bytes::from(large.clone());
            (Bytes::from(name.clone()), SystemRecord { version: 1, value })
        });
        let mut full = SystemRecords::copied(1, too_many);
        assert!(!is_refused(&mut full, "00", &large));
        assert!(is_refused(&mut full, "40", ""));
        assert_ne!(
            records.change(&change(&[], &[("00", None)])),
            Reply::Error(ReplyError::TooLarge)
        );
    }

    #[test]
    fn settings_do_not_keep_out_the_users_of_a_backup_and_its_leases_stay_behind() {
        let of = |writes: &[_]| {
            let mut records = SystemRecords::default();
            records.change(&change(&[], writes));
            records
        };
        let backup = of(&[("users/a", Some("rules")), ("leases/1", Some("on"))]);
        for is_sharded in [false, true] {
            let events = str::from_utf8(KEYSPACE_EVENTS).unwrap();
            let mut records = of(&[("leases/2", Some("on")), (events, Some("Ex"))]);
            records.adopt(&backup, is_sharded, Rules::NEWEST);
            let names: Vec<_> = records.list(b"").map(|(name, _)| name).collect();
            assert_eq!(names, [events, "leases/2", "users/a"]);
        }
    }

    #[test]
    fn from_level_12_on_a_restore_takes_the_settings_that_the_cluster_lacks() {
        let [bytes, policy, _] = MAXMEMORY.map(|it| str::from_utf8(it).unwrap());
        let mut backup = SystemRecords::default();
        backup.change(&change(&[], &[(bytes, Some("9")), (policy, Some("allkeys-lru"))]));
        for (rules, count) in [(Rules::RecentRemovals, 1), (Rules::Level12, 2)] {
            let mut records = SystemRecords::default();
            records.change(&change(&[], &[(bytes, Some("7"))]));
            records.adopt(&backup.portable(), true, rules);
            assert_eq!(records.list(b"").count(), count);
            assert_eq!(records.get(MAXMEMORY[0]).unwrap().value, "7");
        }
    }
}
