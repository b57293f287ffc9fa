//! The counters of strings and fields: their parts, increments and resets.

use bytes::Bytes;
use geo_core::{CounterPart, Space};
use smallvec::SmallVec;

use crate::generation::{Generation, Generations};
use crate::hash::{field_counter, resolve};
use crate::keyspace::Keyspace;
use crate::name::Name;
use crate::view::{Cell, Cells, Counter, Head, View};

/// Ends the name of a part that any region can reclaim. Old data also has *owned* parts, which
/// only their writer may change.
pub(crate) const PART_MARK: u8 = b'r';

/// The parts of a counter: about one for each writer.
pub(crate) type Parts<'a> = SmallVec<[Part<'a>; 2]>;

/// The registers that an increment writes, in this order.
struct Increment {
    reset: Option<(Vec<u8>, Bytes)>,
    total: (Name, Name),
}

/// A part of a counter that has a running total.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Part<'a> {
    pub(crate) records: CounterPart<'a>,
    /// The generation that its total stores, and its current one.
    pub(crate) stored: Generation,
    pub(crate) generation: Generation,
}

impl Part<'_> {
    fn is_of(&self, writer: u64) -> bool {
        matches!(self.records.id.strip_prefix(&writer.to_be_bytes()), Some([.., PART_MARK]))
    }

    /// Whether it has increments that are neither reset nor expired.
    pub(crate) fn is_visible(&self, generations: &Generations) -> bool {
        self.records.amount().is_some() && generations.is_live(self.generation)
    }
}

impl<'a> View<'a> {
    /// All parts of a counter that have a total, even if it was reset or has expired.
    pub(crate) fn parts(self, counter: &Counter, generations: &Generations) -> Parts<'a> {
        if !self.has_any(counter.space) {
            return Parts::new();
        }
        parts_in(counter.space, &self.cells_of(counter), generations)
    }

    pub(crate) fn visible_parts(self, counter: &Counter, generations: &Generations) -> Parts<'a> {
        let mut parts = self.parts(counter, generations);
        parts.retain(|it| it.is_visible(generations));
        parts
    }

    /// The live registers with a counter's prefix, named by what follows that.
    #[inline]
    pub(crate) fn cells_of(self, counter: &Counter) -> Cells<'a> {
        self.family(counter.space, &counter.prefix)
    }

    /// A number plus the visible increments of a key, if it has any.
    pub(crate) fn number(self, key: &[u8], head: Head<'_>, base: i64) -> Option<i64> {
        let cells = self.has_any(Space::Count).then(|| self.cells_of(&Counter::of(key)));
        let cells = cells.filter(|it| !it.is_empty())?;
        let generations = self.generations_at(key, head);
        add_up(base, &parts_in(Space::Count, &cells, &generations), &generations)
    }
}

impl Keyspace<'_> {
    /// The generation for an increment of a visible string or counter.
    pub(crate) fn join_counter(&mut self, key: &[u8]) -> Option<Generation> {
        let view = self.view();
        let generations = view.generations(key);
        generation_to_add_to(&view.parts(&Counter::of(key), &generations), &generations)
    }

    /// The usual `INCR` in one lookup: the key has increments, and nothing overflows. Returns the
    /// new value. In any other case, it writes nothing.
    pub(crate) fn add_again(&mut self, key: &[u8], by: i64) -> Option<i64> {
        let (view, counter) = (self.view(), Counter::of(key));
        let (after, writes) = {
            let cells = view.cells_of(&counter);
            if cells.is_empty() {
                return None;
            }
            let head = view.head(key);
            let generations = view.generations_at(key, head);
            let parts = parts_in(counter.space, &cells, &generations);
            let text = generations.live_string().and_then(|_| head.value?.value);
            let base = text.map_or(Some(0), resp::parse_i64)?;
            let after = add_up(base, &parts, &generations)?.checked_add(by)?;
            let generation = generation_to_add_to(&parts, &generations)?;
            (after, increment(view, &counter, (&parts, &generations), generation, by)?)
        };
        self.write_increment(&counter, &writes);
        Some(after)
    }

    /// The same for the usual `HINCRBY`: the field is visible, and no string hides its hash.
    pub(crate) fn add_to_field(&mut self, key: &[u8], field: &[u8], by: i64) -> Option<i64> {
        let (view, counter) = (self.view(), field_counter(key, field));
        let (after, writes) = {
            let cells = Some(view.cells_of(&counter)).filter(|it| !it.is_empty())?;
            let generations = view.generations_of_collection(key)?;
            let (text, found) = resolve(&cells, &generations)?;
            let after = resp::parse_i64(&text)?.checked_add(by)?;
            let parts = parts_in(counter.space, &cells, &generations);
            let generation = generations.to_join(found);
            (after, increment(view, &counter, (&parts, &generations), generation, by)?)
        };
        self.write_increment(&counter, &writes);
        Some(after)
    }

    /// Adds to this writer's part in a generation. Returns `None` if the part would overflow.
    pub(crate) fn add_to(
        &mut self,
        key: &[u8],
        counter: &Counter,
        generation: Generation,
        by: i64,
    ) -> Option<()> {
        let view = self.view();
        let generations = view.generations(key);
        let parts = view.parts(counter, &generations);
        let writes = increment(view, counter, (&parts, &generations), generation, by)?;
        drop(parts);
        self.write_increment(counter, &writes);
        Some(())
    }

    /// Cancels all increments that this replica has seen, visible or not.
    pub(crate) fn reset(&mut self, counter: &Counter) {
        let cells = self.view_without_values().cells_of(counter);
        let writes = resets(records_in(&cells).into_iter(), self.replica.writer());
        drop(cells);
        self.write_resets(counter, &writes);
    }

    /// Cancels the increments of generation zero that this replica has seen.
    pub(crate) fn reset_zero(&mut self, key: &[u8], counter: &Counter) {
        let view = self.view();
        let parts = view.parts(counter, &view.generations(key)).into_iter();
        let zero = parts.filter(|it| it.generation.is_zero());
        let writes = resets(zero.map(|it| it.records), view.replica.writer());
        self.write_resets(counter, &writes);
    }

    fn write_resets(&mut self, counter: &Counter, resets: &[(Vec<u8>, Bytes)]) {
        for (suffix, record) in resets {
            self.write(counter.space, &counter.name(suffix), Some(record));
        }
    }

    fn write_increment(&mut self, counter: &Counter, Increment { reset, total }: &Increment) {
        self.write_resets(counter, reset.as_slice());
        self.write(counter.space, &total.0, Some(&total.1));
    }
}

/// Groups the records of a counter by part. `cells` are in key order, and may include a field's own.
pub(crate) fn records_in<'a>(cells: &[Cell<'a>]) -> SmallVec<[CounterPart<'a>; 2]> {
    let records = cells.iter().filter(|it| it.name.len() > 1);
    let mut parts: SmallVec<[CounterPart<'a>; 2]> =
        records.filter_map(|it| CounterPart::decode(it.name, it.time, it.value?)).collect();
    // A key has a part for every window that is not reclaimed yet, which can be thousands.
    if parts.len() > 1 {
        parts.sort_by_key(|it| it.id);
        parts.dedup_by(|next, known| {
            let is_same = next.id == known.id;
            if is_same {
                known.join(next);
            }
            is_same
        });
    }
    parts
}

/// The parts among the live registers of a string's counter, or of a field.
pub(crate) fn parts_in<'a>(
    space: Space,
    cells: &[Cell<'a>],
    generations: &Generations,
) -> Parts<'a> {
    let mut parts = Parts::new();
    for &records in &records_in(cells) {
        let cell = cells.binary_search_by_key(&records.id, |it| it.name).ok().map(|at| cells[at]);
        if let Some((cell, stored)) = cell.and_then(|it| Some((it, it.total_generation()?))) {
            let generation = match space {
                Space::Count => generations.of_part(stored),
                _ => generations.of_element(stored, cell.time),
            };
            parts.push(Part { records, stored, generation });
        }
    }
    parts
}

/// A number plus a counter's visible increments, if it has any.
pub(crate) fn add_up(base: i64, parts: &[Part<'_>], generations: &Generations) -> Option<i64> {
    let live = parts.iter().filter(|it| generations.is_live(it.generation));
    let amounts = live.filter_map(|it| it.records.amount()).map(i128::from);
    let sum = i128::from(base) + amounts.reduce(|sum, amount| sum + amount)?;
    // Regions can pass the limit together although none does alone.
    Some(i64::try_from(sum).unwrap_or(if sum > 0 { i64::MAX } else { i64::MIN }))
}

/// The name suffixes and values of a writer's records that reset these parts.
fn resets<'a>(parts: impl Iterator<Item = CounterPart<'a>>, writer: u64) -> Vec<(Vec<u8>, Bytes)> {
    let live = parts.filter(|part| part.amount().is_some());
    live.filter_map(|part| Some(part.reset_record(writer, part.total?))).collect()
}

/// The visible generation of a string or counter that has the latest deadline.
fn generation_to_add_to(parts: &[Part<'_>], generations: &Generations) -> Option<Generation> {
    let visible = parts.iter().filter(|it| it.is_visible(generations)).map(|it| it.generation);
    visible.chain(generations.live_string()).max()
}

/// Returns `None` if this writer's part would overflow.
fn increment(
    view: View<'_>,
    counter: &Counter,
    (parts, generations): (&[Part<'_>], &Generations),
    generation: Generation,
    by: i64,
) -> Option<Increment> {
    let (writer, id) = (view.replica.writer(), generations.of_part(generation).id);
    let own = || parts.iter().rev().filter(|it| it.is_of(writer));
    let is_spent = |part: &&Part<'_>| part.records.amount().is_none();
    let part = own().find(|it| !is_spent(it) && it.generation.id == id);
    let Some(Part { records, .. }) = part.or_else(|| own().find(is_spent)) else {
        // A reclaimed part's name is never used again: a region that was restored from a backup
        // can still reset the old total, which would be subtracted from the new one.
        let name = |created_ms: u64| {
            let mut name = counter.name([writer, created_ms].map(u64::to_be_bytes).as_flattened());
            name.push(PART_MARK);
            name
        };
        let mut names = (view.replica.next_time(view.now_ms.unsigned_abs()).millis()..).map(name);
        let name = names.find(|it| view.get(counter.space, it).is_none())?;
        return Some(Increment { reset: None, total: (name, generation.after(&by.to_le_bytes())) });
    };
    let base = records.reset.map_or(0, |reset| reset.sum);
    let sum = base.wrapping_add(records.amount().unwrap_or(0).checked_add(by)?);
    // Another region may be reclaiming the part with its reset records. Rewriting one of them
    // ensures that it survives together with the new total.
    let reset = records.reset.filter(|_| records.amount().is_none());
    Some(Increment {
        reset: reset.map(|it| records.reset_record(writer, it)),
        total: (counter.name(records.id), generation.after(&sum.to_le_bytes())),
    })
}
