//! The sizes and the generations of sets and hashes, without reading their elements.
//!
//! The class of an element is the list of the generations that its registers store. The element is
//! visible if one of those is.

use std::collections::BTreeSet;

use geo_core::{Classes, GENERATION_BYTES, Replica, Space, Table, reclassify};

use crate::counter::records_in;
use crate::generation::{Generation, Generations};
use crate::hash::{field_counter, hash_name, split_field_name};
use crate::keyspace::Keyspace;
use crate::lifetime::FOREVER;
use crate::name::{Name, member_name};
use crate::view::{Cell, Cells, View};

/// The registers that a command examines to find the size or the generation of a collection,
/// before its tally is asked.
const PROBE_REGISTERS: usize = 16;

/// The registers that are read to find a collection's latest deadline, before its tally is asked.
const DEADLINE_REGISTERS: usize = 32;

/// A type with elements.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Collection {
    Set,
    Hash,
}

impl Collection {
    pub(crate) const ALL: [Self; 2] = [Self::Set, Self::Hash];

    /// The latest deadline among a key's durable elements, whether or not it has passed. The
    /// generations must not [depend on times](Generations::depend_on_times).
    pub(crate) fn latest_deadline(
        self,
        replica: &mut Replica,
        key: &[u8],
        generations: &Generations,
    ) -> Option<i64> {
        let view = View::at(replica, 0);
        let (space, prefix) = self.registers(view, key)?;
        let deadline = |stored| {
            let generation = generations.of_all_elements(stored);
            generation.filter(|it| generations.is_live(*it)).map(|it| it.deadline_ms)
        };
        let (mut cells, mut latest_ms) = (view.range(space, &prefix, None), None);
        for cell in cells.by_ref().take(DEADLINE_REGISTERS).filter(|it| it.value.is_some()) {
            let found_ms = match self {
                Self::Set => deadline(cell.member_generation()),
                Self::Hash => split_field_name(cell.name).and_then(|(_, field, name)| {
                    if let Some((stored, _)) = (Cell { name, ..cell }).field_text() {
                        return deadline(stored);
                    }
                    let class = field_class(&view.cells_of(&field_counter(key, field)));
                    generations_in(&class).filter_map(deadline).max()
                }),
            };
            latest_ms = latest_ms.max(found_ms);
            if latest_ms == Some(FOREVER) {
                return latest_ms;
            }
        }
        if cells.next().is_none() {
            return latest_ms;
        }
        drop(cells);
        let classes = replica.tally(space, &prefix, durable_class);
        classes.keys().flat_map(|class| generations_in(class)).filter_map(deadline).max()
    }

    /// The space and the prefix of a key's registers, unless it has none of this type.
    fn registers(self, view: View<'_>, key: &[u8]) -> Option<(Space, Name)> {
        match self {
            Self::Set => {
                view.may_have(Space::Member, key).then(|| (Space::Member, member_name(key, b"")))
            }
            Self::Hash => {
                view.may_have(Space::Wish, key).then(|| (Space::Wish, hash_name(key, b"")))
            }
        }
    }

    /// A generation that the element of a live register stores, unless that element is deleted.
    fn stored(self, view: View<'_>, cell: Cell<'_>) -> Option<Generation> {
        if self == Self::Set {
            return cell.value.map(Generation::decode);
        }
        let (key, field, name) = split_field_name(cell.value.and(Some(cell.name))?)?;
        let text = Cell { name, ..cell }.field_text();
        // A deleted field keeps its running totals, with records that reset them.
        text.map(|(stored, _)| stored).or_else(|| {
            let cells = view.family(Space::Wish, &field_counter(key, field).prefix);
            generations_in(&field_class(&cells)).max()
        })
    }
}

impl Keyspace<'_> {
    /// The number of unexpired members or fields, even if a string hides them.
    pub(crate) fn size(&mut self, collection: Collection, key: &[u8]) -> usize {
        let view = self.view();
        let read_all = |view: View<'_>| match collection {
            Collection::Set => view.members(key, None).count(),
            Collection::Hash => view.fields(key, None).count(),
        };
        let is_small = collection.registers(view, key).is_none_or(|(space, prefix)| {
            !view.replica.table().has_tally(space, &prefix)
                && view.range(space, &prefix, None).nth(PROBE_REGISTERS).is_none()
        });
        if is_small {
            return read_all(view);
        }
        let classes = self.classes(collection, key);
        let view = self.view();
        let generations = view.generations(key);
        let mut size = 0;
        for (class, count) in &classes {
            let mut is_visible = false;
            for stored in generations_in(class) {
                let Some(generation) = generations.of_all_elements(stored) else {
                    return read_all(view);
                };
                is_visible |= generations.is_live(generation);
            }
            size += if is_visible { *count } else { 0 };
        }
        size
    }

    /// The generations that the durable members and fields of a key store.
    pub(crate) fn stored_generations(&mut self, key: &[u8]) -> BTreeSet<Generation> {
        let mut stored = BTreeSet::new();
        for collection in Collection::ALL {
            if let Some((space, prefix)) = collection.registers(self.view_without_values(), key) {
                let classes = self.replica.tally(space, &prefix, durable_class);
                stored.extend(classes.keys().flat_map(|class| generations_in(class)));
            }
        }
        stored
    }

    /// The generation that some member or field of a key stores. The search passes few removed
    /// ones.
    pub(crate) fn any_stored_generation(&mut self, key: &[u8]) -> Option<Generation> {
        Collection::ALL.into_iter().find_map(|collection| {
            let view = self.view_without_values();
            let (space, prefix) = collection.registers(view, key)?;
            let mut cells = view.range(space, &prefix, None);
            let found =
                cells.by_ref().take(PROBE_REGISTERS).find_map(|it| collection.stored(view, it));
            if found.is_some() || cells.next().is_none() {
                return found;
            }
            drop(cells);
            let staged =
                staged_cells(view, space, &prefix).find_map(|it| collection.stored(view, it));
            if staged.is_some() || self.replica.tally(space, &prefix, durable_class).is_empty() {
                return staged;
            }
            self.classes(collection, key).keys().flat_map(|class| generations_in(class)).max()
        })
    }

    /// The classes of a key's elements, including the staged writes.
    fn classes(&mut self, collection: Collection, key: &[u8]) -> Classes {
        let Some((space, prefix)) = collection.registers(self.view_without_values(), key) else {
            return Classes::new();
        };
        let mut classes = self.replica.tally(space, &prefix, durable_class);
        let view = self.view();
        let elements = staged_cells(view, space, &prefix).filter_map(|cell| match collection {
            Collection::Set => Some(Name::from_slice(cell.name)),
            Collection::Hash => Some(field_counter(key, split_field_name(cell.name)?.1).prefix),
        });
        for element in elements.collect::<BTreeSet<_>>() {
            let class = match collection {
                Collection::Set => member_class(view.get(space, &element).and_then(|it| it.value)),
                Collection::Hash => field_class(&view.family(space, &element)),
            };
            reclassify(&mut classes, &durable_class(view.replica.table(), space, &element), class);
        }
        classes
    }
}

fn staged_cells<'a>(view: View<'a>, space: Space, prefix: &[u8]) -> impl Iterator<Item = Cell<'a>> {
    let rows = view.staged.latest();
    rows.filter(move |row| row.space == space && row.name.starts_with(prefix)).map(Cell::of)
}

fn generations_in(class: &[u8]) -> impl Iterator<Item = Generation> {
    class.chunks(GENERATION_BYTES).map(Generation::decode)
}

fn durable_class(table: &Table, space: Space, element: &[u8]) -> Vec<u8> {
    if space == Space::Member {
        return member_class(table.row(space, element).and_then(|row| row.value));
    }
    let mut cells = Cells::new();
    table.visit_family(space, element, |row| {
        cells.extend(row.value.map(|_| Cell { name: &row.name[element.len()..], ..Cell::of(row) }));
    });
    cells.sort_unstable_by_key(|cell| cell.name);
    field_class(&cells)
}

fn member_class(value: Option<&[u8]>) -> Vec<u8> {
    value.map(|it| Generation::decode(it).encode().to_vec()).unwrap_or_default()
}

/// The class of a field, from its live registers in order.
fn field_class(cells: &[Cell<'_>]) -> Vec<u8> {
    let texts = cells.iter().filter_map(|cell| Some(cell.field_text()?.0));
    let parts = records_in(cells).into_iter().filter(|part| part.amount().is_some());
    let totals =
        parts.filter_map(|part| cells.iter().find(|it| it.name == part.id)?.total_generation());
    let generations: BTreeSet<_> = texts.chain(totals).collect();
    generations.into_iter().flat_map(Generation::encode).collect()
}
