//! Read-only commands, answered from a replica's applied state without a log entry.
//!
//! A read that spans groups is a double collect. The coordinator reads every group
//! ([`ShardRead`]), receives a *stamp* with each result, and then asks every group whether its
//! stamp still holds. If all do, the results were all current at one instant between the two
//! rounds. Keys that a cross-shard transaction has prepared are refused in both rounds, so no
//! result shows half of a transaction.
//!
//! | read | its stamp covers |
//! | --- | --- |
//! | an existing key | its version, which never repeats |
//! | a missing key | its slot's version floor, which rises if the key is created and deleted |
//! | a listing | the keys and versions of the page, and all version floors |
//! | a count or a pattern | every creation and deletion of a key ([`View::key_set_stamp`]) |
//! | anything, under the reader's own locks | when those locks were taken |

use std::borrow::Cow;

use bytes::Bytes;
use xxhash_rust::xxh3::Xxh3;

use crate::command::Command;
pub use crate::command::ShardRead;
use crate::database::{self, Counts};
use crate::limits::{ANSWER_BYTES_MAX, MATCHING_KEYS_MAX};
use crate::listing::{KeyPattern, ListItem, ListPage, ListQuery};
use crate::machine::StateMachine;
use crate::opcode::{Found, Records};
use crate::reply::{Reply, ReplyError, TransactionReply};
use crate::shards::PartStep;
use crate::slot::hash_slot;
use crate::slot_set::SlotSet;
use crate::time::ClusterTime;
use crate::transaction::Transaction;
use crate::types::databases::{DatabaseCommand, count_reply};
use crate::value::Meta;
use crate::versions::Versions;

/// A replica's applied state, which does not change while the view is borrowed.
///
/// The methods that return a `Result` fail when storage cannot be read, and ignore records that are
/// not user keys.
#[expect(clippy::missing_errors_doc, reason = "stated once for the trait")]
pub trait View {
    /// Why storage could not be read.
    type Error;

    /// The state machine's own state.
    fn machine(&self) -> &StateMachine;

    /// The index of the last applied entry; `None` while part of the next one is visible.
    fn applied(&self) -> Option<u64>;

    /// The record of a key. The value is empty unless `with_value` is set.
    fn record(&self, key: &[u8], with_value: bool) -> Result<Option<(Meta, Bytes)>, Self::Error>;

    /// The record of a key, without a copy if the view can lend it.
    fn borrow(&self, key: &[u8]) -> Result<Option<Found<'_>>, Self::Error> {
        let record = self.record(key, true)?;
        Ok(record.map(|(meta, value)| (meta, Cow::Owned(value.into()))))
    }

    /// A stored record that may be hidden, such as one of [`crate::Kind::Page`]. The default serves
    /// a view that does not hide them.
    fn borrow_page(&self, key: &[u8]) -> Result<Option<Found<'_>>, Self::Error> {
        self.borrow(key)
    }

    /// The first page of a listing.
    fn page(&self, query: &ListQuery<'_>) -> Result<ListPage, Self::Error>;

    /// The number of keys outside the slots `excluded`.
    fn count_outside(&self, excluded: &SlotSet) -> Result<u64, Self::Error>;

    /// The same for each database.
    fn count_databases(&self, excluded: &SlotSet) -> Result<Counts, Self::Error> {
        let keys = self.matching(&|key| !excluded.contains(hash_slot(key)))?;
        Ok(database::count(keys.iter().map(|key| &key[..])))
    }

    /// The keys that pass a filter, in any order. It may stop beyond [`MATCHING_KEYS_MAX`].
    fn matching(&self, filter: &dyn Fn(&[u8]) -> bool) -> Result<Vec<Bytes>, Self::Error>;

    /// The keys that match a pattern, in any order.
    fn matching_pattern(&self, pattern: KeyPattern) -> Result<Vec<Bytes>, Self::Error> {
        self.matching(&pattern.compile())
    }

    /// Runs a collection command that only reads.
    fn call(&self, command: &Command<'_>) -> Result<Reply, Self::Error>
    where
        Self: Sized,
    {
        command.read(&mut Viewed(self)).unwrap_or(Ok(Reply::Ok))
    }

    /// A stamp that two views of a group share only if no key was created or deleted between them;
    /// `None` if this view cannot tell. The default also changes with every other write.
    fn key_set_stamp(&self) -> Option<[u64; 2]> {
        self.applied().map(|applied| [0, applied])
    }
}

/// Answers a command for which [`Command::is_read_only`] holds, except `Scan`; `None` for others.
///
/// # Errors
///
/// When storage cannot be read.
pub fn answer<V: View>(view: &V, command: &Command<'_>) -> Result<Option<Reply>, V::Error> {
    if let Command::Read(read) = command {
        return shard_read(view, read).map(Some);
    }
    if !command.is_read_only() || matches!(command, Command::Scan { .. }) {
        return Ok(None);
    }
    if let Some(refusal) = view.machine().refusal(command) {
        return Ok(Some(Reply::Error(refusal)));
    }
    let served = command.is_keyspace_wide().then(|| view.machine().slots());
    let foreign = served.flatten().map(|it| view.machine().foreign_slots(it));
    match command {
        Command::Transaction(it) => transaction(view, it, foreign.as_ref()).map(Some),
        _ => read(view, command, foreign.as_ref()).map(Some),
    }
}

fn transaction<V: View>(
    view: &V,
    transaction: &Transaction<'_>,
    foreign: Option<&SlotSet>,
) -> Result<Reply, V::Error> {
    let mut succeeded = true;
    for compare in &transaction.compares {
        succeeded &= compare.holds_in(&mut Viewed(view))?;
    }
    let replies = read_all(view, transaction.branch(succeeded), foreign)?;
    Ok(Reply::Transaction(Box::new(TransactionReply { succeeded, replies })))
}

/// Runs reads until their replies exceed [`ANSWER_BYTES_MAX`]; the rest get an error.
fn read_all<V: View>(
    view: &V,
    reads: &[Command<'_>],
    foreign: Option<&SlotSet>,
) -> Result<Vec<Reply>, V::Error> {
    let too_large = Reply::Error(ReplyError::AnswerTooLarge);
    let mut replies = Vec::with_capacity(reads.len());
    let mut bytes = 0;
    for command in reads {
        let reply = match command {
            // The frontend bounds the size of this reply itself.
            _ if command.is_count() => read(view, command, foreign)?,
            Command::Keys { .. } => read(view, command, foreign)?,
            _ if bytes > ANSWER_BYTES_MAX => too_large.clone(),
            _ => {
                let reply = read(view, command, foreign)?;
                bytes += reply.payload_bytes();
                if bytes > ANSWER_BYTES_MAX { too_large.clone() } else { reply }
            }
        };
        replies.push(reply);
    }
    Ok(replies)
}

/// Runs one read, ignoring the records of `foreign` slots.
fn read<V: View>(
    view: &V,
    command: &Command<'_>,
    foreign: Option<&SlotSet>,
) -> Result<Reply, V::Error> {
    let time = view.machine().time();
    let none = SlotSet::default;
    Ok(match command {
        Command::List(query) => {
            let foreign = foreign.cloned().unwrap_or_else(none);
            let page = ListPage::excluding(query, &foreign, |query| view.page(query))?;
            Reply::Listing(Box::new(ListPage { time, ..page }))
        }
        Command::Count => {
            let count = view.count_outside(&foreign.cloned().unwrap_or_else(none))?;
            Reply::Integer(i64::try_from(count).unwrap_or(i64::MAX))
        }
        Command::Database(DatabaseCommand::Count(database)) => {
            let counts = view.count_databases(&foreign.cloned().unwrap_or_else(none))?;
            count_reply(&counts, *database)
        }
        Command::Keys { pattern } => {
            let keys = view.matching_pattern(KeyPattern::new(pattern, foreign))?;
            if keys.len() > MATCHING_KEYS_MAX {
                return Ok(Reply::Error(ReplyError::AnswerTooLarge));
            }
            Reply::Listing(Box::new(ListPage {
                items: keys.into_iter().map(key_only).collect(),
                more: false,
                time,
            }))
        }
        Command::Call(_) => return view.call(command),
        _ => return command.read(&mut Viewed(view)).unwrap_or(Ok(Reply::Ok)),
    })
}

struct Viewed<'v, V>(&'v V);

impl<V: View> Records for Viewed<'_, V> {
    type Error = V::Error;

    fn time(&self) -> ClusterTime {
        self.0.machine().time()
    }

    fn get(&mut self, key: &[u8]) -> Result<Option<Found<'_>>, V::Error> {
        self.0.borrow(key)
    }

    fn page(&mut self, key: &[u8]) -> Result<Option<Found<'_>>, V::Error> {
        self.0.borrow_page(key)
    }

    fn floor_if_missing_since(&self, key: &[u8], since: u64) -> Option<u64> {
        self.0.machine().versions().map_or(Some(0), |it| it.floor_if_missing_since(key, since))
    }
}

/// Visits the `List` and `Keys` commands within a command, in both branches of a transaction.
pub fn for_each_listing<'a>(command: &Command<'a>, visit: &mut dyn FnMut(&Command<'a>)) {
    let mut descend = |inner: &Command<'a>| for_each_listing(inner, visit);
    match command {
        Command::Read(read) => read.reads.iter().for_each(descend),
        Command::Transaction(transaction) => transaction.commands().for_each(descend),
        Command::Once(once) => descend(&once.command),
        Command::Fenced(fenced) => descend(&fenced.command),
        Command::Part(step) => {
            if let PartStep::Hold { part, .. } | PartStep::Prepare { part, .. } = &step.step {
                part.commands().for_each(descend);
            }
        }
        Command::List(_) | Command::Keys { .. } => visit(command),
        _ => {}
    }
}

/// The replies to `Keys` within a reply of [`answer`], in the order of its calls of
/// [`View::matching_pattern`].
pub fn replies_to_keys<'r>(command: &Command<'_>, reply: &'r mut Reply) -> Vec<&'r mut Reply> {
    let (reads, replies) = match (command, reply) {
        (Command::Keys { .. }, reply @ Reply::Listing(_)) => return vec![reply],
        // After the applied index and the stamp.
        (Command::Read(read), Reply::Transaction(done)) => {
            (&read.reads[..], &mut done.replies[2..])
        }
        (Command::Transaction(transaction), Reply::Transaction(done)) => {
            (transaction.branch(done.succeeded), &mut done.replies[..])
        }
        _ => return Vec::new(),
    };
    let pairs = reads.iter().zip(replies);
    pairs.flat_map(|(read, reply)| replies_to_keys(read, reply)).collect()
}

/// A listing item that has only a key.
#[must_use]
pub const fn key_only(key: Bytes) -> ListItem {
    ListItem::of_key(key)
}

fn shard_read<V: View>(view: &V, read: &ShardRead<'_>) -> Result<Reply, V::Error> {
    let machine = view.machine();
    let locked_since = match machine.admit_read(read) {
        Ok(locked_since) => locked_since,
        Err(refusal) => return Ok(Reply::Error(refusal)),
    };
    if read.validates.is_some() && read.validates == view.applied() {
        return Ok(Reply::Ok);
    }
    let foreign = machine.foreign_slots(&read.slots);
    let results = match read.validates {
        None => read_all(view, &read.reads, Some(&foreign))?,
        Some(_) => Vec::new(),
    };
    let mut stamp = Xxh3::new();
    if let Some(since_ms) = locked_since {
        stamp.update(&since_ms.to_le_bytes());
    } else {
        for (at, command) in read.reads.iter().enumerate() {
            if !add_to_stamp(view, command, (results.get(at), &foreign), &mut stamp)? {
                return Ok(Reply::Error(ReplyError::Held));
            }
        }
    }
    let stamp = Bytes::copy_from_slice(&stamp.digest128().to_le_bytes());
    let stamp = Reply::Value(Some(stamp));
    if read.validates.is_some() {
        return Ok(stamp);
    }
    let mut replies = vec![Reply::Version(view.applied().unwrap_or(u64::MAX)), stamp];
    replies.extend(results);
    Ok(Reply::Transaction(Box::new(TransactionReply { succeeded: true, replies })))
}

/// Returns false if the read cannot be validated from this view.
fn add_to_stamp<V: View>(
    view: &V,
    command: &Command<'_>,
    (result, foreign): (Option<&Reply>, &SlotSet),
    stamp: &mut Xxh3,
) -> Result<bool, V::Error> {
    let machine = view.machine();
    let numbers = match (command, command.first_key()) {
        (Command::Call(call), _) => {
            for key in call.keys() {
                stamp.update(key_stamp(view, key)?.map(u64::to_le_bytes).as_flattened());
            }
            return Ok(true);
        }
        (_, Some(key)) => key_stamp(view, key)?,
        (Command::List(query), _) => {
            let fetched;
            let page = if let Some(Reply::Listing(page)) = result {
                page
            } else {
                fetched = ListPage::excluding(query, foreign, |query| view.page(query))?;
                &fetched
            };
            for item in &page.items {
                stamp.update(&(item.key.len() as u64).to_le_bytes());
                stamp.update(&item.key);
                stamp.update(&item.meta.version.to_le_bytes());
            }
            let floors = match query.slot() {
                Some(slot) => machine.versions().map_or(0, |it| it.floor(slot)),
                None => machine.versions().map_or(0, Versions::floors),
            };
            [u64::from(page.more), floors]
        }
        _ => match view.key_set_stamp() {
            Some(numbers) => numbers,
            None => return Ok(false),
        },
    };
    for number in numbers {
        stamp.update(&number.to_le_bytes());
    }
    Ok(true)
}

/// A stamp that two views of a group share only if a key was not written between them.
///
/// # Errors
///
/// When storage cannot be read.
pub fn key_stamp<V: View>(view: &V, key: &[u8]) -> Result<[u64; 2], V::Error> {
    if let Some((meta, _)) = view.record(key, false)? {
        return Ok([1, meta.version]);
    }
    // An expired key raises the floor only when it is removed.
    let expired = view.borrow_page(key)?.map_or(0, |(meta, _)| meta.version);
    Ok([0, expired.max(view.machine().versions().map_or(0, |it| it.floor(hash_slot(key))))])
}
