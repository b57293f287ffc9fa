//! Frees the pages of collections that are deleted, overwritten or expired, and runs alarms.

use super::call::transact;
use super::failure::Done;
use super::head::Head;
use super::keyspace::Keyspace;
use super::node::NodeRef;
use super::on_alarm;
use super::pages::{alarm_key, id_in};
use crate::execution::Execution;
use crate::table::Table;
use crate::value::{Kind, Meta};

/// The time for which the expiry of a record is put off while its key is migrating, being restored
/// or locked. The owner of the key may still extend its life then, and needs its pages.
const POSTPONED_MS: u64 = 50;

impl<T: Table> Execution<'_, T> {
    /// Frees the pages of the collection under a key, if any, before the caller replaces it.
    #[cold]
    pub(crate) fn free_pages(&mut self, key: T::Key<'_>) -> Result<(), T::Error> {
        let record = self.table.get(key)?;
        let record = record.filter(|it| it.meta.kind.is_collection());
        let record = record.filter(|it| Head::may_have_pages(it.value));
        let Some(head) = record.and_then(|it| Head::decode(it.meta.kind, it.value)) else {
            return Ok(());
        };
        if head.alarm_ms != 0 {
            let alarm = alarm_key(T::bytes(key));
            self.table.remove(self.table.key(&alarm))?;
        }
        self.maintain(&mut |keyspace| keyspace.pages().discard_all(&head))
    }

    /// Prepares the expiry of a record that is due. Returns false if the caller must now expire it,
    /// and true if it is no longer due. `is_settled` tells whether the key that owns a due
    /// record may be written now.
    pub(crate) fn before_expiry(
        &mut self,
        key: &[u8],
        is_settled: &dyn Fn(&[u8], Meta) -> bool,
    ) -> Result<bool, T::Error> {
        let located = self.table.key(key);
        let record = self.table.get(located)?.filter(|it| {
            it.meta.kind == Kind::Page
                || it.meta.kind.is_collection() && Head::may_have_pages(it.value)
        });
        let Some((meta, value)) = record.map(|it| (it.meta, it.value.to_vec())) else {
            return Ok(false);
        };
        let id = id_in(key);
        let is_alarm = meta.kind == Kind::Page && id.is_none();
        if !is_settled(if is_alarm { &value } else { key }, meta) {
            let expires_ms = self.time.now_ms() + POSTPONED_MS;
            self.table
                .put(located, Meta { expires_ms, ..meta }, &value)?;
            return Ok(true);
        }
        if meta.kind != Kind::Page {
            self.free_pages(located)?;
            return Ok(false);
        }
        self.table.remove(located)?;
        self.maintain(&mut |keyspace| match &id {
            Some(id) => keyspace.pages().discard_children(id, NodeRef(&value)),
            None => ring(keyspace, &value),
        })?;
        Ok(true)
    }

    /// Runs work that has no client. It fails only on a damaged collection, which it leaves as it is.
    fn maintain(
        &mut self,
        work: &mut dyn FnMut(&mut Keyspace<'_>) -> Done,
    ) -> Result<(), T::Error> {
        transact(self, work)?.map_or(Ok(()), |writes| writes.apply(self))
    }
}

fn ring(keyspace: &mut Keyspace<'_>, key: &[u8]) -> Done {
    let Some(kind) = keyspace.kind(key)?.filter(|kind| kind.is_collection()) else {
        return Ok(());
    };
    let Some(collection) = keyspace.open(key, kind)? else {
        return Ok(());
    };
    keyspace.silence(collection);
    on_alarm(keyspace, collection, key)
}
