//! The history of calls and replies, for the linearizability check and for the report.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Write};
use std::sync::Mutex;
use std::time::Instant;

use bytes::Bytes;
use serde::Serialize;
use sim::linear::{self, Call, Verdict};

/// The search's state limit per key. A key has a few hundred calls; most need no search.
const STATES_MAX: u64 = 5_000_000;

/// An operation on one key.
#[derive(Clone, Copy, Debug, Eq, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Op {
    Get,
    Put,
    Append,
    Delete,
    /// Writes `value` if the current value equals `expected`.
    CompareAndSet,
}

/// The outcome of a call.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Outcome {
    Ok,
    /// A compare-and-set found another value, or a write had a stale fencing token.
    Refused,
    /// Definitely not executed.
    Failed,
    Unknown,
}

/// One call.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct Record {
    /// The client. It takes a new name after a call with an unknown outcome.
    pub(crate) process: String,
    pub(crate) op: Op,
    pub(crate) key: String,
    /// The value written or read, if any. For a compare-and-set, the new value.
    pub(crate) value: Option<String>,
    /// The value that a compare-and-set expects; `None` if it expects an absent key.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) expected: Option<String>,
    /// Since the run began.
    pub(crate) start_ns: u64,
    pub(crate) end_ns: u64,
    pub(crate) outcome: Outcome,
}

/// All calls of a run.
#[derive(Debug)]
pub(crate) struct History {
    began: Instant,
    records: Mutex<Vec<Record>>,
}

impl History {
    pub(crate) fn new() -> Self {
        Self { began: Instant::now(), records: Mutex::default() }
    }

    pub(crate) fn now_ns(&self) -> u64 {
        u64::try_from(self.began.elapsed().as_nanos()).expect("a run of less than 500 years")
    }

    pub(crate) fn push(&self, record: Record) {
        self.records.lock().unwrap().push(record);
    }

    /// All keys in the history.
    pub(crate) fn keys(&self) -> BTreeSet<String> {
        let records = self.records.lock().unwrap();
        records.iter().map(|record| record.key.clone()).collect()
    }

    /// Counts the calls by kind of client (the first word of its name) and outcome.
    pub(crate) fn summary(&self) -> BTreeMap<String, BTreeMap<Outcome, u64>> {
        let mut counts: BTreeMap<String, BTreeMap<Outcome, u64>> = BTreeMap::new();
        for record in &*self.records.lock().unwrap() {
            let kind = record.process.split(' ').next().unwrap_or_default();
            let outcomes = counts.entry(kind.to_owned()).or_default();
            *outcomes.entry(record.outcome).or_default() += 1;
        }
        counts
    }

    /// The longest time in which no write was acknowledged, in seconds.
    pub(crate) fn longest_pause(&self) -> f64 {
        let records = self.records.lock().unwrap();
        let writes =
            records.iter().filter(|record| record.op != Op::Get && record.outcome == Outcome::Ok);
        let mut ends: Vec<u64> = writes.map(|record| record.end_ns).collect();
        ends.sort_unstable();
        let longest = ends.windows(2).map(|pair| pair[1] - pair[0]).max();
        std::time::Duration::from_nanos(longest.unwrap_or(0)).as_secs_f64()
    }

    /// Writes one JSON line per call, ordered by start time.
    pub(crate) fn write(&self, mut out: impl Write) -> io::Result<()> {
        let mut records = self.records.lock().unwrap();
        records.sort_by_key(|record| record.start_ns);
        for record in &*records {
            serde_json::to_writer(&mut out, record)?;
            out.write_all(b"\n")?;
        }
        out.flush()
    }

    /// Checks the history for linearizability.
    pub(crate) fn check(&self) -> Verdict {
        let mut history = linear::History::new();
        let records = self.records.lock().unwrap();
        let executed = records.iter().filter(|it| match it.outcome {
            Outcome::Failed => false,
            // Other refused calls were fenced off.
            Outcome::Refused => it.op == Op::CompareAndSet,
            Outcome::Ok | Outcome::Unknown => true,
        });
        for (client, record) in (0..).zip(executed) {
            let key = Bytes::copy_from_slice(record.key.as_bytes());
            history.push(key, call(client, record));
        }
        history.check(STATES_MAX)
    }
}

/// Converts a record to the checker's format.
fn call(client: u64, record: &Record) -> Call {
    let bytes = |text: &String| Bytes::copy_from_slice(text.as_bytes());
    let value = record.value.as_ref().map(bytes);
    let written = || value.clone().expect("a write has a value");
    let operation = match record.op {
        Op::Get => linear::Operation::Get,
        Op::Put => linear::Operation::Put(written()),
        Op::Append => linear::Operation::Append(written()),
        Op::Delete => linear::Operation::Delete,
        Op::CompareAndSet => linear::Operation::CompareAndSet {
            expected: record.expected.as_ref().map(bytes),
            value: written(),
        },
    };
    let outcome = match (record.outcome, record.op) {
        (Outcome::Unknown, _) => linear::Outcome::Unknown,
        (Outcome::Refused, _) => linear::Outcome::Refused,
        (_, Op::Get) => linear::Outcome::Found(value),
        _ => linear::Outcome::Done,
    };
    Call {
        client,
        operation,
        outcome,
        called: stdx::Instant::from_nanos(record.start_ns),
        returned: stdx::Instant::from_nanos(record.end_ns),
    }
}
