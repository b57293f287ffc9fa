//! Frees the pages of collections that are deleted, overwritten or expired, and runs *alarms*: the
//! replicated timers for a collection's background work.

use super::call::transact;
use super::failure::{Done, Failure};
use super::head::{Head, is_whole};
use super::keyspace::Keyspace;
use super::node::NodeRef;
use super::on_alarm;
use super::pages::{Id, alarm_key, id_in, page_key};
use crate::execution::Execution;
use crate::limits::ALARM_ELEMENTS_MAX;
use crate::opcode::Records;
use crate::table::Table;
use crate::value::{Kind, Meta};

/// The time for which the expiry of a record is put off while its key is migrating, being restored
/// or locked. The owner of the key may still extend its life then, and needs its pages.
const POSTPONED_MS: u64 = 50;

/// The elements of an alarm that count as one record. A field takes fewer bytes of an entry than a
/// key does, and the sweep must keep up with the writes that set deadlines.
const ELEMENTS_PER_RECORD: usize = 2;

/// The result of [`Execution::before_expiry`].
pub(crate) struct Prepared {
    /// The caller must now expire the record.
    pub(crate) is_due: bool,
    /// The work besides the record itself, as a number of records. All replicas agree on it.
    pub(crate) work: usize,
}

impl<T: Table> Execution<'_, T> {
    /// Frees the pages of the collection under a key, if any, before the caller replaces it.
    /// Returns the number of those that it has removed or given a deadline.
    #[cold]
    pub(crate) fn free_pages(&mut self, key: T::Key<'_>) -> Result<usize, T::Error> {
        let record = self.table.get(key)?;
        let record = record.filter(|it| it.meta.kind.is_collection());
        let record = record.filter(|it| Head::may_have_pages(it.value));
        let Some(head) = record.and_then(|it| Head::decode(it.meta.kind, it.value)) else {
            return Ok(0);
        };
        if head.alarm_ms != 0 {
            let alarm = alarm_key(T::bytes(key));
            self.table.remove(self.table.key(&alarm))?;
        }
        self.maintain(&mut |keyspace| keyspace.pages().discard_all(&head))?;
        Ok(head.maps.iter().map(|(_, root)| root.view().children().count()).sum())
    }

    /// Prepares the expiry of a record that is due. `is_settled` tells whether the key that owns
    /// a due record may be written now. A record without pages is postponed only if a prepared
    /// transaction has compared it.
    pub(crate) fn before_expiry(
        &mut self,
        key: &[u8],
        is_compared: bool,
        is_settled: &dyn Fn(&[u8], Meta) -> bool,
    ) -> Result<Prepared, T::Error> {
        let located = self.table.key(key);
        let record = self.table.get(located)?.filter(|it| {
            is_compared && !it.meta.kind.is_hidden()
                || it.meta.kind == Kind::Page
                || it.meta.kind.is_collection() && Head::may_have_pages(it.value)
        });
        let Some((meta, value)) = record.map(|it| (it.meta, it.value.to_vec())) else {
            return Ok(Prepared { is_due: true, work: 0 });
        };
        let id = id_in(key);
        let is_alarm = meta.kind == Kind::Page && id.is_none();
        if !is_settled(if is_alarm { &value } else { key }, meta) {
            let expires_ms = self.time.now_ms() + POSTPONED_MS;
            self.table.postpone(located, Meta { expires_ms, ..meta }, &value)?;
            return Ok(Prepared { is_due: false, work: 0 });
        }
        if meta.kind != Kind::Page {
            let work = self.free_pages(located)?;
            return Ok(Prepared { is_due: true, work });
        }
        self.table.remove(located)?;
        let mut work = id.map_or(0, |_| NodeRef(&value).children().count());
        self.maintain(&mut |keyspace| match &id {
            Some(id) => keyspace.pages().discard_children(id, NodeRef(&value)),
            None => ring(keyspace, &value).map(|removed| work = removed / ELEMENTS_PER_RECORD),
        })?;
        Ok(Prepared { is_due: false, work })
    }

    /// Runs work that has no client. It fails only on a damaged collection, which it leaves as it is.
    fn maintain(
        &mut self,
        work: &mut dyn FnMut(&mut Keyspace<'_>) -> Done,
    ) -> Result<(), T::Error> {
        transact(self, work)?.map_or(Ok(()), |writes| writes.apply(self))
    }
}

/// Looks up the records that a sweep needs to remove the record of a key.
///
/// # Errors
///
/// The first error of `records`.
pub fn dry_run_removal<R: Records>(records: &mut R, key: &[u8]) -> Result<(), R::Error> {
    let record = records.page(key)?;
    let record =
        record.filter(|(meta, value)| meta.kind == Kind::Page || !is_whole(meta.kind, value));
    let Some((meta, value)) = record.map(|(meta, value)| (meta, value.into_owned())) else {
        return Ok(());
    };
    let mut needed = Vec::new();
    let mut add_children = |id: &Id, node: NodeRef<'_>| {
        needed.extend(node.children().map(|(_, child)| page_key(id, child.page)));
    };
    if let Some(id) = id_in(key) {
        add_children(&id, NodeRef(&value));
    } else if meta.kind == Kind::Page {
        return transact(records, &mut |keyspace| ring(keyspace, &value).map(drop)).map(drop);
    } else if let Some(head) = Head::decode(meta.kind, &value) {
        if let Some(id) = &head.id {
            head.maps.iter().for_each(|(_, root)| add_children(id, root.view()));
        }
        needed.extend((head.alarm_ms != 0).then(|| alarm_key(key)));
    }
    needed.iter().try_for_each(|key| records.page(key).map(drop))
}

/// Runs an alarm, and returns the number of elements that it has removed one by one.
fn ring(keyspace: &mut Keyspace<'_>, key: &[u8]) -> Result<usize, Failure> {
    let Some(kind) = keyspace.kind(key)?.filter(|kind| kind.is_collection()) else {
        return Ok(0);
    };
    let Some(collection) = keyspace.open(key, kind)? else {
        return Ok(0);
    };
    keyspace.silence(collection);
    // The deadlines of a hash, or the index of a sorted set.
    let map = collection.map(1);
    let before = keyspace.len(map);
    on_alarm(keyspace, collection, key)?;
    let removed = before.saturating_sub(keyspace.len(map));
    Ok(usize::try_from(removed.min(ALARM_ELEMENTS_MAX)).unwrap_or(0))
}
