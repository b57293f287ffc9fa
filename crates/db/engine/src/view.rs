//! Read views: the queries that a frontend may run on applied state.

mod remapped;

use core::borrow::Borrow;
use core::cell::Cell;
use std::borrow::Cow;

use bytes::Bytes;
use kv_core::database::{self, Counts};
use kv_core::limits::{BATCH_REPLY_BYTES_MAX, MATCHING_KEYS_MAX};
use kv_core::remap::{Location, Remap};
use kv_core::shards::{HeldPart, Underway};
use kv_core::types::databases::{DatabaseCommand, count_reply};
use kv_core::{
    Batch, ClusterTime, Command, HeldLock, ListItem, ListPage, ListQuery, Meta, Reply, ReplyError,
    SLOT_COUNT, SlotSet, StateMachine, SystemRecords, Turn, View, view,
};
use stdx::LogIndex;

use crate::cursor::Position;
use crate::deferred::{DeferredReplies, RunCall};
use crate::error::EngineError;
use crate::export::{Bookmark, Exported};
use crate::fjall_view::FjallView;
use crate::found::{Found, ScanPage};
use crate::memory::MemoryView;
use crate::preparation::Preparation;
use crate::scan_request::ScanRequest;
use crate::slots::{KeyHash, Located};

/// A view of an engine that stays the same while it is held.
#[derive(Debug)]
pub struct ReadView<'a>(pub(crate) Source<'a>);

#[derive(Debug)]
pub(crate) enum Source<'a> {
    Memory(MemoryView<'a>),
    Fjall(FjallView<'a>),
}

/// Calls the same method of whichever engine is behind the view.
macro_rules! delegate {
    ($view:expr, $source:ident => $call:expr) => {
        match &$view.0 {
            Source::Memory($source) => $call,
            Source::Fjall($source) => $call,
        }
    };
}

impl ReadView<'_> {
    /// Whether a backup is being restored. Until that is done there are no keys.
    #[must_use]
    pub fn is_restoring(&self) -> bool {
        delegate!(self, source => source.is_restoring())
    }

    /// The number of keys in each database, and of those that have a deadline.
    ///
    /// # Errors
    ///
    /// When the storage cannot be read.
    pub fn database_sizes(&self) -> Result<[Counts; 2], EngineError> {
        let keys = self.count_databases(&self.migrating())?;
        let expiring = delegate!(self, source => source.count_expiring());
        // Deadlines are not counted by slot, so they include those of migrating keys.
        Ok([keys, core::array::from_fn(|at| expiring[at].min(keys[at]))])
    }

    /// The sharded restore whose data this group has received in full, while its outcome is
    /// undecided.
    #[must_use]
    pub fn sealed_restore(&self) -> Option<u64> {
        self.machine().sealed_restore().map(|(id, _)| id)
    }

    /// The index of the last entry that this view contains.
    #[must_use]
    pub fn applied(&self) -> LogIndex {
        delegate!(self, source => source.applied())
    }

    /// The replicated time.
    #[must_use]
    pub fn time(&self) -> ClusterTime {
        self.machine().time()
    }

    /// A lock, if it is held.
    #[must_use]
    pub fn lock(&self, name: &[u8]) -> Option<HeldLock> {
        self.machine().lock(name)
    }

    /// An owner's position in the queue of a lock.
    #[must_use]
    pub fn turn(&self, name: &[u8], owner: &[u8]) -> Turn {
        self.machine().turn(name, owner)
    }

    /// The state machine's state other than records.
    #[must_use]
    pub fn machine(&self) -> &StateMachine {
        delegate!(self, source => source.machine())
    }

    /// The cluster time in milliseconds. A key exists until this reaches its deadline, whatever the
    /// local clock says.
    #[must_use]
    pub fn now_ms(&self) -> u64 {
        self.time().now_ms()
    }

    /// The system records: replicated metadata.
    #[must_use]
    pub fn system(&self) -> &SystemRecords {
        self.machine().system()
    }

    /// The number of keys, including expired ones that are not removed yet.
    #[must_use]
    pub fn len(&self) -> u64 {
        if self.is_restoring() {
            return 0;
        }
        delegate!(self, source => source.len())
            .saturating_sub(self.machine().remap().map_or(0, Remap::dropped))
    }

    /// The bytes of all keys, values and pages, without saved replies and migrating slots.
    #[must_use]
    pub fn user_bytes(&self) -> u64 {
        delegate!(self, source => source.user_bytes(&self.migrating()))
    }

    /// Whether there are no keys.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// The record of a key.
    ///
    /// # Errors
    ///
    /// When storage cannot be read.
    pub fn get(&self, key: &[u8]) -> Result<Option<Found<'_>>, EngineError> {
        if self.is_restoring() {
            return Ok(None);
        }
        if let Some(remap) = self.machine().remap() {
            return remapped::get(self, remap, key);
        }
        delegate!(self, source => source.get(key))
    }

    /// Where the record of a key is stored.
    pub(crate) fn locate(&self, key: &[u8]) -> Result<Location, EngineError> {
        let stored = |key: &[u8]| self.get_page(key).map(|it| it.map(|it| it.meta));
        self.machine().remap().map_or(Ok(Location::Settled), |remap| remap.locate(key, stored))
    }

    /// The record of a key even if it is hidden, as the pages of collections are.
    ///
    /// # Errors
    ///
    /// When storage cannot be read.
    pub fn get_page(&self, key: &[u8]) -> Result<Option<Found<'_>>, EngineError> {
        delegate!(self, source => source.find_any(key))
    }

    /// Prefetches several keys, as for a pipeline or `MGET`. Their cache misses overlap, which
    /// makes the look-ups two to four times as fast.
    pub fn warm(&self, keys: &[&[u8]]) {
        self.prefetch(keys.iter().map(|key| KeyHash::of(key)));
    }

    /// As [`Self::warm`], for a caller that does not keep the keys.
    pub fn prefetch(&self, keys: impl Iterator<Item = KeyHash>) {
        match &self.0 {
            Source::Memory(_) => {}
            Source::Fjall(view) => view.warm(keys),
        }
    }

    /// Whether a read of a key is certain not to reach the disk.
    #[must_use]
    pub fn is_in_memory(&self, key: &[u8]) -> bool {
        match &self.0 {
            Source::Memory(_) => true,
            Source::Fjall(view) => view.is_in_memory(key),
        }
    }

    /// The type of a key that is larger than its record, if that is in memory.
    #[must_use]
    pub fn paged_kind(&self, key: &[u8]) -> Option<kv_core::Kind> {
        let Source::Fjall(view) = &self.0 else { return None };
        let (meta, value) = view.store().slots.find(Located::new(key))?.value()?;
        // A sparse string may have no pages.
        let is_string = meta.kind == kv_core::Kind::LargeString;
        (is_string || !kv_core::collections::is_whole(meta.kind, value)).then_some(meta.kind)
    }

    /// A key's version, type and deadline.
    ///
    /// # Errors
    ///
    /// When storage cannot be read.
    pub fn meta(&self, key: &[u8]) -> Result<Option<Meta>, EngineError> {
        Ok(self.get(key)?.map(|found| found.meta))
    }

    /// Whether a key exists.
    ///
    /// # Errors
    ///
    /// When storage cannot be read.
    pub fn exists(&self, key: &[u8]) -> Result<bool, EngineError> {
        Ok(self.get(key)?.is_some())
    }

    /// One step of an iteration over all keys that pass the filter, with Redis's guarantee: a key
    /// that exists from the first step (cursor 0) to the last is returned, and others may be.
    /// `count` is about how many keys are examined. Cursors stay valid across restarts and on every
    /// replica.
    ///
    /// # Errors
    ///
    /// When storage cannot be read.
    pub fn scan(
        &self,
        cursor: u64,
        count: usize,
        filter: &dyn Fn(&[u8]) -> bool,
    ) -> Result<ScanPage, EngineError> {
        if self.is_restoring() {
            return Ok(ScanPage::default());
        }
        if self.machine().remap().is_some() {
            return remapped::scan(self, cursor, count, filter);
        }
        if let Source::Fjall(source) = &self.0
            && let Some(scan) = source.cold_scan(cursor, count)?
        {
            return scan.finish(&|key, meta| filter(key) && !self.machine().hides(key, meta));
        }
        self.unexpired(filter, |filter| {
            Ok(delegate!(self, source => source.scan(cursor, count, filter)))
        })
    }

    /// Whether keys may have expired that are still stored: see [`kv_core::machine::Sweep`].
    fn has_backlog(&self) -> bool {
        let earliest = delegate!(self, source => source.earliest_deadline());
        earliest.is_some_and(|it| it <= self.now_ms())
    }

    /// Runs a search for keys with a filter that also rejects the expired ones.
    fn unexpired<T>(
        &self,
        filter: &dyn Fn(&[u8]) -> bool,
        search: impl FnOnce(&dyn Fn(&[u8]) -> bool) -> Result<T, EngineError>,
    ) -> Result<T, EngineError> {
        if !self.has_backlog() {
            return search(filter);
        }
        let failure = Cell::new(None);
        let found = search(&|key| {
            filter(key) && self.exists(key).map_err(|it| failure.set(Some(it))) == Ok(true)
        });
        failure.into_inner().map_or(found, Err)
    }

    /// Records of some slots, saved replies included, from a bookmark on, up to `bytes_max` or the
    /// equivalent in skipped records. A record that does not change during the export is returned
    /// at least once.
    ///
    /// # Errors
    ///
    /// When storage cannot be read.
    pub fn export(
        &self,
        slots: &SlotSet,
        from: &Bookmark,
        bytes_max: usize,
    ) -> Result<Exported, EngineError> {
        delegate!(self, source => source.export(slots, from, bytes_max))
    }

    /// The records of some keys, as [`Self::export`] has them, and the keys that don't exist.
    ///
    /// # Errors
    ///
    /// When storage cannot be read.
    pub fn export_keys<'k>(
        &self,
        keys: impl Iterator<Item = &'k [u8]>,
    ) -> Result<(Exported, Vec<&'k [u8]>), EngineError> {
        let (mut exported, mut gone) = (Exported::default(), Vec::new());
        for key in keys {
            match delegate!(self, source => source.find_any(key))? {
                Some(Found { meta, value }) => exported.add(key, meta, &value),
                None => gone.push(key),
            }
        }
        Ok((exported, gone))
    }

    /// The slots that the group serves; `None` if it has always served all.
    #[must_use]
    pub fn slots(&self) -> Option<&SlotSet> {
        self.machine().slots()
    }

    /// Whether no key can be in another group.
    #[must_use]
    pub fn has_all_slots(&self) -> bool {
        self.slots().is_none_or(|slots| slots.len() == usize::from(SLOT_COUNT))
    }

    /// The slot migrations in which the group takes part.
    #[must_use]
    pub fn shifts(&self) -> Vec<Underway> {
        self.machine().shifts()
    }

    /// The prepared parts of cross-shard transactions that have held their locks for `age_ms`.
    #[must_use]
    pub fn parts_older_than(&self, age_ms: u64) -> Vec<HeldPart> {
        let until_ms = self.now_ms().saturating_sub(age_ms);
        self.machine().parts_since(until_ms)
    }

    /// The version floors of some slots.
    #[must_use]
    pub fn versions_of(&self, slots: &SlotSet) -> Vec<(u16, u64)> {
        self.machine().versions_of(slots)
    }

    /// The reply to a read-only command; `None` for any other.
    ///
    /// # Errors
    ///
    /// When storage cannot be read.
    pub fn answer(&self, command: &Command<'_>) -> Result<Option<Reply>, EngineError> {
        let time = self.time();
        Ok(Some(match command {
            // These cover all slots, and no group would report the keys of migrating slots.
            Command::List(_) | Command::Count | Command::Database(DatabaseCommand::Count(_))
                if self.machine().is_handing_over() =>
            {
                Reply::Error(ReplyError::Elsewhere)
            }
            Command::List(query) => {
                let page = ListPage::excluding(query, &self.migrating(), |it| self.list(it))?;
                Reply::Listing(Box::new(ListPage { time, ..page }))
            }
            Command::Database(DatabaseCommand::Count(database)) => {
                count_reply(&self.count_databases(&self.migrating())?, *database)
            }
            Command::Count => {
                let count = self.count_outside(&self.migrating())?;
                Reply::Integer(i64::try_from(count).unwrap_or(i64::MAX))
            }
            Command::Scan { .. } => match ScanRequest::of(command, self.machine()) {
                Some(it) => it.reply(self.scan(it.cursor, it.count, &|key| it.matches(key))?),
                None => Reply::Error(ReplyError::Elsewhere),
            },
            _ => return view::answer(self, command),
        }))
    }

    /// The slots that have records here and are not served.
    fn migrating(&self) -> SlotSet {
        let mut slots = SlotSet::default();
        self.shifts().iter().for_each(|it| slots.add(&it.slots));
        slots
    }

    /// Up to `count_max` keys that pass the filter, in no particular order. This scans all keys
    /// while writes wait; [`Self::answer_batch`] does not.
    ///
    /// # Errors
    ///
    /// When storage cannot be read.
    pub fn keys(
        &self,
        count_max: usize,
        filter: &dyn Fn(&[u8]) -> bool,
    ) -> Result<Vec<Bytes>, EngineError> {
        if self.is_restoring() {
            return Ok(Vec::new());
        }
        remapped::search(
            self,
            filter,
            |filter| delegate!(self, source => source.keys(count_max, filter)),
        )
    }

    /// The work that the listings and `KEYS` within some commands need in order to hold their view
    /// only briefly, if any. Without it they are correct, but may scan all keys under the view.
    pub fn prepare<'c>(
        &self,
        commands: impl IntoIterator<Item = impl Borrow<Command<'c>>>,
    ) -> Option<Preparation> {
        let Source::Fjall(source) = &self.0 else {
            return None;
        };
        let mut preparation = None;
        for command in commands {
            let mut add = |read: &Command<'_>| source.prepare(read, &mut preparation);
            view::for_each_listing(command.borrow(), &mut add);
        }
        preparation
    }

    /// Answers a batch of read-only commands as of this view. `KEYS` and `SCAN` may be completed
    /// later, by [`DeferredReplies::finish`], which needs no view. See also [`Self::prepare`].
    ///
    /// # Errors
    ///
    /// When storage cannot be read.
    pub fn answer_batch(&self, batch: &Batch) -> Result<DeferredReplies, EngineError> {
        self.answer_batch_with(batch, &|command| self.call(command))
    }

    pub(crate) fn answer_batch_with(
        &self,
        batch: &Batch,
        run_call: RunCall<'_>,
    ) -> Result<DeferredReplies, EngineError> {
        let mut replies = DeferredReplies::with_capacity(batch.len());
        let commands: Vec<_> = batch.each().map(|(command, _)| command).collect();
        if commands.len() > 1 {
            let keys: Vec<_> = commands.iter().filter_map(Command::first_key).collect();
            self.warm(&keys);
        }
        let mut bytes = 0;
        let may_defer = !self.is_restoring() && self.machine().remap().is_none();
        for command in commands {
            let mut has_pattern = false;
            view::for_each_listing(&command, &mut |read| {
                has_pattern |= matches!(read, Command::Keys { .. });
            });
            if bytes > BATCH_REPLY_BYTES_MAX {
                replies.push(Reply::Error(ReplyError::AnswerTooLarge));
            } else if has_pattern
                && may_defer
                && let Source::Fjall(source) = &self.0
                && let Some(keys) = source.key_snapshot()
            {
                let keys = Some((keys, source.hiding_machine()));
                bytes += replies.defer(self, &command, keys, run_call)?;
            } else if let Some(request) = ScanRequest::of(&command, self.machine())
                && may_defer
                && let Source::Fjall(source) = &self.0
                && let Some(scan) = source.cold_scan(request.cursor, request.count)?
            {
                replies.defer_scan(request, scan, source.hiding_machine());
            } else if let Command::Call(_) | Command::Transaction(_) | Command::Read(_) = command {
                bytes += replies.defer(self, &command, None, run_call)?;
            } else {
                // `Tick` is the only such command that a view does not answer.
                let reply = self.answer(&command)?.unwrap_or(Reply::Ok);
                bytes += reply.payload_bytes();
                replies.push(reply);
            }
        }
        Ok(replies)
    }

    /// The first records of a listing. See [`Self::prepare`].
    ///
    /// # Errors
    ///
    /// When storage cannot be read.
    pub fn list(&self, query: &ListQuery<'_>) -> Result<ListPage, EngineError> {
        let time = self.time();
        if self.is_restoring() {
            return Ok(ListPage { time, ..ListPage::default() });
        }
        let remap = self.machine().remap().filter(|it| it.overlaps(query.prefix));
        if remap.is_some_and(Remap::has_moves) {
            return remapped::list(self, query);
        }
        let fetch = |query: &ListQuery<'_>| delegate!(self, source => source.list(query));
        let is_live = |item: &ListItem| {
            !self.machine().hides(&item.key, item.meta)
                && remap.is_none_or(|it| it.owner_of(&item.key, item.meta).is_some())
        };
        let mut page = fetch(query)?;
        if !page.items.iter().all(is_live) {
            page = ListPage::filtered(query, is_live, fetch)?;
        }
        Ok(ListPage { time, ..page })
    }

    /// Up to `count_max` keys of a hash slot.
    ///
    /// # Errors
    ///
    /// When storage cannot be read.
    pub fn keys_in_slot(&self, slot: u16, count_max: usize) -> Result<Vec<Bytes>, EngineError> {
        if self.is_restoring() {
            return Ok(Vec::new());
        }
        remapped::search(
            self,
            &|_| true,
            |filter| delegate!(self, source => source.keys_in_slot(slot, count_max, filter)),
        )
    }

    /// The number of keys in a hash slot.
    ///
    /// # Errors
    ///
    /// When storage cannot be read.
    pub fn count_in_slot(&self, slot: u16) -> Result<u64, EngineError> {
        if self.is_restoring() {
            return Ok(0);
        }
        match self.machine().remap() {
            Some(_) => Ok(self.keys_in_slot(slot, usize::MAX)?.len() as u64),
            None => Ok(self.stored_in_slot(slot)),
        }
    }

    fn stored_in_slot(&self, slot: u16) -> u64 {
        delegate!(self, source => source.count_in_slot(slot))
    }
}

impl View for ReadView<'_> {
    type Error = EngineError;

    fn machine(&self) -> &StateMachine {
        self.machine()
    }

    fn applied(&self) -> Option<u64> {
        let is_applying = matches!(&self.0, Source::Fjall(view) if view.is_applying());
        (!is_applying).then(|| self.applied().get())
    }

    fn key_set_stamp(&self) -> Option<[u64; 2]> {
        let [instance, changes] = match &self.0 {
            Source::Memory(view) => [0, view.applied().get()],
            Source::Fjall(view) => view.key_set_stamp(),
        };
        // While there is a backlog, time alone makes keys disappear.
        let time = if self.has_backlog() { self.now_ms() } else { 0 };
        let fence = self.machine().remap().map_or(0, Remap::version);
        Some([instance ^ time ^ fence.rotate_left(32), changes])
    }

    fn record(&self, key: &[u8], with_value: bool) -> Result<Option<(Meta, Bytes)>, EngineError> {
        Ok(self.get(key)?.map(|found| {
            let value: &[u8] = if with_value { &found.value } else { &[] };
            (found.meta, Bytes::copy_from_slice(value))
        }))
    }

    fn borrow(&self, key: &[u8]) -> Result<Option<(Meta, Cow<'_, [u8]>)>, EngineError> {
        Ok(self.get(key)?.map(|found| (found.meta, found.value)))
    }

    fn borrow_page(&self, key: &[u8]) -> Result<Option<(Meta, Cow<'_, [u8]>)>, EngineError> {
        Ok(self.get_page(key)?.map(|found| (found.meta, found.value)))
    }

    fn page(&self, query: &ListQuery<'_>) -> Result<ListPage, EngineError> {
        self.list(query)
    }

    fn count_outside(&self, excluded: &SlotSet) -> Result<u64, EngineError> {
        if self.machine().remap().is_some() {
            return Ok(self.count_databases(excluded)?.iter().sum());
        }
        let mut counts = excluded.iter().map(|slot| self.count_in_slot(slot));
        counts.try_fold(self.len(), |left, count| Ok(left - count?))
    }

    fn count_databases(&self, excluded: &SlotSet) -> Result<Counts, EngineError> {
        let remap = self.machine().remap();
        let has_counts =
            !self.is_restoring() && remap.is_none_or(|it| !it.overlaps_slots(excluded));
        match &self.0 {
            Source::Fjall(view) if has_counts => {
                let stored = view.count_databases(excluded);
                Ok(remap.map_or(stored, |it| it.counts(stored)))
            }
            _ => {
                let keys = self.matching(&|key| !excluded.contains(kv_core::hash_slot(key)))?;
                Ok(database::count(keys.iter().map(|key| &key[..])))
            }
        }
    }

    fn matching(&self, filter: &dyn Fn(&[u8]) -> bool) -> Result<Vec<Bytes>, EngineError> {
        self.keys(MATCHING_KEYS_MAX + 1, filter)
    }
}

/// The `SCAN` cursor at which a slot begins.
#[must_use]
pub fn cursor_of_slot(slot: u16) -> u64 {
    Position { slot, order: 0 }.cursor()
}

/// The slot of a `SCAN` cursor; `None` if the cursor is invalid.
#[must_use]
pub fn slot_of_cursor(cursor: u64) -> Option<u16> {
    Position::from_cursor(cursor).map(|position| position.slot)
}
