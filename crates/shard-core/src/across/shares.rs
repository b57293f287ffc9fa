//! A transaction cut up by group, and its reply put together again.

use std::collections::BTreeMap;

use kv_core::{Command, Reply, Transaction, TransactionReply, hash_slot};
use stdx::GroupId;

/// The groups that an attempt asks for the slots of its keys.
pub(super) type Layout = BTreeMap<u16, GroupId>;

/// What each group does, in the order in which they hold their keys.
pub(super) type Shares<'a> = BTreeMap<GroupId, Share<'a>>;

/// What one group does of a transaction.
#[derive(Default)]
pub(super) struct Share<'a> {
    pub(super) part: Transaction<'a>,
    /// Which replies of the whole belong to those of the part's lists.
    then: Vec<usize>,
    otherwise: Vec<usize>,
}

impl Share<'_> {
    /// Where its reply is kept.
    pub(super) fn slot(&self) -> u16 {
        self.part.first_key().map_or(0, hash_slot)
    }
}

/// The slots of all keys, and where they are.
pub(super) fn lay_out(transaction: &Transaction<'_>, holder: impl Fn(u16) -> GroupId) -> Layout {
    let mut layout = Layout::new();
    let mut see = |key: &[u8]| {
        let slot = hash_slot(key);
        layout.insert(slot, holder(slot));
    };
    transaction.compares.iter().for_each(|it| see(it.key));
    let commands = transaction.then.iter().chain(&transaction.otherwise);
    commands.for_each(|command| command.for_each_key(&mut see));
    layout
}

/// Cuts a transaction up by a layout that has all of its slots; `None` if that can't be.
pub(super) fn share_out<'a>(transaction: &Transaction<'a>, layout: &Layout) -> Option<Shares<'a>> {
    let mut shares = Shares::new();
    let group_of = |key: &[u8]| layout[&hash_slot(key)];
    for compare in &transaction.compares {
        let share = shares.entry(group_of(compare.key)).or_default();
        share.part.compares.push(*compare);
    }
    for (is_then, commands) in [(true, &transaction.then), (false, &transaction.otherwise)] {
        for (nth, command) in commands.iter().enumerate() {
            for (group, piece) in pieces(command, &group_of)? {
                let share = shares.entry(group).or_default();
                let (list, places) = if is_then {
                    (&mut share.part.then, &mut share.then)
                } else {
                    (&mut share.part.otherwise, &mut share.otherwise)
                };
                list.push(piece);
                places.push(nth);
            }
        }
    }
    Some(shares)
}

/// A command, cut up if its keys are in several groups.
fn pieces<'a>(
    command: &Command<'a>,
    group_of: &dyn Fn(&[u8]) -> GroupId,
) -> Option<BTreeMap<GroupId, Command<'a>>> {
    let mut groups: BTreeMap<GroupId, Vec<&'a [u8]>> = BTreeMap::new();
    command.for_each_key(&mut |key| groups.entry(group_of(key)).or_default().push(key));
    if groups.len() == 1 {
        return Some(groups.into_keys().map(|it| (it, command.clone())).collect());
    }
    match command {
        Command::Delete { .. } => {
            let deletes = groups.into_iter();
            Some(
                deletes
                    .map(|(group, keys)| (group, Command::Delete { keys }))
                    .collect(),
            )
        }
        Command::MultiPut {
            pairs,
            only_if_none_exists: false,
        } => {
            let of = |group: GroupId| {
                let pairs = pairs.iter().filter(|(key, _)| group_of(key) == group);
                Command::MultiPut {
                    pairs: pairs.copied().collect(),
                    only_if_none_exists: false,
                }
            };
            Some(groups.into_keys().map(|group| (group, of(group))).collect())
        }
        // It looks at all keys, or moves a value that another group has.
        _ => None,
    }
}

/// One reply from those of all shares, in their order. `None` if they don't fit.
pub(super) fn put_together(shares: &Shares<'_>, replies: Vec<Reply>) -> Option<TransactionReply> {
    let (mut found, mut succeeded) = (BTreeMap::new(), false);
    for (share, reply) in shares.values().zip(replies) {
        let Reply::Transaction(done) = reply else {
            return None;
        };
        succeeded = done.succeeded;
        let places = if succeeded {
            &share.then
        } else {
            &share.otherwise
        };
        if places.len() != done.replies.len() {
            return None;
        }
        for (nth, reply) in places.iter().zip(done.replies) {
            found
                .entry(*nth)
                .and_modify(|known| add(known, &reply))
                .or_insert(reply);
        }
    }
    let replies = found.into_values().collect();
    Some(TransactionReply { succeeded, replies })
}

/// Adds the reply of another piece of the same command: numbers of removed keys.
fn add(known: &mut Reply, other: &Reply) {
    if let (Reply::Integer(sum), Reply::Integer(more)) = (known, other) {
        *sum += more;
    }
}
