//! `CLUSTER`: presents the cluster as a single shard, or reports which node leads which slots.
//!
//! Any node executes any command, wherever its keys are. A cluster-aware client only saves a hop.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use kv_core::{SLOT_COUNT, hash_slot};
use kv_node::api::HOME_GROUP;
use kv_node::api::shards::{Place, Topology};
use resp::{Encoder, Request};
use stdx::{GroupId, NodeId};

use super::help::write_help;
use super::migrations::slot_migrations;
use super::slot_stats::slot_stats;
use crate::error::CommandError;
use crate::session::{Flow, Handlers, Session};

type Done = Result<Flow, CommandError>;

/// The node's name, forty hexadecimal digits that survive restarts.
fn name(session: &Session<'_>) -> String {
    name_of(session, session.frontend.handle.monitor().node_id())
}

pub(super) fn name_of(session: &Session<'_>, node: NodeId) -> String {
    let cluster = session.frontend.handle.monitor().cluster_id();
    format!("{cluster:024x}{:016x}", node.get())
}

/// This node's address: the one that the client connected to, unless a port mapping hides that.
pub(super) fn own_place(session: &Session<'_>) -> Place {
    let (monitor, client) = (session.frontend.handle.monitor(), session.client);
    let seen = || Place { node: monitor.node_id(), host: client.host(), port: client.local.port() };
    match session.frontend.sentinel.is_dedicated {
        true => monitor.resp_place(monitor.node_id()).unwrap_or_else(seen),
        false => monitor.mapped_resp_place().unwrap_or_else(seen),
    }
}

/// The other members, except those that listen only on loopback if the client does not.
pub(super) fn peer_places(session: &Session<'_>) -> Vec<Place> {
    let is_loopback = |place: &Place| {
        place.host == "localhost" || place.host.parse().is_ok_and(|it: IpAddr| it.is_loopback())
    };
    let is_local = session.client.local.ip().to_canonical().is_loopback();
    let mut peers = session.frontend.handle.monitor().resp_peers();
    if !is_local && !is_loopback(&own_place(session)) {
        peers.retain(|it| !is_loopback(it));
    }
    peers
}

/// One primary with all slots, and replicas that tell a client where to ask if it fails.
fn one_shard(session: &Session<'_>) -> Topology {
    let monitor = session.frontend.handle.monitor();
    let (mut places, live) = (peer_places(session), monitor.live_nodes());
    let down = places.iter().filter(|it| !live.contains(&it.node)).count();
    // If most nodes seem to be down, this one may be partitioned, and clients need the others.
    if 2 * down <= places.len() {
        places.retain(|it| live.contains(&it.node));
    }
    let own = monitor.node_id();
    // Nodes behind one load balancer are one node to a client, which cannot have two roles.
    let here = own_place(session);
    places.retain(|it| (&it.host, it.port) != (&here.host, here.port));
    let mut nodes: Vec<_> = [own].into_iter().chain(places.iter().map(|it| it.node)).collect();
    // GLIDE wants a majority of the nodes to agree. But a client that knows this node by another
    // address than its peers do may reach no other, so its primary is this one.
    if monitor.resp_place(own) == Some(here) {
        let leader = monitor.leader().map(|(id, _)| id);
        nodes.sort_by_key(|it| (!live.contains(it), Some(*it) != leader, *it));
    }
    Topology {
        number: monitor.status().term.get(),
        groups: [(HOME_GROUP, nodes)].into(),
        runs: vec![(0, SLOT_COUNT - 1, HOME_GROUP)],
        places,
    }
}

/// The leaders of the groups, if they are shown.
fn leaders(session: &Session<'_>) -> Option<Topology> {
    let monitor = session.frontend.handle.monitor();
    let mut topology = session.frontend.shows_leaders.then(|| monitor.topology()).flatten()?;
    let live = monitor.live_nodes();
    let down = topology.places.iter().filter(|it| !live.contains(&it.node)).count();
    // `CLUSTER NODES` calls every node a master, so redis-rb may send writes to a listed replica.
    // Omit those that are down, unless this node may be the partitioned one.
    if 2 * down < topology.places.len() {
        for nodes in topology.groups.values_mut() {
            let leader = nodes.first().copied();
            nodes.retain(|node| Some(*node) == leader || live.contains(node));
        }
    }
    Some(topology)
}

/// The topology shown to clients.
fn seen(session: &Session<'_>) -> Topology {
    complete(session, leaders(session).unwrap_or_else(|| one_shard(session)))
}

/// Adds this node, and gives each node one role.
fn complete(session: &Session<'_>, mut topology: Topology) -> Topology {
    let own = session.frontend.handle.monitor().node_id();
    topology.places.retain(|place| place.node != own);
    topology.places.push(own_place(session));
    let leaders: BTreeSet<NodeId> =
        topology.groups.values().filter_map(|nodes| nodes.first().copied()).collect();
    for nodes in topology.groups.values_mut() {
        let leader = nodes.first().copied();
        // Clients treat a node as a master or as a replica, never as both.
        nodes.retain(|node| Some(*node) == leader || !leaders.contains(node));
        if nodes.is_empty() {
            // Any node accepts requests for any slot.
            nodes.push(own);
        }
    }
    topology
}

/// Indexes the addresses once. Searching them for each group would take quadratic time.
fn places_by_node(topology: &Topology) -> BTreeMap<NodeId, &Place> {
    topology.places.iter().map(|place| (place.node, place)).collect()
}

/// The same for the slot ranges of each group.
fn runs_by_group(topology: &Topology) -> BTreeMap<GroupId, Vec<(u16, u16)>> {
    let mut runs = BTreeMap::<_, Vec<_>>::new();
    for &(first, last, group) in &topology.runs {
        runs.entry(group).or_default().push((first, last));
    }
    runs
}

/// Some applications name their keys differently once the server describes a cluster.
fn refuse_if_standalone(session: &Session<'_>) -> Result<(), CommandError> {
    let standalone = session.frontend.handle.database().standalone_databases();
    if standalone.has(session.client.database()) && !session.frontend.shows_leaders {
        return Err(CommandError::fixed("ERR This instance has cluster support disabled"));
    }
    Ok(())
}

fn info(session: &mut Session<'_>, _request: &Request<'_>, out: &mut Encoder<'_>) -> Done {
    refuse_if_standalone(session)?;
    let status = session.frontend.handle.monitor().status();
    let health = session.frontend.handle.monitor().health();
    let (short, unavailable) = (health.groups_under_replicated(), health.groups_unavailable());
    let slots_fail = health.slots_unavailable();
    let slots_ok = usize::from(SLOT_COUNT) - slots_fail;
    let state = if status.leader.is_some() && slots_fail == 0 { "ok" } else { "fail" };
    let seen = seen(session);
    // `kontiki import` takes more than one known node for a view that lists only some of the keys.
    let nodes = if leaders(session).is_some() { seen.places.len() } else { 1 };
    let (term, size) = (seen.number, seen.groups.len());
    let text = format!(
        "cluster_enabled:0\r\ncluster_state:{state}\r\ncluster_slots_assigned:{SLOT_COUNT}\r\n\
         cluster_slots_ok:{slots_ok}\r\ncluster_slots_pfail:0\r\ncluster_slots_fail:{slots_fail}\r\n\
         cluster_known_nodes:{nodes}\r\ncluster_size:{size}\r\ncluster_current_epoch:{term}\r\n\
         cluster_my_epoch:{term}\r\ncluster_stats_messages_sent:0\r\n\
         cluster_stats_messages_received:0\r\ncluster_groups_under_replicated:{short}\r\n\
         cluster_groups_unavailable:{unavailable}\r\n"
    );
    out.verbatim(*b"txt", text.as_bytes());
    Ok(Flow::Continue)
}

fn nodes(session: &mut Session<'_>, _request: &Request<'_>, out: &mut Encoder<'_>) -> Done {
    refuse_if_standalone(session)?;
    let own = session.frontend.handle.monitor().node_id();
    let seen = seen(session);
    let primary = seen.groups.values().flatten().next().filter(|_| leaders(session).is_none());
    let (mut text, mut led) = (String::new(), BTreeMap::<_, Vec<_>>::new());
    for (group, runs) in runs_by_group(&seen) {
        if let Some(leader) = seen.groups.get(&group).and_then(|nodes| nodes.first()) {
            led.entry(*leader).or_default().extend(runs);
        }
    }
    for place in &seen.places {
        let (host, port) = (&place.host, place.port);
        let myself = if place.node == own { "myself," } else { "" };
        let role = match primary.filter(|it| **it != place.node) {
            Some(primary) => format!("slave {}", name_of(session, *primary)),
            None => "master -".to_owned(),
        };
        text += &format!(
            "{} {host}:{port}@{port} {myself}{role} 0 0 {} connected",
            name_of(session, place.node),
            seen.number
        );
        for (first, last) in led.get(&place.node).into_iter().flatten() {
            text += &match first == last {
                true => format!(" {first}"),
                false => format!(" {first}-{last}"),
            };
        }
        text.push('\n');
    }
    out.verbatim(*b"txt", text.as_bytes());
    Ok(Flow::Continue)
}

fn slots(session: &mut Session<'_>, _request: &Request<'_>, out: &mut Encoder<'_>) -> Done {
    refuse_if_standalone(session)?;
    let seen = seen(session);
    let addresses = places_by_node(&seen);
    out.array(seen.runs.len());
    for (first, last, group) in &seen.runs {
        let nodes = seen.groups.get(group).into_iter().flatten();
        let places: Vec<_> = nodes.filter_map(|node| addresses.get(node)).collect();
        out.array(2 + places.len());
        out.integer(i64::from(*first));
        out.integer(i64::from(*last));
        for place in places {
            out.array(4);
            out.bulk(place.host.as_bytes());
            out.integer(place.port.into());
            out.bulk(name_of(session, place.node).as_bytes());
            out.array(0);
        }
    }
    Ok(Flow::Continue)
}

fn shards(session: &mut Session<'_>, _request: &Request<'_>, out: &mut Encoder<'_>) -> Done {
    refuse_if_standalone(session)?;
    let status = session.frontend.handle.monitor().status();
    let offset = i64::try_from(status.applied.get()).unwrap_or(i64::MAX);
    let seen = seen(session);
    let (addresses, mut all_runs) = (places_by_node(&seen), runs_by_group(&seen));
    out.array(seen.groups.len());
    for (group, nodes) in &seen.groups {
        out.map(2);
        out.bulk(b"slots");
        let runs = all_runs.remove(group).unwrap_or_default();
        out.array(2 * runs.len());
        for (first, last) in runs {
            out.integer(first.into());
            out.integer(last.into());
        }
        out.bulk(b"nodes");
        let places: Vec<_> = nodes.iter().filter_map(|node| addresses.get(node)).collect();
        out.array(places.len());
        for (nth, place) in places.into_iter().enumerate() {
            out.map(7);
            out.bulk(b"id");
            out.bulk(name_of(session, place.node).as_bytes());
            out.bulk(b"port");
            out.integer(place.port.into());
            for (key, value) in [
                ("ip", place.host.as_str()),
                ("endpoint", place.host.as_str()),
                ("role", if nth == 0 { "master" } else { "replica" }),
                ("health", "online"),
            ] {
                out.bulk(key.as_bytes());
                out.bulk(value.as_bytes());
            }
            out.bulk(b"replication-offset");
            out.integer(offset);
        }
    }
    Ok(Flow::Continue)
}

pub(super) fn myid(
    session: &mut Session<'_>,
    _request: &Request<'_>,
    out: &mut Encoder<'_>,
) -> Done {
    out.bulk(name(session).as_bytes());
    Ok(Flow::Continue)
}

fn keyslot(_session: &mut Session<'_>, request: &Request<'_>, out: &mut Encoder<'_>) -> Done {
    out.integer(hash_slot(&request[2]).into());
    Ok(Flow::Continue)
}

fn no_replicas(_session: &mut Session<'_>, _request: &Request<'_>, out: &mut Encoder<'_>) -> Done {
    out.array(0);
    Ok(Flow::Continue)
}

fn help(_session: &mut Session<'_>, _request: &Request<'_>, out: &mut Encoder<'_>) -> Done {
    let lines = [
        "COUNTKEYSINSLOT <slot>",
        "    Return the number of keys in <slot>.",
        "GETKEYSINSLOT <slot> <count>",
        "    Return key names stored by current node in a slot.",
        "INFO",
        "    Return information about the cluster.",
        "KEYSLOT <key>",
        "    Return the hash slot for <key>.",
        "MIGRATESLOTS SLOTSRANGE <first> <last> [<first> <last> ..] NODE <node-id> [..]",
        "    Migrate slots to the group that a node leads.",
        "MIGRATION IMPORT <first> <last> [..] | STATUS [ID <id>|ALL] | CANCEL <ID <id>|ALL>",
        "    Migrate slots to a group that this node leads.",
        "MYID",
        "    Return the node id.",
        "NODES",
        "    Return the nodes, and the slots of the groups that each leads.",
        "REPLICAS <node-id>",
        "    Return an empty list.",
        "SHARDS",
        "    Return the groups.",
        "SLOT-STATS SLOTSRANGE <first> <last> | ORDERBY key-count [LIMIT <count>] [ASC|DESC]",
        "    Return the number of keys in the slots that have a replica on this node.",
        "SLOTS",
        "    Return the ranges of slots, and the leaders of their groups.",
    ];
    write_help(out, "CLUSTER", &lines);
    Ok(Flow::Continue)
}

/// The leader's id, for tools: the other frontends report its address.
fn leader(session: &mut Session<'_>, _request: &Request<'_>, out: &mut Encoder<'_>) -> Done {
    match session.frontend.handle.monitor().status().leader.map(NodeId::get) {
        Some(leader) => out.integer(i64::try_from(leader).unwrap_or(i64::MAX)),
        None => out.null(),
    }
    Ok(Flow::Continue)
}

pub(super) const HANDLERS: Handlers = &[
    ("cluster|info", info),
    ("cluster|nodes", nodes),
    ("cluster|slots", slots),
    ("cluster|shards", shards),
    ("cluster|myid", myid),
    ("cluster|keyslot", keyslot),
    ("cluster|replicas", no_replicas),
    ("cluster|slaves", no_replicas),
    ("cluster|leader", leader),
    ("cluster|getslotmigrations", slot_migrations),
    ("cluster|slot-stats", slot_stats),
    ("cluster|help", help),
];
