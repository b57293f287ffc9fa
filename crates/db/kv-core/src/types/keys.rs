//! Commands on keys of any type, and on the whole keyspace: their opcodes, and what each one does.

use bytes::{Bytes, BytesMut};

use crate::collections::{refusal, transact};
use crate::command::{Command, ExpireCondition};
use crate::database::DATABASES;
use crate::execution::{Execution, NewDeadline, integer, refuse};
use crate::glob::Glob;
use crate::limits::{ANSWER_BYTES_MAX, LIST_ITEMS_MAX};
use crate::listing::{ListItem, ListPage, ListQuery, MATCHED_KEY_BYTES};
use crate::opcode::{Description, KeyAccess, Keys, Permission, Records, Shown, opcodes};
use crate::options::{Condition, ConditionField, Deadline, DeadlineField, Expiry};
use crate::remap::Remap;
use crate::reply::{Reply, ReplyError, Seen};
use crate::slot::hash_slot;
use crate::table::{KeyRange, Record, Table};
use crate::value::{Kind, Meta};
use crate::versions::Versions;
use crate::wire::{
    DecodeError, Field, Flag, KEY, List, Number, Tags, VALUE, put_bool, put_number, put_string,
    take_bool, take_key, take_number,
};

const EXPIRE_CONDITION: Tags<ExpireCondition> = Tags(
    "condition",
    &[
        ExpireCondition::Always,
        ExpireCondition::IfNone,
        ExpireCondition::IfSome,
        ExpireCondition::IfLater,
        ExpireCondition::IfSooner,
        ExpireCondition::IfSomeAndSooner,
    ],
);

opcodes! {
    on records {
        19 => [Command::Look { key, with_value }] (key: KEY, with_value: Flag),
            match *with_value {
                true => Description::reads("GET", "look").needs("get", KeyAccess::Read),
                false => Description::reads("GET", "look").needs("exists", KeyAccess::Metadata),
            }
            .key(key),
            look(records, key, *with_value);
    }

    on execution {
        5 => [Command::Delete { keys }] (keys: List("keys", KEY)),
            Description::frees("DEL", "delete")
                .keys(Keys::List(keys.as_slice()))
                .needs("del", KeyAccess::Write),
            execution.delete(keys);

        6 => [Command::DeleteIf { key, condition }] (key: KEY, condition: ConditionField),
            Description::frees("DEL", "delete-if").key(key).needs("del", KeyAccess::ReadWrite),
            execution.delete_if(key, *condition);

        11 => [Command::Expire { key, deadline, condition }]
            (key: KEY, deadline: DeadlineField, condition: EXPIRE_CONDITION),
            Description::frees("EXPIRE", "expire").key(key).needs("expire", KeyAccess::Write),
            execution.expire(key, *deadline, *condition);

        12 => [Command::Persist { key }] (key: KEY),
            Description::frees("PERSIST", "persist").key(key).needs("persist", KeyAccess::Write),
            execution.persist(key);

        14 => [Command::Rename { source, target, only_if_absent }]
            (source: KEY, target: KEY, only_if_absent: Flag),
            Description::writes("RENAME", "rename")
                .keys(Keys::Transfer { source, target })
                .value(target)
                .needs("rename", KeyAccess::ReadWrite),
            execution.rename(source, target, *only_if_absent);

        15 => [Command::Clear] (),
            Description::frees("FLUSHALL", "clear")
                .keys(Keys::All)
                .needs("flushall", KeyAccess::Write),
            super::databases::flush_all(execution);

        16 => [Command::Tick] (),
            Description::reads("TICK", "tick").permission(Permission::None),
            Ok(Reply::Ok);

        // The state machine acts on it before it gets here.
        27 => [Command::Chain { count }] (count: Number("a count")),
            Description::frees("CHAIN", "chain").permission(Permission::None),
            Ok(Reply::Ok);

        20 => [Command::List(query)] (query: QueryField),
            Description::reads("LIST", "list")
                .keys(Keys::All)
                .shown(Shown::Word(query.prefix))
                .permission(Permission::Prefix {
                    prefix: query.prefix,
                    keys_only: query.keys_only,
                }),
            execution.list(query);

        21 => [Command::Count] (),
            Description::reads("DBSIZE", "count")
                .keys(Keys::All)
                .needs("dbsize", KeyAccess::Metadata),
            Ok(execution.count());

        // Only a view answers this. A cursor names one slot, so a scan runs in one group.
        33 => [Command::Scan { cursor, count, pattern }]
            (cursor: Number("a cursor"), count: Number("a count"), pattern: KEY),
            Description::reads("SCAN", "scan"),
            Ok(Reply::Nil);

        34 => [Command::Keys { pattern }] (pattern: VALUE),
            Description::reads("SCAN", "scan").keys(Keys::All),
            matching(execution, pattern);
    }
}

/// The keys that [`matching`] examines at once.
const MATCHED_KEYS_AIM: usize = 1 << 16;

/// `KEYS` in a transaction that writes. It goes by slot, since a follower has no key index.
fn matching<T: Table>(execution: &mut Execution<'_, T>, pattern: &[u8]) -> Result<Reply, T::Error> {
    if !execution.allowance.rules.lists_in_transactions() {
        return Ok(Reply::Nil);
    }
    let slots: Vec<_> = execution.table.scope().iter().collect();
    let databases: Vec<_> = (0..DATABASES).collect();
    let (glob, mut after, mut bytes) = (Glob::for_keys(pattern), None::<Box<[u8]>>, 0);
    let mut page = ListPage { time: execution.time, ..ListPage::default() };
    let now_ms = execution.time.now_ms();
    let has_backlog = execution.allowance.rules.skips_expired_keys()
        && !execution.table.due_keys(now_ms, 1)?.is_empty();
    loop {
        let first = after.as_deref().map_or(0, hash_slot);
        let slots = &slots[slots.partition_point(|slot| *slot < first)..];
        let range = KeyRange { slots, databases: &databases, after: after.as_deref() };
        let keys = execution.table.first_keys(&range, MATCHED_KEYS_AIM)?;
        after = keys.get(MATCHED_KEYS_AIM - 1).cloned();
        for key in keys.into_iter().filter(|key| glob.matches(key)) {
            let table = &mut *execution.table;
            if has_backlog && table.get(table.key(&key))?.is_some_and(|it| it.meta.is_due(now_ms)) {
                continue;
            }
            bytes += key.len() + MATCHED_KEY_BYTES;
            page.items.push(ListItem::of_key(key.into()));
        }
        if bytes > execution.allowance.reply_bytes_max(ANSWER_BYTES_MAX) {
            return Ok(Reply::Error(ReplyError::AnswerTooLarge));
        }
        if after.is_none() {
            return Ok(Reply::Listing(Box::new(page)));
        }
    }
}

struct QueryField;

impl<'a> Field<'a> for QueryField {
    type Value = ListQuery<'a>;

    fn put(&self, buf: &mut BytesMut, query: &ListQuery<'a>) {
        put_string(buf, query.prefix);
        put_bool(buf, query.after.is_some());
        if let Some(after) = query.after {
            put_string(buf, after);
        }
        put_number(buf, query.limit as u64);
        put_bool(buf, query.keys_only);
    }

    fn take(&self, input: &mut &'a [u8]) -> Result<ListQuery<'a>, DecodeError> {
        let prefix = take_key(input)?;
        let after = if take_bool(input)? { Some(take_key(input)?) } else { None };
        let limit = take_number(input, "a limit")?;
        Ok(ListQuery {
            prefix,
            after,
            limit: usize::try_from(limit).ok().filter(|limit| *limit <= LIST_ITEMS_MAX).ok_or(
                DecodeError::TooLong {
                    what: "a listing",
                    length: limit,
                    length_max: LIST_ITEMS_MAX,
                },
            )?,
            keys_only: take_bool(input)?,
        })
    }
}

fn look<R: Records + ?Sized>(
    records: &mut R,
    key: &[u8],
    with_value: bool,
) -> Result<Reply, R::Error> {
    let time = records.time();
    let record = records.get(key)?.filter(|(meta, _)| meta.kind != Kind::Page);
    let record = record.map(|(meta, value)| match with_value && !meta.kind.is_collection() {
        true => (meta, Bytes::from(value.into_owned())),
        false => (meta, Bytes::new()),
    });
    Ok(Reply::Seen(Box::new(Seen { time, record })))
}

impl<T: Table> Execution<'_, T> {
    fn list(&mut self, query: &ListQuery<'_>) -> Result<Reply, T::Error> {
        if !self.wanted {
            return Ok(Reply::Ok);
        }
        let time = self.time;
        let page = match self.allowance.rules.skips_expired_keys() {
            true => self.table.list_unexpired(query, time.now_ms())?,
            false => self.table.list(query)?,
        };
        Ok(Reply::Listing(Box::new(ListPage { time, ..page })))
    }

    /// A record that a user may move or give another deadline, which a saved reply is not.
    fn user_record(&mut self, key: T::Key<'_>) -> Result<Option<Record<'_>>, T::Error> {
        let record = self.table.get(key)?;
        Ok(record.filter(|record| !record.meta.kind.is_hidden()))
    }

    fn count(&self) -> Reply {
        let dropped = Versions::remap(self.versions.as_ref()).map_or(0, Remap::dropped);
        let count = i64::try_from(self.table.count().saturating_sub(dropped));
        Reply::Integer(count.expect("the number of keys fits 63 bits"))
    }

    pub(super) fn clear(&mut self) -> Result<Reply, T::Error> {
        if let Some(versions) = self.versions {
            versions.before_clear(self.table, None, self.allowance.is_cold)?;
        }
        self.table.clear()?;
        if let Some(versions) = self.versions {
            versions.cleared();
        }
        Ok(Reply::Ok)
    }

    fn delete(&mut self, keys: &[&[u8]]) -> Result<Reply, T::Error> {
        let mut removed = 0;
        for key in keys {
            let key = self.table.key(key);
            removed += usize::from(self.delete_one(key)?);
        }
        Ok(integer(removed))
    }

    fn delete_one(&mut self, key: T::Key<'_>) -> Result<bool, T::Error> {
        let existed = self.remove(key)?;
        if existed {
            self.notify(b'g', "del", key);
        }
        Ok(existed)
    }

    fn delete_if(&mut self, key: &[u8], condition: Condition<'_>) -> Result<Reply, T::Error> {
        let key = self.table.key(key);
        let current = self.table.get(key)?;
        if let Some(refusal) = refuse(condition, current) {
            return Ok(match refusal {
                Reply::Error(error) => Reply::Error(error),
                _ => Reply::Integer(0),
            });
        }
        Ok(Reply::Integer(i64::from(self.delete_one(key)?)))
    }

    fn expire(
        &mut self,
        key: &[u8],
        deadline: Deadline,
        condition: ExpireCondition,
    ) -> Result<Reply, T::Error> {
        let deadline = match self.resolve(Expiry::Set(deadline)) {
            Ok(deadline) => deadline,
            Err(error) => return Ok(Reply::Error(error)),
        };
        let key = self.table.key(key);
        let Some(record) = self.user_record(key)? else {
            return Ok(Reply::Integer(0));
        };
        let meta = record.meta;
        let (old, new) = (meta.expires_ms, deadline.expires_ms(Some(meta)));
        let acts = match condition {
            ExpireCondition::Always => true,
            ExpireCondition::IfNone => old == 0,
            ExpireCondition::IfSome => old != 0,
            ExpireCondition::IfLater => old != 0 && new > old,
            ExpireCondition::IfSooner => old == 0 || new < old,
            ExpireCondition::IfSomeAndSooner => old != 0 && new < old,
        };
        if !acts {
            return Ok(Reply::Integer(0));
        }
        self.retime(key, meta, deadline)?;
        self.notify_deadline(deadline, key);
        Ok(Reply::Integer(1))
    }

    fn persist(&mut self, key: &[u8]) -> Result<Reply, T::Error> {
        let key = self.table.key(key);
        let meta = match self.user_record(key)? {
            Some(record) if record.meta.expires_ms != 0 => record.meta,
            _ => return Ok(Reply::Integer(0)),
        };
        self.retime(key, meta, NewDeadline::Never)?;
        self.notify_deadline(NewDeadline::Never, key);
        Ok(Reply::Integer(1))
    }

    fn rename(
        &mut self,
        source: &[u8],
        target: &[u8],
        only_if_absent: bool,
    ) -> Result<Reply, T::Error> {
        let is_same = source == target;
        let (source, target) = (self.table.key(source), self.table.key(target));
        let (meta, value) = match self.user_record(source)? {
            Some(record) => (record.meta, record.value.to_vec()),
            None => return Ok(Reply::Error(ReplyError::NoSuchKey)),
        };
        let done = if only_if_absent { Reply::Integer(1) } else { Reply::Ok };
        let refused = if only_if_absent { Reply::Integer(0) } else { Reply::Ok };
        if is_same {
            return Ok(refused);
        }
        let replaced = self.table.get(target)?.map(|record| record.meta);
        if only_if_absent && replaced.is_some() {
            return Ok(refused);
        }
        if meta.kind.is_collection() || replaced.is_some_and(|it| it.kind.is_collection()) {
            let (source, target) = (T::bytes(source), T::bytes(target));
            match transact(self, &mut |keyspace| keyspace.rename(source, target))? {
                Ok(writes) => writes.apply(self)?,
                Err(failure) => return Ok(refusal(failure)),
            }
        } else {
            let next = Meta { version: self.next_version(target, replaced), ..meta };
            self.put_record(target, next, &value)?;
            self.remove(source)?;
        }
        self.notify(b'g', "rename_from", source);
        self.notify(b'g', "rename_to", target);
        Ok(done)
    }
}
