//! What a node reports of itself, and how the reports of all nodes are merged.
//!
//! Between nodes a report is JSON. Fields may be added, because a missing one has its default.

use core::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::executions::Execution;

/// The most rows of each list.
pub(crate) const ROWS_MAX: usize = 32;
const EVENTS_MAX: usize = 100;

/// The longest executions that become events. They must not hide the others.
const EXECUTIONS_MAX: usize = 8;

/// The state of one node, or of the whole cluster. Keys are qualified by their database.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(default)]
pub struct Diagnosis {
    /// The nodes that have answered.
    pub nodes: Vec<NodeLoad>,
    /// The hottest first.
    pub hot_keys: Vec<HotKey>,
    /// The largest first.
    #[serde(skip)]
    pub large_keys: Vec<LargeKey>,
    /// Whether the search for those has passed all keys once.
    #[serde(skip)]
    pub is_search_complete: bool,
    /// The slowest recent call of each command at each node, the slowest first.
    pub slow_commands: Vec<SlowCommand>,
    /// The latest first.
    pub errors: Vec<ErrorCount>,
    /// The latest first. In a node's report, only the changes of the cluster that it has seen.
    pub events: Vec<Event>,
    /// Why parts are missing for this viewer.
    #[serde(skip)]
    pub notes: Vec<&'static str>,
    /// The periods in which a node was frozen or cut off, so that it may blame the wrong nodes.
    pub(crate) absences: Vec<(u64, u64)>,
    pub(crate) flushes: Vec<Flush>,
    pub(crate) executions: Vec<Execution>,
    /// Keys that were hot at some time, which makes them likely to be large.
    pub(crate) used_keys: Vec<Vec<u8>>,
}

/// The resources of a node.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(default)]
pub struct NodeLoad {
    /// Its id.
    pub id: u64,
    /// The CPU time of its process in the last second; 100 is one core.
    pub cpu_percent: Option<u64>,
    /// The free space on the file system of its directory.
    pub disk_free_bytes: Option<u64>,
    /// The problem that it reports.
    pub trouble: Option<String>,
    pub(crate) uptime_ms: u64,
}

/// A key that clients use often.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct HotKey {
    /// The key.
    pub key: Vec<u8>,
    /// An estimate of its accesses per minute.
    pub per_minute: u64,
}

/// A key with a large value.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct LargeKey {
    /// The key.
    pub key: Vec<u8>,
    /// Its type.
    pub kind: &'static str,
    /// Its size, as `MEMORY USAGE` estimates it.
    pub bytes: u64,
}

/// An entry of a node's slow log.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct SlowCommand {
    /// The node.
    pub node: u64,
    /// Its end, as Unix time.
    pub at_ms: u64,
    /// Its duration.
    pub micros: u64,
    /// Its name and arguments, abridged.
    pub arguments: Vec<Vec<u8>>,
    /// The client's address.
    pub client: String,
    /// The client's user, escaped.
    #[serde(default)]
    pub user: String,
}

/// The error replies of one kind.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct ErrorCount {
    /// The frontend that sent them.
    pub protocol: String,
    /// The first word of a Redis error, or a gRPC status code.
    pub kind: String,
    /// Their number since the nodes started.
    pub count: u64,
    /// The Unix time of the latest.
    pub last_ms: u64,
}

/// A line of the timeline.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct Event {
    /// Its Unix time.
    pub at_ms: u64,
    /// What has happened.
    pub text: String,
}

/// A command that has deleted or exchanged whole databases.
#[derive(Clone, Debug, Deserialize, Eq, Ord, PartialEq, PartialOrd, Serialize)]
pub struct Flush {
    /// The cluster's date just before it ran.
    pub at_ms: u64,
    /// The command, such as `SWAPDB 0 1`.
    pub command: String,
    /// The user who sent it, escaped.
    pub user: String,
    /// The client's address.
    pub client: String,
}

impl Diagnosis {
    /// Merges the reports of nodes. `shows_clients` says whether a flush names its sender.
    pub(crate) fn merge(mut reports: Vec<Self>, now_ms: u64, shows_clients: bool) -> Self {
        // All nodes see the same changes, and the one that has run longest has seen most of them.
        reports.sort_by_key(|it| Reverse(it.nodes.first().map(|node| node.uptime_ms)));
        // While that one was absent, the next one that was present is the witness.
        let witness =
            |at_ms| reports.iter().position(|it| it.was_present(at_ms, now_ms)).unwrap_or(0);
        let events = reports.iter().enumerate().flat_map(|(nth, report)| {
            report.events.iter().filter(move |it| witness(it.at_ms) == nth).cloned()
        });
        let events = events.collect();
        let mut all = Self { events, ..Self::default() };
        let (mut rates, mut flushes) = (BTreeMap::<_, u64>::new(), BTreeSet::new());
        for report in reports {
            all.nodes.extend(report.nodes);
            all.slow_commands.extend(report.slow_commands);
            all.used_keys.extend(report.used_keys);
            flushes.extend(report.flushes);
            all.executions.extend(report.executions);
            report.errors.into_iter().for_each(|it| all.add_errors(it));
            for hot in report.hot_keys {
                *rates.entry(hot.key).or_default() += hot.per_minute;
            }
        }
        all.hot_keys =
            Vec::from_iter(rates.into_iter().map(|(key, per_minute)| HotKey { key, per_minute }));
        all.events.extend(all.nodes.iter().map(|node| Event {
            at_ms: now_ms.saturating_sub(node.uptime_ms),
            text: format!("node {} started", node.id),
        }));
        // A client that flushes all the time must not hide the other events.
        for Flush { at_ms, command, user, client } in flushes.into_iter().rev().take(ROWS_MAX) {
            let text =
                if shows_clients { format!("{command} by {user} from {client}") } else { command };
            all.events.push(Event { at_ms, text });
        }
        all.executions.sort_by_key(|it| Reverse(it.micros));
        let mut entries = BTreeSet::new();
        let longest = all.executions.iter().filter(|it| entries.insert(it.entry));
        all.events.extend(longest.take(EXECUTIONS_MAX).map(Execution::event));
        all.nodes.sort_by_key(|it| it.id);
        all.hot_keys.sort_by_key(|it| Reverse(it.per_minute));
        all.slow_commands.sort_by_key(|it| Reverse(it.micros));
        all.errors.sort_by_key(|it| Reverse(it.last_ms));
        all.events.sort_by_key(|it| Reverse(it.at_ms));
        all.events.truncate(EVENTS_MAX);
        all
    }

    fn was_present(&self, at_ms: u64, now_ms: u64) -> bool {
        self.nodes.first().is_some_and(|it| now_ms.saturating_sub(it.uptime_ms) <= at_ms)
            && !self.absences.iter().any(|(from_ms, to_ms)| (*from_ms..=*to_ms).contains(&at_ms))
    }

    fn add_errors(&mut self, errors: ErrorCount) {
        let is_same =
            |it: &&mut ErrorCount| it.protocol == errors.protocol && it.kind == errors.kind;
        match self.errors.iter_mut().find(is_same) {
            Some(known) => {
                known.count += errors.count;
                known.last_ms = known.last_ms.max(errors.last_ms);
            }
            None => self.errors.push(errors),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn report(id: u64, uptime_ms: u64, key: &str) -> Diagnosis {
        let hot = |key: &str, per_minute| HotKey { key: key.into(), per_minute };
        let (protocol, kind) = ("redis".to_owned(), "OOM".to_owned());
        let (command, user, client) = ("FLUSHALL".into(), "ann".into(), "h:1".into());
        Diagnosis {
            nodes: vec![NodeLoad { id, uptime_ms, ..NodeLoad::default() }],
            hot_keys: vec![hot(key, 50), hot("shared", 30)],
            errors: vec![ErrorCount { protocol, kind, count: 2, last_ms: id }],
            events: vec![Event { at_ms: 950, text: format!("seen by {id}") }],
            flushes: vec![Flush { at_ms: 990, command, user, client }],
            ..Diagnosis::default()
        }
    }

    #[test]
    fn a_node_that_was_cut_off_is_no_witness_of_that_time() {
        let absent = Diagnosis { absences: vec![(940, 960)], ..report(1, 900, "a") };
        let seen = |reports| {
            let events = Diagnosis::merge(reports, 1_000, true).events.into_iter();
            Vec::from_iter(events.map(|it| it.text).filter(|it| it.starts_with("seen")))
        };
        assert_eq!(
            seen(vec![absent.clone(), report(2, 800, "a"), report(3, 700, "a")]),
            ["seen by 2"]
        );
        assert_eq!(seen(vec![absent, report(2, 10, "a")]), ["seen by 1"], "no other node ran");
    }

    #[test]
    fn counts_add_up_and_each_event_appears_once() {
        let reports = || vec![report(1, 100, "a"), report(2, 900, "b")];
        let all = Diagnosis::merge(reports(), 1_000, true);
        assert_eq!(all.hot_keys[0], HotKey { key: "shared".into(), per_minute: 60 });
        assert_eq!(Vec::from_iter(all.errors.iter().map(|it| (it.count, it.last_ms))), [(4, 2)]);
        let texts = Vec::from_iter(all.events.iter().map(|it| &it.text));
        let expected =
            ["FLUSHALL by ann from h:1", "seen by 2", "node 1 started", "node 2 started"];
        assert_eq!(texts, expected);
        assert_eq!(Diagnosis::merge(reports(), 1_000, false).events[0].text, "FLUSHALL");
    }
}
