//! `SENTINEL`: every node is also a sentinel, which names the home group's leader as the master.
//!
//! Any node accepts writes, so an outdated answer costs a hop and never a write. Clients verify a
//! sentinel's answer with `ROLE`, so that command has the same view.

use std::collections::BTreeSet;

use kv_node::api::push::{Awaited, Kind, Message, Outages};
use kv_node::api::shards::Place;
use resp::{Encoder, Request};
use stdx::NodeId;

use super::cluster::{name_of, own_place, peer_places};
use super::help::write_help;
use crate::error::CommandError;
use crate::session::{Flow, Frontend, Handlers, Session};

type Done = Result<Flow, CommandError>;

/// The channel on which a new master is announced.
pub(super) const SWITCH_MASTER: &[u8] = b"+switch-master";

/// Publishes each change of the leader to this node's subscribers. Returns when the node stops.
pub(crate) async fn announce_masters(frontend: &Frontend) {
    let monitor = frontend.handle.monitor();
    let (mut leadership, mut master) = (monitor.watch_leadership(), None::<NodeId>);
    loop {
        let leader = leadership.borrow_and_update().leader;
        if let Some(new) = leader
            && let Some(old) = master.replace(new).filter(|old| *old != new)
            && let Some(new) = monitor.resp_place(new)
        {
            let old = monitor.resp_place(old).unwrap_or_else(|| new.clone());
            frontend.sentinel.names().iter().for_each(|name| announce(frontend, name, &old, &new));
        }
        if leadership.changed().await.is_err() {
            return;
        }
    }
}

/// Publishes the events of a failover. node-redis acts only on the first two, so they are published
/// whatever has become of the old master: that it is frozen is known only seconds later.
fn announce(frontend: &Frontend, name: &[u8], old: &Place, new: &Place) {
    let [old, new] = [old, new].map(|it| format!(" {} {}", it.host, it.port));
    let events: [(&[u8], &str, String); 3] = [
        (b"+sdown", "master ", old.clone()),
        (b"+odown", "master ", old.clone()),
        (SWITCH_MASTER, "", old + &new),
    ];
    for (channel, role, addresses) in events {
        let payload = [role.as_bytes(), name, addresses.as_bytes()].concat();
        let message = Message::new(Kind::Channel, channel, &payload);
        frontend.handle.database().broker().publish_here(message);
    }
}

/// The nodes as this sentinel sees them.
struct View<'a> {
    session: &'a Session<'a>,
    master: Place,
    /// All other nodes.
    replicas: Vec<Place>,
    /// The nodes that clients should avoid.
    down: BTreeSet<NodeId>,
}

impl<'a> View<'a> {
    /// The view for a subcommand of `SENTINEL`, whose name for the master is remembered.
    fn new(session: &'a Session<'a>, request: &Request<'_>) -> Self {
        session.frontend.sentinel.add_name(request.get(2));
        Self::current(session)
    }

    fn current(session: &'a Session<'a>) -> Self {
        let handle = &session.frontend.handle;
        let (live, leader) = (handle.monitor().live_nodes(), handle.monitor().leader());
        let mut replicas = vec![own_place(session)];
        replicas.extend(peer_places(session));
        // During an election this node stands in: its writes wait for the new leader.
        let leader = leader.map(|(id, _)| id).filter(|id| live.contains(id));
        let at = replicas.iter().position(|it| Some(it.node) == leader);
        let is_isolated = Outages(handle.database()).watch().borrow().ends(Awaited::Cluster);
        let nodes = replicas.iter().map(|it| it.node);
        let down = nodes.filter(|it| is_isolated || !live.contains(it)).collect();
        Self { session, master: replicas.remove(at.unwrap_or(0)), replicas, down }
    }

    /// Whether clients can tell a node from the master. They cannot behind a shared address.
    fn is_replica(&self, place: &Place) -> bool {
        (&place.host, place.port) != (&self.master.host, self.master.port)
    }

    fn write_master(&self, name: &[u8], out: &mut Encoder<'_>) {
        let others = self.replicas.len();
        let term = self.session.frontend.handle.monitor().watch_leadership().borrow().term;
        let details = [
            ("role-reported", "master".to_owned()),
            ("config-epoch", term.get().to_string()),
            ("num-slaves", others.to_string()),
            ("num-other-sentinels", others.to_string()),
            ("quorum", (others.div_ceil(2) + 1).to_string()),
        ];
        self.write_node(name, &self.master, "master", &details, out);
    }

    fn write_node(
        &self,
        name: &[u8],
        place: &Place,
        role: &str,
        details: &[(&str, String)],
        out: &mut Encoder<'_>,
    ) {
        let state = if self.down.contains(&place.node) { "s_down," } else { "" };
        let common = [
            ("ip", place.host.clone()),
            ("port", place.port.to_string()),
            ("runid", name_of(self.session, place.node)),
            ("flags", format!("{state}{role}")),
        ];
        out.map(1 + common.len() + details.len());
        out.bulk(b"name");
        out.bulk(name);
        for (field, value) in common.iter().chain(details) {
            out.bulk(field.as_bytes());
            out.bulk(value.as_bytes());
        }
    }
}

/// A null reply makes the client ask its next sentinel.
fn address(session: &mut Session<'_>, request: &Request<'_>, out: &mut Encoder<'_>) -> Done {
    let View { master, down, .. } = View::new(session, request);
    if down.contains(&master.node) {
        out.null_array();
    } else {
        out.array(2);
        out.bulk(master.host.as_bytes());
        out.bulk(master.port.to_string().as_bytes());
    }
    Ok(Flow::Continue)
}

fn master(session: &mut Session<'_>, request: &Request<'_>, out: &mut Encoder<'_>) -> Done {
    View::new(session, request).write_master(&request[2], out);
    Ok(Flow::Continue)
}

fn masters(session: &mut Session<'_>, request: &Request<'_>, out: &mut Encoder<'_>) -> Done {
    let view = View::new(session, request);
    let names = session.frontend.sentinel.names();
    out.array(names.len());
    names.iter().for_each(|name| view.write_master(name, out));
    Ok(Flow::Continue)
}

fn replicas(session: &mut Session<'_>, request: &Request<'_>, out: &mut Encoder<'_>) -> Done {
    let view = View::new(session, request);
    let details = [
        ("role-reported", "slave".to_owned()),
        ("master-link-status", "ok".to_owned()),
        ("master-host", view.master.host.clone()),
        ("master-port", view.master.port.to_string()),
    ];
    let replicas = Vec::from_iter(view.replicas.iter().filter(|it| view.is_replica(it)));
    out.array(replicas.len());
    for place in replicas {
        let name = format!("{}:{}", place.host, place.port);
        view.write_node(name.as_bytes(), place, "slave", &details, out);
    }
    Ok(Flow::Continue)
}

fn sentinels(session: &mut Session<'_>, request: &Request<'_>, out: &mut Encoder<'_>) -> Done {
    let (view, mut peers) = (View::new(session, request), peer_places(session));
    // A client of this listener checks the role of the sentinels that it learns of.
    for place in peers.iter_mut().filter(|_| session.frontend.sentinel.is_dedicated) {
        let port = session.frontend.handle.monitor().sentinel_port(place.node);
        place.port = port.unwrap_or(place.port);
    }
    out.array(peers.len());
    for place in &peers {
        view.write_node(name_of(session, place.node).as_bytes(), place, "sentinel", &[], out);
    }
    Ok(Flow::Continue)
}

fn role(session: &mut Session<'_>, _request: &Request<'_>, out: &mut Encoder<'_>) -> Done {
    if session.frontend.sentinel.is_dedicated {
        session.frontend.sentinel.write_role(out);
        return Ok(Flow::Continue);
    }
    let (view, own) = (View::current(session), own_place(session));
    let applied = session.frontend.handle.monitor().status().applied.get().cast_signed();
    if view.is_replica(&own) {
        out.array(5);
        out.bulk(b"slave");
        out.bulk(view.master.host.as_bytes());
        out.integer(view.master.port.into());
        out.bulk(b"connected");
        out.integer(applied);
    } else {
        out.array(3);
        out.bulk(b"master");
        out.integer(applied);
        out.array(0);
    }
    Ok(Flow::Continue)
}

fn help(_session: &mut Session<'_>, _request: &Request<'_>, out: &mut Encoder<'_>) -> Done {
    let lines = [
        "GET-MASTER-ADDR-BY-NAME <name>",
        "    Return the address of the leader. Any name is accepted.",
        "MASTER <name>",
        "MASTERS",
        "    Return the state of the leader.",
        "MYID",
        "    Return the node id.",
        "REPLICAS <name>",
        "    Return the nodes other than the leader.",
        "SENTINELS <name>",
        "    Return the nodes other than this one.",
    ];
    write_help(out, "SENTINEL", &lines);
    Ok(Flow::Continue)
}

pub(super) const HANDLERS: Handlers = &[
    ("sentinel|get-master-addr-by-name", address),
    ("sentinel|master", master),
    ("sentinel|masters", masters),
    ("sentinel|replicas", replicas),
    ("sentinel|slaves", replicas),
    ("sentinel|sentinels", sentinels),
    ("sentinel|myid", super::cluster::myid),
    ("sentinel|help", help),
    ("role", role),
];
