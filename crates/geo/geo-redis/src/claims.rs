//! The writes of claims: changes of an expiry, and links between generations.

use geo_core::{GENERATION_BYTES, Kind, Space, Time};

use crate::generation::Generation;
use crate::keyspace::{BatchFull, Keyspace};
use crate::lifetime::{Claim, FOREVER, Terms, claim_name};
use crate::name::{Name, concat};
use crate::view::Counter;

/// The most generations of one collection that `EXPIRE` claims one by one. Old data can have one
/// for each element, so beyond this a claim [adopts](Terms::adopts) them.
const NAMED_GENERATIONS_MAX: usize = 16;

impl Keyspace<'_> {
    /// Sets the deadline of every visible generation of a key that exists.
    pub(crate) fn expire(&mut self, key: &[u8], deadline_ms: i64) {
        let (mut ids, has_elements) = self.first_visible_generations(key);
        let mut adopts = false;
        if has_elements {
            let stored = self.stored_generations(key);
            let generations = self.view().generations(key);
            let live_id = |it: Generation| generations.is_live(it).then_some(it.id);
            // Any generation that has a deadline may get further elements from another region.
            let claimed = generations.claimed().map(|(it, _)| it);
            ids.extend(claimed.chain(generations.expiring_zero()).filter_map(live_id));
            let current: Option<Vec<_>> =
                stored.into_iter().map(|it| generations.of_all_elements(it)).collect();
            let named = current.map(|it| Vec::from_iter(it.into_iter().filter_map(live_id)));
            let is_new = |id: &&Time| generations.find(**id).is_none();
            match named.filter(|it| it.iter().filter(is_new).count() <= NAMED_GENERATIONS_MAX) {
                Some(named) => ids.extend(named),
                None => adopts = true,
            }
        }
        ids.sort_unstable();
        ids.dedup();
        if adopts && ids == [Time::ZERO] {
            ids.push(self.next_time());
        }
        for &id in &ids {
            match (id, deadline_ms) {
                (Time::ZERO, FOREVER) => self.persist_zero(key),
                (Time::ZERO, _) => self.expire_zero(key, deadline_ms),
                _ => {
                    let terms = Terms { adopts, ..Terms::default() };
                    self.claim_generation(key, Generation { deadline_ms, id }, terms, &ids);
                }
            }
        }
    }

    /// Replaces a key with a string that has its expiry, even if another region is changing that.
    pub(crate) fn set_keeping_expiry(&mut self, key: &[u8], value: &[u8]) -> Result<(), BatchFull> {
        let (ids, _) = self.first_visible_generations(key);
        let (view, writer) = (self.view_without_values(), self.replica.writer());
        let (generations, deadline_ms) = (view.generations(key), view.deadline(key));
        let link =
            ids.into_iter().filter(|id| *id != Time::ZERO).map(|id| generations.root(id)).min();
        // This region's last `EXPIRE` stays, because a concurrent write of this kind may win.
        let claims = view.generation_claims(key).into_iter();
        let chosen = claims.filter(|it| it.writer() == writer && !it.terms.is_inherited);
        let kept = chosen.max_by_key(|it| it.cell.time).map(|it| it.generation);
        self.set(key, value, deadline_ms)?;
        if let Some(id) = link.and_then(|_| Some(self.view().get(Space::Value, key)?.time)) {
            let generation = Generation { deadline_ms: deadline_ms.unwrap_or(FOREVER), id };
            let terms = Terms { adopts: false, is_inherited: true, link };
            self.claim_generation(key, generation, terms, kept.as_slice());
        }
        Ok(())
    }

    /// Prepares to write a member's or field's register in a generation. If it has expired in an
    /// earlier one, another region may have extended that, and the element must then stay.
    pub(crate) fn link_to_replaced(
        &mut self,
        key: &[u8],
        (space, name): (Space, &[u8]),
        generation: Generation,
    ) {
        let view = self.view_without_values();
        let stored =
            view.has(Kind::Claim).then(|| view.get(space, name)?.value?.get(..GENERATION_BYTES));
        let Some(stored) =
            stored.flatten().map(Generation::decode).filter(|it| it.id < generation.id)
        else {
            return;
        };
        let generations = view.generations(key);
        if generations.find(stored.id).is_none_or(|it| generations.is_live(it)) {
            return;
        }
        // A generation whose claims have been reclaimed can no longer be extended.
        let root = generations.root(stored.id);
        let link = generations.claimed().map(|(it, _)| it.id).find(|id| *id >= root);
        if link.is_some_and(|link| link < generations.root(generation.id)) {
            let adopts =
                generations.claims_on(generation.id).is_some_and(|it| it.adopts_through.is_some());
            let all: Vec<_> = generations.claimed().map(|(it, _)| it.id).collect();
            let generation = generations.of_part(generation);
            self.claim_generation(
                key,
                generation,
                Terms { adopts, is_inherited: false, link },
                &all,
            );
        }
    }

    /// The IDs of the visible generations of a key's string and counter, and of one member or
    /// field. Also returns whether it has such an element.
    fn first_visible_generations(&mut self, key: &[u8]) -> (Vec<Time>, bool) {
        let element = self.witness(key);
        let view = self.view();
        let generations = view.generations(key);
        let parts = view.visible_parts(&Counter::of(key), &generations);
        let visible = parts.iter().map(|it| it.generation).chain(generations.live_string());
        (visible.chain(element).map(|it| it.id).collect(), element.is_some())
    }

    /// Writes this writer's claim on a generation, which supersedes all that it has of that and of
    /// the linked ones.
    ///
    /// The claim is named by a slot, so that a key that is created again and again reuses its
    /// names. An unexpired generation that is not `visible` has no contents, so its slot is free.
    fn claim_generation(
        &mut self,
        key: &[u8],
        generation: Generation,
        mut terms: Terms,
        visible: &[Time],
    ) {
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
        let links = claims.iter().filter(|it| it.generation == generation.id);
        terms.link = links.filter_map(|it| it.terms.link).chain(terms.link).min();
        let covered = terms.link.unwrap_or(generation.id)..=generation.id;
        let others =
            claims.iter().filter(|it| covered.contains(&it.generation) && *it.cell.name != *suffix);
        let value = Claim::encode(generation, terms, others);
        self.write(Space::Wish, &claim_name(key, &suffix), Some(&value));
    }
}
