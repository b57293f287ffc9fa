//! The native operations on the Redis keyspace, where a key has one type and may expire.

use bytes::Bytes;
use geo_core::{Change, Key, Session, Space, Time, member, prefixed_name};
use geo_redis::{Keyspace, View};

use super::Step;
use super::read::is_full;
use super::transaction::Transactions;
use crate::actors::{Answer, Collection, Operation, Query, Refusal};

impl Query {
    /// Stamps the writes of `SET` or `DEL`, after the time that the client's session has seen.
    pub(super) fn put(
        &mut self,
        name: Bytes,
        text: Option<Bytes>,
        after: Time,
    ) -> Result<Step, Refusal> {
        let (Transactions { staged, cursors, .. }, wall_ms) =
            (&mut self.transactions, self.wall_ms);
        let mut changes = Vec::new();
        if staged.has_more_than_values() || !View::new(&self.replica, wall_ms).has_only_strings() {
            let mut keys = Keyspace::new(&mut self.replica, staged, cursors, wall_ms);
            let too_large = "the key's set or hash exceeds 64 MiB: remove its elements in parts";
            keys.vacate(&name, text.is_none())
                .ok_or_else(|| Refusal::Overflow(too_large.into()))?;
            changes = keys.into_changes();
        }
        let value = text.map(|it| View::new(&self.replica, wall_ms).value_register(&name, it));
        let change = self.replica.write(wall_ms, Key { space: Space::Value, name }, value, after);
        Ok(acknowledged(changes, change))
    }

    /// Stamps the writes of `SADD` or `SREM`, after the time that the client's session has seen.
    pub(super) fn change_member(
        &mut self,
        set: &[u8],
        name: &[u8],
        is_in: bool,
        after: Time,
    ) -> Step {
        let Transactions { staged, cursors, .. } = &mut self.transactions;
        let mut keys = Keyspace::new(&mut self.replica, staged, cursors, self.wall_ms);
        let value = is_in.then(|| keys.admit_member(set, name));
        let changes = keys.into_changes();
        let change = self.replica.write(self.wall_ms, member(set, name), value, after);
        // The next member must join the same generation.
        staged.push(change.clone());
        acknowledged(changes, change)
    }

    /// Stamps a native increment. Returns its changes, and the counter's new total.
    pub(super) fn add(&mut self, counter: &[u8], by: i64) -> Result<(Vec<Change>, i64), Refusal> {
        let Transactions { staged, cursors, .. } = &mut self.transactions;
        let mut keys = Keyspace::new(&mut self.replica, staged, cursors, self.wall_ms);
        let (total, overflow) = (keys.add(counter, by), "the counter would overflow 64 bits");
        Ok((keys.into_changes(), total.ok_or_else(|| Refusal::Overflow(overflow.into()))?))
    }

    /// Runs a native read, without the keys that have expired.
    pub(super) fn read_unexpired(&self, operation: Operation, session: &mut Session) -> Answer {
        let view = View::new(&self.replica, self.wall_ms);
        let incremented = |key: &[u8]| view.incremented(key).map(|it| Bytes::from(it.to_string()));
        let has_counters = self.replica.table().live(Space::Count) > 0;
        match operation {
            Operation::Get(_) | Operation::List(..) | Operation::ListStrings(..)
                if !view.has_expiries() && !has_counters =>
            {
                self.read(operation, session)
            }
            Operation::ListStrings(prefix, after, limit) => {
                let (mut page, mut bytes) = (Vec::new(), 0);
                for name in view.string_names(&prefix, after.as_deref()) {
                    let name = Bytes::copy_from_slice(name);
                    let found = self.read_unexpired(Operation::Get(name.clone()), session);
                    if let Answer::Value(Some(value)) = found {
                        if is_full(&page, limit, bytes) {
                            return Answer::Entries(page, true);
                        }
                        bytes += name.len() + value.len();
                        page.push((name, value));
                    }
                }
                Answer::Entries(page, false)
            }
            Operation::Get(key) => {
                let counter = prefixed_name(b"", &key, b"");
                self.replica.table().visit_family(Space::Count, &counter, |row| {
                    session.seen.raise(row.stamp.origin, row.stamp.time);
                });
                // The session must see a deletion, too.
                let stored = self.read(Operation::Get(key.clone()), session);
                match incremented(&key) {
                    None if !view.hides_value(&key) => stored,
                    number => Answer::Value(number),
                }
            }
            Operation::Count(key) => Answer::Number(view.count(&key)),
            Operation::Members(key, after) => {
                let read = |after| self.read(Operation::Members(key.clone(), after), session);
                filtered_page(after, read, |(name, _)| view.is_member(&key, name))
            }
            Operation::List(prefix, after, limit) => {
                let read =
                    |after| self.read(Operation::List(prefix.clone(), after, limit), session);
                filtered_page(after, read, |(key, value)| {
                    if let Some(number) = incremented(key) {
                        *value = number;
                    }
                    !view.hides_value(key)
                })
            }
            Operation::Names(collection, after) => {
                let read = |after| self.read(Operation::Names(collection, after), session);
                filtered_page(after, read, |(name, _)| match collection {
                    Collection::Counters => view.has_counter(name),
                    Collection::Sets => view.has_set(name),
                    Collection::Accounts => true,
                })
            }
            _ => self.read(operation, session),
        }
    }
}

/// The step of a write without a result, whose last change is `change`.
fn acknowledged(mut changes: Vec<Change>, change: Change) -> Step {
    if changes.is_empty() {
        return Step::Write(change, Answer::Done);
    }
    changes.push(change);
    Step::Writes(changes, Answer::Done)
}

/// The first page that has entries to show, since a client continues after a page's last entry.
fn filtered_page(
    mut after: Option<Bytes>,
    mut read: impl FnMut(Option<Bytes>) -> Answer,
    show: impl Fn(&mut (Bytes, Bytes)) -> bool,
) -> Answer {
    loop {
        let Answer::Entries(mut page, more) = read(after) else {
            unreachable!("a listing has entries");
        };
        after = page.last().map(|(name, _)| name.clone());
        page.retain_mut(&show);
        if !page.is_empty() || !more || after.is_none() {
            return Answer::Entries(page, more);
        }
    }
}
