//! Replies whose `KEYS`, `SCAN` and [long reads](crate::long_reads) are computed after the view is
//! dropped.
//!
//! Matching a pattern takes seconds on a large database. So the view only yields a snapshot of the
//! key index, which belongs to the same instant as the batch's other replies.

use core::cell::RefCell;
use core::fmt;

use bytes::{Bytes, BytesMut};
use kv_core::database::Counts;
use kv_core::limits::MATCHING_KEYS_MAX;
use kv_core::opcode::Found;
use kv_core::view::{self, key_only};
use kv_core::{
    Batch, Command, KeyPattern, ListItem, ListPage, ListQuery, Meta, Reply, ReplyError, SlotSet,
    StateMachine, View,
};

use crate::cold_scan::ColdScan;
use crate::error::EngineError;
use crate::key_index::KeySnapshot;
use crate::scan_request::ScanRequest;
use crate::yielder::Yielder;

/// The most bytes of keys that a pattern returns from one group.
const MATCHING_BYTES_MAX: usize = 512 << 20;

/// Matching keys share allocations of this size.
const CHUNK_BYTES: usize = 64 << 10;

/// Matching checks whether to yield the CPU after this many keys.
const KEYS_PER_TURN: usize = 256;

/// The replies to a batch of reads. See [`crate::ReadView::answer_batch`].
#[derive(Debug)]
pub struct DeferredReplies {
    replies: Vec<Reply>,
    /// The commands whose replies are incomplete, and for each its position and patterns.
    deferred: Batch,
    patterns: Vec<(usize, Vec<KeyPattern>)>,
    keys: Option<Keys>,
    scans: Vec<DeferredScan>,
    pub(crate) long_reads: Option<Box<dyn UnfinishedReads>>,
}

/// Runs a collection command under the view, or leaves it for later.
pub(crate) type RunCall<'a> = &'a dyn Fn(&Command<'_>) -> Result<Reply, EngineError>;

/// The collection commands of a batch that a [`RunCall`] has left for later.
pub(crate) trait UnfinishedReads: fmt::Debug + Send + Sync {
    /// Runs them, and puts their replies among those of the batch.
    fn finish(&mut self, replies: &mut [Reply]) -> Result<(), EngineError>;
}

/// All keys, and the state machine if it hides some of them as expired.
type Keys = (KeySnapshot, Option<Box<StateMachine>>);

/// A step of `SCAN` that has yet to read the disk.
struct DeferredScan {
    position: usize,
    /// A trait object, so that the futures that hold it need not prove that fjall's types are `Send`.
    finish: Box<dyn FnOnce() -> Result<Reply, EngineError> + Send + Sync>,
}

impl fmt::Debug for DeferredScan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("DeferredScan").finish_non_exhaustive()
    }
}

/// A view that leaves its slow work for later.
struct Deferring<'a, V> {
    view: &'a V,
    /// If this is present, it matches no key, and records the patterns instead.
    patterns: Option<RefCell<Vec<KeyPattern>>>,
    run_call: RunCall<'a>,
}

impl DeferredReplies {
    pub(crate) fn with_capacity(replies: usize) -> Self {
        Self {
            replies: Vec::with_capacity(replies),
            deferred: Batch::new(),
            patterns: Vec::new(),
            keys: None,
            scans: Vec::new(),
            long_reads: None,
        }
    }

    pub(crate) fn push(&mut self, reply: Reply) {
        self.replies.push(reply);
    }

    /// Answers a command, except for its `Keys` if `keys` are given, which are from the same view.
    /// Returns the bytes of the reply so far.
    pub(crate) fn defer(
        &mut self,
        view: &impl View<Error = EngineError>,
        command: &Command<'_>,
        keys: Option<Keys>,
        run_call: RunCall<'_>,
    ) -> Result<usize, EngineError> {
        let view = Deferring { view, patterns: keys.is_some().then(RefCell::default), run_call };
        let reply = view::answer(&view, command)?.unwrap_or(Reply::Ok);
        if let Some(patterns) = view.patterns {
            self.patterns.push((self.replies.len(), patterns.into_inner()));
            self.deferred.push(command);
            self.keys = keys;
        }
        let bytes = reply.payload_bytes();
        self.replies.push(reply);
        Ok(bytes)
    }

    pub(crate) fn defer_scan(
        &mut self,
        request: ScanRequest,
        scan: ColdScan,
        machine: Option<Box<StateMachine>>,
    ) {
        let finish = move || {
            let page = scan.finish(&|key, meta| {
                request.matches(key) && machine.as_ref().is_none_or(|it| !it.hides(key, meta))
            });
            page.map(|page| request.reply(page))
        };
        self.scans.push(DeferredScan { position: self.replies.len(), finish: Box::new(finish) });
        self.replies.push(Reply::Nil);
    }

    /// Whether [`Self::finish`] returns at once. Otherwise call it on a thread that may block.
    #[must_use]
    pub const fn is_finished(&self) -> bool {
        self.keys.is_none() && self.scans.is_empty() && self.long_reads.is_none()
    }

    /// Does the remaining work, and returns one reply per command.
    ///
    /// # Errors
    ///
    /// When storage cannot be read.
    pub fn finish(mut self) -> Result<Vec<Reply>, EngineError> {
        if let Some(mut long_reads) = self.long_reads {
            long_reads.finish(&mut self.replies)?;
        }
        for DeferredScan { position, finish } in self.scans {
            self.replies[position] = finish()?;
        }
        let Some(keys) = &self.keys else {
            return Ok(self.replies);
        };
        for ((command, _), (position, patterns)) in self.deferred.each().zip(&self.patterns) {
            let mut used = (0, 0);
            let replies = view::replies_to_keys(&command, &mut self.replies[*position]);
            for (reply, pattern) in replies.into_iter().zip(patterns) {
                match (matching(keys, pattern, &mut used)?, reply) {
                    (Some(items), Reply::Listing(page)) => page.items = items,
                    (_, reply) => *reply = Reply::Error(ReplyError::AnswerTooLarge),
                }
            }
        }
        Ok(self.replies)
    }
}

/// `None` if the keys, with the `count` and `bytes` of earlier patterns, exceed a limit.
fn matching(
    (keys, machine): &Keys,
    pattern: &KeyPattern,
    (count, bytes): &mut (usize, usize),
) -> Result<Option<Vec<ListItem>>, EngineError> {
    let (mut items, mut chunk) = (Vec::new(), BytesMut::new());
    let (mut fits, matches) = (true, pattern.compile());
    let range = ListQuery::new(pattern.prefix(), None, usize::MAX);
    // All groups match at once, while writers may still wait for the release of the last locks.
    let (mut yielder, mut visited) = (Yielder::default(), 0);
    keys.for_each(&range, machine.as_deref(), &mut |key| {
        visited += 1;
        if visited % KEYS_PER_TURN == 0 {
            yielder.yield_if_due();
        }
        if matches(key) {
            if chunk.capacity() < key.len() {
                chunk = BytesMut::with_capacity(CHUNK_BYTES);
            }
            chunk.extend_from_slice(key);
            items.push(key_only(chunk.split().freeze()));
            (*count, *bytes) = (*count + 1, *bytes + key.len());
            fits = *count <= MATCHING_KEYS_MAX && *bytes <= MATCHING_BYTES_MAX;
        }
        fits
    })?;
    Ok(fits.then_some(items))
}

impl<V: View<Error = EngineError>> View for Deferring<'_, V> {
    type Error = EngineError;

    fn matching_pattern(&self, pattern: KeyPattern) -> Result<Vec<Bytes>, EngineError> {
        let Some(patterns) = &self.patterns else { return self.view.matching_pattern(pattern) };
        patterns.borrow_mut().push(pattern);
        Ok(Vec::new())
    }

    fn call(&self, command: &Command<'_>) -> Result<Reply, EngineError> {
        (self.run_call)(command)
    }

    fn borrow(&self, key: &[u8]) -> Result<Option<Found<'_>>, EngineError> {
        View::borrow(self.view, key)
    }

    fn borrow_page(&self, key: &[u8]) -> Result<Option<Found<'_>>, EngineError> {
        self.view.borrow_page(key)
    }

    fn count_databases(&self, excluded: &SlotSet) -> Result<Counts, EngineError> {
        self.view.count_databases(excluded)
    }

    fn machine(&self) -> &StateMachine {
        self.view.machine()
    }

    fn applied(&self) -> Option<u64> {
        self.view.applied()
    }

    fn key_set_stamp(&self) -> Option<[u64; 2]> {
        self.view.key_set_stamp()
    }

    fn record(&self, key: &[u8], with_value: bool) -> Result<Option<(Meta, Bytes)>, EngineError> {
        self.view.record(key, with_value)
    }

    fn page(&self, query: &ListQuery<'_>) -> Result<ListPage, EngineError> {
        self.view.page(query)
    }

    fn count_outside(&self, excluded: &SlotSet) -> Result<u64, EngineError> {
        self.view.count_outside(excluded)
    }

    fn matching(&self, filter: &dyn Fn(&[u8]) -> bool) -> Result<Vec<Bytes>, EngineError> {
        self.view.matching(filter)
    }
}
