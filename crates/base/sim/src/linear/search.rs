//! The search for a linearization of one key's history.

use std::collections::{BTreeMap, BTreeSet};

use bytes::{Bytes, BytesMut};

use super::{Call, Operation, Outcome};

/// The most bytes that are compared to find unknown appends that no read saw.
const COMPARED_BYTES_MAX: usize = 200_000_000;

/// The result of a [`search()`].
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Found {
    /// The calls have a linearization.
    Linearization,
    /// They have none.
    Counterexample(Counterexample),
    /// The search reached a limit.
    Undecided {
        /// The number of states that it visited.
        states: u64,
    },
}

/// The point that no linearization gets past. Calls are identified by their indexes.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct Counterexample {
    /// A legal order of all calls that returned before `culprit` did, and of some concurrent ones.
    pub order: Vec<usize>,
    /// The value after that order.
    pub value: Option<Bytes>,
    /// The first call, by time of return, that no legal order explains.
    pub culprit: usize,
    /// The calls that are not in `order`, by time of call.
    pub unplaced: Vec<usize>,
}

/// Interns values as small integers, so that a state is one word.
#[derive(Default)]
struct Values {
    numbers: BTreeMap<Option<Bytes>, u32>,
    values: Vec<Option<Bytes>>,
    appended: BTreeMap<(u32, Bytes), u32>,
    /// One unit per step, and one per byte that an append copies.
    work: u64,
}

impl Values {
    fn number(&mut self, value: Option<Bytes>) -> u32 {
        if let Some(&number) = self.numbers.get(&value) {
            return number;
        }
        let number = u32::try_from(self.values.len()).expect("fewer than 2^32 values");
        self.numbers.insert(value.clone(), number);
        self.values.push(value);
        number
    }

    fn append(&mut self, state: u32, bytes: &Bytes) -> u32 {
        if let Some(&number) = self.appended.get(&(state, bytes.clone())) {
            return number;
        }
        let old = self.values[state as usize].clone().unwrap_or_default();
        let mut new = BytesMut::with_capacity(old.len() + bytes.len());
        new.extend_from_slice(&old);
        new.extend_from_slice(bytes);
        self.work += new.len() as u64;
        let number = self.number(Some(new.freeze()));
        self.appended.insert((state, bytes.clone()), number);
        number
    }

    /// The state after a call, or `None` if it can't have had its outcome in `state`.
    fn step(&mut self, state: u32, call: &Call) -> Option<u32> {
        self.work += 1;
        match (&call.operation, &call.outcome) {
            (Operation::Get, Outcome::Found(value)) => {
                (self.values[state as usize] == *value).then_some(state)
            }
            (Operation::Get, _) => Some(state),
            (Operation::Put(value), _) => Some(self.number(Some(value.clone()))),
            (Operation::Append(bytes), _) => Some(self.append(state, bytes)),
            (Operation::Delete, _) => Some(self.number(None)),
            (Operation::CompareAndSet { expected, value }, outcome) => {
                let matches = self.values[state as usize] == *expected;
                match outcome {
                    Outcome::Refused => (!matches).then_some(state),
                    // One with an unknown outcome that fails is as if it had never been placed.
                    _ => matches.then(|| self.number(Some(value.clone()))),
                }
            }
        }
    }
}

const NONE: usize = usize::MAX;

/// The invocation or the response of a call, in the time-ordered event list.
#[derive(Clone, Copy)]
struct Event {
    call: usize,
    is_return: bool,
    previous: usize,
    next: usize,
}

/// Events by time as a doubly linked list, from which calls are lifted and put back.
struct Events {
    events: Vec<Event>,
    /// Where each call's return is, `NONE` if it never returned.
    returns: Vec<usize>,
    head: usize,
}

impl Events {
    fn new(calls: &[Call]) -> Self {
        let unseen = unseen_writes(calls);
        let mut order = Vec::with_capacity(calls.len() * 2);
        for (index, call) in calls.iter().enumerate() {
            match (&call.operation, &call.outcome) {
                // A read without a reply constrains nothing.
                (Operation::Get, Outcome::Unknown) => {}
                _ if unseen.contains(&index) => {}
                (_, Outcome::Unknown) => order.push((call.called, false, index)),
                _ => {
                    order.push((call.called, false, index));
                    // At the same instant, calls sort before returns, so the operations overlap.
                    order.push((call.returned, true, index));
                }
            }
        }
        order.sort_unstable();
        let last = order.len().wrapping_sub(1);
        let mut returns = vec![NONE; calls.len()];
        let mut events = Vec::with_capacity(order.len());
        for (at, &(_, is_return, call)) in order.iter().enumerate() {
            if is_return {
                returns[call] = at;
            }
            events.push(Event {
                call,
                is_return,
                previous: at.checked_sub(1).unwrap_or(NONE),
                next: if at == last { NONE } else { at + 1 },
            });
        }
        let head = if events.is_empty() { NONE } else { 0 };
        Self { events, returns, head }
    }

    /// A call's event, if no call that is still listed returned before it.
    fn find_minimal(&self, call: usize) -> Option<usize> {
        let mut at = self.head;
        loop {
            let event = self.events.get(at).filter(|event| !event.is_return)?;
            if event.call == call {
                return Some(at);
            }
            at = event.next;
        }
    }

    fn lift(&mut self, at: usize) {
        let call = self.events[at].call;
        self.unlink(at);
        if self.returns[call] != NONE {
            self.unlink(self.returns[call]);
        }
    }

    fn put_back(&mut self, at: usize) {
        let call = self.events[at].call;
        if self.returns[call] != NONE {
            self.relink(self.returns[call]);
        }
        self.relink(at);
    }

    fn unlink(&mut self, at: usize) {
        let Event { previous, next, .. } = self.events[at];
        match previous {
            NONE => self.head = next,
            previous => self.events[previous].next = next,
        }
        if next != NONE {
            self.events[next].previous = previous;
        }
    }

    fn relink(&mut self, at: usize) {
        let Event { previous, next, .. } = self.events[at];
        match previous {
            NONE => self.head = at,
            previous => self.events[previous].next = at,
        }
        if next != NONE {
            self.events[next].previous = at;
        }
    }
}

type Runs = Box<[(u64, usize)]>;

/// The set of calls that are linearized so far.
struct Bits(Box<[u64]>);

impl Bits {
    fn set(&mut self, at: usize, on: bool) {
        let mask = 1 << (at % 64);
        if on {
            self.0[at / 64] |= mask;
        } else {
            self.0[at / 64] &= !mask;
        }
    }

    /// Run-length encodes the words. With calls in time order, all but a few are full or empty.
    fn runs(&self) -> Runs {
        let runs = self.0.chunk_by(|one, next| one == next);
        runs.map(|run| (run[0], run.len())).collect()
    }
}

/// Writes with an unknown outcome whose value was never read. Any linearization that includes one
/// is also valid without it, because no read falls between it and the next write. Omitting them
/// keeps the search small when many calls got no reply.
fn unseen_writes(calls: &[Call]) -> BTreeSet<usize> {
    let mut seen = BTreeSet::new();
    for call in calls {
        match (&call.operation, &call.outcome) {
            // A compare-and-set that has failed could have observed any value.
            (Operation::CompareAndSet { .. }, Outcome::Refused) => {
                return BTreeSet::new();
            }
            (Operation::CompareAndSet { expected, .. }, _) => seen.extend(expected.as_ref()),
            (_, Outcome::Found(value)) => seen.extend(value.as_ref()),
            _ => {}
        }
    }
    let unknown = calls.iter().enumerate();
    let unknown = unknown.filter(|(_, call)| call.outcome == Outcome::Unknown);
    // Only appends make one value a substring of another.
    let has_appends = calls.iter().any(|call| matches!(call.operation, Operation::Append(_)));
    // A value that is a prefix of the next has no substring that the next lacks.
    let next = seen.iter().skip(1).map(Some).chain([None]);
    let longest = seen.iter().zip(next);
    let longest = longest.filter(|(value, next)| next.is_none_or(|next| !next.starts_with(value)));
    let longest: Vec<&Bytes> = longest.map(|(value, _)| *value).collect();
    let seen_bytes: usize = longest.iter().map(|value| value.len()).sum();
    if has_appends && seen_bytes.saturating_mul(unknown.clone().count()) > COMPARED_BYTES_MAX {
        return BTreeSet::new();
    }
    let is_seen = |bytes: &Bytes| {
        let contains = |value: &&Bytes| value.windows(bytes.len()).any(|window| window == bytes);
        bytes.is_empty() || seen.contains(bytes) || has_appends && longest.iter().any(contains)
    };
    let unseen = unknown.filter(|(_, call)| match &call.operation {
        Operation::Put(bytes) | Operation::Append(bytes) => !is_seen(bytes),
        _ => false,
    });
    unseen.map(|(index, _)| index).collect()
}

/// The visited states: each a set of placed calls and the resulting value.
#[derive(Default)]
struct Visited {
    by_hash: BTreeMap<u64, Vec<(Runs, u32)>>,
    count: u64,
    /// One unit per 8 words that were encoded, and one per byte that is stored.
    work: u64,
}

impl Visited {
    fn insert(&mut self, hash: u64, placed: &Bits, state: u32) -> bool {
        let tried = (placed.runs(), state);
        self.work += placed.0.len() as u64 / 8;
        let slot = self.by_hash.entry(hash ^ u64::from(state)).or_default();
        if slot.contains(&tried) {
            return false;
        }
        self.work += size_of_val(&*tried.0) as u64;
        // Hashes rarely collide, and a vector would start with room for four.
        slot.reserve_exact(1);
        slot.push(tried);
        self.count += 1;
        true
    }
}

/// A Zobrist hash per call: the XOR over a set of calls identifies the set with high probability,
/// and is updated in one operation per step.
const fn call_hash(call: usize) -> u64 {
    let mut z = (call as u64 + 1).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    z ^ (z >> 31)
}

/// A call in the order so far.
struct Placed {
    /// Its event.
    at: usize,
    /// The state before it.
    before: u32,
    /// The placement was forced: if any linearization exists, one has this call here.
    forced: bool,
}

/// The partial linearization and its derived state.
struct Order<'a> {
    calls: &'a [Call],
    events: Events,
    values: Values,
    state: u32,
    placed: Bits,
    hash: u64,
    stack: Vec<Placed>,
    /// Calls that returned and are not in the order yet.
    missing: usize,
}

impl<'a> Order<'a> {
    fn new(calls: &'a [Call]) -> Self {
        let events = Events::new(calls);
        let mut values = Values::default();
        Self {
            calls,
            state: values.number(None),
            values,
            placed: Bits(vec![0; calls.len().div_ceil(64)].into()),
            hash: 0,
            stack: Vec::new(),
            missing: events.events.iter().filter(|event| event.is_return).count(),
            events,
        }
    }

    fn place(&mut self, at: usize, next: u32, forced: bool) {
        let call = self.events.events[at].call;
        self.stack.push(Placed { at, before: self.state, forced });
        self.placed.set(call, true);
        self.hash ^= call_hash(call);
        self.state = next;
        self.missing -= usize::from(self.events.returns[call] != NONE);
        self.events.lift(at);
    }

    /// Backtracks to before the last choice, and returns its event.
    fn take_back(&mut self) -> Option<usize> {
        loop {
            let Placed { at, before, forced } = self.stack.pop()?;
            let call = self.events.events[at].call;
            self.state = before;
            self.placed.set(call, false);
            self.hash ^= call_hash(call);
            self.missing += usize::from(self.events.returns[call] != NONE);
            self.events.put_back(at);
            if !forced {
                return Some(at);
            }
        }
    }

    /// Places every read-only call that observed the current state. Such a call can always be moved
    /// here from later in an order: it changes nothing, and its predecessors are already placed.
    ///
    /// This avoids branching, which is the main optimization: each read that is tried both ways
    /// would double the search.
    fn place_reads(&mut self) {
        let mut at = self.events.head;
        while at != NONE && !self.events.events[at].is_return {
            let Event { call, next, .. } = self.events.events[at];
            let looked = matches!(self.calls[call].outcome, Outcome::Found(_) | Outcome::Refused);
            if looked && self.values.step(self.state, &self.calls[call]).is_some() {
                // Its return may be the next event.
                let after = if next == self.events.returns[call] {
                    self.events.events[next].next
                } else {
                    next
                };
                self.place(at, self.state, true);
                at = after;
            } else {
                at = next;
            }
        }
    }
}

/// The order that got furthest in time.
#[derive(Default)]
struct Furthest {
    /// The return event that it could not pass.
    blocked_at: Option<usize>,
    order: Vec<usize>,
    state: u32,
    /// The length of the prefix that it shares with the present order, which need not be copied.
    shared: usize,
}

impl Furthest {
    fn offer(&mut self, order: &Order<'_>, blocked_at: usize) {
        if self.blocked_at < Some(blocked_at) {
            let added = order.stack[self.shared..].iter();
            self.order.truncate(self.shared);
            self.order.extend(added.map(|placed| order.events.events[placed.at].call));
            self.blocked_at = Some(blocked_at);
            (self.state, self.shared) = (order.state, order.stack.len());
        }
    }

    fn into_counterexample(self, order: &Order<'_>) -> Counterexample {
        let events = &order.events.events;
        let placed: BTreeSet<_> = self.order.iter().collect();
        let unplaced = events.iter().filter(|it| !it.is_return && !placed.contains(&it.call));
        Counterexample {
            unplaced: unplaced.map(|event| event.call).collect(),
            value: order.values.values[self.state as usize].clone(),
            culprit: events[self.blocked_at.expect("a return was not passed")].call,
            order: self.order,
        }
    }
}

/// Whether placing the `writes` in this order, each read as early as possible, linearizes the
/// calls. There is no backtracking. A write that cannot be placed is skipped, so every step is
/// legal whatever `writes` holds.
pub(super) fn is_witness(calls: &[Call], writes: impl Iterator<Item = usize>) -> bool {
    let mut order = Order::new(calls);
    order.place_reads();
    for call in writes {
        if let Some(at) = order.events.find_minimal(call)
            && let Some(next) = order.values.step(order.state, &calls[call])
        {
            order.place(at, next, true);
            order.place_reads();
        }
    }
    order.missing == 0
}

/// Searches for a linearization of the calls on one key, which is absent at first.
///
/// The problem is NP-complete, so the search ends after `states_max` states or `work_max` units of
/// work. A unit is a few nanoseconds, or a byte of memory.
#[must_use]
pub fn search(calls: &[Call], states_max: u64, work_max: u64) -> Found {
    let mut order = Order::new(calls);
    let mut tried = Visited::default();
    let mut furthest = Furthest::default();
    order.place_reads();
    let mut at = order.events.head;
    while order.missing > 0 {
        if tried.count > states_max || tried.work + order.values.work > work_max {
            return Found::Undecided { states: tried.count };
        }
        let event = order.events.events[at];
        if event.is_return {
            // The call that returns here had to be linearized by now: backtrack.
            furthest.offer(&order, at);
            let Some(last) = order.take_back() else {
                return Found::Counterexample(furthest.into_counterexample(&order));
            };
            furthest.shared = furthest.shared.min(order.stack.len());
            at = order.events.events[last].next;
            continue;
        }
        if let Some(next) = order.values.step(order.state, &calls[event.call]) {
            order.placed.set(event.call, true);
            let new = tried.insert(order.hash ^ call_hash(event.call), &order.placed, next);
            order.placed.set(event.call, false);
            if new {
                order.place(at, next, false);
                order.place_reads();
                at = order.events.head;
                continue;
            }
        }
        at = event.next;
    }
    Found::Linearization
}
