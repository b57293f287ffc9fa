//! The one verdict on a cluster's health.
//!
//! `kontiki status`, `top`, the console, `/readyz` and the alerts differ in the [`Facts`] that they
//! can learn and in their wording. What counts as a problem is decided only by [`problems`].

use std::collections::{BTreeMap, BTreeSet};

use kv_core::timekeeper::ASTRAY_MS;

/// What an observer knows of a cluster.
#[derive(Clone, Debug, Default)]
pub struct Facts {
    /// Whether group 1 has a leader.
    pub has_leader: bool,
    /// The members, and other nodes that answer, in the order of their ids. It is no problem that a
    /// member has no vote, as most of a large cluster do.
    pub nodes: Vec<NodeFacts>,
    /// The groups that have fewer live replicas than they should.
    pub degraded: Vec<GroupFacts>,
    /// The number of zones that a commit must span.
    pub commit_zones: usize,
    /// An import has postponed all expiry times.
    pub is_expiry_held: bool,
}

impl Facts {
    /// A cluster with more members is shown as a summary, so that it fits one screen.
    pub const DETAILED_NODES_MAX: usize = 16;

    /// Lists the first ids, and counts the others.
    #[must_use]
    pub fn abridge(ids: &[u64]) -> String {
        const LISTED_MAX: usize = 8;
        let listed = Vec::from_iter(ids.iter().take(LISTED_MAX).map(u64::to_string)).join(", ");
        match ids.len().saturating_sub(LISTED_MAX) {
            0 => listed,
            more => format!("{listed} and {more} more"),
        }
    }
}

/// What an observer knows of one node.
#[derive(Clone, Debug, Default)]
pub struct NodeFacts {
    /// Its id.
    pub id: u64,
    /// Its relation to the cluster.
    pub presence: Presence,
    /// It has returned without the data that it had.
    pub has_lost_data: bool,
    /// It says that its disk is full, and `trouble` does not.
    pub is_disk_full: bool,
    /// Its zone, if it has one and votes.
    pub voting_zone: Option<String>,
    /// How far its clock is ahead of the cluster's.
    pub clock_ahead_ms: Option<i64>,
    /// What it reports of its disk, links, replicas or archive.
    pub trouble: Option<String>,
}

/// A node's relation to the cluster.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub enum Presence {
    /// A member that answers.
    #[default]
    Live,
    /// A member that answers the observer, but does not hear the leader.
    Partitioned,
    /// It answers, but was removed or has not joined yet.
    NotMember,
    /// A member that does not answer.
    Silent,
}

/// A group that has fewer live replicas than it should.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct GroupFacts {
    /// Its id.
    pub id: u64,
    /// The number of its slots.
    pub slots: u64,
    /// Its state.
    pub replication: Replication,
}

/// The replicas of a group.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub struct Replication {
    /// False if it has no leader and too few live replicas to elect one.
    pub is_available: bool,
    /// The voters that are live.
    pub live: u64,
    /// The voters that it should have.
    pub wanted: u64,
}

/// Something that needs an operator's attention. Numbers without a name are ids of nodes.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Problem {
    /// Group 1 has no leader.
    NoLeader,
    /// A node's own report.
    Trouble(u64, String),
    /// Too few zones answer for a commit.
    ZonesMissing {
        /// The zones that a commit must span.
        needed: usize,
        /// The zones that have a live voter.
        live: usize,
    },
    /// A node's disk is full.
    DiskFull(u64),
    /// A node's clock is ahead by this many milliseconds.
    ClockWrong(u64, i64),
    /// Groups in the same state.
    Degraded {
        /// The state.
        replication: Replication,
        /// Their ids.
        groups: Vec<u64>,
        /// The sum of their slots.
        slots: u64,
    },
    /// See [`NodeFacts::has_lost_data`].
    LostData(u64),
    /// See [`Facts::is_expiry_held`].
    ExpiryHeld,
    /// See [`Presence::Partitioned`].
    Partitioned(u64),
    /// See [`Presence::NotMember`].
    NotMember(u64),
    /// See [`Presence::Silent`].
    Silent(u64),
}

/// How urgent a problem is.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub enum Severity {
    /// Some requests cannot be served.
    Outage,
    /// A member is lost, so the next failure may be an outage.
    Failure,
    /// Anything else.
    Warning,
}

impl Problem {
    /// Its severity. `kontiki status` has always exited with 0 for the warnings.
    #[must_use]
    pub const fn severity(&self) -> Severity {
        match self {
            Self::NoLeader => Severity::Outage,
            Self::Degraded { replication, .. } if !replication.is_available => Severity::Outage,
            Self::LostData(_) | Self::Silent(_) => Severity::Failure,
            _ => Severity::Warning,
        }
    }

    /// Its name in the metric `kontiki_problems`.
    #[must_use]
    pub const fn kind(&self) -> &'static str {
        match self {
            Self::NoLeader => "no_leader",
            Self::Trouble(..) => "trouble",
            Self::ZonesMissing { .. } => "zones_missing",
            Self::DiskFull(_) => "disk_full",
            Self::ClockWrong(..) => "clock_wrong",
            Self::Degraded { replication, .. } if replication.is_available => "under_replicated",
            Self::Degraded { .. } => "unavailable",
            Self::LostData(_) => "lost_data",
            Self::ExpiryHeld => "expiry_held",
            Self::Partitioned(_) => "partitioned",
            Self::NotMember(_) => "not_member",
            Self::Silent(_) => "silent",
        }
    }

    /// The node that it concerns, and what is said of several such nodes.
    #[must_use]
    pub const fn subject(&self) -> Option<(u64, &'static str)> {
        Some(match *self {
            Self::Trouble(id, _) => (id, "report a problem"),
            Self::DiskFull(id) => (id, "have a full disk"),
            Self::ClockWrong(id, _) => (id, "have a wrong clock"),
            Self::LostData(id) => (id, "have lost their data"),
            Self::Partitioned(id) => (id, "are partitioned from the leader"),
            Self::NotMember(id) => (id, "are not members of the cluster"),
            Self::Silent(id) => (id, "do not answer"),
            _ => return None,
        })
    }

    /// Condenses the result of [`problems`] for a large cluster, the most severe first. A problem
    /// of several nodes appears once, after a sentence that names them.
    #[must_use]
    pub fn condense<'a>(problems: &[&'a Self]) -> Vec<(Option<String>, &'a Self)> {
        let runs = problems.chunk_by(|a, b| a.subject().is_some() && a.kind() == b.kind());
        let mut condensed = Vec::from_iter(runs.map(|run| {
            let nodes = Vec::from_iter(run.iter().filter_map(|it| Some(it.subject()?.0)));
            let subject = run[0].subject().filter(|_| run.len() > 1);
            let names = Facts::abridge(&nodes);
            (subject.map(|(_, what)| format!("{} nodes {what}: {names}", run.len())), run[0])
        }));
        condensed.sort_by_key(|it| it.1.severity());
        condensed
    }

    /// The slots that it makes unavailable.
    #[must_use]
    pub const fn unavailable_slots(&self) -> u64 {
        match self {
            Self::Degraded { replication, slots, .. } if !replication.is_available => *slots,
            _ => 0,
        }
    }
}

/// All problems, in the order of the variants.
#[must_use]
pub fn problems(facts: &Facts) -> Vec<Problem> {
    let (nodes, mut found) = (facts.nodes.iter(), Vec::new());
    found.extend((!facts.has_leader).then_some(Problem::NoLeader));
    found.extend(nodes.clone().filter_map(|it| Some(Problem::Trouble(it.id, it.trouble.clone()?))));
    // A leader reports the missing zones as its own trouble.
    found.extend(missing_zones(facts).filter(|_| nodes.clone().all(|it| it.trouble.is_none())));
    found.extend(nodes.clone().filter(|it| it.is_disk_full).map(|it| Problem::DiskFull(it.id)));
    found.extend(nodes.clone().filter_map(|node| {
        let ahead_ms = node.clock_ahead_ms.filter(|it| it.unsigned_abs() > ASTRAY_MS)?;
        (node.presence != Presence::Silent).then_some(Problem::ClockWrong(node.id, ahead_ms))
    }));
    let mut states = BTreeMap::<_, (Vec<_>, u64)>::new();
    for group in &facts.degraded {
        let (groups, slots) = states.entry(group.replication).or_default();
        groups.push(group.id);
        *slots += group.slots;
    }
    for (replication, (groups, slots)) in states {
        found.push(Problem::Degraded { replication, groups, slots });
    }
    found.extend(nodes.clone().filter(|it| it.has_lost_data).map(|it| Problem::LostData(it.id)));
    found.extend(facts.is_expiry_held.then_some(Problem::ExpiryHeld));
    let with = |presence| nodes.clone().filter(move |it| it.presence == presence).map(|it| it.id);
    found.extend(with(Presence::Partitioned).map(Problem::Partitioned));
    found.extend(with(Presence::NotMember).map(Problem::NotMember));
    found.extend(with(Presence::Silent).map(Problem::Silent));
    found
}

fn missing_zones(facts: &Facts) -> Option<Problem> {
    let live = facts.nodes.iter().filter(|it| it.presence == Presence::Live);
    let zones: BTreeSet<_> = live.filter_map(|it| it.voting_zone.as_ref()).collect();
    let (needed, live) = (facts.commit_zones, zones.len());
    (needed > 1 && live < needed).then_some(Problem::ZonesMissing { needed, live })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn healthy() -> Facts {
        let node = |id: u64| NodeFacts {
            id,
            voting_zone: Some(format!("zone-{}", id.min(2))),
            clock_ahead_ms: Some(3),
            ..NodeFacts::default()
        };
        let nodes = (1..=3).map(node).collect();
        Facts { has_leader: true, nodes, commit_zones: 2, ..Facts::default() }
    }

    #[test]
    fn each_fact_gives_its_problem_with_its_severity() {
        use Severity::{Failure, Outage, Warning};
        type Case = (fn(&mut Facts), &'static [(&'static str, Severity)]);
        let cases: [Case; 10] = [
            (|_| {}, &[]),
            (|it| it.has_leader = false, &[("no_leader", Outage)]),
            (|it| it.is_expiry_held = true, &[("expiry_held", Warning)]),
            (|it| it.nodes[1].has_lost_data = true, &[("lost_data", Failure)]),
            (|it| it.nodes[1].is_disk_full = true, &[("disk_full", Warning)]),
            (|it| it.nodes[1].clock_ahead_ms = Some(-5_000), &[("clock_wrong", Warning)]),
            (|it| it.nodes[1].trouble = Some("no archive".to_owned()), &[("trouble", Warning)]),
            (|it| it.nodes[1].presence = Presence::Partitioned, &[("partitioned", Warning)]),
            (|it| it.nodes[1].presence = Presence::NotMember, &[("not_member", Warning)]),
            (
                |it| it.nodes[0].presence = Presence::Silent,
                &[("zones_missing", Warning), ("silent", Failure)],
            ),
        ];
        for (change, expected) in cases {
            let mut facts = healthy();
            change(&mut facts);
            let found =
                Vec::from_iter(problems(&facts).iter().map(|it| (it.kind(), it.severity())));
            assert_eq!(found, expected);
        }
    }

    #[test]
    fn a_problem_of_many_nodes_is_condensed_and_the_most_severe_comes_first() {
        let mut facts = healthy();
        let silent = |id| NodeFacts { id, presence: Presence::Silent, ..NodeFacts::default() };
        facts.nodes.extend((4..=14).map(silent));
        facts.nodes[0].is_disk_full = true;
        let found = problems(&facts);
        let heading = "11 nodes do not answer: 4, 5, 6, 7, 8, 9, 10, 11 and 3 more".to_owned();
        let expected = [(Some(heading), &Problem::Silent(4)), (None, &Problem::DiskFull(1))];
        assert_eq!(Problem::condense(&Vec::from_iter(&found)), expected);
    }

    #[test]
    fn groups_in_one_state_are_one_problem_and_the_unavailable_come_first() {
        let group = |id, live| GroupFacts {
            id,
            slots: 100,
            replication: Replication { is_available: live > 1, live, wanted: 3 },
        };
        let degraded = vec![group(1, 2), group(2, 1), group(3, 1)];
        let found = problems(&Facts { degraded, ..healthy() });
        let found = found.iter().map(|it| (it.kind(), it.severity(), it.unavailable_slots()));
        let expected =
            [("unavailable", Severity::Outage, 200), ("under_replicated", Severity::Warning, 0)];
        assert_eq!(Vec::from_iter(found), expected);
    }
}
