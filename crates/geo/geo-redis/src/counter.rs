//! The counters of strings and fields: their parts, increments and resets.

use bytes::Bytes;
use geo_core::{CounterPart, Space, Time};

use crate::generation::{Generation, Generations};
use crate::keyspace::Keyspace;
use crate::lifetime::FOREVER;
use crate::view::{Cell, Counter, Head, View};

/// Ends the name of a part that `INCR` writes. Unlike a native part, which
/// only its owner may write, such a part can be reclaimed by any region.
pub(crate) const PART_MARK: u8 = b'r';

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
    pub(crate) fn parts(self, counter: &Counter, generations: &Generations) -> Vec<Part<'a>> {
        if !self.has_any(counter.space) {
            return Vec::new();
        }
        parts_in(counter.space, &self.cells_of(counter), generations)
    }

    pub(crate) fn visible_parts(
        self,
        counter: &Counter,
        generations: &Generations,
    ) -> Vec<Part<'a>> {
        let mut parts = self.parts(counter, generations);
        parts.retain(|it| it.is_visible(generations));
        parts
    }

    /// The live registers with a counter's prefix, named by what follows that.
    pub(crate) fn cells_of(self, counter: &Counter) -> Vec<Cell<'a>> {
        let mut cells = self.family(counter.space, &counter.prefix);
        cells.retain(|cell| cell.value.is_some());
        cells.iter_mut().for_each(|cell| cell.name = &cell.name[counter.prefix.len()..]);
        cells
    }

    /// A number plus the visible increments of a key, if it has any.
    pub(crate) fn number(self, key: &[u8], head: Head<'_>, base: i64) -> Option<i64> {
        let cells = self.has_any(Space::Count).then(|| self.cells_of(&Counter::of(key)));
        let cells = cells.filter(|it| !it.is_empty())?;
        let generations = self.generations_at(key, head);
        add_up(base, &parts_in(Space::Count, &cells, &generations), &generations)
    }

    /// The sum of the increments of a key that have not expired. Internal.
    #[doc(hidden)]
    #[must_use]
    pub fn count(self, key: &[u8]) -> i64 {
        self.number(key, self.head(key), 0).unwrap_or(0)
    }
}

impl Keyspace<'_> {
    /// The generation for an increment of a key that exists: the one with the latest deadline.
    pub(crate) fn join_counter(&mut self, key: &[u8]) -> Generation {
        let view = self.view();
        let head = view.head(key);
        let generations = view.generations_at(key, head);
        let parts = view.visible_parts(&Counter::of(key), &generations);
        generation_to_add_to(view, head, &parts, &generations)
    }

    /// The usual `INCR` in one seek: the key has increments, and nothing overflows. Returns the new
    /// value. In any other case, it writes nothing.
    pub(crate) fn add_again(&mut self, key: &[u8], by: i64) -> Option<i64> {
        let (view, counter) = (self.view(), Counter::of(key));
        let cells = Some(view.cells_of(&counter)).filter(|it| !it.is_empty())?;
        let head = view.head(key);
        let generations = view.generations_at(key, head);
        let parts = parts_in(counter.space, &cells, &generations);
        let text = head.value.filter(|_| generations.is_live(generations.zero()));
        let base = text.and_then(|it| it.value).map_or(Some(0), resp::parse_i64)?;
        let after = add_up(base, &parts, &generations)?.checked_add(by)?;
        let generation = generation_to_add_to(view, head, &parts, &generations);
        let writes = increment(view, &counter, (&parts, &generations), generation, by)?;
        self.write_all(counter.space, writes);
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
        self.write_all(counter.space, writes);
        Some(())
    }

    /// Cancels all increments that this replica has seen, visible or not.
    pub(crate) fn reset(&mut self, counter: &Counter) {
        let cells = self.view_without_values().cells_of(counter);
        let writes = resets(counter, &records_in(&cells), self.replica.writer());
        self.write_all(counter.space, writes);
    }

    /// Cancels the increments of generation zero that this replica has seen.
    pub(crate) fn reset_zero(&mut self, key: &[u8], counter: &Counter) {
        let view = self.view();
        let parts = view.parts(counter, &view.generations(key));
        let zero = parts.iter().filter(|it| it.generation.is_zero());
        let writes =
            resets(counter, &zero.map(|it| it.records).collect::<Vec<_>>(), view.replica.writer());
        self.write_all(counter.space, writes);
    }

    fn write_all(&mut self, space: Space, writes: impl IntoIterator<Item = (Bytes, Bytes)>) {
        writes.into_iter().for_each(|(name, value)| self.write(space, name, Some(value)));
    }
}

/// Groups the records of a counter by part. `cells` are in key order, and may include a field's own.
pub(crate) fn records_in<'a>(cells: &[Cell<'a>]) -> Vec<CounterPart<'a>> {
    let records = cells.iter().filter(|it| it.name.len() > 1);
    CounterPart::collect(records.filter_map(|it| Some((it.name, it.time, it.value?))))
}

/// The parts among the live registers of a string's counter, or of a field.
pub(crate) fn parts_in<'a>(
    space: Space,
    cells: &[Cell<'a>],
    generations: &Generations,
) -> Vec<Part<'a>> {
    let part = |records: CounterPart<'a>| {
        let cell = cells[cells.binary_search_by_key(&records.id, |it| it.name).ok()?];
        let stored = cell.total_generation()?;
        let generation = match space {
            Space::Count => generations.of_part(stored),
            _ => generations.of_element(stored, cell.time),
        };
        Some(Part { records, stored, generation })
    };
    records_in(cells).into_iter().filter_map(part).collect()
}

/// A number plus a counter's visible increments, if it has any.
pub(crate) fn add_up(base: i64, parts: &[Part<'_>], generations: &Generations) -> Option<i64> {
    let live = parts.iter().filter(|it| generations.is_live(it.generation));
    let amounts = live.filter_map(|it| it.records.amount()).map(i128::from);
    let sum = i128::from(base) + amounts.reduce(|sum, amount| sum + amount)?;
    // Regions can pass the limit together although none does alone.
    Some(i64::try_from(sum).unwrap_or(if sum > 0 { i64::MAX } else { i64::MIN }))
}

/// The names and values of a writer's records that reset these parts.
fn resets(counter: &Counter, parts: &[CounterPart<'_>], writer: u64) -> Vec<(Bytes, Bytes)> {
    let live = parts.iter().filter(|part| part.amount().is_some());
    let records = live.filter_map(|part| Some(part.reset_record(writer, part.total?)));
    records.map(|(suffix, record)| (counter.name(&suffix), record)).collect()
}

fn generation_to_add_to(
    view: View<'_>,
    head: Head<'_>,
    parts: &[Part<'_>],
    generations: &Generations,
) -> Generation {
    let visible = parts.iter().filter(|it| it.is_visible(generations)).map(|it| it.generation);
    let latest = visible.chain(head.value.map(|_| generations.zero())).max();
    match (latest.unwrap_or(Generation::ZERO), head.value) {
        _ if !view.replica.has_generations() => Generation::ZERO,
        // The increment keeps this deadline if a concurrent `SET` replaces the expiry record.
        (Generation { id: Time::ZERO, deadline_ms }, Some(string)) if deadline_ms != FOREVER => {
            Generation { deadline_ms, id: string.time }
        }
        (latest, _) => latest,
    }
}

/// The names and values of the registers that an increment writes.
fn increment(
    view: View<'_>,
    counter: &Counter,
    (parts, generations): (&[Part<'_>], &Generations),
    generation: Generation,
    by: i64,
) -> Option<impl Iterator<Item = (Bytes, Bytes)> + use<>> {
    let (writer, id) = (view.replica.writer(), generations.of_part(generation).id);
    let own = || parts.iter().rev().filter(|it| it.is_of(writer));
    let is_spent = |part: &&Part<'_>| part.records.amount().is_none();
    let part = own().find(|it| !is_spent(it) && it.generation.id == id);
    let Some(Part { records, .. }) = part.or_else(|| own().find(is_spent)) else {
        // A reclaimed part's name is never used again: a region that was restored from a backup
        // can still reset the old total, which would be subtracted from the new one.
        let name = |created_ms: u64| {
            counter.name(
                &[&writer.to_be_bytes()[..], &created_ms.to_be_bytes(), &[PART_MARK]].concat(),
            )
        };
        let mut names = (view.replica.next_time(view.now_ms.unsigned_abs()).millis()..).map(name);
        let name = names.find(|it| view.get(counter.space, it).is_none())?;
        return Some(None.into_iter().chain([(name, generation.after(&by.to_le_bytes()))]));
    };
    let base = records.reset.map_or(0, |reset| reset.sum);
    let sum = base.wrapping_add(records.amount().unwrap_or(0).checked_add(by)?);
    // Another region may be reclaiming the part with its reset records. Rewriting one of them
    // ensures that it survives together with the new total.
    let reset = records.reset.filter(|_| records.amount().is_none()).map(|reset| {
        let (suffix, record) = records.reset_record(writer, reset);
        (counter.name(&suffix), record)
    });
    let total = (counter.name(records.id), generation.after(&sum.to_le_bytes()));
    Some(reset.into_iter().chain([total]))
}
