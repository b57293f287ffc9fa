//! The text of `kontiki status`.

use kv_node::api::health::Problem;
use stdx::ByteSize;

use super::{Clients, Cluster, GROUPS_SHOWN_MAX, Node};
use crate::shard;

impl Cluster {
    pub(super) fn table(&self) -> String {
        let mut rows = vec![
            [
                "node",
                "address",
                "role",
                "term",
                "last",
                "committed",
                "applied",
                "lag",
                "keys",
                "memory",
                "log",
                "engine",
                "up",
            ]
            .map(str::to_owned),
        ];
        for node in &self.nodes {
            let role = if self.not_members.contains(&node.id) {
                "not a member".to_owned()
            } else {
                let role = if node.standby { "standby" } else { node.role };
                format!("{role}{}", if node.has_lease { "*" } else { "" })
            };
            rows.push([
                node.id.to_string(),
                node.address.clone(),
                role,
                node.term.to_string(),
                node.last_index.to_string(),
                node.committed.to_string(),
                node.applied.to_string(),
                node.lag.to_string(),
                node.keys.to_string(),
                size(node.memory_bytes),
                size(node.disk.wal_bytes),
                size(node.disk.engine_bytes),
                format!("{} s", node.uptime_ms / 1000),
            ]);
        }
        let mut text = format!("{}\n", self.heading());
        text.push_str(&aligned(&rows));
        if self.nodes.iter().any(|node| node.has_lease) {
            text.push_str("\n* holds a lease: serves linearizable reads locally\n");
        }
        text.push_str(&self.features());
        text.push_str(&self.groups());
        text.push_str(&self.clients());
        text.push_str(&self.lines());
        text.push_str(&self.zones());
        text + &self.problems()
    }

    pub(super) fn heading(&self) -> String {
        let leader = match self.leader {
            0 => "no leader".to_owned(),
            leader => format!("node {leader} leads"),
        };
        format!("cluster {}, term {}, {leader}, lease {}\n", self.cluster_id, self.term, self.lease)
    }

    /// Everything that needs an operator's attention. The first line already says if no node leads.
    pub(super) fn problems(&self) -> String {
        let problems = self.find_problems().into_iter().filter(|it| *it != Problem::NoLeader);
        let lines = Vec::from_iter(problems.map(|it| format!("\n{}\n", self.describe(&it))));
        lines.concat()
    }

    /// The feature level, and the nodes that an upgrade waits for.
    fn features(&self) -> String {
        let name =
            |ids: &[u64]| Vec::from_iter(ids.iter().map(|id| format!("node {id}"))).join(", ");
        format!("\nfeatures  {}\n", self.feature_progress(name))
    }

    pub(super) fn feature_progress(&self, name: impl Fn(&[u64]) -> String) -> String {
        let level = self.feature_level;
        let supported = self.nodes.iter().map(|node| node.feature_level_supported);
        let Some(newest) = supported.max().filter(|newest| *newest > level) else {
            return format!("level {level}");
        };
        let older = self.nodes.iter().filter(|node| node.feature_level_supported < newest);
        let waited_for = older.map(|node| node.id).chain(self.unreachable.keys().copied());
        let progress = match Vec::from_iter(waited_for).as_slice() {
            [] => "is being enabled".to_owned(),
            nodes => format!("waits for the upgrade of {}", name(nodes)),
        };
        format!("level {level}; level {newest} {progress}")
    }

    /// Each group's leader and share of the data; empty if there is only one group.
    fn groups(&self) -> String {
        if self.groups.len() < 2 && self.sizing.is_none() {
            return String::new();
        }
        let name = |leader: Option<u64>| {
            leader.map_or_else(|| "no node".to_owned(), |it| format!("node {it}"))
        };
        let controller = self.controller.iter();
        let controller = controller.map(|it| format!("0: controller, led by {}", name(it.leader)));
        let mut groups: Vec<_> = controller.collect();
        if self.groups.len() <= GROUPS_SHOWN_MAX {
            groups.extend(
                self.groups
                    .iter()
                    .map(|it| format!("{}: {} slots, led by {}", it.id, it.count, name(it.leader))),
            );
        } else {
            let mut leaders: Vec<_> = self.groups.iter().map(|it| it.leader).collect();
            leaders.sort_unstable();
            let led = leaders.chunk_by(|one, next| one == next);
            groups.extend(led.map(|it| format!("{} led by {}", it.len(), name(it[0]))));
            groups.push("`kontiki shard query` shows each".to_owned());
        }
        groups.extend(self.spread.clone());
        let groups = groups.join("; ");
        let mut text = format!("\ngroups  {groups}\n");
        for line in self.leaving.iter().filter_map(shard::Leaving::line) {
            text += &format!("moving  {line}\n");
        }
        for line in &self.about_nodes {
            text += &format!("nodes   {line}\n");
        }
        text
    }

    /// Each node's client counts, except those of the line protocol.
    fn clients(&self) -> String {
        let of_node = |node: &Node| {
            let listeners = node
                .clients
                .iter()
                .filter(|(name, clients)| clients.active + clients.dropped > 0 && *name != "line");
            let listeners: Vec<String> = listeners
                .map(|(name, Clients { active, dropped })| {
                    format!("{active} {name} ({dropped} closed)")
                })
                .collect();
            (!listeners.is_empty()).then(|| format!("node {}: {}", node.id, listeners.join(", ")))
        };
        match self.nodes.iter().filter_map(of_node).collect::<Vec<_>>().as_slice() {
            [] => String::new(),
            nodes => format!("\nclients  {}\n", nodes.join("; ")),
        }
    }

    /// The line protocol's clients; empty if that frontend is disabled.
    fn lines(&self) -> String {
        let listeners = self.nodes.iter().filter_map(|node| {
            let line = node.line.as_ref()?;
            let (id, active, dropped) = (node.id, line.active, line.dropped);
            let unread = match line.answers_dropped {
                0 => String::new(),
                answers => format!(", {answers} answers unread"),
            };
            Some(format!("node {id}: {active} active, {dropped} dropped{unread}"))
        });
        match listeners.collect::<Vec<_>>().as_slice() {
            [] => String::new(),
            listeners => format!("\nline clients  {}\n", listeners.join("; ")),
        }
    }

    /// The nodes' zones and the zone settings; empty for a cluster without zones.
    fn zones(&self) -> String {
        if self.zones.is_empty() {
            return String::new();
        }
        let zones = self.zones.iter().map(|(zone, nodes)| {
            let nodes: Vec<_> = nodes.iter().map(u64::to_string).collect();
            format!("{zone}: {}", nodes.join(", "))
        });
        format!("\nzones  {}{}\n", zones.collect::<Vec<_>>().join("; "), self.zone_rules())
    }

    /// The zone settings, each after a semicolon.
    pub(super) fn zone_rules(&self) -> String {
        let mut text = String::new();
        if !self.preferred_zones.is_empty() {
            text.push_str(&format!("; leaders in {}", self.preferred_zones.join(", then ")));
        }
        if self.commit_zones > 1 {
            text.push_str(&format!("; a commit spans {}", self.commit_zones));
        }
        text
    }
}

/// Aligns a table: text columns to the left, numbers to the right.
pub(super) fn aligned<const N: usize>(rows: &[[String; N]]) -> String {
    aligned_with_text(rows, [1, 2])
}

/// Aligns two columns of text to the left, and all others to the right.
pub(super) fn aligned_with_text<const N: usize>(rows: &[[String; N]], left: [usize; 2]) -> String {
    let width = |at: usize| rows.iter().map(|row| row[at].len()).max().unwrap_or(0);
    let (mut text, widths) = (String::new(), std::array::from_fn::<_, N, _>(width));
    for row in rows {
        let cells = row.iter().enumerate().map(|(at, cell)| {
            let width = widths[at];
            if left.contains(&at) { format!("{cell:<width$}") } else { format!("{cell:>width$}") }
        });
        text.push_str(cells.collect::<Vec<_>>().join("  ").trim_end());
        text.push('\n');
    }
    text
}

/// A size in the largest unit that leaves at least one digit before the point.
pub(super) fn size(bytes: u64) -> String {
    const UNITS: [(&str, u64); 3] = [
        ("GiB", ByteSize::mib(1024).get()),
        ("MiB", ByteSize::mib(1).get()),
        ("KiB", ByteSize::kib(1).get()),
    ];
    for (name, unit) in UNITS {
        if bytes >= unit {
            let tenths = bytes.saturating_mul(10) / unit;
            return format!("{}.{} {name}", tenths / 10, tenths % 10);
        }
    }
    format!("{bytes} B")
}
