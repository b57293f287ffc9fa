//! Generations: a write that creates a key starts one, and later writes join it.
//!
//! Every generation has its own deadline, and reads combine the unexpired ones. Starting one writes
//! nothing about the others, so a region that wrongly takes a key for expired destroys nothing.
//!
//! A member, field or running total stores its generation's ID and the deadline that its writer
//! knew. A string stores only a deadline, because its own time is the ID. `EXPIRE` and `PERSIST`
//! write [`Claim`]s, which override the stored deadlines. Registers that store none form
//! *generation zero*, whose deadline is in the expiry record: see `old_data`.

use geo_core::{GENERATION_BYTES, Kind, Space, Time};

use crate::hash::probe_fields;
use crate::keyspace::Keyspace;
use crate::lifetime::{Claim, FOREVER, claim_name};
use crate::name::{Name, concat, member_name};
use crate::view::{Cell, Counter, Head, View};

/// The registers that a write examines to find the generation of a collection without deadlines.
const PROBE_REGISTERS: usize = 16;

/// The elements that `TTL` examines at least. Any may belong to a generation without a deadline.
const DEADLINE_ELEMENTS: usize = 128;

/// A generation and its deadline. The later deadline is the greater.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub(crate) struct Generation {
    /// [`FOREVER`] if it has none.
    pub(crate) deadline_ms: i64,
    /// The time at which it started.
    pub(crate) id: Time,
}

/// The generations of one key.
#[derive(Clone, Debug)]
pub(crate) struct Generations {
    now_ms: i64,
    zero: Generation,
    /// The time and the generation of the string. The increments that joined it have that time as
    /// their ID, even if it belongs to generation zero.
    string: Option<(Time, Generation)>,
    /// A renewal hides generation zero's members and fields up to this time.
    hidden: Time,
    /// The generations that have claims, by ID, each with the time of its latest claim.
    claimed: Vec<(Generation, Time)>,
}

impl Generation {
    /// What a register without an ID stores.
    pub(crate) const ZERO: Self = Self { deadline_ms: FOREVER, id: Time::ZERO };

    pub(crate) fn is_zero(self) -> bool {
        self.id == Time::ZERO
    }

    pub(crate) fn encode(self) -> [u8; GENERATION_BYTES] {
        (u128::from(self.id.raw()) << 64 | u128::from(self.deadline_ms.cast_unsigned()))
            .to_be_bytes()
    }

    /// The generation in the value of a member, or after the sum of a running total.
    pub(crate) fn decode(bytes: &[u8]) -> Self {
        match bytes.as_chunks() {
            ([id, deadline], []) => Self {
                deadline_ms: i64::from_be_bytes(*deadline),
                id: Time::from_raw(u64::from_be_bytes(*id)),
            },
            _ => Self::ZERO,
        }
    }

    /// Appends it to a register's value. Generation zero is not stored.
    #[inline]
    pub(crate) fn after(self, start: &[u8]) -> Name {
        if self.is_zero() { Name::from_slice(start) } else { concat(start, &self.encode()) }
    }
}

impl Generations {
    pub(crate) const fn is_live(&self, generation: Generation) -> bool {
        generation.deadline_ms >= self.now_ms
    }

    /// The generation of the string, if there is one. It may have expired.
    pub(crate) fn string(&self) -> Option<Generation> {
        self.string.map(|(_, it)| it)
    }

    /// The generation of an unexpired string, with the ID by which increments and claims name it.
    pub(crate) fn live_string(&self) -> Option<Generation> {
        let (id, generation) = self.string.filter(|(_, it)| self.is_live(*it))?;
        Some(Generation { id, ..generation })
    }

    pub(crate) fn claimed(&self) -> impl Iterator<Item = (Generation, Time)> {
        self.claimed.iter().copied()
    }

    /// The current generation of a counter's part, from the one that it stores.
    pub(crate) fn of_part(&self, stored: Generation) -> Generation {
        match self.string {
            _ if stored.is_zero() => self.zero,
            Some((id, string)) if id == stored.id => string,
            _ => self.find(stored.id).unwrap_or(stored),
        }
    }

    /// As [`of_part`](Self::of_part), for a register of a set or hash that was written at `time`.
    ///
    /// `EXPIRE` does not read a whole collection to find its generations. An element whose
    /// generation has no claim therefore follows the oldest one that was claimed during its life.
    pub(crate) fn of_element(&self, stored: Generation, time: Time) -> Generation {
        let own = match stored.is_zero() {
            true => Some(self.zero).filter(|it| it.deadline_ms != FOREVER),
            false => self.find(stored.id),
        };
        let adopts = |claimed_at: Time| {
            time <= claimed_at && claimed_at.millis().cast_signed() <= stored.deadline_ms
        };
        own.or_else(|| Some(self.claimed().find(|(_, at)| adopts(*at))?.0)).unwrap_or(stored)
    }

    /// The generation of a member or field, unless it has expired.
    pub(crate) fn show(&self, stored: Generation, time: Time) -> Option<Generation> {
        let is_hidden = stored.is_zero() && time <= self.hidden;
        Some(self.of_element(stored, time)).filter(|it| !is_hidden && self.is_live(*it))
    }

    /// The generation that a write to a collection joins, given that of one visible element.
    pub(crate) fn to_join(&self, found: Generation) -> Generation {
        self.longest().filter(|it| it.deadline_ms > found.deadline_ms).unwrap_or(found)
    }

    /// The claimed generation with the latest deadline. It may have no contents.
    fn longest(&self) -> Option<Generation> {
        self.claimed().map(|(it, _)| it).max()
    }

    /// A generation that has claims.
    pub(crate) fn find(&self, id: Time) -> Option<Generation> {
        let at = self.claimed.binary_search_by_key(&id, |(it, _)| it.id).ok()?;
        Some(self.claimed[at].0)
    }
}

impl<'a> View<'a> {
    pub(crate) fn generations(self, key: &[u8]) -> Generations {
        self.generations_at(key, self.head(key))
    }

    #[inline]
    pub(crate) fn generations_at(self, key: &[u8], head: Head<'_>) -> Generations {
        let deadline_ms = self.deadline_of(key, head).unwrap_or(FOREVER);
        let zero = Generation { deadline_ms, id: Time::ZERO };
        let mut all = Generations {
            now_ms: self.now_ms,
            zero,
            string: None,
            hidden: self.renewal(key).map_or(Time::ZERO, |it| it.members),
            claimed: if self.has(Kind::Claim) { self.claimed(key) } else { Vec::new() },
        };
        all.string = head.value.map(|Cell { time: id, .. }| {
            let is_plain = deadline_ms == FOREVER;
            let stored_ms = head.stored_ms.or_else(|| is_plain.then_some(FOREVER));
            let stored = stored_ms.map(|deadline_ms| Generation { deadline_ms, id });
            (id, all.find(id).or(stored).unwrap_or(zero))
        });
        all
    }

    /// See [`Generations::claimed`].
    fn claimed(self, key: &[u8]) -> Vec<(Generation, Time)> {
        let mut claims = self.generation_claims(key);
        claims.sort_by_key(|it| it.generation);
        let combine = |claims: &[Claim<'_>]| {
            let valid = claims.iter().filter(|it| !it.is_superseded(claims));
            let deadline_ms = valid.map(|it| it.deadline_ms).max()?;
            let time = claims.iter().map(|it| it.cell.time).max()?;
            Some((Generation { deadline_ms, id: claims[0].generation }, time))
        };
        claims.chunk_by(|a, b| a.generation == b.generation).filter_map(combine).collect()
    }

    /// The deadline of a key that exists: the latest among its visible generations. In a large
    /// collection it can overlook a generation that has no claim.
    pub(crate) fn deadline(self, key: &[u8]) -> Option<i64> {
        self.deadline_among(key, DEADLINE_ELEMENTS)
    }

    /// As [`deadline`](Self::deadline), from all elements, for a command that gives it to them all.
    pub(crate) fn exact_deadline(self, key: &[u8]) -> Option<i64> {
        self.deadline_among(key, usize::MAX)
    }

    fn deadline_among(self, key: &[u8], elements_min: usize) -> Option<i64> {
        let generations = self.generations(key);
        let parts = self.visible_parts(&Counter::of(key), &generations);
        let string = generations.live_string();
        let mut latest = parts.iter().map(|it| it.generation).chain(string).max();
        if latest.is_none() {
            let longest = generations.longest().map(|it| it.deadline_ms);
            for (count, (_, generation)) in self.visible_elements(key, None).enumerate() {
                latest = latest.max(Some(generation));
                let deadline_ms = latest.map(|it| it.deadline_ms);
                if deadline_ms == Some(FOREVER) || count >= elements_min && deadline_ms >= longest {
                    break;
                }
            }
        }
        latest.map(|it| it.deadline_ms).filter(|it| *it != FOREVER)
    }

    /// Whether a key has a record of a deadline, which may have passed or been cancelled.
    pub(crate) fn has_deadlines(self, key: &[u8]) -> bool {
        self.get_expiry(key).is_some() || !self.generation_claims(key).is_empty()
    }

    /// The live claims on a key's generations other than zero.
    pub(crate) fn generation_claims(self, key: &[u8]) -> Vec<Claim<'a>> {
        let mut claims = self.all_claims(key);
        claims.retain(|it| it.generation != Time::ZERO);
        claims
    }
}

impl Keyspace<'_> {
    /// The generation for a new member or field.
    pub(crate) fn join_collection(&mut self, key: &[u8]) -> Generation {
        let view = self.view();
        let has_deadlines = view.has_deadlines(key);
        // Without deadlines any generation will do, so the search need not pass removed elements.
        let found = if has_deadlines {
            self.witness(key).map(|it| self.view().generations(key).to_join(it))
        } else {
            probe(view, key)
        };
        found.unwrap_or_else(|| self.start(key, FOREVER))
    }

    /// Starts a generation of a key that does not exist.
    pub(crate) fn start(&mut self, key: &[u8], deadline_ms: i64) -> Generation {
        if self.replica.erases_expired_keys() {
            let _is_partial = self.clear_collections(key).is_err();
        }
        // The unexpired generations are empty. Without this, their claims would pile up.
        let (view, writer) = (self.view_without_values(), self.replica.writer());
        let claims = view.generation_claims(key).into_iter();
        let empty = claims.filter(|it| it.writer() == writer && it.deadline_ms >= view.now_ms);
        let names: Vec<_> = empty.map(|it| claim_name(key, it.cell.name)).collect();
        names.iter().for_each(|name| self.write(Space::Wish, name, None));
        Generation { deadline_ms, id: self.next_time() }
    }

    /// Sets the deadline of every visible generation of a key that exists.
    pub(crate) fn expire(&mut self, key: &[u8], deadline_ms: i64) {
        let element = self.witness(key);
        let view = self.view();
        let generations = view.generations(key);
        let string = generations.live_string();
        let parts = view.visible_parts(&Counter::of(key), &generations);
        // Any generation that has a deadline may have further elements.
        let zero = Some(generations.zero).filter(|it| it.deadline_ms != FOREVER);
        let others = generations.claimed().map(|(it, _)| it).chain(zero);
        let visible = parts.iter().map(|it| it.generation).chain(string).chain(element);
        let visible = visible.chain(others.filter(|_| element.is_some()));
        let mut ids: Vec<_> =
            visible.filter(|it| generations.is_live(*it)).map(|it| it.id).collect();
        drop(parts);
        ids.sort_unstable();
        ids.dedup();
        if ids == [Time::ZERO] && element.is_some() {
            // Its other elements may belong to generations that only a claim can reach.
            ids.push(self.next_time());
        }
        for &id in &ids {
            match (id, deadline_ms) {
                (Time::ZERO, FOREVER) => self.persist_zero(key),
                (Time::ZERO, _) => self.expire_zero(key, deadline_ms),
                _ => self.claim_generation(key, Generation { deadline_ms, id }, &ids),
            }
        }
    }

    /// Writes this writer's claim on a generation, which supersedes all that it has of that.
    ///
    /// The claim is named by a slot, so that a key that is created again and again reuses its names.
    /// An unexpired generation that is not `visible` has no contents, so its slot is free.
    fn claim_generation(&mut self, key: &[u8], generation: Generation, visible: &[Time]) {
        let (view, writer) = (self.view_without_values(), self.replica.writer());
        let claims = view.generation_claims(key);
        let own = || claims.iter().filter(|it| it.writer() == writer);
        let is_free =
            |it: &&Claim<'_>| it.deadline_ms >= view.now_ms && !visible.contains(&it.generation);
        let reused =
            own().find(|it| it.generation == generation.id).or_else(|| own().find(is_free));
        let suffix = if let Some(claim) = reused {
            Name::from_slice(claim.cell.name)
        } else {
            // The claims are in the order of their slots.
            let suffix = |slot: u32| concat(&slot.to_be_bytes(), &writer.to_be_bytes());
            let is_taken = |(slot, claim): &(u32, &Claim<'_>)| *claim.cell.name == *suffix(*slot);
            suffix((0..).zip(own()).take_while(is_taken).last().map_or(0, |it| it.0 + 1))
        };
        let others =
            claims.iter().filter(|it| it.generation == generation.id && *it.cell.name != *suffix);
        let value = Claim::encode(generation, others);
        self.write(Space::Wish, &claim_name(key, &suffix), Some(&value));
    }
}

impl Cell<'_> {
    /// The generation that a member's register stores.
    pub(crate) fn member_generation(self) -> Generation {
        Generation::decode(self.value.unwrap_or_default())
    }

    /// The generation that a running total stores; `None` for any other record of a counter.
    pub(crate) fn total_generation(self) -> Option<Generation> {
        let rest = self.value?.get(size_of::<i64>()..)?;
        matches!(rest.len(), 0 | GENERATION_BYTES).then(|| Generation::decode(rest))
    }
}

/// The generation of one of the first elements of a collection without deadlines.
fn probe(view: View<'_>, key: &[u8]) -> Option<Generation> {
    let members = view.has_any(Space::Member).then(|| {
        let cells = view.range(Space::Member, &member_name(key, b""), None);
        cells.take(PROBE_REGISTERS).filter_map(|it| it.value.map(Generation::decode))
    });
    let found = members.into_iter().flatten().next();
    found
        .or_else(|| probe_fields(view, key, PROBE_REGISTERS))
        .filter(|it| it.deadline_ms == FOREVER)
}
