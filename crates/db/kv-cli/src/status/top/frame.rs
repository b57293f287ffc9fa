//! One report of `kontiki top`, from two successive rounds of answers.

use std::collections::BTreeMap;
use std::fmt;

use indicatif::HumanCount;
use kv::client::StatusResponse;
use kv_proto::admin::v1::{LedGroup, Traffic};

use crate::counted::counted;
use crate::status::survey::Answers;
use crate::status::table::{aligned, aligned_with_text, size};
use crate::status::{is_standby, role_name, summarise};

/// A value that is not known.
const UNKNOWN: &str = "-";

/// One report.
#[derive(Clone, Debug)]
pub(super) struct Frame {
    pub(super) summary: String,
    pub(super) problems: Vec<String>,
    pub(super) tables: String,
    pub(super) is_healthy: bool,
}

/// A node's answer, and its previous one unless it has restarted since.
#[derive(Clone, Copy)]
struct Sample<'a> {
    now: &'a StatusResponse,
    before: Option<&'a StatusResponse>,
}

/// Each group that has a leader, with that leader's sample.
type Groups<'a> = BTreeMap<u64, (Sample<'a>, &'a LedGroup)>;

impl Frame {
    pub(super) fn new(now: &Answers, before: &Answers) -> Self {
        let cluster = summarise(&now.statuses, &now.failures);
        let samples = now.statuses.iter().map(|(id, (_, now))| {
            let before = before.statuses.get(id).map(|(_, before)| before);
            let before = before.filter(|before| before.uptime_ms < now.uptime_ms);
            Sample { now, before }
        });
        let samples: Vec<_> = samples.collect();
        let mut claims: Vec<_> = samples
            .iter()
            .flat_map(|it| it.now.led_groups.iter().map(move |group| (*it, group)))
            .collect();
        // Two nodes may both claim leadership, but not in the same term. The higher term wins.
        claims.sort_by_key(|(_, group)| group.term);
        let groups: Groups<'_> = claims.into_iter().map(|it| (it.1.group, it)).collect();
        let found = cluster.find_problems();
        let mut problems = match cluster.is_large() {
            true => cluster.describe_briefly(&found),
            false => Vec::from_iter(found.iter().map(|it| cluster.describe(it))),
        };
        let down = cluster.unreachable.keys();
        let down = down.map(|id| node_without_answer(*id, samples[0].now));
        let up = now.statuses.values().zip(&samples).map(|((at, _), it)| it.row(at, &groups));
        let mut nodes: Vec<_> = up.chain(down).collect();
        nodes.sort_by_key(|row| (row[0].len(), row[0].clone()));
        let total = counted(nodes.len() as u64, "node");
        let mut summary =
            format!("cluster {}: {} of {total} up", cluster.cluster_id, samples.len());
        let rates = samples.iter().filter_map(|it| it.operations());
        if let Some(operations) = rates.reduce(u64::saturating_add) {
            summary += &format!(", {} ops/s", HumanCount(operations));
        }
        // Leaders count the keys, so a group without one would be missing from the sum.
        if let Some(group) = cluster.health.groups().find(|it| !groups.contains_key(it)) {
            problems.push(format!("no leader answers for group {group}"));
        } else if !groups.is_empty() && found.iter().all(|it| it.unavailable_slots() == 0) {
            let keys = groups.values().map(|(_, group)| group.keys).sum();
            summary += &format!(", {}", counted(keys, "key"));
        }
        Self {
            summary,
            problems,
            tables: format!("{}\n{}", node_table(nodes), group_table(&groups)),
            is_healthy: cluster.is_healthy(),
        }
    }

    pub(super) fn of_error(error: &anyhow::Error) -> Self {
        Self {
            summary: "the cluster's state is unknown".to_owned(),
            problems: vec![format!("{error:#}")],
            tables: String::new(),
            is_healthy: false,
        }
    }
}

impl fmt::Display for Frame {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{}", self.summary)?;
        for problem in &self.problems {
            writeln!(f, "problem: {problem}")?;
        }
        write!(f, "\n{}", self.tables)
    }
}

impl Sample<'_> {
    /// The growth of a counter per second, by the node's own clock.
    fn rate(self, counter: impl Fn(&StatusResponse) -> Option<u64>) -> Option<u64> {
        let before = self.before?;
        let growth = counter(self.now)?.checked_sub(counter(before)?)?;
        Some(growth.saturating_mul(1_000) / (self.now.uptime_ms - before.uptime_ms))
    }

    fn operations(self) -> Option<u64> {
        self.rate(|status| Some(status.traffic.as_ref()?.operations))
    }

    /// The upper bound of the histogram's bucket that has the 99th percentile.
    fn p99(self, histogram: fn(&Traffic) -> &[u64]) -> Option<String> {
        let now = histogram(self.now.traffic.as_ref()?);
        let before = histogram(self.before?.traffic.as_ref()?);
        let growth = now.iter().zip(before).map(|(now, before)| now.saturating_sub(*before));
        let (total, mut below) = (growth.clone().sum::<u64>(), 0);
        let bucket = growth.take(u32::BITS as usize).position(|count| {
            below += count;
            total > 0 && below * 100 >= total * 99
        });
        Some(match 1_u64 << bucket? {
            micros @ ..1_000 => format!("{micros}us"),
            micros => format!("{}ms", (micros + 500) / 1_000),
        })
    }

    fn row(self, address: &str, groups: &Groups<'_>) -> [String; 10] {
        let (status, id) = (self.now, self.now.node_id);
        let lags = groups.values().flat_map(|(_, group)| &group.lags);
        let lag = lags.filter(|it| it.node_id == id).map(|it| it.entries);
        let led = groups.values().filter(|(it, _)| it.now.node_id == id);
        let clients = status.doors.iter().filter(|it| it.name != "http");
        let latency = |histogram| self.p99(histogram).unwrap_or_else(|| UNKNOWN.to_owned());
        [
            id.to_string(),
            if is_standby(status) { "standby" } else { role_name(status.role()) }.to_owned(),
            number(self.operations()),
            latency(|it| &it.read_latency),
            latency(|it| &it.write_latency),
            number(Some(clients.map(|it| it.active).sum())),
            number(Some(led.count() as u64)),
            number(Some(lag.sum())),
            size(status.data.unwrap_or_default().memory_bytes),
            address.to_owned(),
        ]
    }
}

fn node_without_answer(id: u64, other: &StatusResponse) -> [String; 10] {
    let mut row = [UNKNOWN; 10].map(str::to_owned);
    (row[0], row[1]) = (id.to_string(), "down".to_owned());
    if let Some(member) = other.members.iter().find(|it| it.node_id == id) {
        row[9].clone_from(&member.address);
    }
    row
}

fn node_table(mut rows: Vec<[String; 10]>) -> String {
    // The address is last, so that every figure fits into 80 columns.
    #[rustfmt::skip]
    let head = ["node", "role", "ops/s", "read-p99", "write-p99", "clients", "leads", "lag", "memory", "address"];
    rows.insert(0, head.map(str::to_owned));
    aligned_with_text(&rows, [1, 9])
}

fn group_table(groups: &Groups<'_>) -> String {
    let head = ["group", "leader", "lease", "term", "keys", "entries/s", "lag"];
    let mut rows = vec![head.map(str::to_owned)];
    for (id, (sample, group)) in groups {
        let applied = |status: &StatusResponse| {
            let mut led = status.led_groups.iter();
            Some(led.find(|it| it.group == *id)?.applied)
        };
        rows.push([
            id.to_string(),
            sample.now.node_id.to_string(),
            if group.has_lease { "held" } else { "none" }.to_owned(),
            group.term.to_string(),
            number(Some(group.keys)),
            number(sample.rate(applied)),
            number(group.lags.iter().map(|it| it.entries).max()),
        ]);
    }
    aligned(&rows)
}

/// Without separators, so that `awk` and `sort` can read a column.
fn number(value: Option<u64>) -> String {
    value.map_or_else(|| UNKNOWN.to_owned(), |value| value.to_string())
}

#[cfg(test)]
mod tests {
    use kv_proto::admin::v1::{DegradedGroup, FollowerLag, Role};

    use super::*;
    use crate::status::tests::status;

    /// Node 1 leads group 1, which node 2 led in an earlier term. Node 3 is down.
    fn answers(uptime_ms: u64, requests: u64) -> Answers {
        let nodes = [status(1, Role::Leader, 4), status(2, Role::Follower, 3)];
        let mut statuses = BTreeMap::from(nodes);
        for (_, status) in statuses.values_mut() {
            status.uptime_ms = uptime_ms;
            status.led_groups = vec![LedGroup {
                group: 1,
                term: status.term,
                applied: requests / 10,
                keys: 7,
                has_lease: true,
                lags: vec![FollowerLag { node_id: 2, entries: 5 }],
            }];
        }
        let mut write_latency = vec![0; 24];
        (write_latency[3], write_latency[11], write_latency[20]) = (requests, requests / 50, 1);
        statuses.get_mut(&1).unwrap().1.traffic =
            Some(Traffic { operations: requests, read_latency: vec![9; 24], write_latency });
        Answers { statuses, failures: BTreeMap::new() }
    }

    #[test]
    fn rates_and_percentiles_cover_the_interval() {
        let frame = Frame::new(&answers(7_000, 5_000), &answers(5_000, 1_000));
        let expected = "\
cluster 00000000000000aa: 2 of 3 nodes up, 2,000 ops/s, 7 keys
problem: node 3 does not answer: its address is not known

node  role      ops/s  read-p99  write-p99  clients  leads  lag  memory  address
   1  leader     2000         -        2ms        0      1    0     0 B  h:1
   2  follower      -         -          -        0      0    5     0 B  h:2
   3  down          -         -          -        -      -    -       -  h:3

group  leader  lease  term  keys  entries/s  lag
    1  1       held      4     7        200    5
";
        assert_eq!(frame.to_string(), expected);
        assert!(!frame.is_healthy);
    }

    #[test]
    fn keys_are_not_summed_while_a_group_has_no_leader() {
        let mut now = answers(7_000, 5_000);
        now.statuses.get_mut(&1).unwrap().1.degraded_groups = vec![DegradedGroup {
            group: 3,
            replicas_wanted: 3,
            replicas_live: 2,
            available: true,
            ..DegradedGroup::default()
        }];
        let frame = Frame::new(&now, &answers(5_000, 1_000));
        assert!(frame.summary.ends_with("ops/s"), "{frame}");
        assert_eq!(frame.problems.last().unwrap(), "no leader answers for group 3");
    }

    #[test]
    fn a_restart_or_a_reset_gives_no_rate() {
        for now in [answers(10, 5_000), answers(5_000, 5_000), answers(9_000, 0)] {
            let frame = Frame::new(&now, &answers(5_000, 1_000));
            assert!(!frame.summary.contains("ops/s"), "{frame}");
        }
    }
}
