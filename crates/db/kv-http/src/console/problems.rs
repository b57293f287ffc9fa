//! Describes the cluster's problems, each with a command that remedies it.

use std::net::IpAddr;

use kv_node::api::health::{Facts, Problem};
use kv_node::api::{NodeStatus, describe_error};

const STATUS: &str = "kontiki status";

/// The problems that this node sees, those that affect clients first.
pub(super) fn describe_all(problems: &[Problem], status: &NodeStatus) -> Vec<monitor::Problem> {
    let has_silent = problems.iter().any(|it| matches!(it, Problem::Silent(_)));
    let slots: u64 = problems.iter().map(Problem::unavailable_slots).sum();
    let first_outage = problems.iter().find(|it| it.unavailable_slots() > 0);
    // One cause gets one box.
    let is_shown = |problem: &&Problem| match problem {
        Problem::NoLeader => slots == 0,
        Problem::Degraded { replication, .. } if replication.is_available => !has_silent,
        Problem::Degraded { .. } => Some(*problem) == first_outage,
        Problem::Silent(id) => !problems.contains(&Problem::LostData(*id)),
        _ => true,
    };
    let shown = Vec::from_iter(problems.iter().filter(is_shown));
    let shown = match status.members.len() > Facts::DETAILED_NODES_MAX {
        true => Problem::condense(&shown),
        false => shown.into_iter().map(|it| (None, it)).collect(),
    };
    let boxes = shown.into_iter().map(|(nodes, problem)| {
        let (is_severe, mut text, command) = describe(problem, status, slots);
        if let Some(nodes) = nodes {
            text = format!("{nodes}. For example: {text}");
        }
        monitor::Problem { is_severe, text, command }
    });
    let mut boxes = Vec::from_iter(boxes);
    boxes.sort_by_key(|it| !it.is_severe);
    boxes
}

/// Whether a problem affects clients, its text and its command. `slots` are unavailable in all.
fn describe(problem: &Problem, status: &NodeStatus, slots: u64) -> (bool, String, String) {
    let (is_severe, text) = match problem {
        Problem::NoLeader => {
            (true, "No leader is known. An election normally takes a second or two.".to_owned())
        }
        Problem::Trouble(_, text) if status.disk.full => {
            return (true, format!("On this node, {text}."), "df -h".to_owned());
        }
        Problem::Trouble(_, text) => (true, format!("On this node, {text}.")),
        Problem::ZonesMissing { needed, live } => {
            (true, format!("Writes wait: a commit must span {needed} zones; reachable: {live}."))
        }
        Problem::DiskFull(id) => {
            let text = format!("The disk of node {id} is full. Free some space.");
            return (true, text, format!("df -h  # on node {id}"));
        }
        Problem::ClockWrong(id, ahead_ms) => {
            let error = describe_error(*ahead_ms);
            let text = format!("The clock of node {id} is {error}. Check its time daemon.");
            return (false, text, format!("chronyc makestep  # on node {id}"));
        }
        Problem::Degraded { replication, groups, .. } if replication.is_available => {
            let text =
                format!("Groups with fewer replicas than they should have: {}.", groups.len());
            return (false, text, "kontiki shard balance --nodes".to_owned());
        }
        Problem::Degraded { .. } => {
            let text = format!(
                "{slots} slots are unavailable: their groups have no majority. Start the missing \
                 nodes. Only if they are lost for good, see `kontiki recover --help`."
            );
            (true, text)
        }
        Problem::LostData(id) => return lost_data(*id, status.leader.is_some()),
        Problem::ExpiryHeld => {
            (false, "No key expires until the cut-over of an import.".to_owned())
        }
        Problem::Partitioned(id) => (false, format!("Node {id} does not hear the leader.")),
        Problem::NotMember(id) => (false, format!("Node {id} is not a member of the cluster.")),
        Problem::Silent(id) => {
            let mut text = format!("Node {id} does not answer. Start it, or check the network.");
            if status.leader.is_some() && slots == 0 {
                text += &format!(" If it is lost for good, run `kontiki member replace {id}`.");
            }
            let member = status.members.iter().find(|it| it.node_id.get() == *id);
            let host = member.and_then(|it| it.address.as_deref()).map(listen::host_of);
            return (false, text, start_command(host, Deployment::detect()));
        }
    };
    (is_severe, text, STATUS.to_owned())
}

fn lost_data(id: u64, has_leader: bool) -> (bool, String, String) {
    if has_leader {
        let text = format!("Node {id} has lost its data, so its peers refuse it. Replace it.");
        return (false, text, format!("kontiki member replace {id}"));
    }
    let text = format!(
        "Node {id} has lost its data. Replacing it needs a majority. If most nodes have lost \
         theirs, keep this node's directory, and recover from it."
    );
    (true, text, "kontiki recover --help".to_owned())
}

/// What has started this node.
#[derive(Clone, Copy)]
enum Deployment {
    Up,
    Kubernetes,
    Other,
}

impl Deployment {
    fn detect() -> Self {
        if std::env::var_os("KONTIKI_STARTED_BY_UP").is_some() {
            Self::Up
        } else if std::env::var_os("KUBERNETES_SERVICE_HOST").is_some() {
            Self::Kubernetes
        } else {
            Self::Other
        }
    }
}

/// The command that restarts the node on `host`, inferred from how this node is deployed.
fn start_command(host: Option<&str>, deployment: Deployment) -> String {
    let host = host.unwrap_or("its machine");
    let is_local = host == "localhost" || host.parse().is_ok_and(|ip: IpAddr| ip.is_loopback());
    match deployment {
        Deployment::Up => "kontiki up  # again, after Ctrl-C".to_owned(),
        Deployment::Kubernetes => {
            let pod = host.split_once('.').map_or(host, |(pod, _)| pod);
            format!("kubectl describe pod {pod}")
        }
        Deployment::Other if is_local => "kontiki serve  # with that node's flags".to_owned(),
        Deployment::Other => {
            format!("systemctl start kontiki  # on {host}; or start its container")
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_start_command_fits_the_deployment() {
        for (host, deployment, start) in [
            ("kontiki-1.peers.db.svc", Deployment::Kubernetes, "kubectl describe pod kontiki-1"),
            ("127.0.0.1", Deployment::Up, "kontiki up"),
            ("127.0.0.1", Deployment::Other, "kontiki serve"),
            ("::1", Deployment::Other, "kontiki serve"),
            ("b.example", Deployment::Other, "systemctl start kontiki"),
        ] {
            let command = start_command(Some(host), deployment);
            assert_eq!(command.split("  #").next(), Some(start));
        }
    }
}
