//! Describes the cluster's problems, each with a command that remedies it.

use std::collections::BTreeSet;
use std::net::IpAddr;

use kv_node::api::shards::Health;
use kv_node::api::{ASTRAY_MS, NodeStatus, describe_error};
use monitor::Problem;
use stdx::NodeId;

/// The problems that this node can see, the most severe first.
pub(super) fn problems(
    status: &NodeStatus,
    health: &Health,
    live: &BTreeSet<NodeId>,
    full_disks: &BTreeSet<NodeId>,
    has_lost_data: &dyn Fn(NodeId) -> bool,
) -> Vec<Problem> {
    let mut problems = Vec::new();
    let mut add = |is_severe, text: String, command: &str| {
        problems.push(Problem { is_severe, text, command: command.to_owned() });
    };
    if let slots @ 1.. = health.slots_unavailable() {
        let text = format!(
            "{slots} slots are unavailable: their groups have no majority. Start the missing nodes. \
             Only if they are lost for good, see `kontiki recover --help`."
        );
        add(true, text, "kontiki status");
    } else if status.leader.is_none() {
        let text = "No leader is known. An election normally takes a second or two.";
        add(true, text.to_owned(), "kontiki status");
    }
    if let Some(trouble) = &status.trouble {
        let command = if status.disk.full { "df -h" } else { "kontiki status" };
        add(true, format!("On this node, {trouble}."), command);
    } else if let Some(text) = missing_zones(status, live) {
        add(true, text, "kontiki status");
    }
    for id in full_disks.iter().map(|it| it.get()) {
        let text = format!("The disk of node {id} is full. Free some space.");
        add(true, text, &format!("df -h  # on node {id}"));
    }
    let mut are_all_live = true;
    for member in &status.members {
        let id = member.node_id.get();
        if has_lost_data(member.node_id) && status.leader.is_none() {
            let text = format!(
                "Node {id} has lost its data. Replacing it needs a majority. If most nodes have \
                 lost theirs, keep this node's directory, and recover from it."
            );
            add(true, text, "kontiki recover --help");
        } else if has_lost_data(member.node_id) {
            let text = format!("Node {id} has lost its data, so its peers refuse it. Replace it.");
            add(false, text, &format!("kontiki member replace {id}"));
        } else if !live.contains(&member.node_id) {
            let mut text = format!("Node {id} does not answer. Start it, or check the network.");
            if status.leader.is_some() && health.groups_unavailable() == 0 {
                text += &format!(" If it is lost for good, run `kontiki member replace {id}`.");
            }
            let host = member.address.as_deref().map(listen::host_of);
            let is_pod = std::env::var_os("KUBERNETES_SERVICE_HOST").is_some();
            add(false, text, &start_command(host, is_pod));
        } else if let Some(ahead_ms) = member.clock_ahead_ms
            && ahead_ms.unsigned_abs() > ASTRAY_MS
        {
            let error = describe_error(ahead_ms);
            let text = format!("The clock of node {id} is {error}. Check its time daemon.");
            add(false, text, &format!("chronyc makestep  # on node {id}"));
        }
        are_all_live &= live.contains(&member.node_id);
    }
    if let (groups @ 1.., true) = (health.groups_under_replicated(), are_all_live) {
        let text = format!("Groups with fewer replicas than they should have: {groups}.");
        add(false, text, "kontiki shard balance --nodes");
    }
    problems
}

/// Only a leader reports this as its own trouble.
fn missing_zones(status: &NodeStatus, live: &BTreeSet<NodeId>) -> Option<String> {
    let voters = status.members.iter().filter(|it| it.voter && live.contains(&it.node_id));
    let zones: BTreeSet<_> = voters.filter_map(|it| it.zone.as_ref()).collect();
    let (commit, found) = (status.commit_zones, zones.len());
    (commit > 1 && found < usize::from(commit))
        .then(|| format!("Writes wait: a commit must span {commit} zones; reachable: {found}."))
}

/// The command that restarts the node on `host`, inferred from how this node is deployed.
fn start_command(host: Option<&str>, is_pod: bool) -> String {
    let host = host.unwrap_or("its machine");
    if is_pod {
        let pod = host.split_once('.').map_or(host, |(pod, _)| pod);
        format!("kubectl describe pod {pod}")
    } else if host == "localhost" || host.parse().is_ok_and(|ip: IpAddr| ip.is_loopback()) {
        "kontiki up  # again, after Ctrl-C; or the node's own `kontiki serve`".to_owned()
    } else {
        format!("systemctl start kontiki  # on {host}; or start its container")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_start_command_fits_the_deployment() {
        for (host, is_pod, start) in [
            ("kontiki-1.peers.db.svc", true, "kubectl describe pod kontiki-1"),
            ("127.0.0.1", false, "kontiki up"),
            ("::1", false, "kontiki up"),
            ("b.example", false, "systemctl start kontiki"),
        ] {
            let command = start_command(Some(host), is_pod);
            assert_eq!(command.split("  #").next(), Some(start));
        }
    }
}
