//! Large replies of logged commands below feature level 12, where they cannot be pinned.
//!
//! The log then builds every reply in memory. So the connection predicts its size, and keeps a
//! large read out of the log, diverts a write to the executor, or runs a read again out of order.

mod diverting;
mod overflow;
mod reruns;

use engine::ReadView;
use kv_commands::{Flags, Growth, Spec, returns_value};
use kv_core::collections::{Call, is_whole};
use kv_core::{Command, Kind};
use kv_node::api::shards::Order;
use kv_node::api::{Database, Feature, Freshness};
use resp::Request;

pub(super) use self::overflow::candidates;
pub(super) use self::reruns::MovedReads;
use crate::limits;
use crate::session::Frontend;

/// The most bytes of a reply for one stored byte of a collection.
const FRAMING_FACTOR: usize = 16;

/// Whether some node of the cluster may be unable to pin replies.
#[inline]
pub(super) fn is_needed(database: &Database) -> bool {
    !database.supports(Feature::Level12)
}

/// Bounds the values that the reads of a batch return from the log.
#[derive(Debug, Default)]
pub(super) struct ValueBudget {
    /// An upper estimate of the bytes of values in the replies.
    value_bytes: usize,
    /// The longest write that replaces a value.
    replaced: usize,
    /// The most that other writes may have added to one value.
    added: usize,
    /// The batch before it was a command that ran alone, and so may have written a large value.
    pub(super) follows_alone: bool,
}

impl ValueBudget {
    /// Counts a write whose request has this many bytes.
    #[inline]
    pub(super) fn add_write(&mut self, growth: Growth, bytes: usize) {
        match growth {
            Growth::Replaces => self.replaced = self.replaced.max(bytes),
            Growth::Appends => self.added = self.added.saturating_add(bytes),
            Growth::Unbounded => self.added = usize::MAX,
        }
    }

    /// Counts the values that reads return, and returns false if they exceed the limit.
    pub(super) fn add_reads(&mut self, view: &ReadView<'_>, reads: &[Command<'_>]) -> bool {
        let growth = self.replaced.saturating_add(self.added);
        if let [Command::Call(call)] = reads {
            let bytes = reply_bytes_max(view, call, growth).unwrap_or(usize::MAX);
            self.value_bytes = self.value_bytes.saturating_add(bytes);
            return self.value_bytes <= limits::VALUE_BYTES_BEHIND_WRITES_MAX;
        }
        let reads = reads.iter().filter(|read| returns_value(read));
        for key in reads.filter_map(Command::first_key) {
            // A storage error is reported by the read itself.
            let length = view.get(key).ok().flatten().map_or(0, |it| match it.meta.kind {
                Kind::LargeString => usize::MAX,
                _ => it.value.len(),
            });
            self.value_bytes = self.value_bytes.saturating_add(growth.saturating_add(length));
        }
        self.value_bytes <= limits::VALUE_BYTES_BEHIND_WRITES_MAX
    }

    /// Whether a read has an unknown size in strict order, where it cannot run again after a later
    /// write. This node's replica may lag, so it does not prove that a collection or a new value is
    /// small.
    pub(super) fn is_unknown(
        &self,
        frontend: &Frontend,
        has_view: bool,
        spec: &Spec,
        request: &Request<'_>,
    ) -> bool {
        let may_have_grown =
            self.follows_alone || spec.op.is_some() && !spec.flags.has(Flags::FAST);
        let is_remote = |key| frontend.handle.database().reads(Freshness::Any).is_remote(key);
        frontend.order == Order::Strict
            && (!has_view && may_have_grown || spec.keys_of(request).any(is_remote))
    }
}

/// A bound on the reply of a collection command; `None` if the head of its key does not give one.
fn reply_bytes_max(view: &ReadView<'_>, call: &Call<'_>, growth: usize) -> Option<usize> {
    let ([key], false) = (call.keys(), call.op().is_random || call.reads_unnamed_keys()) else {
        return None;
    };
    let length = match view.get(key).ok()? {
        Some(found) => is_whole(found.meta.kind, &found.value).then_some(found.value.len())?,
        None => 0,
    };
    // Any argument may select every element, and a reply frames them more widely than a record.
    let once = growth.checked_add(length)?.checked_mul(FRAMING_FACTOR)?;
    once.checked_mul(call.args().len())
}
