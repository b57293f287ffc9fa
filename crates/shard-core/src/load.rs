//! Balances slots by request rate and data size rather than by count.

use core::time::Duration;
use std::collections::BTreeMap;

use bytes::{Buf, BufMut, BytesMut};
use kv_core::{DecodeError, SLOT_COUNT};
use stdx::GroupId;

use crate::configuration::Configuration;
use crate::sizing::Sizing;

/// Slots that are counted one by one; the others share what is asked of them.
const SLOTS_MAX: usize = 1_000;

/// So few requests say nothing about where there will be more.
const REQUESTS_LEAST: u64 = 10_000;

/// So little data is no burden to anybody.
const BYTES_LEAST: u64 = 256 << 20;

/// All that is asked, or all data, half of each of which makes a slot's load; or what makes a group full.
pub(crate) const WHOLE: u64 = 1 << 40;

const VERSION: u8 = 1;

/// What is asked of slots, and how much data groups have.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct Loads {
    /// Requests in [`Self::SPAN`] to the slots that are asked most.
    pub slots: BTreeMap<u16, u64>,
    /// Requests to all others.
    pub others: u64,
    /// Bytes of data.
    pub bytes: BTreeMap<GroupId, u64>,
}

impl Loads {
    /// Requests are those of so long.
    pub const SPAN: Duration = Duration::from_secs(10);

    /// From the number of requests to each slot.
    #[must_use]
    pub fn new(requests: &[u64], bytes: BTreeMap<GroupId, u64>) -> Self {
        let asked = (0..SLOT_COUNT).zip(requests.iter().copied());
        let mut asked: Vec<_> = asked.filter(|(_, count)| *count > 0).collect();
        asked.sort_by_key(|(slot, count)| (core::cmp::Reverse(*count), *slot));
        let others = asked.split_off(asked.len().min(SLOTS_MAX));
        Self {
            slots: asked.into_iter().collect(),
            others: others.iter().map(|(_, count)| count).sum(),
            bytes,
        }
    }

    /// Adds what another node has counted.
    pub fn add(&mut self, other: &Self) {
        for (slot, count) in &other.slots {
            *self.slots.entry(*slot).or_default() += count;
        }
        self.others += other.others;
        // Only a group's leader says how much it has, and a new one may know more.
        for (group, bytes) in &other.bytes {
            let known = self.bytes.entry(*group).or_default();
            *known = (*known).max(*bytes);
        }
    }

    /// Appends the binary form: version u8 | others u64 | slots u32, each u16 and u64 | groups u32, each u64 and u64.
    ///
    /// # Panics
    ///
    /// When there are 2^32 groups.
    pub fn encode(&self, buf: &mut BytesMut) {
        let count = |length: usize| u32::try_from(length).expect("far below 2^32");
        buf.put_u8(VERSION);
        buf.put_u64_le(self.others);
        buf.put_u32_le(count(self.slots.len()));
        for (slot, requests) in &self.slots {
            buf.put_u16_le(*slot);
            buf.put_u64_le(*requests);
        }
        buf.put_u32_le(count(self.bytes.len()));
        for (group, bytes) in &self.bytes {
            buf.put_u64_le(group.get());
            buf.put_u64_le(*bytes);
        }
    }

    /// Reads what [`Self::encode`] wrote.
    ///
    /// # Errors
    ///
    /// When the bytes are something else.
    pub fn decode(mut input: &[u8]) -> Result<Self, DecodeError> {
        let input = &mut input;
        let truncated = |_| DecodeError::Truncated { what: "a load" };
        let version = input.try_get_u8().map_err(truncated)?;
        if version != VERSION {
            return Err(DecodeError::Unknown {
                what: "version of a load",
                value: u64::from(version),
            });
        }
        let mut loads = Self {
            others: input.try_get_u64_le().map_err(truncated)?,
            ..Self::default()
        };
        for _ in 0..input.try_get_u32_le().map_err(truncated)? {
            let slot = input.try_get_u16_le().map_err(truncated)?;
            let requests = input.try_get_u64_le().map_err(truncated)?;
            loads.slots.insert(slot, requests);
        }
        for _ in 0..input.try_get_u32_le().map_err(truncated)? {
            let group = GroupId::new(input.try_get_u64_le().map_err(truncated)?);
            let bytes = input.try_get_u64_le().map_err(truncated)?;
            loads.bytes.insert(group, bytes);
        }
        Ok(loads)
    }

    /// The load of each slot: half of it is its share of all requests, half its share of all data; or, where the number of groups
    /// follows it, what part of a full group it is. `None` if there is too little of both.
    fn of_slots(&self, configuration: &Configuration) -> Option<Vec<u64>> {
        if let Some(sizing) = &configuration.sizing {
            let parts = self.parts_of_full(configuration, sizing);
            // Groups that are all but empty need no relief.
            return (parts.iter().sum::<u64>() >= WHOLE / 4).then_some(parts);
        }
        let requests = self.slots.values().sum::<u64>() + self.others;
        let bytes = self.bytes.values().sum::<u64>();
        let requests = (requests >= REQUESTS_LEAST).then_some(2 * requests);
        let bytes = (bytes >= BYTES_LEAST).then_some(2 * bytes);
        (requests.is_some() || bytes.is_some()).then(|| self.weigh(configuration, requests, bytes))
    }

    /// Which part of a full group each slot is.
    pub(crate) fn parts_of_full(&self, configuration: &Configuration, sizing: &Sizing) -> Vec<u64> {
        let requests = sizing.requests().saturating_mul(Self::SPAN.as_secs());
        let mut parts = self.weigh(configuration, Some(requests), Some(sizing.bytes()));
        // All slots together are a hundredth at least, so that those which nobody asks are spread as well. None is more than a full
        // group, since it can't be divided.
        for part in &mut parts {
            *part = (*part + WHOLE / 100 / u64::from(SLOT_COUNT)).min(WHOLE);
        }
        parts
    }

    /// The load of each slot, where so many requests are [`WHOLE`], and so many bytes are. What is `None` doesn't count.
    fn weigh(
        &self,
        configuration: &Configuration,
        requests: Option<u64>,
        bytes: Option<u64>,
    ) -> Vec<u64> {
        let mut loads = vec![0; usize::from(SLOT_COUNT)];
        // What one of `among` slots has that have something together.
        let share = |together: u64, among: usize, whole: u64| {
            let whole = u128::from(whole.max(1)) * (among as u128).max(1);
            let share = u128::from(together) * u128::from(WHOLE) / whole;
            u64::try_from(share).unwrap_or(WHOLE).min(WHOLE)
        };
        if let Some(whole) = requests {
            let among = loads.len().saturating_sub(self.slots.len());
            loads.fill(share(self.others, among, whole));
            for (slot, asked) in &self.slots {
                if let Some(load) = loads.get_mut(usize::from(*slot)) {
                    *load = share(*asked, 1, whole);
                }
            }
        }
        if let Some(whole) = bytes {
            for (group, has) in &self.bytes {
                let slots = configuration.held_by(*group);
                let each = share(*has, slots.len(), whole);
                for slot in slots.iter() {
                    loads[usize::from(slot)] += each;
                }
            }
        }
        loads
    }
}

impl Configuration {
    /// Has groups that carry much more than others give some of it away: as few slots as possible, those that carry most
    /// first. `None` if it isn't much more, or if moving them would change little.
    ///
    /// A slot goes only where there is less than where it was, even with it. So what went doesn't come back while loads stay as
    /// they are, and a single slot that is hotter than all others together stays.
    #[must_use]
    pub fn relieve(&self, loads: &Loads) -> Option<Self> {
        if !self.is_settled() || !self.handovers.is_empty() {
            return None;
        }
        let loads = loads.of_slots(self)?;
        let mut carried = self.carried(&loads)?;
        let fair = carried.values().sum::<u64>() / carried.len() as u64;
        let most = |carried: &BTreeMap<GroupId, u64>| carried.values().copied().max();
        let before = most(&carried)?;
        if before < fair + fair / 4 {
            return None;
        }
        let mut next = self.next();
        next.level(&loads, &mut carried, fair + fair / 20);
        let gained = before.saturating_sub(most(&carried)?);
        (gained >= fair / 5).then_some(next)
    }

    /// What each group that takes part carries. `None` if another one is to have slots.
    pub(crate) fn carried(&self, loads: &[u64]) -> Option<BTreeMap<GroupId, u64>> {
        let mut carried: BTreeMap<GroupId, u64> = self.taking_part().map(|id| (id, 0)).collect();
        for slot in 0..SLOT_COUNT {
            *carried.get_mut(&self.wanted(slot))? += loads[usize::from(slot)];
        }
        Some(carried)
    }

    /// Has groups that carry more than `enough` give slots to whoever carries least, as long as that makes them more alike.
    pub(crate) fn level(
        &mut self,
        loads: &[u64],
        carried: &mut BTreeMap<GroupId, u64>,
        enough: u64,
    ) {
        // What carries less than half of the average isn't worth its way.
        let mut least = loads.iter().sum::<u64>() / u64::from(SLOT_COUNT) / 2;
        if self.sizing.is_some() {
            // It is if all slots like it would fill a quarter of a group, however hot a few others are.
            least = least.min(WHOLE / 4 / u64::from(SLOT_COUNT));
        }
        let mut slots: Vec<u16> = (0..SLOT_COUNT).collect();
        slots.retain(|slot| loads[usize::from(*slot)] > least);
        slots.sort_by_key(|slot| core::cmp::Reverse((loads[usize::from(*slot)], *slot)));
        for slot in slots {
            let (from, load) = (self.wanted(slot), loads[usize::from(slot)]);
            let given = carried.get(&from).copied().unwrap_or(0);
            let least = carried.iter_mut().min_by_key(|(id, has)| (**has, **id));
            let Some((to, has)) = least.filter(|(_, has)| given > enough && **has + load < given)
            else {
                continue;
            };
            *has += load;
            self.wanted[usize::from(slot)] = *to;
            carried.insert(from, given - load);
        }
    }

    /// Has slots of a group count the same that carry little beside `part`: which of them was asked more was chance.
    pub(crate) fn even_out(&self, loads: &mut [u64], part: u64) {
        let is_plain = |load: u64| load < part / 64;
        let mut plain: BTreeMap<GroupId, (u64, u64)> = BTreeMap::new();
        for (group, load) in self.wanted.iter().zip(&*loads) {
            if is_plain(*load) {
                let (sum, count) = plain.entry(*group).or_default();
                (*sum, *count) = (*sum + load, *count + 1);
            }
        }
        for (group, load) in self.wanted.iter().zip(loads) {
            if is_plain(*load) {
                let (sum, count) = plain[group];
                *load = sum / count;
            }
        }
    }
}
