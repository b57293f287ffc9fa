//! Reads of the whole keyspace: `KEYS`, `SCAN`, `RANDOMKEY`, `DBSIZE`, and the keys of a slot.
//!
//! A [`Walk`] is a state machine. Its driver runs each read that it asks for, against a view or
//! through the router, and feeds the reply back. One node and a sharded cluster run the same walk.

use bytes::Bytes;
use kv_core::database::{qualify_pattern, split};
use kv_core::glob::Glob;
use kv_core::limits::{KEY_BYTES_MAX, LIST_ITEMS_MAX};
use kv_core::slot::{cursor_of_slot, slot_of_cursor};
use kv_core::{
    Command, DatabaseCommand, KeyPattern, Kind, ListPage, ListQuery, Reply, SLOT_COUNT, ShardRead,
    SlotSet, Transaction, hash_slot,
};
use resp::Encoder;

use crate::arguments::is_key;
use crate::error::CommandError;
use crate::reply::REPLY_BYTES_MAX;

/// The keys that the first scan of a walk examines. Each further scan doubles it, up to the limit.
const STEP_MIN: u64 = 64;
const STEP_MAX: u64 = 8_192;

/// A bound on the RESP framing of one key.
const FRAMING_BYTES: usize = 16;

/// A parsed read of the whole keyspace.
#[derive(Clone, Debug)]
pub struct Listing {
    goal: Goal,
    pattern: Box<[u8]>,
    /// `None` until the cluster has databases.
    database: Option<u8>,
}

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Goal {
    Count,
    Keys,
    /// One step of a client's iteration.
    Page {
        cursor: u64,
        count: u64,
        /// The type that `TYPE` selects.
        kind: Option<Kind>,
    },
    RandomKey,
    CountInSlot {
        slot: u16,
    },
    KeysInSlot {
        slot: u16,
        count_max: usize,
    },
}

/// The reads that a walk may use.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Method {
    /// The cheapest ones: a snapshot for `KEYS` and `DBSIZE`, scans for the others.
    Any,
    /// Exactly one snapshot read, which can be part of a cross-shard transaction. Except for
    /// `DBSIZE` it costs as much as `KEYS`, so `SCAN` returns all remaining keys at once.
    OneRead,
}

/// A listing in progress.
#[derive(Debug)]
pub struct Walk {
    listing: Listing,
    glob: Glob,
    /// The slots whose keys are listed.
    slots: SlotSet,
    is_scanning: bool,
    random: u64,
    /// The position of the next scan; 0 once the last slot has been passed.
    cursor: u64,
    step: u64,
    /// `RANDOMKEY` has not yet wrapped around to the first slot.
    may_wrap: bool,
    is_done: bool,
    keys: Vec<Bytes>,
    /// Scanned keys whose type has yet to be read.
    untyped: Vec<Bytes>,
    key_bytes: usize,
    count: usize,
}

impl Listing {
    pub(crate) fn new(goal: Goal, pattern: &[u8]) -> Self {
        let pattern = pattern.into();
        Self { goal, pattern, database: None }
    }

    /// Restricts it to the keys of one database.
    #[must_use]
    pub fn in_database(self, database: u8) -> Self {
        Self {
            goal: self.goal,
            pattern: qualify_pattern(database, &self.pattern).into(),
            database: Some(database),
        }
    }

    /// The cursor of a `SCAN`.
    #[must_use]
    pub const fn cursor(&self) -> Option<u64> {
        match self.goal {
            Goal::Page { cursor, .. } => Some(cursor),
            _ => None,
        }
    }

    /// Returns true for `KEYS`, whose cost grows with the keyspace by any method.
    #[must_use]
    pub const fn is_keys(&self) -> bool {
        matches!(self.goal, Goal::Keys)
    }

    /// Returns true if scans are its cheapest method.
    #[must_use]
    pub const fn is_scan(&self) -> bool {
        !matches!(self.goal, Goal::Count | Goal::Keys)
    }

    /// Starts to list the keys of `slots`, or of the one slot that the command names. `random` is
    /// any random number.
    #[must_use]
    pub fn walk(self, mut slots: SlotSet, method: Method, random: u64) -> Walk {
        let (cursor, step) = match self.goal {
            Goal::Count | Goal::Keys => (0, STEP_MAX),
            Goal::Page { cursor, count, .. } => (cursor, count),
            Goal::RandomKey => {
                let [low, high, ..] = random.to_le_bytes();
                let slot = u16::from_le_bytes([low, high]) % SLOT_COUNT;
                (cursor_of_slot(slot), STEP_MIN)
            }
            Goal::CountInSlot { slot } | Goal::KeysInSlot { slot, .. } => {
                slots = SlotSet::default();
                slots.insert(slot);
                (0, STEP_MIN)
            }
        };
        let is_scanning = match method {
            Method::Any => self.is_scan(),
            Method::OneRead => false,
        };
        let mut walk = Walk {
            may_wrap: self.goal == Goal::RandomKey,
            glob: Glob::for_keys(&self.pattern),
            listing: self,
            slots,
            is_scanning,
            random,
            cursor,
            step,
            is_done: false,
            keys: Vec::new(),
            untyped: Vec::new(),
            key_bytes: 0,
            count: 0,
        };
        if is_scanning {
            walk.seek(Some(cursor));
        }
        walk
    }
}

impl Walk {
    /// The next read to run; `None` once the reply is complete.
    #[must_use]
    pub fn next_read(&self) -> Option<Command<'_>> {
        let Listing { goal, pattern, database } = &self.listing;
        if !self.untyped.is_empty() {
            let keys = self.untyped.iter().rev().take(LIST_ITEMS_MAX);
            let with_value = false;
            return Some(Command::Transaction(Box::new(Transaction {
                then: keys.map(|key| Command::Look { key, with_value }).collect(),
                ..Transaction::default()
            })));
        }
        if self.is_done {
            return None;
        }
        if self.is_scanning {
            // The keys are filtered again, so a pattern that does not fit can be left out.
            let is_sent = **pattern != *b"*" && is_key(pattern);
            return Some(Command::Scan {
                cursor: self.cursor,
                count: self.step.min(self.glob.texts_max()),
                pattern: if is_sent { pattern } else { &[] },
            });
        }
        let read = match goal {
            Goal::Count => {
                database.map_or(Command::Count, |it| Command::Database(DatabaseCommand::Count(it)))
            }
            // Of the reads that fit a transaction, only this one returns types.
            Goal::Page { kind: Some(_), .. } => {
                let literal = KeyPattern::new(pattern, None).prefix().len();
                let prefix = &pattern[..literal.min(KEY_BYTES_MAX)];
                Command::List(ListQuery {
                    keys_only: true,
                    ..ListQuery::new(prefix, None, LIST_ITEMS_MAX)
                })
            }
            _ => Command::Keys { pattern },
        };
        let is_partial = self.slots.len() < usize::from(SLOT_COUNT);
        if !(is_partial && matches!(goal, Goal::Count | Goal::Keys)) {
            return Some(read);
        }
        Some(Command::Read(Box::new(ShardRead {
            slots: self.slots.clone(),
            reads: vec![read],
            ..ShardRead::default()
        })))
    }

    /// Takes the reply to [`Self::next_read`]. Only the stored keys that pass `is_visible` are listed;
    /// counts include all keys.
    ///
    /// # Errors
    ///
    /// When the read failed, or the reply would be too large.
    pub fn feed(
        &mut self,
        reply: &Reply,
        is_visible: &dyn Fn(&[u8]) -> bool,
    ) -> Result<(), CommandError> {
        let parts = match reply {
            Reply::Transaction(done) => &done.replies[..],
            reply => core::slice::from_ref(reply),
        };
        if !self.untyped.is_empty() {
            return self.select_by_type(parts);
        }
        let (next, page) = match parts {
            [Reply::Version(next), Reply::Listing(page)] => (*next, page),
            [Reply::Listing(page)] => (0, page),
            [Reply::Integer(count)] => {
                self.count = usize::try_from(*count).unwrap_or(0);
                self.is_done = true;
                return Ok(());
            }
            [Reply::Error(error)] => return Err(CommandError::of_reply(*error, "scan")),
            _ => return Err(CommandError::NO_REPLY),
        };
        self.add_page(page, is_visible)?;
        let was_largest = self.step >= STEP_MAX.min(self.glob.texts_max());
        self.step = self.step.saturating_mul(2).min(STEP_MAX);
        self.may_wrap &= self.is_scanning;
        self.seek((next != 0).then_some(next));
        self.is_done |= match self.listing.goal {
            // A scan passes the keys of all databases, so most of a small one's pages would be empty.
            Goal::Page { .. } => was_largest || !self.keys.is_empty() || !self.untyped.is_empty(),
            Goal::RandomKey => !self.keys.is_empty(),
            Goal::KeysInSlot { count_max, .. } => self.keys.len() == count_max,
            Goal::Count | Goal::Keys | Goal::CountInSlot { .. } => false,
        };
        Ok(())
    }

    /// The cursor at which a `SCAN` continues; 0 at the end.
    #[must_use]
    pub const fn cursor(&self) -> u64 {
        self.cursor
    }

    /// Whether a scan that returns this cursor has passed all of the walk's slots.
    #[must_use]
    pub fn ends_at(&self, next: u64) -> bool {
        next == 0 || self.position_from(next).is_none()
    }

    /// Writes the reply of a complete walk.
    pub fn write(&self, out: &mut Encoder<'_>) {
        match self.listing.goal {
            Goal::Count | Goal::CountInSlot { .. } => return out.count(self.count),
            Goal::RandomKey => {
                // The low bits chose the slot.
                let at = (self.random >> 16).checked_rem(self.keys.len() as u64);
                let key = at.and_then(|at| self.keys.get(usize::try_from(at).ok()?));
                return out.optional_bulk(key.map(|key| split(key).1));
            }
            Goal::Page { .. } => {
                out.array(2);
                out.bulk(self.cursor.to_string().as_bytes());
            }
            Goal::Keys | Goal::KeysInSlot { .. } => {}
        }
        out.array(self.keys.len());
        self.keys.iter().for_each(|key| out.bulk(split(key).1));
    }

    const fn kind(&self) -> Option<Kind> {
        match self.listing.goal {
            Goal::Page { kind, .. } => kind,
            _ => None,
        }
    }

    fn add_page(
        &mut self,
        page: &ListPage,
        is_visible: &dyn Fn(&[u8]) -> bool,
    ) -> Result<(), CommandError> {
        let listed = self.kind().filter(|_| !self.is_scanning);
        if listed.is_some() && page.more {
            return Err(CommandError::fixed(
                "ERR SCAN with TYPE examines at most 1000 keys in this transaction; run it outside",
            ));
        }
        for item in &page.items {
            if listed.is_none_or(|kind| kind == item.meta.kind.data_type()) {
                self.add(&item.key, is_visible)?;
            }
        }
        if self.is_scanning && self.kind().is_some() {
            self.untyped = core::mem::take(&mut self.keys);
        }
        Ok(())
    }

    /// Takes the records of the last of the untyped keys.
    fn select_by_type(&mut self, replies: &[Reply]) -> Result<(), CommandError> {
        if replies.is_empty() {
            return Err(CommandError::NO_REPLY);
        }
        for reply in replies {
            match (reply, self.untyped.pop()) {
                (Reply::Seen(seen), Some(key)) => {
                    let kind = seen.record.as_ref().map(|(meta, _)| meta.kind.data_type());
                    self.keys.extend((kind == self.kind()).then_some(key));
                }
                (Reply::Error(error), _) => return Err(CommandError::of_reply(*error, "scan")),
                _ => return Err(CommandError::NO_REPLY),
            }
        }
        Ok(())
    }

    fn add(&mut self, key: &Bytes, is_visible: &dyn Fn(&[u8]) -> bool) -> Result<(), CommandError> {
        let slot = hash_slot(key);
        let is_matched = !self.is_scanning && self.kind().is_none();
        let is_match = is_matched || self.glob.matches(key);
        let is_selected = split(key).0 == self.listing.database.unwrap_or(0);
        if !is_match || !is_selected || !self.slots.contains(slot) {
            return Ok(());
        }
        self.count += 1;
        let is_wanted = match self.listing.goal {
            Goal::Count | Goal::CountInSlot { .. } => false,
            Goal::Keys | Goal::RandomKey => true,
            // A scan begins at the cursor, whereas one read returns all keys.
            Goal::Page { cursor, .. } => {
                self.is_scanning || slot_of_cursor(cursor).is_some_and(|first| slot >= first)
            }
            Goal::KeysInSlot { count_max, .. } => self.keys.len() < count_max,
        };
        if is_wanted && is_visible(key) {
            self.key_bytes += key.len() + FRAMING_BYTES;
            if self.key_bytes > REPLY_BYTES_MAX {
                return Err(CommandError::REPLY_TOO_LARGE);
            }
            self.keys.push(key.clone());
        }
        Ok(())
    }

    /// Moves to the first listed slot at or after a cursor, or ends the walk if there is none.
    fn seek(&mut self, from: Option<u64>) {
        let position = from.and_then(|cursor| self.position_from(cursor));
        if position.is_none() && core::mem::take(&mut self.may_wrap) {
            return self.seek(Some(0));
        }
        self.cursor = position.unwrap_or(0);
        self.is_done = position.is_none();
    }

    fn position_from(&self, cursor: u64) -> Option<u64> {
        let mut slots = slot_of_cursor(cursor)?..SLOT_COUNT;
        let slot = slots.find(|slot| self.slots.contains(*slot))?;
        Some(cursor.max(cursor_of_slot(slot)))
    }
}
