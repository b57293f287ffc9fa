//! Where a command runs, and which commands of a batch may run together.

use std::collections::{BTreeMap, BTreeSet};

use kv_core::{Batch, Command, Reply, hash_slot};
use stdx::GroupId;

use super::{Order, Router, is_shareable};
use crate::configuration::{Configuration, HOME};
use crate::cross_shard::is_moving;

/// The most commands, and bytes of values, in one bundle.
const BUNDLE_COMMANDS_MAX: usize = 4_096;
pub(super) const BUNDLE_BYTES_MAX: usize = 1 << 20;

/// The encoding overhead of a key-value pair in a log entry.
const PAIR_BYTES: usize = 2;

/// More commits than this, one after the other, are slower than one two-phase commit.
const STEPWISE_COMMITS_MAX: usize = 7;

/// With more changes of group than this, one snapshot is faster than a read from each group in turn.
const SNAPSHOT_GROUP_CHANGES_MAX: usize = 2;

/// The commits that some commands need if they run in order, one group after the other.
#[derive(Default)]
pub(super) struct StepwiseCost {
    commits: usize,
    /// The route of the last command, unless only reads have followed since it changed.
    committing: Option<Route>,
}

impl StepwiseCost {
    pub(super) fn add(&mut self, command: &Command<'_>, route: Route) {
        if self.committing == Some(route) {
            return;
        }
        self.committing = (!command.is_read_only()).then_some(route);
        self.commits += match self.committing {
            None => 0,
            // The other commands can join its transaction for free.
            Some(Route::Across) => STEPWISE_COMMITS_MAX + 1,
            Some(_) => 1,
        };
    }

    pub(super) const fn exceeds_a_transaction(&self) -> bool {
        self.commits > STEPWISE_COMMITS_MAX
    }
}

/// Whether a step in strict order may join commands of several groups, which then fail together.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Joining {
    Allowed,
    Forbidden,
}

/// Where a command runs.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Route {
    /// In the group that has all of its keys.
    Group(GroupId),
    /// In one group, but it names no key, so it is ordered against all other commands.
    Barrier(GroupId),
    /// In several groups, atomically.
    Across,
}

/// The commands at the front of a queue that run next.
#[derive(Debug, Eq, PartialEq)]
pub(super) enum Step {
    /// Single-group commands that run concurrently: the group of each.
    Wave(Vec<GroupId>),
    /// This many commands as one transaction, so that all or none of them are refused.
    Bundle(usize),
    /// This many reads from one snapshot, which cannot show them out of order.
    Snapshot(usize),
    /// The first command, by itself.
    Alone,
}

pub(super) fn place(
    command: &Command<'_>,
    configuration: &Configuration,
    router: &impl Router,
) -> Route {
    if command.is_keyspace_wide() || command.foreseen().is_some() {
        return Route::Across;
    }
    if let Command::Scan { cursor, .. } = command {
        return Route::Barrier(configuration.holder(router.slot_of_cursor(*cursor)));
    }
    let mut found = None;
    command.for_each_key(&mut |key| {
        let here = Route::Group(configuration.holder(hash_slot(key)));
        let is_same = found.is_none_or(|other| other == here);
        found = Some(if is_same { here } else { Route::Across });
    });
    match found {
        Some(Route::Group(group)) if group != HOME && needs_home(command) => Route::Across,
        // Locks and system records are in the home group.
        found => found.unwrap_or(Route::Barrier(HOME)),
    }
}

/// The group of a command that has one key and may join any wave; `None` for other commands.
#[inline]
pub(super) fn group_of_single_key(
    command: &Command<'_>,
    configuration: &Configuration,
    router: &impl Router,
) -> Option<GroupId> {
    if let Command::Put(put) = command {
        return Some(configuration.holder(hash_slot(put.key)));
    }
    let mut count = 0;
    command.for_each_key(&mut |_| count += 1);
    if count != 1 || changes_locks(command) {
        return None;
    }
    match place(command, configuration, router) {
        Route::Group(group) => Some(group),
        Route::Barrier(_) | Route::Across => None,
    }
}

/// The group of a command that may be part of a [chain](Command::Chain); `None` for other commands.
#[inline]
pub(super) fn group_in_chain(
    command: &Command<'_>,
    configuration: &Configuration,
    router: &impl Router,
) -> Option<GroupId> {
    if let Command::Put(put) = command {
        return Some(configuration.holder(hash_slot(put.key)));
    }
    // A leader recognizes a reservation only at the start of its batch.
    let is_special = needs_home(command)
        || command.reads_unnamed_keys()
        || matches!(command, Command::Optimistic(_));
    match place(command, configuration, router) {
        Route::Group(group) if !is_special => Some(group),
        _ => None,
    }
}

/// Whether a command depends on a lock or changes one.
fn needs_home(command: &Command<'_>) -> bool {
    match command {
        Command::Fenced(_) | Command::Lock(_) => true,
        Command::Once(once) => needs_home(&once.command),
        Command::Transaction(transaction) => transaction.commands().any(needs_home),
        _ => false,
    }
}

/// Whether a command takes, renews or releases a lock.
fn changes_locks(command: &Command<'_>) -> bool {
    match command {
        Command::Fenced(fenced) => changes_locks(&fenced.command),
        Command::Once(once) => changes_locks(&once.command),
        other => needs_home(other),
    }
}

pub(super) fn plan<'c, 'a: 'c>(
    commands: impl Iterator<Item = &'c Command<'a>> + Clone,
    order: Order,
    joining: Joining,
    place: impl Fn(&Command<'_>) -> Route,
) -> Step {
    match order {
        Order::PerKey => match wave(commands.clone(), place) {
            Step::Alone => multi_puts(commands),
            step => step,
        },
        Order::Strict => {
            let groups = same_key(commands.clone(), &place);
            if joining == Joining::Allowed
                && let Some(count) = snapshot(commands.clone(), &place)
                && count > groups.len()
            {
                return Step::Snapshot(count);
            }
            match bundle(commands, joining, place) {
                Step::Bundle(count) if count >= groups.len() => Step::Bundle(count),
                _ if groups.len() > 1 => Step::Wave(groups),
                step => step,
            }
        }
    }
}

/// The group of each leading command that has only the first one's key. Among them, order per key
/// is strict order.
fn same_key<'c, 'a: 'c>(
    commands: impl Iterator<Item = &'c Command<'a>>,
    place: impl Fn(&Command<'_>) -> Route,
) -> Vec<GroupId> {
    let (mut groups, mut first) = (Vec::new(), None::<&[u8]>);
    for command in commands {
        let mut is_same = !needs_home(command) && !command.reads_unnamed_keys();
        command.for_each_key(&mut |key| is_same &= *first.get_or_insert(key) == key);
        match place(command) {
            Route::Group(group) if is_same => groups.push(group),
            _ => break,
        }
    }
    groups
}

/// The bytes that an unconditional `MultiPut` adds to a bundle; `None` for other commands.
fn multi_put_bytes(command: &Command<'_>) -> Option<usize> {
    let Command::MultiPut { pairs, only_if_none_exists: false } = command else {
        return None;
    };
    let bytes = pairs.iter().map(|(key, value)| key.len() + value.len());
    Some(bytes.sum::<usize>() + pairs.len() * PAIR_BYTES)
}

/// A cross-shard `MultiPut` shares its two-phase commit with those that follow it.
fn multi_puts<'c, 'a: 'c>(commands: impl Iterator<Item = &'c Command<'a>>) -> Step {
    let mut total = 0;
    let sizes = commands.take(BUNDLE_COMMANDS_MAX).map_while(multi_put_bytes);
    let fitting = sizes.take_while(|bytes| {
        total += bytes;
        total <= BUNDLE_BYTES_MAX
    });
    match fitting.count() {
        0 | 1 => Step::Alone,
        count => Step::Bundle(count),
    }
}

/// The longest prefix in which no command can overtake an earlier one on a shared key.
///
/// A group refuses a command if any of its keys is locked or has moved, and applies a batch
/// without interruption. So a command is refused along with every earlier one whose keys are a
/// subset of its own. That covers all earlier single-key commands; others end the wave.
fn wave<'c, 'a: 'c>(
    commands: impl Iterator<Item = &'c Command<'a>>,
    place: impl Fn(&Command<'_>) -> Route,
) -> Step {
    let mut groups = Vec::new();
    // The keys of each multi-key command, and for each key the latest such command.
    let mut key_sets: Vec<BTreeSet<&[u8]>> = Vec::new();
    let mut latest: BTreeMap<&[u8], usize> = BTreeMap::new();
    for command in commands {
        let Route::Group(group) = place(command) else {
            break;
        };
        if changes_locks(command) {
            break;
        }
        let mut count = 0;
        command.for_each_key(&mut |_| count += 1);
        if count > 1 || !latest.is_empty() {
            let keys = keys_of(command);
            let earlier: BTreeSet<_> = keys.iter().filter_map(|key| latest.get(key)).collect();
            if !earlier.iter().all(|at| key_sets[**at].is_subset(&keys)) {
                break;
            }
            if keys.len() > 1 {
                latest.extend(keys.iter().map(|key| (*key, key_sets.len())));
                key_sets.push(keys);
            }
        }
        groups.push(group);
    }
    if groups.is_empty() { Step::Alone } else { Step::Wave(groups) }
}

/// The number of reads at the front that one snapshot answers sooner than a request for each.
fn snapshot<'c, 'a: 'c>(
    commands: impl Iterator<Item = &'c Command<'a>>,
    place: impl Fn(&Command<'_>) -> Route,
) -> Option<usize> {
    let (mut places, mut bytes) = (Vec::new(), 0);
    for command in commands.take(BUNDLE_COMMANDS_MAX) {
        if !command.is_read() || command.reads_unnamed_keys() {
            break;
        }
        command.for_each_key(&mut |key| bytes += key.len() + PAIR_BYTES);
        match place(command) {
            route @ Route::Group(_) if bytes <= BUNDLE_BYTES_MAX => places.push(route),
            _ => break,
        }
    }
    let mut runs = places.chunk_by(|a, b| a == b);
    let first = runs.next()?.len();
    match runs.count() {
        changes if changes > SNAPSHOT_GROUP_CHANGES_MAX => Some(places.len()),
        _ => (first > 1).then_some(first),
    }
}

/// The commands at the front that can be one transaction without changing their replies. It begins
/// with a write, because a view answers earlier reads without a log entry.
fn bundle<'c, 'a: 'c>(
    commands: impl Iterator<Item = &'c Command<'a>>,
    joining: Joining,
    place: impl Fn(&Command<'_>) -> Route,
) -> Step {
    let (mut places, mut cost) = (Vec::new(), StepwiseCost::default());
    let (mut size, mut through_last_write) = (Size::default(), 0);
    for command in commands.take_while(|it| is_shareable(it) && size.admits(it)) {
        let route = place(command);
        cost.add(command, route);
        places.push(route);
        if !command.is_read_only() {
            through_last_write = places.len();
        } else if through_last_write == 0 {
            return Step::Alone;
        }
    }
    let count = match joining == Joining::Allowed && cost.exceeds_a_transaction() {
        true => through_last_write,
        false => places.chunk_by(|a, b| a == b).next().map_or(0, <[Route]>::len),
    };
    if count > 1 { Step::Bundle(count) } else { Step::Alone }
}

/// The size of a bundle.
#[derive(Default)]
struct Size {
    commands: usize,
    bytes: usize,
    scratch: Batch,
}

impl Size {
    /// Counts a shareable command, and returns false if the bundle is too large with it.
    fn admits(&mut self, command: &Command<'_>) -> bool {
        self.bytes += match command {
            Command::Transaction(it) => return it.then.iter().all(|it| self.admits(it)),
            other => {
                self.scratch.clear();
                self.scratch.push(other);
                self.scratch.bytes().len()
            }
        };
        self.commands += 1;
        self.commands <= BUNDLE_COMMANDS_MAX && self.bytes <= BUNDLE_BYTES_MAX
    }
}

fn keys_of<'a>(command: &Command<'a>) -> BTreeSet<&'a [u8]> {
    let mut keys = BTreeSet::new();
    command.for_each_key(&mut |key| {
        keys.insert(key);
    });
    keys
}

/// For a batch that went to one group without a plan: the positions of the refused commands that
/// no executed command has overtaken. The others must keep their error.
#[must_use]
pub fn safe_to_retry(batch: &Batch, replies: &[Reply], order: Order) -> Vec<usize> {
    let commands: Vec<_> = batch.each().zip(replies).collect();
    let (mut retried, mut used) = (Vec::new(), BTreeSet::new());
    for (nth, ((command, _), reply)) in commands.iter().enumerate().rev() {
        let keys = keys_of(command);
        if is_moving(reply) {
            let is_overtaken = if keys.is_empty() || command.is_keyspace_wide() {
                !used.is_empty()
            } else {
                !used.is_disjoint(&keys)
            };
            retried.extend((!is_overtaken).then_some(nth));
        } else if order == Order::Strict || keys.is_empty() || command.is_keyspace_wide() {
            break;
        } else {
            used.extend(keys);
        }
    }
    retried.reverse();
    retried
}
