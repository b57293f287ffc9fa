//! A linearizability checker for histories of key/value operations.
//!
//! Linearizability is defined by Herlihy and Wing (1990). The checker uses the search of Wing and
//! Gong (1993) with the memoization of Lowe (2017), which makes it fast in practice, as in
//! Porcupine. Each key's history is checked separately, because keys are independent objects and
//! linearizability is a local property (Herlihy and Wing, theorem 1).
//!
//! The search is exponential in the writes without a reply, which stay concurrent with all later
//! calls. A simulator knows the order in which writes were applied, and can supply it as a
//! *witness*. The checker verifies that order in one pass, and searches only if it does not fit.

mod search;

use core::fmt;
use std::collections::BTreeMap;

use bytes::Bytes;
use stdx::Instant;

pub use search::{Counterexample, Found, search};

/// A client's operation.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Operation {
    /// Read the value.
    Get,
    /// Set the value.
    Put(Bytes),
    /// Append to the value; an absent one counts as empty.
    Append(Bytes),
    /// Remove the value.
    Delete,
    /// Set the value if it is as expected (`None`: absent).
    CompareAndSet {
        /// The expected value.
        expected: Option<Bytes>,
        /// The new value.
        value: Bytes,
    },
}

/// The reply that a client got.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Outcome {
    /// A write succeeded.
    Done,
    /// A read returned this value.
    Found(Option<Bytes>),
    /// A compare-and-set failed because the value differed.
    Refused,
    /// No reply: the operation may have taken effect, may do so later, or never.
    Unknown,
}

impl Operation {
    /// The operation on a key in words: `put x "1"`.
    #[must_use]
    pub fn describe(&self, key: &str) -> String {
        match self {
            Self::Get => format!("get {key}"),
            Self::Put(value) => format!("put {key} {}", quote(Some(value))),
            Self::Append(value) => format!("append {key} {}", quote(Some(value))),
            Self::Delete => format!("delete {key}"),
            Self::CompareAndSet { expected, value } => {
                let (expected, value) = (quote(expected.as_ref()), quote(Some(value)));
                format!("cas {key} {expected} to {value}")
            }
        }
    }
}

impl Outcome {
    /// The reply in words.
    #[must_use]
    pub fn describe(&self) -> String {
        match self {
            Self::Done => "ok".to_owned(),
            Self::Found(value) => quote(value.as_ref()),
            Self::Refused => "mismatch".to_owned(),
            Self::Unknown => "no reply".to_owned(),
        }
    }
}

/// A value in quotes, or `nil`. Control characters are escaped, and a long value is shortened in
/// the middle, because appends differ at the end.
#[must_use]
pub fn quote(value: Option<&Bytes>) -> String {
    const KEPT: usize = 16;
    let Some(value) = value else {
        return "nil".to_owned();
    };
    let mut letters: Vec<char> = String::from_utf8_lossy(value).chars().collect();
    if letters.len() > 2 * KEPT + 3 {
        letters.splice(KEPT..letters.len() - KEPT, ['.'; 3]);
    }
    format!("{:?}", String::from_iter(letters))
}

/// One operation of a client, with its invocation and its response, if any.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Call {
    /// The client, for the report.
    pub client: u64,
    /// The operation.
    pub operation: Operation,
    /// The reply.
    pub outcome: Outcome,
    /// When it was called, on a clock that all calls share.
    pub called: Instant,
    /// When it returned; meaningless if the outcome is unknown.
    pub returned: Instant,
}

/// All calls of a run, by key.
#[derive(Clone, Debug, Default)]
pub struct History {
    keys: BTreeMap<Bytes, Vec<Call>>,
    /// The key and position of each call that has an id.
    ids: BTreeMap<u64, (Bytes, usize)>,
    /// The ids of the writes, in the order in which they were applied.
    witness: Vec<u64>,
}

/// The result of a check.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Verdict {
    /// The history is linearizable.
    Linearizable,
    /// The history is not linearizable: the key, and the calls around the point where every order
    /// fails.
    Violated {
        /// The key.
        key: Bytes,
        /// The calls that no order could accommodate, as text.
        story: String,
    },
    /// The search was abandoned at its limit of states.
    Undecided {
        /// The key.
        key: Bytes,
        /// The number of states visited.
        states: u64,
    },
}

impl History {
    /// An empty history.
    #[must_use]
    pub const fn new() -> Self {
        Self { keys: BTreeMap::new(), ids: BTreeMap::new(), witness: Vec::new() }
    }

    /// Adds a call on a key. Calls may be added in any order.
    pub fn push(&mut self, key: Bytes, call: Call) {
        self.keys.entry(key).or_default().push(call);
    }

    /// Adds a call with an id for [`Self::note_applied`].
    pub fn push_with_id(&mut self, key: Bytes, call: Call, id: u64) {
        let position = self.keys.get(&key).map_or(0, Vec::len);
        self.ids.insert(id, (key.clone(), position));
        self.push(key, call);
    }

    /// Notes that the write with this id, which may be added later, was applied next. The order is
    /// verified, not trusted: a wrong one costs time and never hides a violation.
    pub fn note_applied(&mut self, id: u64) {
        self.witness.push(id);
    }

    /// The number of calls.
    #[must_use]
    pub fn len(&self) -> usize {
        self.keys.values().map(Vec::len).sum()
    }

    /// Whether there is none.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.keys.is_empty()
    }

    /// Searches for a linearization, in at most `states_max` states per key.
    #[must_use]
    pub fn check(&self, states_max: u64) -> Verdict {
        for (key, calls) in &self.keys {
            let writes = self.witness.iter().filter_map(|id| self.ids.get(id));
            let writes = writes.filter(|(of, _)| of == key).map(|(_, at)| *at);
            if !self.witness.is_empty() && search::is_witness(calls, writes) {
                continue;
            }
            match search(calls, states_max, u64::MAX) {
                Found::Linearization => {}
                Found::Counterexample(counterexample) => {
                    return Verdict::Violated {
                        key: key.clone(),
                        story: story(calls, &counterexample.unplaced),
                    };
                }
                Found::Undecided { states } => {
                    return Verdict::Undecided { key: key.clone(), states };
                }
            }
        }
        Verdict::Linearizable
    }
}

/// Describes the calls near the point where the longest order failed.
fn story(calls: &[Call], stuck: &[usize]) -> String {
    const CALLS_SHOWN: usize = 12;
    let mut text = String::new();
    for &at in stuck.iter().take(CALLS_SHOWN) {
        text.push_str(&format!("\n  {}", calls[at]));
    }
    if stuck.len() > CALLS_SHOWN {
        text.push_str(&format!("\n  and {} later ones", stuck.len() - CALLS_SHOWN));
    }
    text
}

impl fmt::Display for Call {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { client, operation, outcome, called, returned } = self;
        match outcome {
            Outcome::Unknown => {
                write!(f, "{called} ..            client {client} {operation:?}: unknown")
            }
            _ => write!(f, "{called} .. {returned} client {client} {operation:?}: {outcome:?}"),
        }
    }
}

#[cfg(test)]
mod tests;
