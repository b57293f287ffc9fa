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

use crate::keyspace::Keyspace;
use crate::lifetime::{Claim, Claimed, FOREVER, claim_name, combine};
use crate::name::{Name, concat};
use crate::view::{Cell, Counter, Head, View};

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
    /// The generations that have claims, by ID.
    claimed: Vec<Claimed>,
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
        self.claimed.iter().map(|it| (it.generation, it.time))
    }

    /// Generation zero, if it has a deadline.
    pub(crate) fn expiring_zero(&self) -> Option<Generation> {
        Some(self.zero).filter(|it| it.deadline_ms != FOREVER)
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
    /// An element whose generation has no claim follows the oldest one that has adopted it during
    /// its life.
    pub(crate) fn of_element(&self, stored: Generation, time: Time) -> Generation {
        let adopts = |at: Time| time <= at && at.millis().cast_signed() <= stored.deadline_ms;
        let adopter = || self.claimed.iter().find(|it| it.adopts_through.is_some_and(adopts));
        self.own(stored).or_else(|| Some(adopter()?.generation)).unwrap_or(stored)
    }

    /// As [`of_element`](Self::of_element), unless the time of an element matters.
    pub(crate) fn of_all_elements(&self, stored: Generation) -> Option<Generation> {
        let is_alone = || self.claimed.iter().all(|it| it.adopts_through.is_none());
        let generation = self.own(stored).or_else(|| is_alone().then_some(stored));
        generation.filter(|_| !stored.is_zero() || self.hidden == Time::ZERO)
    }

    /// Whether [`of_all_elements`](Self::of_all_elements) can fail.
    pub(crate) fn depend_on_times(&self) -> bool {
        self.hidden != Time::ZERO || self.claimed.iter().any(|it| it.adopts_through.is_some())
    }

    /// An element's own generation, if a record or a claim has set its deadline.
    fn own(&self, stored: Generation) -> Option<Generation> {
        if stored.is_zero() { self.expiring_zero() } else { self.find(stored.id) }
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
        self.claims_on(id).map(|it| it.generation)
    }

    pub(crate) fn claims_on(&self, id: Time) -> Option<Claimed> {
        let at = self.claimed.binary_search_by_key(&id, |it| it.generation.id).ok()?;
        Some(self.claimed[at])
    }

    /// The ID of the earliest generation whose claims count for this one.
    pub(crate) fn root(&self, id: Time) -> Time {
        self.claims_on(id).and_then(|it| it.link).unwrap_or(id)
    }
}

impl<'a> View<'a> {
    pub(crate) fn generations(self, key: &[u8]) -> Generations {
        self.generations_at(key, self.head(key))
    }

    /// The same, unless a string hides the key's members and fields.
    pub(crate) fn generations_of_collection(self, key: &[u8]) -> Option<Generations> {
        let head = self.head(key);
        self.string_at(key, head).is_none().then(|| self.generations_at(key, head))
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
            claimed: if self.has(Kind::Claim) {
                combine(self.generation_claims(key))
            } else {
                Vec::new()
            },
        };
        all.string = head.value.map(|Cell { time: id, .. }| {
            let is_plain = deadline_ms == FOREVER;
            let stored_ms = head.stored_ms.or_else(|| is_plain.then_some(FOREVER));
            let stored = stored_ms.map(|deadline_ms| Generation { deadline_ms, id });
            (id, all.find(id).or(stored).unwrap_or(zero))
        });
        all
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
        // Without deadlines any generation will do, so the search need not pass removed elements.
        let found = if self.view().has_deadlines(key) {
            self.witness(key).map(|it| self.view().generations(key).to_join(it))
        } else {
            self.any_stored_generation(key).filter(|it| it.deadline_ms == FOREVER)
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
        // Through its link, an unexpired claim can give a generation a deadline that has passed.
        let has_expired = |id| {
            let mut all = combine(view.generation_claims(key)).into_iter().map(|it| it.generation);
            all.any(|it| it.id == id && it.deadline_ms < view.now_ms)
        };
        let empty = empty.filter(|it| it.terms.link.is_none() || !has_expired(it.generation));
        let names: Vec<_> = empty.map(|it| claim_name(key, it.cell.name)).collect();
        names.iter().for_each(|name| self.write(Space::Wish, name, None));
        Generation { deadline_ms, id: self.next_time() }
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
