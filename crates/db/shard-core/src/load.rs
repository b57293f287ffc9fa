//! Balances slots by request rate and data size rather than by count.

use core::time::Duration;
use std::collections::BTreeMap;

use bytes::{Buf, BufMut, BytesMut};
use kv_core::{DecodeError, SLOT_COUNT};
use stdx::GroupId;

use crate::configuration::{Configuration, active, successor};
use crate::owners::Owners;
use crate::sizing::Sizing;

/// The hottest slots are counted individually; the others share one counter.
const SLOTS_MAX: usize = 1_000;

/// The same for all nodes together, whose reports share group 0's system records.
const CLUSTER_SLOTS_MAX: usize = 50_000;

/// Fewer requests than this are not a meaningful sample.
const REQUESTS_LEAST: u64 = 10_000;

/// Less data than this is not worth balancing.
const BYTES_LEAST: u64 = 256 << 20;

/// The unit of load: all requests, all data (each makes half of a slot's load), or one full group.
pub(crate) const WHOLE: u64 = 1 << 40;

const VERSION: u8 = 1;

/// The request counts of slots and the sizes of groups.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct Loads {
    /// Requests per [`Self::SPAN`] to each of the hottest slots.
    pub slots: BTreeMap<u16, u64>,
    /// Requests to all other slots.
    pub others: u64,
    /// The size of each group.
    pub bytes: BTreeMap<GroupId, u64>,
}

impl Loads {
    /// The period over which requests are counted.
    pub const SPAN: Duration = Duration::from_secs(10);

    /// Summarizes the request count of every slot.
    #[must_use]
    pub fn new(requests: &[u64], bytes: BTreeMap<GroupId, u64>) -> Self {
        Self::of_one_among(1, requests, bytes)
    }

    /// The same for the report of one of this many nodes.
    #[must_use]
    pub fn of_one_among(nodes: usize, requests: &[u64], bytes: BTreeMap<GroupId, u64>) -> Self {
        let slots_max = SLOTS_MAX.min(CLUSTER_SLOTS_MAX / nodes.max(1));
        let asked = (0..SLOT_COUNT).zip(requests.iter().copied());
        let mut asked: Vec<_> = asked.filter(|(_, count)| *count > 0).collect();
        asked.sort_by_key(|(slot, count)| (core::cmp::Reverse(*count), *slot));
        let others = asked.split_off(asked.len().min(slots_max));
        Self {
            slots: asked.into_iter().collect(),
            others: others.iter().map(|(_, count)| count).sum(),
            bytes,
        }
    }

    /// Merges the counts of another node.
    pub fn add(&mut self, other: &Self) {
        for (slot, count) in &other.slots {
            *self.slots.entry(*slot).or_default() += count;
        }
        self.others += other.others;
        // Only a group's leader reports its size, and a new leader may know more.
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

    /// Decodes the output of [`Self::encode`].
    ///
    /// # Errors
    ///
    /// When the input is malformed.
    pub fn decode(mut input: &[u8]) -> Result<Self, DecodeError> {
        let input = &mut input;
        let truncated = |_| DecodeError::Truncated { what: "a load" };
        let version = input.try_get_u8().map_err(truncated)?;
        if version != VERSION {
            return Err(DecodeError::Unknown {
                what: "version of a load report",
                value: u64::from(version),
            });
        }
        let mut loads =
            Self { others: input.try_get_u64_le().map_err(truncated)?, ..Self::default() };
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

    /// The load of each slot: the mean of its shares of all requests and of all data or, with
    /// autoscaling, its fraction of a full group. `None` if there is too little of both.
    fn of_slots(&self, configuration: &Configuration) -> Option<Vec<u64>> {
        if let Some(sizing) = &configuration.sizing {
            let parts = self.parts_of_full(configuration, sizing);
            // Nearly idle groups need no rebalancing.
            return (parts.iter().sum::<u64>() >= WHOLE / 4).then_some(parts);
        }
        let requests = self.slots.values().sum::<u64>() + self.others;
        let bytes = self.bytes.values().sum::<u64>();
        let requests = (requests >= REQUESTS_LEAST).then_some(2 * requests);
        let bytes = (bytes >= BYTES_LEAST).then_some(2 * bytes);
        (requests.is_some() || bytes.is_some()).then(|| self.weigh(configuration, requests, bytes))
    }

    /// The load of each slot as a fraction of a full group.
    pub(crate) fn parts_of_full(&self, configuration: &Configuration, sizing: &Sizing) -> Vec<u64> {
        let requests = sizing.requests().saturating_mul(Self::SPAN.as_secs());
        let mut parts = self.weigh(configuration, Some(requests), Some(sizing.bytes()));
        // All slots together weigh at least a hundredth, so that idle ones are spread too. A slot
        // cannot be split, so none weighs more than a full group.
        for part in &mut parts {
            *part = (*part + WHOLE / 100 / u64::from(SLOT_COUNT)).min(WHOLE);
        }
        parts
    }

    /// The load of each slot, given the requests and the bytes that each equal [`WHOLE`]. A
    /// dimension that is `None` is ignored.
    fn weigh(
        &self,
        configuration: &Configuration,
        requests: Option<u64>,
        bytes: Option<u64>,
    ) -> Vec<u64> {
        let mut loads = vec![0; usize::from(SLOT_COUNT)];
        // The load of each of `among` slots that share a total.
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
    /// Moves slots off groups whose load is far above the others': as few as possible, hottest
    /// first. `None` if the imbalance is small, or moving would change little.
    ///
    /// A slot moves only to a group that stays less loaded than its source was. So it does not move
    /// back under a steady load, and a slot that is hotter than all others together stays.
    #[must_use]
    pub fn relieve(&self, loads: &Loads) -> Option<Self> {
        if !self.is_settled() || !self.handovers.is_empty() {
            return None;
        }
        let loads = loads.of_slots(self)?;
        let mut carried = group_loads(self, &loads)?;
        let fair = carried.values().sum::<u64>() / carried.len() as u64;
        let most = |carried: &BTreeMap<GroupId, u64>| carried.values().copied().max();
        let before = most(&carried)?;
        if before < fair + fair / 4 {
            return None;
        }
        let mut next = successor(self);
        level(&mut next, &loads, &mut carried, fair + fair / 20);
        let gained = before.saturating_sub(most(&carried)?);
        (gained >= fair / 5).then_some(next)
    }
}

/// The load of each active group. `None` if slots are assigned to an inactive one.
pub(crate) fn group_loads(
    present: &Configuration,
    loads: &[u64],
) -> Option<BTreeMap<GroupId, u64>> {
    let mut carried: BTreeMap<GroupId, u64> = active(&present.groups).map(|id| (id, 0)).collect();
    for slot in 0..SLOT_COUNT {
        *carried.get_mut(&present.wanted(slot))? += loads[usize::from(slot)];
    }
    Some(carried)
}

/// Moves slots from groups above `enough` to the least loaded one, while that narrows the gap.
pub(crate) fn level(
    next: &mut Configuration,
    loads: &[u64],
    carried: &mut BTreeMap<GroupId, u64>,
    enough: u64,
) {
    // A slot with less than half the average load is not worth moving.
    let mut least = loads.iter().sum::<u64>() / u64::from(SLOT_COUNT) / 2;
    if next.sizing.is_some() {
        // Unless all such slots would fill a quarter of a group, however hot a few others are.
        least = least.min(WHOLE / 4 / u64::from(SLOT_COUNT));
    }
    let mut slots: Vec<u16> = (0..SLOT_COUNT).collect();
    slots.retain(|slot| loads[usize::from(*slot)] > least);
    slots.sort_by_key(|slot| core::cmp::Reverse((loads[usize::from(*slot)], *slot)));
    let mut moves = Vec::new();
    for slot in slots {
        let (from, load) = (next.wanted(slot), loads[usize::from(slot)]);
        let given = carried.get(&from).copied().unwrap_or(0);
        let least = carried.iter_mut().min_by_key(|(id, has)| (**has, **id));
        let Some((to, has)) = least.filter(|(_, has)| given > enough && **has + load < given)
        else {
            continue;
        };
        *has += load;
        moves.push((slot, *to));
        carried.insert(from, given - load);
    }
    next.wanted.set(moves);
}

/// Gives equal weight to a group's slots that are cold compared with `part`: their differences
/// are noise.
pub(crate) fn even_out(owners: &Owners, loads: &mut [u64], part: u64) {
    let is_plain = |load: u64| load < part / 64;
    let mut plain: BTreeMap<GroupId, (u64, u64)> = BTreeMap::new();
    for (group, load) in owners.iter().zip(&*loads) {
        if is_plain(*load) {
            let (sum, count) = plain.entry(group).or_default();
            (*sum, *count) = (*sum + load, *count + 1);
        }
    }
    for (group, load) in owners.iter().zip(loads) {
        if is_plain(*load) {
            let (sum, count) = plain[&group];
            *load = sum / count;
        }
    }
}
