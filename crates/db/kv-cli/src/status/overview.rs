//! The text of `kontiki status` for a large cluster: one screen, with the problems first.

use std::collections::BTreeMap;

use kv_node::api::health::{Facts, Problem};

use super::table::{aligned_with_text, size};
use super::{Cluster, Node};
use crate::counted::counted;
use crate::shard::Leaving;

/// Beyond this many, zones and the notes on single nodes are counted instead of listed.
const ZONES_SHOWN_MAX: usize = 6;
const NOTES_SHOWN_MAX: usize = 2;

impl Cluster {
    pub(super) fn overview(&self) -> String {
        let problems = self.find_problems();
        let mut text = self.heading();
        match self.describe_briefly(&problems).as_slice() {
            [] => text += "no problems\n",
            lines => lines.iter().for_each(|line| text += &format!("{line}\n")),
        }
        text += "\n";
        let features = self.feature_progress(|ids| format!("nodes {}", Facts::abridge(ids)));
        let lines = [
            ("nodes", Some(self.node_counts())),
            ("groups", self.group_counts(&problems)),
            ("moving", Leaving::total_line(&self.leaving)),
            ("changes", self.changes()),
            ("zones", self.zone_counts()),
            ("features", Some(features)),
        ];
        for (name, line) in lines {
            text.extend(line.map(|line| format!("{name:<9} {line}\n")));
        }
        let hint = "`kontiki status --all` lists each node, and `kontiki shard query` each group";
        format!("{text}\n{}{hint}\n", self.distribution())
    }

    fn node_counts(&self) -> String {
        let up = self.nodes.len() - self.not_members.len();
        let (all, voters) = (up + self.unreachable.len(), Facts::abridge(&self.voters));
        let standbys = self.nodes.iter().filter(|it| it.standby).count();
        let learners = self.nodes.iter().filter(|it| it.role == "learner").count() - standbys;
        let mut text = format!("{up} of {all} up; voters: {voters}");
        for (count, role) in [(standbys, "standby"), (learners, "learner")] {
            text.extend((count > 0).then(|| format!("; {} up", counted(count as u64, role))));
        }
        text
    }

    /// `None` if no node could report the groups.
    fn group_counts(&self, problems: &[Problem]) -> Option<String> {
        let with_slots = self.groups.iter().filter(|it| it.count > 0).count();
        let mut parts = vec![format!("{with_slots} with slots")];
        for (is_available, state) in [(false, "unavailable"), (true, "under-replicated")] {
            let count = problems.iter().map(|problem| match problem {
                Problem::Degraded { replication, groups, .. } => {
                    groups.len() * usize::from(replication.is_available == is_available)
                }
                _ => 0,
            });
            let count: usize = count.sum();
            parts.extend((count > 0).then(|| format!("{count} {state}")));
        }
        let moving = self.groups.iter().filter(|it| !it.before.is_empty()).count();
        parts.extend((moving > 0).then(|| format!("{moving} moving to other nodes")));
        parts.extend(self.spread.clone());
        (with_slots > 0).then(|| parts.join("; "))
    }

    fn changes(&self) -> Option<String> {
        let more = self.about_nodes.len().saturating_sub(NOTES_SHOWN_MAX);
        let shown = self.about_nodes.iter().take(NOTES_SHOWN_MAX).cloned();
        let parts = Vec::from_iter(shown.chain((more > 0).then(|| format!("and {more} more"))));
        (!parts.is_empty()).then(|| parts.join("; "))
    }

    /// The zones with the most failures come first.
    fn zone_counts(&self) -> Option<String> {
        let down =
            |nodes: &[u64]| nodes.iter().filter(|it| self.unreachable.contains_key(it)).count();
        let mut zones =
            Vec::from_iter(self.zones.iter().map(|(zone, it)| (zone, it.len(), down(it))));
        zones.sort_by_key(|(.., down)| core::cmp::Reverse(*down));
        let more = zones.len().saturating_sub(ZONES_SHOWN_MAX);
        let shown = zones.iter().take(ZONES_SHOWN_MAX);
        let shown = shown.map(|(zone, all, down)| format!("{zone}: {} of {all} up", all - down));
        let parts = Vec::from_iter(shown.chain((more > 0).then(|| format!("{more} more"))));
        (!parts.is_empty()).then(|| parts.join("; ") + &self.zone_rules())
    }

    /// How the figures are spread over the nodes that answer. The extremes name their nodes.
    fn distribution(&self) -> String {
        let (mut replicas, mut led) = (BTreeMap::<_, u64>::new(), BTreeMap::<_, u64>::new());
        for group in self.groups.iter().filter(|it| it.count > 0) {
            group.nodes.iter().for_each(|node| *replicas.entry(*node).or_default() += 1);
            group.leader.iter().for_each(|node| *led.entry(*node).or_default() += 1);
        }
        let of =
            |counts: &BTreeMap<u64, u64>, node: &Node| counts.get(&node.id).copied().unwrap_or(0);
        let (number, seconds) = (|it: u64| it.to_string(), |ms: u64| format!("{} s", ms / 1_000));
        let head = ["per node", "lowest", "on", "median", "highest", "on"].map(str::to_owned);
        let mut rows = vec![head];
        if !replicas.is_empty() {
            rows.push(self.spread_of("replicas", |it| of(&replicas, it), number));
            rows.push(self.spread_of("groups led", |it| of(&led, it), number));
        }
        rows.extend([
            self.spread_of("lag", |it| it.lag, number),
            self.spread_of("keys", |it| it.keys, number),
            self.spread_of("memory", |it| it.memory_bytes, size),
            self.spread_of("disk", |it| it.disk.wal_bytes + it.disk.engine_bytes, size),
            self.spread_of("clients", |it| it.clients.values().map(|it| it.active).sum(), number),
            self.spread_of("up", |it| it.uptime_ms, seconds),
        ]);
        aligned_with_text(&rows, [0, 0])
    }

    fn spread_of(
        &self,
        name: &str,
        figure: impl Fn(&Node) -> u64,
        format: impl Fn(u64) -> String,
    ) -> [String; 6] {
        let mut figures = Vec::from_iter(self.nodes.iter().map(|it| (figure(it), it.id)));
        figures.sort_unstable();
        let [lowest, median, highest] = [0, figures.len() / 2, figures.len().saturating_sub(1)]
            .map(|nth| figures.get(nth).copied().unwrap_or_default());
        // A node is named only if it stands out.
        let on =
            |(figure, id)| if figure == median.0 { "-".to_owned() } else { format!("node {id}") };
        let [least, middle, most] = [lowest, median, highest].map(|it| format(it.0));
        [name.to_owned(), least, on(lowest), middle, most, on(highest)]
    }
}
