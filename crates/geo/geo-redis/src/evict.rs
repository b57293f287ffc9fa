//! Frees expired generations by *eviction*: their registers are replaced by tombstones with the same
//! stamps, which beat no other write.
//!
//! While a region is absent, only what it cannot have received is evicted, because it may have
//! extended or persisted anything else.

use core::ops::Bound;
use std::collections::BTreeSet;

use geo_core::{Absence, Change, Entry, Row, Space, Time, Vector};

use crate::counter::{PART_MARK, Part, parts_in};
use crate::generation::{Generation, Generations};
use crate::hash::{field_counter, hash_name};
use crate::keyspace::Keyspace;
use crate::lifetime::claim_name;
use crate::name::{Name, member_name};
use crate::view::{Cell, Counter, View};

/// Registers of one key that one step evicts.
const STEP_REGISTERS: usize = 1 << 16;

/// What has become final.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Limit<'a> {
    /// No present region can still extend an earlier deadline.
    pub(crate) time_ms: i64,
    /// All their writes with earlier stamps have arrived.
    pub(crate) stamps: Time,
    pub(crate) absent: Option<&'a Absence>,
}

/// The amount that was evicted.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Evicted {
    pub(crate) registers: usize,
    pub(crate) bytes: usize,
    /// The key had expired, and nothing is left of it.
    pub(crate) is_key: bool,
}

/// A string, a member, a field's own register or a counter's part.
pub(crate) struct Element {
    space: Space,
    /// The registers, in the order of their eviction.
    names: Vec<Name>,
    /// No region had any of it before this time.
    pub(crate) since: Time,
    pub(crate) generation: Generation,
}

impl Limit<'_> {
    /// Whether no absent region has a write from this time on.
    pub(crate) fn is_unshared(&self, since: Time) -> bool {
        self.absent.is_none_or(|absent| absent.shared.iter().all(|(_, time)| time < since))
    }

    /// Whether an absent region has lately written a register with one of these prefixes. A slow
    /// link delivers such writes, and their region may still extend the key.
    pub(crate) fn is_in_use(&self, view: View<'_>, prefixes: &[(Space, &[u8])]) -> bool {
        self.absent.is_some_and(|absent| {
            let table = view.replica.table();
            let mut rows = prefixes.iter().flat_map(|(space, it)| table.rows(*space, it, None));
            rows.any(|row| absent.has_written(row.stamp))
        })
    }

    /// As [`is_in_use`](Self::is_in_use), for all registers of a key.
    pub(crate) fn is_key_in_use(&self, view: View<'_>, key: &[u8]) -> bool {
        let (own, hash, claims) =
            (member_name(key, b""), hash_name(key, b""), claim_name(key, b""));
        let string = view.replica.row(key).zip(self.absent);
        string.is_some_and(|(row, absent)| absent.has_written(row.stamp))
            || self.is_in_use(
                view,
                &[
                    (Space::Count, &own),
                    (Space::Member, &own),
                    (Space::Wish, &hash),
                    (Space::Wish, &claims),
                ],
            )
    }
}

/// Whether a vector covers all registers of a key, also the deleted and the staged ones. A key with
/// old data never counts, because its deadline is elsewhere.
pub(crate) fn is_key_covered(view: View<'_>, key: &[u8], vector: &Vector) -> bool {
    let table = view.replica.table();
    let string = view.staged.row(Space::Value, key).or_else(|| table.row(Space::Value, key));
    let is_covered = |space, prefix: Name| {
        let rows = view.staged.starting_at(table, space, Bound::Included(&prefix));
        rows.take_while(|it| it.name.starts_with(&prefix)).all(|it| vector.covers(it.stamp))
    };
    string.is_none_or(|it| vector.covers(it.stamp))
        && view.get_expiry(key).is_none()
        && view.renewal(key).is_none()
        && is_covered(Space::Wish, claim_name(key, b""))
        && is_covered(Space::Wish, hash_name(key, b""))
        && is_covered(Space::Count, member_name(key, b""))
        && is_covered(Space::Member, member_name(key, b""))
}

/// Evicts a key's expired generations, and then the claims of those that have no contents.
/// `passed` has the IDs of generations whose stored deadline the sweep has found to have passed.
pub(crate) fn evict(
    keys: &mut Keyspace<'_>,
    key: &[u8],
    passed: &BTreeSet<Time>,
    limit: Limit<'_>,
) -> Evicted {
    let view = View { now_ms: limit.time_ms, ..keys.view() };
    let generations = view.generations(key);
    let is_final = |id: Time| limit.is_unshared(id);
    let settled = generations.claimed().filter(|(it, at)| *at < limit.stamps && is_final(it.id));
    let mut empty: BTreeSet<Time> = settled.map(|(it, _)| it.id).collect();
    let has_expired =
        generations.claimed().any(|(it, _)| !generations.is_live(it) && is_final(it.id))
            || passed.iter().any(|id| generations.find(*id).is_none() && is_final(*id));
    if has_expired && limit.is_key_in_use(view, key) {
        return Evicted::default();
    }
    let (mut rows, mut is_key) = (Vec::new(), true);
    let string = generations.string().map(|generation| Element {
        space: Space::Value,
        names: vec![Name::from_slice(key)],
        since: generation.id,
        generation,
    });
    for element in elements(view, key, &generations).chain(string) {
        let id = element.generation.id;
        let is_expired = !generations.is_live(element.generation);
        let can_go =
            has_expired && is_expired && id != Time::ZERO && is_final(id.min(element.since));
        // It may have replaced an element of a linked generation that an absent region has.
        let is_free = |rows: &Vec<Row<'_>>| {
            is_final(generations.root(id)) || rows.iter().all(|it| it.seen == Time::ZERO)
        };
        if let Some(found) = can_go.then(|| element.rows(view)).flatten().filter(is_free) {
            rows.extend(found);
        } else {
            is_key = false;
            empty.remove(&id);
            empty.remove(&generations.claims_on(id).map_or(id, |it| it.source));
            // A large collection is read to its end only if the key has something to evict.
            if empty.is_empty() && !has_expired {
                break;
            }
        }
        if rows.len() >= STEP_REGISTERS {
            (empty, is_key) = (BTreeSet::new(), false);
            break;
        }
    }
    is_key &= !rows.is_empty();
    let mut claims = view.generation_claims(key);
    // No replica may see a superseded claim without the one that supersedes it.
    claims.sort_by_key(|it| it.cell.time);
    if !has_expired && !empty.is_empty() && limit.is_key_in_use(view, key) {
        empty.clear();
    }
    let unused = claims.iter().filter(|it| empty.contains(&it.generation));
    let unused: Option<Vec<_>> =
        unused.map(|it| durable(view, Space::Wish, &claim_name(key, it.cell.name))).collect();
    let tombstones = rows.into_iter().chain(unused.into_iter().flatten()).map(tombstone).collect();
    Evicted { is_key, ..stage(keys, tombstones) }
}

/// Evicts registers together, unless one cannot be evicted yet.
pub(crate) fn evict_all(keys: &mut Keyspace<'_>, registers: &[(Space, Name)]) -> Evicted {
    let view = keys.view();
    let rows = registers.iter().map(|(space, name)| durable(view, *space, name).map(tombstone));
    let tombstones = rows.collect::<Option<_>>().unwrap_or_default();
    stage(keys, tombstones)
}

/// The time before which no region had a part, by its name. An owned part has none.
pub(crate) fn created(part: &[u8]) -> Option<Time> {
    let created = part.get(size_of::<u64>()..)?.strip_suffix(&[PART_MARK])?;
    Some(Time::of_millis(u64::from_be_bytes(*created.last_chunk()?)))
}

impl Element {
    /// Its rows, unless one cannot be evicted yet.
    pub(crate) fn rows<'a>(&self, view: View<'a>) -> Option<Vec<Row<'a>>> {
        self.names.iter().map(|name| durable(view, self.space, name)).collect()
    }

    fn of_register(
        space: Space,
        name: Name,
        cell: Cell<'_>,
        stored: Generation,
        all: &Generations,
    ) -> Self {
        let since = if stored.is_zero() { cell.time } else { stored.id };
        Self { space, names: vec![name], since, generation: all.of_element(stored, cell.time) }
    }

    /// The parts among the live registers of a counter, unless they were reset.
    fn of_parts(counter: &Counter, cells: &[Cell<'_>], generations: &Generations) -> Vec<Self> {
        let element = |part: &Part<'_>| {
            let id = part.records.id;
            // A total includes the earlier ones since the part was created.
            let since = match part.stored.is_zero() {
                true => created(id).unwrap_or(Time::ZERO),
                false => part.stored.id,
            };
            // The total comes first, so that no replica sees it without its reset records.
            let records = cells[cells.partition_point(|it| it.name < id)..].iter();
            let names =
                records.take_while(|it| it.name.starts_with(id)).map(|it| counter.name(it.name));
            Self {
                space: counter.space,
                names: names.collect(),
                since,
                generation: part.generation,
            }
        };
        let parts = parts_in(counter.space, cells, generations);
        parts.iter().filter(|it| it.records.amount().is_some()).map(element).collect()
    }
}

/// The contents of all generations of a key, except its string.
pub(crate) fn elements<'a>(
    view: View<'a>,
    key: &'a [u8],
    generations: &'a Generations,
) -> impl Iterator<Item = Element> + 'a {
    let counter = Counter::of(key);
    let parts = Element::of_parts(&counter, &view.cells_of(&counter), generations);
    let members = view.elements(Space::Member, key, None).map(move |cell| {
        let name = member_name(key, cell.name);
        Element::of_register(Space::Member, name, cell, cell.member_generation(), generations)
    });
    let fields = view.field_cells(key, None).flat_map(move |(field, cells)| {
        let counter = field_counter(key, field);
        let mut elements = Element::of_parts(&counter, &cells, generations);
        elements.extend(cells.iter().filter_map(|cell| {
            let (stored, name) = (cell.field_text()?.0, counter.name(cell.name));
            Some(Element::of_register(Space::Wish, name, *cell, stored, generations))
        }));
        elements
    });
    parts.into_iter().chain(members).chain(fields)
}

/// A live register, if it is durable.
pub(crate) fn durable<'a>(view: View<'a>, space: Space, name: &[u8]) -> Option<Row<'a>> {
    let (time, row) = (view.get(space, name)?.time, view.replica.table().row(space, name)?);
    // Logging the tombstone adds its stamp to the version vector, so that must cover it already.
    (time == row.stamp.time && view.replica.knows(row.stamp)).then_some(row)
}

/// A row's tombstone, and its size.
pub(crate) fn tombstone(row: Row<'_>) -> (Change, usize) {
    let entry = Entry { stamp: row.stamp, seen: row.stamp.time, value: None };
    (Change::new(row.to_key(), entry), row.bytes())
}

pub(crate) fn stage(keys: &mut Keyspace<'_>, tombstones: Vec<(Change, usize)>) -> Evicted {
    let mut evicted = Evicted::default();
    for (tombstone, bytes) in tombstones {
        if keys.is_full() {
            break;
        }
        keys.stage(tombstone);
        (evicted.registers, evicted.bytes) = (evicted.registers + 1, evicted.bytes + bytes);
    }
    evicted
}
