//! Text descriptions of endpoints, datagrams and events, for a replay.

use lsp_core::{Endpoint, Event, Message, Phase, wire};
use sim::Liveness;
use sim::replay::{self, Cell, Replay, Topic, Transmission, View};
use stdx::{Instant, NodeId};

use crate::net::{Net, SERVER};

/// The most positions shown of one send window.
const WINDOW_SHOWN: usize = 8;

pub(crate) const fn id(node: usize) -> NodeId {
    NodeId::new(node as u64)
}

pub(crate) fn name(node: usize) -> String {
    match node {
        SERVER => "server".to_owned(),
        client => format!("client {client}"),
    }
}

/// Starts to record a replay.
pub(crate) fn record(net: &mut Net) {
    net.replay = Replay::on();
    for (node, here) in net.nodes.iter().enumerate() {
        net.replay.add_node(id(node), name(node));
        let is_up = replay::Event::Liveness(id(node), Liveness::Up);
        net.replay.push(net.now, is_up);
        view(&mut net.replay, net.now, node, &here.endpoint);
    }
}

/// Records an endpoint's connections and their send windows.
pub(crate) fn view(replay: &mut Replay, now: Instant, node: usize, endpoint: &Endpoint) {
    if !replay.is_on() {
        return;
    }
    let mut view = View { role: "no connection", ..View::default() };
    for connection in endpoint.handles().filter_map(|it| endpoint.connection(it)) {
        view.role = match connection.phase() {
            _ if node == SERVER => "serving",
            Phase::Connecting => "connecting",
            Phase::Open => "connected",
            Phase::Draining => "closing",
            Phase::Closed => "closed",
            Phase::Lost => "lost",
        };
        let number = connection.id().get();
        view.facts.push(format!(
            "connection {number}: {} queued, {} resent",
            connection.unsent_or_unacked(),
            connection.stats().data_resent
        ));
        let (oldest, width) = connection.window();
        let positions = (0..width.min(connection.unsent_or_unacked())).take(WINDOW_SHOWN);
        view.cells.extend(positions.map(|offset| Cell {
            index: None,
            shade: number,
            text: (oldest.get() + offset as u64).to_string(),
            is_final: false,
        }));
    }
    replay.view(now, id(node), view);
}

pub(crate) fn event(replay: &mut Replay, now: Instant, node: usize, event: Event) {
    let text = match event {
        Event::Connected if node == SERVER => "accepts a connection",
        Event::Connected => "is connected",
        Event::Closed => "has closed a connection",
        Event::Lost => "declares a connection lost: its peer was silent for the epoch limit",
        Event::Unnumbered | Event::Readable | Event::Writable => return,
    };
    replay.note(now, Topic::Protocol, Some(id(node)), || text.to_owned());
}

pub(crate) fn datagram(
    replay: &mut Replay,
    now: Instant,
    (from, to): (usize, Option<usize>),
    bytes: &[u8],
    arrives: Option<Instant>,
) {
    let Some(to) = to.filter(|_| replay.is_on()) else {
        return;
    };
    let text = match wire::decode(bytes) {
        Ok(Message::Connect { .. }) => "Connect".to_owned(),
        Ok(Message::Data { seq, .. }) => format!("Data (seq {})", seq.get()),
        Ok(Message::Ack { seq, .. }) if seq.get() == 0 => "Heartbeat".to_owned(),
        Ok(Message::Ack { seq, .. }) => format!("Ack (seq {})", seq.get()),
        Ok(Message::CAck { seq, .. }) => format!("CumulativeAck (seq {})", seq.get()),
        Err(_) => "Corrupted (the checksum does not match)".to_owned(),
    };
    let message =
        Transmission { from: id(from), to: id(to), arrives, is_lost: arrives.is_none(), text };
    replay.push(now, replay::Event::Message(message));
}
