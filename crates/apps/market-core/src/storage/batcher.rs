//! Batches requests into transactions, executing each request exactly once.
//!
//! With one transaction per purchase, buyers of the same item would conflict. A [`Batcher`] instead
//! runs the queued requests in order against cached records and commits all their changes in one
//! optimistic transaction, which compares the version of every record that was read. On a conflict
//! it reloads those records and runs the batch again.
//!
//! The desk does no I/O. A shell calls [`Batcher::next`], performs the action and reports the result.
//!
//! # Unknown outcomes
//!
//! Each transaction also increments the desk's marker, a record that only this desk writes. After
//! an unknown outcome the desk reads the marker. If it was not incremented, the desk increments it,
//! which fences the lost transaction. Only then does it run the batch again.

use core::cmp::Ordering;
use core::fmt;
use std::collections::{BTreeMap, VecDeque};

use crate::key::Key;
use crate::limits::{ROUND_RECORDS_AIM, ROUND_REQUESTS_MAX, SNAPSHOT_ROUND_REQUESTS_MAX};
use crate::notice::Notice;
use crate::transaction::{Book, Halt, Loaded, Round, Transaction, Written};
use crate::{Moment, Party, Refusal, journal};

/// A request being processed by a desk; see [`request`].
pub trait Request: Send {
    /// Evaluates the request. May be called more than once.
    fn decide(&mut self, txn: &mut Transaction<'_>) -> Decided;
    /// Completes the request, once its changes are written or certainly never will be.
    fn settle(self: Box<Self>, trouble: Option<Refusal>);
}

/// The result of evaluating a request.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Decided {
    /// Its changes are to be written.
    Done,
    /// It changes nothing.
    Refused,
    /// Records must be loaded first.
    Waits,
}

struct Typed<T, R, A> {
    rule: R,
    outcome: Option<Result<T, Refusal>>,
    answer: A,
}

/// A request made of a rule and the receiver of its answer.
pub fn request<T, R, A>(rule: R, answer: A) -> Box<dyn Request>
where
    T: Send + 'static,
    R: FnMut(&mut Transaction<'_>) -> Result<T, Halt> + Send + 'static,
    A: FnOnce(Result<T, Refusal>) + Send + 'static,
{
    Box::new(Typed { rule, outcome: None, answer })
}

impl<T, R, A> Request for Typed<T, R, A>
where
    T: Send,
    R: FnMut(&mut Transaction<'_>) -> Result<T, Halt> + Send,
    A: FnOnce(Result<T, Refusal>) + Send,
{
    fn decide(&mut self, txn: &mut Transaction<'_>) -> Decided {
        match (self.rule)(txn) {
            Ok(done) => {
                self.outcome = Some(Ok(done));
                Decided::Done
            }
            Err(Halt::Refused(refusal)) => {
                self.outcome = Some(Err(refusal));
                Decided::Refused
            }
            Err(Halt::Missing) => Decided::Waits,
        }
    }

    fn settle(self: Box<Self>, trouble: Option<Refusal>) {
        // After a failure it may be undecided, still waiting for its records.
        let outcome = match trouble {
            Some(trouble) => Err(trouble),
            None => self.outcome.expect("it is decided before it is settled"),
        };
        (self.answer)(outcome);
    }
}

/// A compare-and-swap transaction: it applies all writes if every version matches, or else none.
#[derive(Clone, Debug, Default)]
pub struct Commit {
    /// Keys and their expected versions; 0 if the record must not exist.
    pub compare: Vec<(Key, u64)>,
    /// Records to write. The answer has their new versions, in this order.
    pub put: Vec<(Key, Vec<u8>)>,
    /// Records to remove.
    pub delete: Vec<Key>,
    /// Whether to read the compared records on a version mismatch, because another server writes
    /// them too.
    pub read_back: bool,
}

/// The next action for the shell, which must report its result.
#[derive(Clone, Debug)]
pub enum Action {
    /// Read these records; then [`Batcher::on_loaded`].
    Load(Vec<Key>),
    /// Run this; then [`Batcher::on_written`], [`Batcher::on_conflict`], [`Batcher::on_unknown`].
    Commit(Commit),
}

enum Phase {
    /// Requests can be evaluated.
    Ready,
    /// Records are being loaded.
    Loading,
    /// The current batch's transaction is in flight.
    Writing(Round, Written),
    /// The last transaction's outcome is unknown.
    InDoubt(InDoubt),
}

/// A transaction with an unknown outcome. The marker shows whether it committed or was fenced.
struct InDoubt {
    lost: u64,
    round: Round,
    written: Written,
}

/// Evaluates requests in batches, and produces the transactions that commit them.
pub struct Batcher {
    name: Box<str>,
    marker: Key,
    /// Transactions so far, and the marker's version.
    count: u64,
    version: u64,
    book: Book,
    waiting: VecDeque<Box<dyn Request>>,
    batch: Vec<Box<dyn Request>>,
    phase: Phase,
    /// Whether the last transaction conflicted with another server's.
    contended: bool,
    bells: Vec<(Party, Vec<Notice>)>,
    /// The last ledger hour whose marker is stored, and the one that the current transaction
    /// stores.
    hour: Option<Key>,
    noted: Option<Key>,
}

impl fmt::Debug for Batcher {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Desk")
            .field("marker", &self.marker)
            .field("count", &self.count)
            .field("waiting", &self.waiting.len())
            .finish_non_exhaustive()
    }
}

impl Batcher {
    /// A desk with a unique name, which is never reused.
    #[must_use]
    pub fn new(name: &str) -> Self {
        Self {
            name: name.into(),
            marker: Key::of("desk", &[name]),
            count: 0,
            version: 0,
            book: Book::default(),
            waiting: VecDeque::new(),
            batch: Vec::new(),
            phase: Phase::Ready,
            contended: false,
            bells: Vec::new(),
            hour: None,
            noted: None,
        }
    }

    /// The key of the marker, which records which of its transactions committed.
    #[must_use]
    pub const fn marker(&self) -> &Key {
        &self.marker
    }

    /// Queues a request. The shell bounds the queue.
    pub fn push(&mut self, request: Box<dyn Request>) {
        self.waiting.push_back(request);
    }

    /// The number of requests that have not been evaluated yet.
    #[must_use]
    pub fn waiting(&self) -> usize {
        self.waiting.len()
    }

    /// Takes each party's new notices since the last call.
    pub fn take_bells(&mut self) -> Vec<(Party, Vec<Notice>)> {
        core::mem::take(&mut self.bells)
    }

    /// Evaluates the queued requests; `None` if there are none.
    ///
    /// # Panics
    ///
    /// When the last action wasn't reported.
    pub fn next(&mut self, now: Moment) -> Option<Action> {
        assert!(matches!(self.phase, Phase::Ready), "the last action was not reported");
        if self.waiting.is_empty() && self.batch.is_empty() {
            return None;
        }
        self.book.begin_round();
        let mut round = Round::default();
        let mut missing = Vec::new();
        let mut decided = 0;
        // A batch that is waiting for records admits no new requests, which could need more loads.
        let is_new = self.batch.is_empty();
        loop {
            let is_full = round.records() + missing.len() > ROUND_RECORDS_AIM
                || (round.has_snapshot() && decided >= SNAPSHOT_ROUND_REQUESTS_MAX);
            if decided == self.batch.len() {
                if !is_new || self.batch.len() == ROUND_REQUESTS_MAX || is_full {
                    break;
                }
                match self.waiting.pop_front() {
                    Some(request) => self.batch.push(request),
                    None => break,
                }
            } else if is_full {
                // These requests fit into the batch on an earlier pass, when they read fewer
                // records.
                for request in self.batch.drain(decided..).rev() {
                    self.waiting.push_front(request);
                }
                break;
            }
            let mut txn = Transaction::new(now, &mut self.book, &mut round);
            let outcome = self.batch[decided].decide(&mut txn);
            missing.extend(txn.finish(outcome == Decided::Done));
            decided += 1;
        }
        if !missing.is_empty() {
            missing.sort_unstable();
            missing.dedup();
            self.phase = Phase::Loading;
            return Some(Action::Load(missing));
        }
        let written = round.written(journal::key(now, &self.turn()));
        let mut commit = Commit {
            compare: written.compare.clone(),
            put: written.put.clone(),
            delete: written.delete.clone(),
            read_back: self.contended,
        };
        let hour = journal::hour_key(journal::hour(&now.to_string()));
        let is_new = round.has_entries() && self.hour.as_ref() != Some(&hour);
        self.noted = is_new.then_some(hour);
        if let Some(hour) = &self.noted {
            commit.put.push((hour.clone(), b"{}".to_vec()));
        }
        if !round.is_empty() {
            self.count_marker(&mut commit);
        }
        self.phase = Phase::Writing(round, written);
        Some(Action::Commit(commit))
    }

    /// Reports the records that were loaded.
    pub fn on_loaded(&mut self, loaded: Vec<Loaded>) -> Option<Action> {
        let mut marker = None;
        for record in loaded {
            if record.key == self.marker {
                marker = Some(record.found);
            } else {
                self.book.load(record);
            }
        }
        let count = marker.map(|found| {
            let (bytes, version) = found.unwrap_or_default();
            self.version = version;
            let text = core::str::from_utf8(&bytes).ok();
            text.and_then(|text| text.parse::<u64>().ok()).unwrap_or(0)
        });
        match core::mem::replace(&mut self.phase, Phase::Ready) {
            Phase::InDoubt(doubt) => self.on_marker(doubt, count.unwrap_or(0)),
            Phase::Loading | Phase::Ready => None,
            phase @ Phase::Writing(..) => {
                self.phase = phase;
                None
            }
        }
    }

    fn on_marker(&mut self, doubt: InDoubt, count: u64) -> Option<Action> {
        match count.cmp(&doubt.lost) {
            Ordering::Equal => {
                self.settle(doubt.round, doubt.written, &[]);
                None
            }
            // The marker has passed the lost transaction, so it can never commit. Retry its
            // requests.
            Ordering::Greater => {
                self.forget(&doubt.round);
                None
            }
            Ordering::Less => {
                let mut commit = Commit::default();
                self.count_marker(&mut commit);
                self.phase = Phase::InDoubt(doubt);
                Some(Action::Commit(commit))
            }
        }
    }

    /// Reports that the transaction committed, with the new versions of the written records.
    pub fn on_written(&mut self, versions: &[u64]) {
        match core::mem::replace(&mut self.phase, Phase::Ready) {
            Phase::Writing(round, written) => {
                self.contended = false;
                self.hour = self.noted.take().or_else(|| self.hour.take());
                if !round.is_empty() {
                    self.version = versions.last().copied().unwrap_or(0);
                }
                self.settle(round, written, versions);
            }
            Phase::InDoubt(doubt) => {
                self.version = versions.last().copied().unwrap_or(0);
                self.forget(&doubt.round);
            }
            phase @ (Phase::Ready | Phase::Loading) => self.phase = phase,
        }
    }

    /// The transaction conflicted, and nothing was written. `read_back` has the current records.
    pub fn on_conflict(&mut self, read_back: Vec<Loaded>) -> Option<Action> {
        match core::mem::replace(&mut self.phase, Phase::Loading) {
            Phase::Writing(round, _) => {
                self.contended = true;
                if read_back.is_empty() {
                    let keys = round.reads().cloned().chain([self.marker.clone()]);
                    return Some(Action::Load(keys.collect()));
                }
                self.on_loaded(read_back)
            }
            Phase::InDoubt(doubt) => self.ask_marker(doubt),
            phase @ (Phase::Ready | Phase::Loading) => {
                self.phase = phase;
                None
            }
        }
    }

    /// The transaction's outcome is unknown.
    pub fn on_unknown(&mut self) -> Option<Action> {
        match core::mem::replace(&mut self.phase, Phase::Ready) {
            // The round had no writes.
            Phase::Writing(round, _) if round.is_empty() => {
                self.forget(&round);
                None
            }
            Phase::Writing(round, written) => {
                let lost = self.count;
                self.ask_marker(InDoubt { lost, round, written })
            }
            Phase::InDoubt(doubt) => self.ask_marker(doubt),
            phase @ (Phase::Ready | Phase::Loading) => {
                self.phase = phase;
                None
            }
        }
    }

    fn ask_marker(&mut self, doubt: InDoubt) -> Option<Action> {
        self.phase = Phase::InDoubt(doubt);
        Some(Action::Load(vec![self.marker.clone()]))
    }

    /// The database refused the transaction without executing it: fails the waiting requests.
    ///
    /// Returns false if a transaction's outcome is unknown: the same action must then be retried
    /// until it is known.
    #[must_use]
    pub fn on_trouble(&mut self, trouble: &Refusal) -> bool {
        if matches!(self.phase, Phase::InDoubt(_)) {
            return false;
        }
        self.phase = Phase::Ready;
        for request in self.batch.drain(..) {
            request.settle(Some(trouble.clone()));
        }
        true
    }

    fn count_marker(&mut self, commit: &mut Commit) {
        self.count += 1;
        commit.compare.push((self.marker.clone(), self.version));
        let count = self.count.to_string().into_bytes();
        commit.put.push((self.marker.clone(), count));
    }

    /// A name for the next transaction. Names sort in execution order.
    fn turn(&self) -> String {
        format!("{}-{:010}", self.name, self.count + 1)
    }

    fn forget(&mut self, round: &Round) {
        for key in round.reads() {
            self.book.forget(key);
        }
    }

    fn settle(&mut self, mut round: Round, written: Written, versions: &[u64]) {
        let keys = written.put.into_iter().map(|(key, _)| key);
        let versions: BTreeMap<Key, u64> = keys.zip(versions.iter().copied()).collect();
        if versions.is_empty() {
            self.forget(&round);
        }
        self.bells.extend(round.take_notices());
        round.settle(&versions, &mut self.book);
        for request in self.batch.drain(..) {
            request.settle(None);
        }
    }
}
