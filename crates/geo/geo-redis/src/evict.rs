//! Frees expired generations by *eviction*: their registers are replaced by tombstones with the same
//! stamps, which beat no other write.
//!
//! While a region is absent, only what it cannot have received is evicted, because it may have
//! extended or persisted anything else. A region behind a slow link also has the generations that
//! it writes meanwhile. Those are evicted once they have expired in its own view too.

use core::cell::LazyCell;
use std::collections::{BTreeMap, BTreeSet};

use geo_core::{Absence, Change, Entry, Row, Space, Time, Vector, split_text};

use crate::counter::{PART_MARK, Part, parts_in};
use crate::generation::{Generation, Generations};
use crate::hash::{field_counter, hash_name, split_field_name};
use crate::keyspace::Keyspace;
use crate::lifetime::{Claim, FOREVER, claim_name};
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
            || self.absent.is_some_and(|absent| overwritten(absent, key).next().is_some())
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

    /// The IDs of a key's generations that an absent region has written, and may still extend.
    /// `None` if that may be any of them.
    ///
    /// No absent region has a present one's claim on such a generation, so its own registers give
    /// the deadline that it knows. Once that has passed, it starts a new generation instead.
    fn extensible(&self, view: View<'_>, key: &[u8]) -> Option<BTreeSet<Time>> {
        let Some(absent) = self.absent else {
            return Some(BTreeSet::new());
        };
        let mut deadlines = BTreeMap::new();
        for Generation { id, deadline_ms } in stored_by(absent, view, key) {
            let latest_ms = deadlines.entry(id).or_insert(deadline_ms);
            *latest_ms = deadline_ms.max(*latest_ms);
        }
        let prefix = claim_name(key, b"");
        let rows = view.replica.table().rows(Space::Wish, &prefix, None);
        let rows = rows.filter(|row| absent.has_written(row.stamp));
        let mut claims =
            Vec::from_iter(rows.filter_map(|row| Some((Claim::decode(Cell::of(row))?, row.stamp))));
        claims.sort_by_key(|(claim, _)| claim.generation);
        let (mut claimed, mut earlier_ms) = (BTreeMap::new(), i64::MIN);
        for (claim, stamp) in claims {
            if claim.terms.adopts {
                return None;
            }
            // Another absent region may have the generation without this claim.
            let is_everywhere = absent.delivered.as_ref().is_some_and(|(_, it)| it.covers(stamp));
            let own_ms = if is_everywhere { claim.deadline_ms } else { FOREVER };
            earlier_ms = earlier_ms.max(own_ms);
            let deadline_ms = match claim.terms.link {
                None => own_ms,
                Some(link) if self.is_unshared(link) => earlier_ms,
                Some(_) => FOREVER,
            };
            let latest_ms = claimed.entry(claim.generation).or_insert(deadline_ms);
            *latest_ms = deadline_ms.max(*latest_ms);
        }
        deadlines.extend(claimed);
        let delivered_ms = absent.delivered.as_ref().map(|(time_ms, _)| time_ms.cast_signed());
        deadlines.retain(|_, deadline_ms| Some(*deadline_ms) >= delivered_ms);
        Some(deadlines.into_keys().collect())
    }
}

/// The generations that the absent regions have lately stored in the contents of a key.
fn stored_by(absent: &Absence, view: View<'_>, key: &[u8]) -> Vec<Generation> {
    let (table, own, hash) = (view.replica.table(), member_name(key, b""), hash_name(key, b""));
    let is_theirs = |row: &Row<'_>| row.value.is_some() && absent.has_written(row.stamp);
    let cells = |space, prefix| table.rows(space, prefix, None).filter(is_theirs).map(Cell::of);
    let string = view.replica.row(key).filter(is_theirs).map(|row| Generation {
        deadline_ms: row.value.and_then(|it| split_text(it).1).unwrap_or(FOREVER),
        id: row.stamp.time,
    });
    let mut all = Vec::from_iter(overwritten(absent, key).chain(string));
    all.extend(cells(Space::Count, &own).filter_map(Cell::total_generation));
    all.extend(cells(Space::Member, &own).map(Cell::member_generation));
    all.extend(cells(Space::Wish, &hash).filter_map(|cell| {
        Cell { name: split_field_name(cell.name)?.2, ..cell }.field_generation()
    }));
    all
}

fn overwritten(absent: &Absence, key: &[u8]) -> impl Iterator<Item = Generation> {
    absent.overwritten.iter().flat_map(move |it| it.of(key)).map(|it| Generation::decode(it))
}

/// Whether a vector covers all registers of a key, also the deleted and the staged ones. A key with
/// old data never counts, because its deadline is elsewhere.
pub(crate) fn is_key_covered(view: View<'_>, key: &[u8], vector: &Vector) -> bool {
    let table = view.replica.table();
    let string = view.staged.row(Space::Value, key).or_else(|| table.row(Space::Value, key));
    let is_covered = |space, prefix: Name| {
        view.staged.rows(table, space, &prefix, None).all(|it| vector.covers(it.stamp))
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
    // This reads the whole key, so it waits until there is something to evict.
    let extensible = LazyCell::new(|| limit.extensible(view, key));
    let may_be_extended = |id: Time| {
        let linked = generations.root(id).min(id)..=id;
        extensible.as_ref().is_none_or(|all| all.range(linked).next().is_some())
    };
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
        let can_go = can_go && !may_be_extended(id) && !may_be_extended(element.since);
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
    empty.retain(|id| !may_be_extended(*id));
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
