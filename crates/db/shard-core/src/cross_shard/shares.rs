//! Splits a transaction into one share per group, and merges the groups' replies.

use std::collections::BTreeMap;

use kv_core::limits::ANSWER_BYTES_MAX;
use kv_core::shards::{PartStep, reply_slot};
use kv_core::{
    ClusterTime, Command, ListPage, Reply, ReplyError, SlotSet, Transaction, TransactionReply,
    hash_slot,
};
use stdx::GroupId;

use super::{Coordinator, reserved_key};
use crate::configuration::HOME;

/// The group that an attempt asks for each slot of its keys.
pub(super) type Layout = BTreeMap<u16, GroupId>;

/// The shares in locking order.
pub(super) type Shares<'a> = BTreeMap<GroupId, Share<'a>>;

/// Where an attempt expects the keys of a transaction.
#[derive(Default)]
pub(super) struct Placement {
    pub(super) layout: Layout,
    /// The slots that keyspace-wide commands cover, by group.
    pub(super) keyspace: BTreeMap<GroupId, SlotSet>,
}

/// One group's share of a transaction.
#[derive(Default)]
pub(super) struct Share<'a> {
    pub(super) part: Transaction<'a>,
    /// The slots that it locks; `None` if key locks suffice.
    pub(super) slots: Option<SlotSet>,
    /// The position in the whole transaction of each command of the part's two lists.
    then: Vec<usize>,
    otherwise: Vec<usize>,
}

impl<'a> Share<'a> {
    /// The slot in which its reply is saved.
    pub(super) fn slot(&self) -> u16 {
        reply_slot(&self.part, self.slots.as_ref())
    }

    /// Whether its locks keep [`Self::slot`] in its group.
    pub(super) fn locks_its_slot(&self) -> bool {
        self.slots.is_some() || self.part.first_key().is_some()
    }

    /// Whether nodes without slot locks can prepare it.
    pub(super) fn is_keyed(&self) -> bool {
        self.part.commands().all(|it| it.first_key().is_some())
    }

    /// The step that takes its locks.
    pub(super) fn locking(&self, decider: u16, request: &'a [u8]) -> PartStep<'a> {
        let part = Box::new(self.part.clone());
        if self.slots.is_none() && self.is_keyed() {
            return PartStep::Hold { decider, part };
        }
        PartStep::Prepare { decider, slots: self.slots.clone().unwrap_or_default(), request, part }
    }
}

/// The slots that the keyspace-wide commands of a transaction cover, if it has any.
pub(super) fn scope_of(transaction: &Transaction<'_>) -> Option<SlotSet> {
    let mut scope = None;
    for command in transaction.commands().filter(|it| it.is_keyspace_wide()) {
        match command {
            Command::List(query) if let Some(slot) = query.slot() => {
                scope.get_or_insert_with(SlotSet::default).insert(slot);
            }
            _ => return Some(SlotSet::all()),
        }
    }
    scope
}

/// Locates the keys of a transaction and the slots of `scope`. `None` without a configuration.
pub(super) fn locate<C: Coordinator>(
    coordinator: &C,
    transaction: &Transaction<'_>,
    scope: Option<&SlotSet>,
    attempt: usize,
) -> Option<Placement> {
    // Keys and slots must come from the same configuration.
    let known = coordinator.known();
    let configuration = known.as_ref().map(|it| it.at(attempt));
    let mut placement = Placement::default();
    let mut see = |key: &[u8]| {
        let slot = hash_slot(key);
        let holder = configuration.map(|it| it.holder(slot));
        let holder = holder.unwrap_or_else(|| coordinator.holder(slot, attempt));
        placement.layout.insert(slot, holder);
    };
    transaction.compares.iter().for_each(|it| see(it.key));
    let commands = transaction.commands();
    commands.for_each(|command| command.for_each_key(&mut see));
    if let Some(scope) = scope {
        let configuration = configuration?;
        for (mut first, last) in scope.ranges() {
            while first <= last {
                let end = last.min(*configuration.held_with(first).end());
                let slots = placement.keyspace.entry(configuration.holder(first));
                slots.or_default().insert_run(first, end);
                first = end + 1;
            }
        }
    }
    Some(placement)
}

/// Splits a transaction. `None` if a command's effect in one group depends on another group.
pub(super) fn split<'a>(
    transaction: &Transaction<'a>,
    placement: &Placement,
) -> Option<Shares<'a>> {
    let mut shares = Shares::new();
    let group_of = |key: &[u8]| placement.layout[&hash_slot(key)];
    for (group, slots) in &placement.keyspace {
        shares.entry(*group).or_default().slots = Some(slots.clone());
    }
    for compare in &transaction.compares {
        let share = shares.entry(group_of(compare.key)).or_default();
        share.part.compares.push(*compare);
    }
    for (is_then, commands) in [(true, &transaction.then), (false, &transaction.otherwise)] {
        for (nth, command) in commands.iter().enumerate() {
            let fragments = if command.is_keyspace_wide() {
                let groups = placement.keyspace.keys();
                groups.map(|group| (*group, command.clone())).collect()
            } else {
                split_command(command, &group_of)?
            };
            for (group, fragment) in fragments {
                let share = shares.entry(group).or_default();
                let (list, places) = if is_then {
                    (&mut share.part.then, &mut share.then)
                } else {
                    (&mut share.part.otherwise, &mut share.otherwise)
                };
                list.push(fragment);
                places.push(nth);
            }
        }
    }
    Some(shares)
}

/// Splits a command by the groups of its keys. One without keys runs in the home group.
fn split_command<'a>(
    command: &Command<'a>,
    group_of: &dyn Fn(&[u8]) -> GroupId,
) -> Option<BTreeMap<GroupId, Command<'a>>> {
    if command.reads_unnamed_keys() {
        return None;
    }
    let mut groups: BTreeMap<GroupId, Vec<&'a [u8]>> = BTreeMap::new();
    command.for_each_key(&mut |key| groups.entry(group_of(key)).or_default().push(key));
    if groups.len() <= 1 {
        let group = groups.into_keys().next().unwrap_or(HOME);
        return Some([(group, command.clone())].into());
    }
    if let Some(key) = reserved_key(command) {
        // That fragment fails, so the others must not run.
        groups.retain(|group, _| *group == group_of(key));
    }
    match command {
        Command::Delete { .. } => {
            let deletes = groups.into_iter();
            Some(deletes.map(|(group, keys)| (group, Command::Delete { keys })).collect())
        }
        Command::MultiPut { pairs, only_if_none_exists: false } => {
            let of = |group: GroupId| {
                let pairs = pairs.iter().filter(|(key, _)| group_of(key) == group);
                Command::MultiPut { pairs: pairs.copied().collect(), only_if_none_exists: false }
            };
            Some(groups.into_keys().map(|group| (group, of(group))).collect())
        }
        _ => None,
    }
}

/// Merges the replies of all shares, given in their order. `None` if a reply has an unexpected
/// form.
pub(super) fn merge_replies(
    transaction: &Transaction<'_>,
    shares: &Shares<'_>,
    replies: Vec<Reply>,
) -> Option<TransactionReply> {
    let mut partials: BTreeMap<usize, Vec<Reply>> = BTreeMap::new();
    let mut succeeded = true;
    for (share, reply) in shares.values().zip(replies) {
        let Reply::Transaction(done) = reply else {
            return None;
        };
        succeeded = done.succeeded;
        let places = if succeeded { &share.then } else { &share.otherwise };
        if places.len() != done.replies.len() {
            return None;
        }
        for (nth, reply) in places.iter().zip(done.replies) {
            partials.entry(*nth).or_default().push(reply);
        }
    }
    let commands = transaction.branch(succeeded).iter().enumerate();
    let replies = commands.map(|(nth, it)| merge(it, partials.remove(&nth).unwrap_or_default()));
    Some(TransactionReply { succeeded, replies: replies.collect() })
}

/// Applies the limit on a transaction's replies to their total, as a single group does. Otherwise
/// it would depend on where the keys are.
pub(super) fn limit_replies(commands: &[Command<'_>], replies: &mut [Reply]) {
    let mut bytes_left = ANSWER_BYTES_MAX;
    for (command, reply) in commands.iter().zip(replies) {
        if command.is_count() || matches!(command, Command::Keys { .. }) {
            continue;
        }
        let bytes = reply.payload_bytes();
        if bytes > bytes_left || bytes_left == 0 && command.is_read() {
            *reply = Reply::Error(ReplyError::AnswerTooLarge);
        }
        bytes_left = bytes_left.saturating_sub(bytes);
    }
}

/// The reply to a command, from the replies of the groups that each ran a part of it.
#[must_use]
pub fn merge(command: &Command<'_>, mut partials: Vec<Reply>) -> Reply {
    if let Some(at) = partials.iter().position(|it| matches!(it, Reply::Error(_))) {
        return partials.swap_remove(at);
    }
    match command {
        _ if command.is_count() || matches!(command, Command::Delete { .. }) => {
            let counts = partials.iter().map(|partial| match partial {
                Reply::Integer(count) => *count,
                _ => 0,
            });
            Reply::Integer(counts.sum())
        }
        Command::Keys { .. } => Reply::Listing(Box::new(concatenate(partials))),
        Command::List(query) => {
            let mut all = concatenate(partials);
            all.items.sort_unstable_by(|a, b| a.key.cmp(&b.key));
            let page = ListPage::of_items(query, &all.items);
            Reply::Listing(Box::new(ListPage {
                items: page.items,
                more: page.more || all.more,
                time: all.time,
            }))
        }
        _ => partials.pop().unwrap_or(Reply::Ok),
    }
}

/// The items of all pages, up to the first key after which some group has more.
///
/// Each group counts its own time, so deadlines are converted to dates.
fn concatenate(partials: Vec<Reply>) -> ListPage {
    let mut all = ListPage::default();
    let (mut end, mut date_ms) = (None, 0);
    for partial in partials {
        let Reply::Listing(mut page) = partial else {
            continue;
        };
        if page.more {
            let last = page.items.last().map(|item| item.key.clone());
            end = end.into_iter().chain(last).min();
            all.more = true;
        }
        date_ms = page.time.date_of(page.time.now_ms()).max(date_ms);
        for item in &mut page.items {
            item.meta.expires_ms = page.time.expiry_date_ms(item.meta);
        }
        all.items.append(&mut page.items);
    }
    if let Some(end) = end {
        all.items.retain(|item| item.key <= end);
    }
    all.time = ClusterTime::new(date_ms, 0);
    all
}
