//! The stored form of a stream.
//!
//! Every number has 64 bits and is big-endian, and an id is two numbers. Groups and consumers are
//! numbered, so a pending entry has a fixed size, and a group is one range of each map.
//!
//! | Map | Key | Value |
//! | --- | --- | --- |
//! | header | | last id, highest deleted id, entries added, last number given |
//! | 0, entries | id | fields and values, each after its length as a varint |
//! | 1, groups | name | group, last delivered id, entries read |
//! | 2, consumers | group, name | consumer, time seen, time active |
//! | 3, names | group, consumer | name |
//! | 4, pending | group, id | consumer, delivery time, delivery count |
//! | 5, owned | group, consumer, id | |
//!
//! Times are Unix timestamps, not monotonic cluster time, so they stay valid in a restored backup.
//! An unknown number is stored as `u64::MAX`.

use std::ops::{Range, RangeInclusive};

use bytes::BytesMut;
use smallvec::SmallVec;

use super::id::Id;
use crate::collections::{Collection, Direction, Done, Failure, Keyspace, Map, Output};
use crate::value::Kind;
use crate::wire::{put_string, take_string};

/// The approximate size of a pending entry in its two maps.
const PENDING_BYTES: usize = 96;

pub(super) const ENTRIES: u8 = 0;
pub(super) const GROUPS: u8 = 1;
pub(super) const CONSUMERS: u8 = 2;
const NAMES: u8 = 3;
const PENDING: u8 = 4;
const OWNED: u8 = 5;

const UNKNOWN: u64 = u64::MAX;

/// An open stream.
pub(super) struct Stream<'s, 'k> {
    pub(super) keyspace: &'s mut Keyspace<'k>,
    key: &'s [u8],
    collection: Collection,
    /// Changes take effect with [`Self::save_header`].
    pub(super) header: Header,
    /// The date in milliseconds.
    pub(super) now_ms: u64,
}

#[derive(Clone, Copy, Default)]
pub(super) struct Header {
    pub(super) last_id: Id,
    /// The highest id that `XDEL` removed.
    pub(super) deleted_id_max: Id,
    pub(super) entries_added: u64,
    last_number: u64,
}

#[derive(Clone, Copy)]
pub(super) struct Group {
    pub(super) number: u64,
    pub(super) delivered_id: Id,
    /// The position of `delivered_id` among all entries ever added, if it is known.
    pub(super) entries_read: Option<u64>,
}

#[derive(Clone, Copy)]
pub(super) struct Consumer {
    pub(super) number: u64,
    /// The last attempt to read or claim.
    pub(super) seen_ms: u64,
    /// The last successful one.
    pub(super) active_ms: Option<u64>,
}

/// The state of an entry that was delivered and not yet acknowledged.
#[derive(Clone, Copy)]
pub(super) struct Pending {
    pub(super) consumer: u64,
    pub(super) delivered_ms: u64,
    pub(super) deliveries: u64,
}

impl<'s, 'k> Stream<'s, 'k> {
    pub(super) fn open(
        keyspace: &'s mut Keyspace<'k>,
        key: &'s [u8],
    ) -> Result<Option<Self>, Failure> {
        let collection = keyspace.open(key, Kind::Stream)?;
        collection.map(|it| Self::of(keyspace, key, it)).transpose()
    }

    pub(super) fn open_or_create(
        keyspace: &'s mut Keyspace<'k>,
        key: &'s [u8],
    ) -> Result<Self, Failure> {
        let collection = keyspace.open_or_create(key, Kind::Stream)?;
        Self::of(keyspace, key, collection)
    }

    /// Opens a stream and one of its groups, if both exist.
    pub(super) fn with_group(
        keyspace: &'s mut Keyspace<'k>,
        key: &'s [u8],
        name: &[u8],
    ) -> Result<Option<(Self, Group)>, Failure> {
        let Some(mut stream) = Self::open(keyspace, key)? else {
            return Ok(None);
        };
        Ok(stream.group(name)?.map(|group| (stream, group)))
    }

    fn of(
        keyspace: &'s mut Keyspace<'k>,
        key: &'s [u8],
        collection: Collection,
    ) -> Result<Self, Failure> {
        let header = match keyspace.header(collection) {
            [] => Header::default(),
            bytes => Header::decode(bytes)?,
        };
        let time = keyspace.time();
        Ok(Self { keyspace, key, collection, header, now_ms: time.date_of(time.now_ms()) })
    }

    pub(super) fn save_header(&mut self) -> Done {
        self.keyspace.set_header(self.collection, &self.header.encode())
    }

    pub(super) fn notify(&mut self, event: &'static str) {
        self.keyspace.notify(super::EVENTS, event, self.key);
    }

    pub(super) const fn map(&self, number: u8) -> Map {
        self.collection.map(number)
    }

    pub(super) fn len(&self) -> u64 {
        self.keyspace.len(self.map(ENTRIES))
    }

    /// Visits a range of ranks of a map until `visit` returns false or fails.
    pub(super) fn scan(
        &mut self,
        map: u8,
        ranks: Range<u64>,
        direction: Direction,
        mut visit: impl FnMut(&[u8], &[u8]) -> Result<bool, Failure>,
    ) -> Done {
        let mut outcome = Ok(true);
        self.keyspace.scan(self.map(map), ranks, direction, |key, value| {
            outcome = visit(key, value);
            outcome == Ok(true)
        })?;
        outcome.map(drop)
    }

    /// The ranks of the keys that consist of `prefix` and one of these ids.
    fn ranks(
        &mut self,
        map: u8,
        prefix: &[u64],
        ids: &RangeInclusive<Id>,
    ) -> Result<Range<u64>, Failure> {
        let map = self.map(map);
        let (start, _) = self.keyspace.rank(map, &id_key(prefix, *ids.start()))?;
        let (end, is_present) = self.keyspace.rank(map, &id_key(prefix, *ids.end()))?;
        Ok(start..start.max(end + u64::from(is_present)))
    }

    /// The ranks of a group's keys in a map.
    pub(super) fn group_ranks(&mut self, map: u8, group: Group) -> Result<Range<u64>, Failure> {
        let map = self.map(map);
        let (start, _) = self.keyspace.rank(map, &pack(&[group.number]))?;
        let next = pack(&[group.number.saturating_add(1)]);
        Ok(start..self.keyspace.rank(map, &next)?.0)
    }

    fn ids(&mut self, map: u8, ranks: Range<u64>) -> Result<Vec<Id>, Failure> {
        let mut ids = Vec::new();
        self.scan(map, ranks, Direction::Forward, |key, _| {
            ids.push(Id::ending(key)?);
            Ok(true)
        })?;
        Ok(ids)
    }

    fn new_number(&mut self) -> Result<u64, Failure> {
        self.header.last_number = self.header.last_number.saturating_add(1);
        self.save_header()?;
        Ok(self.header.last_number)
    }
}

/// Entries.
impl Stream<'_, '_> {
    /// Adds an entry whose id exceeds the last one.
    pub(super) fn append(&mut self, id: Id, fields: &[&[u8]]) -> Done {
        let mut value = BytesMut::with_capacity(fields.iter().map(|it| it.len() + 2).sum());
        fields.iter().for_each(|it| put_string(&mut value, it));
        self.keyspace.insert_at(self.map(ENTRIES), self.len(), &id.bytes(), &value)?;
        self.header.last_id = id;
        self.header.entries_added = self.header.entries_added.saturating_add(1);
        self.save_header()
    }

    pub(super) fn entry(&mut self, id: Id) -> Result<Option<Vec<u8>>, Failure> {
        self.keyspace.get(self.map(ENTRIES), &id.bytes())
    }

    pub(super) fn contains(&mut self, id: Id) -> Result<bool, Failure> {
        self.keyspace.contains(self.map(ENTRIES), &id.bytes())
    }

    pub(super) fn entry_ranks(&mut self, ids: &RangeInclusive<Id>) -> Result<Range<u64>, Failure> {
        self.ranks(ENTRIES, &[], ids)
    }

    /// The ranks of the entries with a higher id.
    pub(super) fn ranks_after(&mut self, id: Id) -> Result<Range<u64>, Failure> {
        let (rank, is_present) = self.keyspace.rank(self.map(ENTRIES), &id.bytes())?;
        Ok(rank + u64::from(is_present)..self.len())
    }

    /// The id of the oldest entry; `0-0` if there is none.
    pub(super) fn first_id(&mut self) -> Result<Id, Failure> {
        Ok(self.ids(ENTRIES, 0..1)?.pop().unwrap_or_default())
    }

    /// Writes up to `count` entries, without an enclosing array.
    pub(super) fn write_entries(
        &mut self,
        ranks: Range<u64>,
        direction: Direction,
        mut count: u64,
        out: &mut Output,
    ) -> Done {
        self.scan(ENTRIES, ranks, direction, |key, value| {
            write_entry(Id::ending(key)?, value, out)?;
            count = count.saturating_sub(1);
            Ok(count > 0)
        })
    }

    /// The position of an id among all entries ever added. `None` if deletions hide it.
    pub(super) fn position(&self, id: Id, first_id: Id) -> Option<u64> {
        let Header { last_id, deleted_id_max, entries_added, .. } = self.header;
        if entries_added == 0 || id == last_id || (id < last_id && self.len() == 0) {
            return Some(entries_added);
        }
        let is_known = id < last_id && id <= first_id && deleted_id_max < first_id;
        is_known.then(|| entries_added.saturating_sub(self.len()) + u64::from(id == first_id))
    }

    /// Returns true if nothing was trimmed or deleted from `id` on. Only then does a group at `id`
    /// have a valid count of the entries that it has read.
    pub(super) fn is_intact_from(&self, id: Id, first_id: Id) -> bool {
        id >= first_id && id > self.header.deleted_id_max
    }
}

/// Groups and consumers.
impl Stream<'_, '_> {
    pub(super) fn group(&mut self, name: &[u8]) -> Result<Option<Group>, Failure> {
        let value = self.keyspace.get(self.map(GROUPS), name)?;
        value.as_deref().map(Group::decode).transpose()
    }

    pub(super) fn create_group(&mut self, name: &[u8], id: Id, entries_read: Option<u64>) -> Done {
        let group = Group { number: self.new_number()?, delivered_id: id, entries_read };
        self.save_group(name, group)
    }

    pub(super) fn save_group(&mut self, name: &[u8], group: Group) -> Done {
        let Id { ms, sequence } = group.delivered_id;
        let entries_read = group.entries_read.unwrap_or(UNKNOWN);
        let value = pack(&[group.number, ms, sequence, entries_read]);
        self.keyspace.put(self.map(GROUPS), name, &value).map(drop)
    }

    pub(super) fn remove_group(&mut self, name: &[u8], group: Group) -> Done {
        for map in [CONSUMERS, NAMES, PENDING, OWNED] {
            let ranks = self.group_ranks(map, group)?;
            self.keyspace.remove_range(self.map(map), ranks)?;
        }
        self.keyspace.remove(self.map(GROUPS), name).map(drop)
    }

    pub(super) fn consumer(
        &mut self,
        group: Group,
        name: &[u8],
    ) -> Result<Option<Consumer>, Failure> {
        let key = consumer_key(group, name);
        let value = self.keyspace.get(self.map(CONSUMERS), &key)?;
        value.as_deref().map(Consumer::decode).transpose()
    }

    /// The name and state of the consumer at a rank of [`CONSUMERS`].
    pub(super) fn consumer_at(&mut self, rank: u64) -> Result<(Vec<u8>, Consumer), Failure> {
        let found = self.keyspace.nth(self.map(CONSUMERS), rank)?;
        let (key, value) = found.ok_or(Failure::CORRUPT)?;
        let name = key.get(size_of::<u64>()..).ok_or(Failure::CORRUPT)?;
        Ok((name.to_vec(), Consumer::decode(&value)?))
    }

    pub(super) fn consumer_name(&mut self, group: Group, number: u64) -> Result<Vec<u8>, Failure> {
        let key = pack(&[group.number, number]);
        let name = self.keyspace.get(self.map(NAMES), &key)?;
        name.ok_or(Failure::CORRUPT)
    }

    /// A consumer that is seen now, and created if necessary. The caller must save it.
    pub(super) fn visit_consumer(
        &mut self,
        group: Group,
        name: &[u8],
    ) -> Result<Consumer, Failure> {
        let seen_ms = self.now_ms;
        if let Some(consumer) = self.consumer(group, name)? {
            return Ok(Consumer { seen_ms, ..consumer });
        }
        let number = self.number_consumer(group, name)?;
        self.notify("xgroup-createconsumer");
        Ok(Consumer { number, seen_ms, active_ms: None })
    }

    /// Gives a new consumer its number. The caller must save it.
    pub(super) fn number_consumer(&mut self, group: Group, name: &[u8]) -> Result<u64, Failure> {
        let number = self.new_number()?;
        let key = pack(&[group.number, number]);
        self.keyspace.put(self.map(NAMES), &key, name)?;
        Ok(number)
    }

    pub(super) fn save_consumer(&mut self, group: Group, name: &[u8], consumer: Consumer) -> Done {
        let active_ms = consumer.active_ms.unwrap_or(UNKNOWN);
        let value = pack(&[consumer.number, consumer.seen_ms, active_ms]);
        let key = consumer_key(group, name);
        self.keyspace.put(self.map(CONSUMERS), &key, &value).map(drop)
    }

    /// Removes a consumer and its pending entries, and returns their number.
    pub(super) fn remove_consumer(
        &mut self,
        group: Group,
        name: &[u8],
        consumer: Consumer,
    ) -> Result<u64, Failure> {
        let owned = self.pending_ranks(group, Some(consumer), &(Id::MIN..=Id::MAX))?;
        let ids = self.ids(OWNED, owned.clone())?;
        let mut rest = &ids[..];
        // Entries that were delivered together are neighbors, and go in one step.
        while let Some(&first) = rest.first() {
            let ranks = self.pending_ranks(group, None, &(first..=Id::MAX))?;
            let mut run = 0;
            self.scan_pending(ranks.clone(), |id, _| {
                let is_owned = rest.get(run) == Some(&id);
                run += usize::from(is_owned);
                is_owned
            })?;
            if run == 0 {
                return Err(Failure::CORRUPT);
            }
            let ranks = ranks.start..ranks.start + run as u64;
            self.keyspace.remove_range(self.map(PENDING), ranks)?;
            rest = &rest[run..];
        }
        let number = pack(&[group.number, consumer.number]);
        self.keyspace.remove(self.map(NAMES), &number)?;
        let key = consumer_key(group, name);
        self.keyspace.remove(self.map(CONSUMERS), &key)?;
        self.keyspace.remove_range(self.map(OWNED), owned)
    }
}

/// Pending entries.
impl Stream<'_, '_> {
    pub(super) fn pending(&mut self, group: Group, id: Id) -> Result<Option<Pending>, Failure> {
        let key = id_key(&[group.number], id);
        let value = self.keyspace.get(self.map(PENDING), &key)?;
        value.as_deref().map(Pending::decode).transpose()
    }

    /// The ranks of these ids among the pending entries of a group, or of one of its consumers.
    pub(super) fn pending_ranks(
        &mut self,
        group: Group,
        owner: Option<Consumer>,
        ids: &RangeInclusive<Id>,
    ) -> Result<Range<u64>, Failure> {
        match owner {
            None => self.ranks(PENDING, &[group.number], ids),
            Some(owner) => self.ranks(OWNED, &[group.number, owner.number], ids),
        }
    }

    pub(super) fn pending_count(
        &mut self,
        group: Group,
        owner: Option<Consumer>,
    ) -> Result<u64, Failure> {
        let ranks = self.pending_ranks(group, owner, &(Id::MIN..=Id::MAX))?;
        Ok(ranks.end - ranks.start)
    }

    /// The pending entry at one of [`Self::pending_ranks`].
    pub(super) fn pending_at(
        &mut self,
        group: Group,
        owner: Option<Consumer>,
        rank: u64,
    ) -> Result<(Id, Pending), Failure> {
        let map = self.map(if owner.is_some() { OWNED } else { PENDING });
        let (key, value) = self.keyspace.nth(map, rank)?.ok_or(Failure::CORRUPT)?;
        let id = Id::ending(&key)?;
        let pending = match owner {
            None => Pending::decode(&value)?,
            Some(_) => self.pending(group, id)?.ok_or(Failure::CORRUPT)?,
        };
        Ok((id, pending))
    }

    /// Visits a group's pending entries by rank until `visit` returns false.
    pub(super) fn scan_pending(
        &mut self,
        ranks: Range<u64>,
        mut visit: impl FnMut(Id, Pending) -> bool,
    ) -> Done {
        self.scan(PENDING, ranks, Direction::Forward, |key, value| {
            Ok(visit(Id::ending(key)?, Pending::decode(value)?))
        })
    }

    /// Replaces the state `old` of an entry by `new`. `None` means that it is not pending.
    pub(super) fn change_pending(
        &mut self,
        group: Group,
        id: Id,
        old: Option<Pending>,
        new: Option<Pending>,
    ) -> Done {
        if old.is_none() && new.is_some() {
            self.keyspace.charge(PENDING_BYTES)?;
        }
        let owned_key = |it: Option<Pending>| it.map(|it| id_key(&[group.number, it.consumer], id));
        let (old_key, new_key) = (owned_key(old), owned_key(new));
        if old_key != new_key {
            if let Some(key) = old_key {
                self.keyspace.remove(self.map(OWNED), &key)?;
            }
            if let Some(key) = new_key {
                self.keyspace.put(self.map(OWNED), &key, &[])?;
            }
        }
        let (map, key) = (self.map(PENDING), id_key(&[group.number], id));
        match new.map(|it| pack(&[it.consumer, it.delivered_ms, it.deliveries])) {
            Some(value) => self.keyspace.put(map, &key, &value).map(drop),
            None => self.keyspace.remove(map, &key).map(drop),
        }
    }
}

impl Header {
    fn encode(&self) -> Packed {
        let (last, deleted) = (self.last_id, self.deleted_id_max);
        pack(&[
            last.ms,
            last.sequence,
            deleted.ms,
            deleted.sequence,
            self.entries_added,
            self.last_number,
        ])
    }

    fn decode(bytes: &[u8]) -> Result<Self, Failure> {
        let numbers: [u64; 6] = unpack(bytes)?;
        Ok(Self {
            last_id: Id::new(numbers[0], numbers[1]),
            deleted_id_max: Id::new(numbers[2], numbers[3]),
            entries_added: numbers[4],
            last_number: numbers[5],
        })
    }
}

impl Group {
    pub(super) fn decode(bytes: &[u8]) -> Result<Self, Failure> {
        let [number, ms, sequence, entries_read] = unpack(bytes)?;
        Ok(Self {
            number,
            delivered_id: Id::new(ms, sequence),
            entries_read: (entries_read != UNKNOWN).then_some(entries_read),
        })
    }
}

impl Consumer {
    fn decode(bytes: &[u8]) -> Result<Self, Failure> {
        let [number, seen_ms, active_ms] = unpack(bytes)?;
        Ok(Self { number, seen_ms, active_ms: (active_ms != UNKNOWN).then_some(active_ms) })
    }
}

impl Pending {
    pub(super) const fn idle_ms(self, now_ms: u64) -> u64 {
        now_ms.saturating_sub(self.delivered_ms)
    }

    fn decode(bytes: &[u8]) -> Result<Self, Failure> {
        let [consumer, delivered_ms, deliveries] = unpack(bytes)?;
        Ok(Self { consumer, delivered_ms, deliveries })
    }
}

/// Writes an id and the stored fields of its entry. Fails once the reply is too large.
pub(super) fn write_entry(id: Id, fields: &[u8], out: &mut Output) -> Done {
    write_delivery(id, fields, &[], out)
}

/// As [`write_entry`], with numbers about the entry's earlier deliveries after its fields.
pub(super) fn write_delivery(id: Id, mut fields: &[u8], state: &[u64], out: &mut Output) -> Done {
    out.array();
    id.write(out);
    out.array();
    while !fields.is_empty() {
        out.bulk(take_string(&mut fields, "a field", usize::MAX).map_err(|_| Failure::CORRUPT)?);
    }
    out.end();
    state.iter().for_each(|number| out.count(*number));
    out.end();
    out.check()
}

type Packed = SmallVec<[u8; 48]>;

fn pack(numbers: &[u64]) -> Packed {
    let mut bytes = Packed::from_elem(0, size_of_val(numbers));
    for (bytes, number) in bytes.as_chunks_mut().0.iter_mut().zip(numbers) {
        *bytes = number.to_be_bytes();
    }
    bytes
}

fn unpack<const N: usize>(bytes: &[u8]) -> Result<[u64; N], Failure> {
    let numbers = bytes.as_chunks().0.first_chunk::<N>();
    Ok(numbers.ok_or(Failure::CORRUPT)?.map(u64::from_be_bytes))
}

fn id_key(prefix: &[u64], id: Id) -> Packed {
    let mut key = pack(prefix);
    key.extend_from_slice(&id.bytes());
    key
}

fn consumer_key(group: Group, name: &[u8]) -> Packed {
    let mut key = pack(&[group.number]);
    key.extend_from_slice(name);
    key
}
