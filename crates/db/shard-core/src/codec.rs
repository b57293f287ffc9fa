//! The binary encoding of configurations:
//!
//! ```text
//! version u8    | number u64 | last migration u64
//! groups u32    | each: group u64, active u8, nodes; with CHANGED its initial and previous nodes
//! holders u32   | each: group u64, its assigned slots, its current slots
//! migrations u32| each: id u64, slots, from u64, to u64; with PASSING whether cutover began, u8
//! with SIZED    | min groups u32, max groups u32, a group's capacity: requests/s u64, bytes u64
//! with EMPTY    | new nodes that await replicas, and drained nodes
//! with TARGETS  | groups u32, each: group u64, the replicas that it should have u32
//! with LOSSES   | recoveries u32, each: group u64, successor u64, migration u64, replicas u32,
//!               |   done u8, emptied slots, survivors u32, each: node u64, stopped u8, term u64,
//!               |   index u64 | banned directories u32, each: node u64, directory u64
//! nodes         | count u32, each u64
//! ```
//!
//! The version is 1 plus the flags below that apply. A node that does not know a flag keeps its
//! previous configuration.
//!
//! Integers are little-endian, slots as `kv_core::SlotSet::encode` writes them.

use std::collections::BTreeMap;

use bytes::{Buf, BufMut, BytesMut};
use kv_core::{DecodeError, SLOT_COUNT, SlotSet};
use stdx::{GroupId, LogIndex, NodeId, Term};

use crate::configuration::{Configuration, Group, SlotMigration};
use crate::owners::Owners;
use crate::recovery::{LogEnd, Recovery};
use crate::sizing::Sizing;

const VERSION: u8 = 1;

/// Version flag: migrations are passing.
const PASSING: u8 = 1;

/// Version flag: a group has other nodes than its initial ones.
const CHANGED: u8 = 2;

/// Version flag: slots are balanced by load.
const BY_LOAD: u8 = 4;

/// Version flag: the number of groups follows the load.
const SIZED: u8 = 8;

/// Version flag: nodes are new or drained.
const EMPTY: u8 = 16;

/// Version flag: groups are below their target replica count.
const TARGETS: u8 = 32;

/// Version flag: groups were abandoned, or directories banned. It needs feature level 13.
const LOSSES: u8 = 64;

impl Configuration {
    /// Appends the binary form.
    pub fn encode(&self, buf: &mut BytesMut) {
        let passes = self.handovers.iter().any(|it| it.passes);
        let mut groups = self.groups.values();
        let is_changed = groups.any(|it| it.founders != it.nodes || !it.before.is_empty());
        let has_empty = !(self.newcomers.is_empty() && self.drained.is_empty());
        let more = u8::from(passes) * PASSING
            + u8::from(is_changed) * CHANGED
            + u8::from(self.by_load) * BY_LOAD
            + u8::from(self.sizing.is_some()) * SIZED
            + u8::from(has_empty) * EMPTY
            + u8::from(!self.replica_targets.is_empty()) * TARGETS
            + u8::from(!(self.recoveries.is_empty() && self.banned.is_empty())) * LOSSES;
        buf.put_u8(VERSION + more);
        buf.put_u64_le(self.number);
        buf.put_u64_le(self.last_handover);
        buf.put_u32_le(count(self.groups.len()));
        for (id, group) in &self.groups {
            buf.put_u64_le(id.get());
            buf.put_u8(u8::from(group.takes_part));
            let more = [&group.founders, &group.before];
            let more = more.into_iter().filter(|_| is_changed);
            for nodes in core::iter::once(&group.nodes).chain(more) {
                buf.put_u32_le(count(nodes.len()));
                nodes.iter().for_each(|node| buf.put_u64_le(node.get()));
            }
        }
        buf.put_u32_le(count(self.groups.len()));
        let owners = [self.wanted_ranges(), self.held_ranges()];
        for id in self.groups.keys() {
            buf.put_u64_le(id.get());
            for ranges in &owners {
                SlotSet::encode_ranges(ranges.get(id).map_or(&[], Vec::as_slice), buf);
            }
        }
        buf.put_u32_le(count(self.handovers.len()));
        for handover in &self.handovers {
            buf.put_u64_le(handover.id);
            handover.slots.encode(buf);
            buf.put_u64_le(handover.from.get());
            buf.put_u64_le(handover.to.get());
            if passes {
                buf.put_u8(u8::from(handover.passes));
            }
        }
        if let Some(sizing) = &self.sizing {
            buf.put_u32_le(sizing.least());
            buf.put_u32_le(sizing.most());
            buf.put_u64_le(sizing.requests());
            buf.put_u64_le(sizing.bytes());
        }
        if has_empty {
            for nodes in [&self.newcomers, &self.drained] {
                buf.put_u32_le(count(nodes.len()));
                nodes.iter().for_each(|node| buf.put_u64_le(node.get()));
            }
        }
        if more & TARGETS != 0 {
            buf.put_u32_le(count(self.replica_targets.len()));
            for (id, replicas) in &self.replica_targets {
                buf.put_u64_le(id.get());
                buf.put_u32_le(count(*replicas));
            }
        }
        if more & LOSSES != 0 {
            self.encode_losses(buf);
        }
    }

    fn encode_losses(&self, buf: &mut BytesMut) {
        buf.put_u32_le(count(self.recoveries.len()));
        for (id, recovery) in &self.recoveries {
            buf.put_u64_le(id.get());
            buf.put_u64_le(recovery.successor.get());
            buf.put_u64_le(recovery.migration);
            buf.put_u32_le(count(recovery.replicas));
            buf.put_u8(u8::from(recovery.is_done));
            recovery.emptied.encode(buf);
            buf.put_u32_le(count(recovery.survivors.len()));
            for (node, end) in &recovery.survivors {
                buf.put_u64_le(node.get());
                buf.put_u8(u8::from(end.is_some()));
                buf.put_u64_le(end.unwrap_or_default().term.get());
                buf.put_u64_le(end.unwrap_or_default().index.get());
            }
        }
        buf.put_u32_le(count(self.banned.len()));
        for (node, directory) in &self.banned {
            buf.put_u64_le(node.get());
            buf.put_u64_le(*directory);
        }
    }

    /// Decodes the output of [`Self::encode`], which must be the whole input.
    ///
    /// # Errors
    ///
    /// When the input is malformed.
    pub fn decode(mut input: &[u8]) -> Result<Self, DecodeError> {
        let input = &mut input;
        let version = input.try_get_u8().map_err(truncated)?;
        if !(VERSION..VERSION + 2 * LOSSES).contains(&version) {
            return Err(DecodeError::Unknown {
                what: "version of a configuration",
                value: u64::from(version),
            });
        }
        let more = version - VERSION;
        let (number, last_handover) = (take(input)?, take(input)?);
        let groups = take_groups(input, more)?;
        let unowned = vec![None; usize::from(SLOT_COUNT)];
        let (mut wanted, mut held) = (unowned.clone(), unowned);
        for _ in 0..input.try_get_u32_le().map_err(truncated)? {
            let id = GroupId::new(take(input)?);
            for owners in [&mut wanted, &mut held] {
                let slots = SlotSet::decode(input)?;
                slots.iter().for_each(|slot| owners[usize::from(slot)] = Some(id));
            }
        }
        let mut handovers = Vec::new();
        for _ in 0..input.try_get_u32_le().map_err(truncated)? {
            handovers.push(SlotMigration {
                id: take(input)?,
                slots: SlotSet::decode(input)?,
                from: GroupId::new(take(input)?),
                to: GroupId::new(take(input)?),
                passes: more & PASSING != 0 && input.try_get_u8().map_err(truncated)? != 0,
            });
        }
        let sizing = match more & SIZED {
            0 => None,
            _ => Some(take_sizing(input)?),
        };
        let (newcomers, drained) = match more & EMPTY {
            0 => (Vec::new(), Vec::new()),
            _ => (take_nodes(input)?, take_nodes(input)?),
        };
        let replica_targets = take_targets(input, more)?;
        let (recoveries, banned) = match more & LOSSES {
            0 => Default::default(),
            _ => (take_list(input, take_recovery)?, take_list(input, take_directory)?),
        };
        if !input.is_empty() {
            return Err(DecodeError::Trailing { count: input.len() });
        }
        Ok(Self {
            number,
            groups,
            handovers,
            last_handover,
            by_load: more & BY_LOAD != 0,
            sizing,
            newcomers: newcomers.into_iter().collect(),
            drained: drained.into_iter().collect(),
            recoveries,
            banned,
            replica_targets,
            unfit: [].into(),
            wanted: all_of(wanted)?,
            held: all_of(held)?,
        })
    }
}

/// The owners of all slots. Fails if a slot has none.
fn all_of(owners: Vec<Option<GroupId>>) -> Result<Owners, DecodeError> {
    let known = owners.iter().flatten().count() as u64;
    let owners: Option<Vec<_>> = owners.into_iter().collect();
    owners
        .as_deref()
        .map(Owners::new)
        .ok_or(DecodeError::Unknown { what: "number of slots with an owner", value: known })
}

fn take_groups(input: &mut &[u8], more: u8) -> Result<BTreeMap<GroupId, Group>, DecodeError> {
    let mut groups = BTreeMap::new();
    for _ in 0..input.try_get_u32_le().map_err(truncated)? {
        let id = GroupId::new(take(input)?);
        let takes_part = input.try_get_u8().map_err(truncated)? != 0;
        let nodes = take_nodes(input)?;
        let (founders, before) = match more & CHANGED {
            0 => (nodes.clone(), Vec::new()),
            _ => (take_nodes(input)?, take_nodes(input)?),
        };
        let group = Group { nodes, takes_part, founders, before };
        groups.insert(id, group);
    }
    Ok(groups)
}

fn take_targets(input: &mut &[u8], more: u8) -> Result<BTreeMap<GroupId, usize>, DecodeError> {
    if more & TARGETS == 0 {
        return Ok(BTreeMap::new());
    }
    take_list(input, |input| {
        let id = GroupId::new(take(input)?);
        Ok((id, input.try_get_u32_le().map_err(truncated)? as usize))
    })
}

fn take_recovery(input: &mut &[u8]) -> Result<(GroupId, Recovery), DecodeError> {
    let id = GroupId::new(take(input)?);
    let recovery = Recovery {
        successor: GroupId::new(take(input)?),
        migration: take(input)?,
        replicas: input.try_get_u32_le().map_err(truncated)? as usize,
        is_done: input.try_get_u8().map_err(truncated)? != 0,
        emptied: SlotSet::decode(input)?,
        survivors: take_list(input, |input| {
            let node = NodeId::new(take(input)?);
            let has_stopped = input.try_get_u8().map_err(truncated)? != 0;
            let end = LogEnd { term: Term::new(take(input)?), index: LogIndex::new(take(input)?) };
            Ok((node, has_stopped.then_some(end)))
        })?,
    };
    Ok((id, recovery))
}

fn take_directory(input: &mut &[u8]) -> Result<(NodeId, u64), DecodeError> {
    Ok((NodeId::new(take(input)?), take(input)?))
}

fn take_sizing(input: &mut &[u8]) -> Result<Sizing, DecodeError> {
    let least = input.try_get_u32_le().map_err(truncated)?;
    let most = input.try_get_u32_le().map_err(truncated)?;
    let (requests, bytes) = (take(input)?, take(input)?);
    let sizing = Sizing::new(least, most, Some(requests), Some(bytes));
    sizing.map_err(|_| DecodeError::Unknown {
        what: "bounds of the number of groups, up to",
        value: u64::from(most),
    })
}

fn take_nodes(input: &mut &[u8]) -> Result<Vec<NodeId>, DecodeError> {
    take_list(input, |input| take(input).map(NodeId::new))
}

fn take_list<T, C: FromIterator<T>>(
    input: &mut &[u8],
    take_one: impl Fn(&mut &[u8]) -> Result<T, DecodeError>,
) -> Result<C, DecodeError> {
    (0..input.try_get_u32_le().map_err(truncated)?).map(|_| take_one(input)).collect()
}

fn count(length: usize) -> u32 {
    u32::try_from(length).expect("far below 2^32")
}

fn take(input: &mut &[u8]) -> Result<u64, DecodeError> {
    input.try_get_u64_le().map_err(truncated)
}

fn truncated(_: bytes::TryGetError) -> DecodeError {
    DecodeError::Truncated { what: "a configuration" }
}
