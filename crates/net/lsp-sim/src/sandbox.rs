//! A server and its clients, between which a user acts.

use core::convert::Infallible;
use core::ops::RangeInclusive;
use std::collections::BTreeMap;
use std::net::SocketAddr;

use lsp_core::{Endpoint, Handle, SeqNum, wire};
use sim::replay::{Replay, Topic, View};
use sim::sandbox::{Control, Interactive, NETWORK, Sandbox};
use sim::{
    Context, DiskError, DiskOptions, Process, Recording, SyncId, Violation, World, WorldOptions,
};
use stdx::{Instant, NodeId};

use crate::narration::{id, name, predicate};
use crate::net::{SERVER, params};
use crate::soak::Soak;
use crate::swarm::{Swarm, record};
use crate::windows::Windows;

struct Peers {
    world: World<Peer, Infallible>,
}

/// An endpoint, and an application that numbers its messages and reads at once.
struct Peer {
    endpoint: Endpoint,
    address: SocketAddr,
    windows: Windows,
    written: BTreeMap<Handle, u64>,
    read: BTreeMap<Handle, u64>,
}

#[derive(Clone, Debug)]
struct Datagram {
    from: SocketAddr,
    to: SocketAddr,
    bytes: Vec<u8>,
    text: String,
}

impl Interactive for Swarm {
    fn sizes(&self) -> (RangeInclusive<u32>, &'static str) {
        (2..=6, "endpoints")
    }

    fn requests(&self) -> &'static [&'static str] {
        &["send 8", "close"]
    }

    fn record_sized(&self, seed: u64, size: u32) -> sim::Run {
        record(Soak::sized(seed, Some(size as usize - 1)))
    }

    fn open(&self, seed: u64, size: u32) -> Box<dyn Sandbox> {
        let (disk, recording) = (DiskOptions::QUICK, Recording::Off);
        let options = WorldOptions { network: NETWORK, disk, drift_ppm_max: 0, recording };
        let mut world = World::<Peer, _>::new(seed, options);
        world.record();
        for node in 0..size as usize {
            world.add_host(id(node), node);
            world.start(id(node)).unwrap();
        }
        Box::new(Peers { world })
    }
}

impl Sandbox for Peers {
    fn setup(&self) -> String {
        "Window: 4 messages. Epoch: 1 s, limit 5. A client connects when it starts. A request \
         applies to each connection of its node, and sends up to 255 messages."
            .to_owned()
    }

    fn run_until(&mut self, until: Instant) -> Result<(), Violation> {
        while self.world.step(until).is_some() {}
        Ok(())
    }

    fn inject(&mut self, control: Control) -> Result<(), String> {
        self.world.inject(control)
    }

    fn request(&mut self, node: NodeId, words: &[&str]) -> Option<()> {
        let count = match *words {
            ["send", count] => Some(count.parse().ok()?),
            ["close"] => None,
            _ => return None,
        };
        self.world.act(node, |peer, context| {
            let handles: Vec<_> = peer.endpoint.handles().collect();
            if handles.is_empty() {
                context.narrate(Topic::Protocol, || "has no connection".to_owned());
            }
            for handle in handles {
                let text = match count {
                    Some(count) => peer.write(handle, count),
                    None => match peer.endpoint.close(context.now, handle) {
                        Ok(()) => "starts to close a connection".to_owned(),
                        Err(error) => format!("cannot close: {error}"),
                    },
                };
                context.narrate(Topic::Protocol, || text);
            }
            peer.flush(context);
        })
    }

    fn finish(&mut self) -> Result<String, Violation> {
        Ok("All delivered messages arrived in order and exactly once.".to_owned())
    }

    fn with_replay(&mut self, visit: &mut dyn FnMut(Instant, &mut Replay)) {
        self.world.with_replay(visit);
    }
}

/// The port names the node. A client gets a new address with each start, as from a new socket.
fn address(node: usize, boot: u64) -> SocketAddr {
    let [.., high, low] = if node == SERVER { 0 } else { boot }.to_be_bytes();
    SocketAddr::from(([10, high, low, 1], u16::try_from(node + 1).unwrap()))
}

fn node_at(address: SocketAddr) -> usize {
    usize::from(address.port()) - 1
}

impl Peer {
    /// Returns the predicate of a sentence about the outcome.
    fn write(&mut self, handle: Handle, count: u8) -> String {
        let written = self.written.entry(handle).or_default();
        for _ in 0..count {
            if let Err(error) = self.endpoint.write(handle, written.to_string().into()) {
                return format!("cannot write: {error}");
            }
            *written += 1;
        }
        format!("has messages to send: {count}")
    }

    fn flush(&mut self, context: &mut Context<'_, Datagram>) {
        while let Some((handle, event)) = self.endpoint.poll_event() {
            if let Some(text) = predicate(event, node_at(self.address) == SERVER) {
                context.narrate(Topic::Protocol, || text.to_owned());
            }
            let read = self.read.entry(handle).or_default();
            let before = *read;
            while let Ok(Some(payload)) = self.endpoint.read(handle) {
                assert_eq!(payload, read.to_string(), "messages arrive in order and once");
                *read += 1;
            }
            match *read - before {
                0 => {}
                1 => context.narrate(Topic::Detail, || format!("delivers message {read}")),
                count => context.narrate(Topic::Protocol, || {
                    format!("delivers {count} messages at once: the gap before them is filled")
                }),
            }
        }
        let mut buffer = Vec::new();
        while let Some(transmit) = self.endpoint.poll_transmit(context.now, &mut buffer) {
            let (bytes, to) = (core::mem::take(&mut buffer), transmit.to);
            let (text, retransmission) = self.windows.on_sent(&wire::decode(&bytes).unwrap());
            if let Some(note) = retransmission {
                context.narrate(Topic::Protocol, || note);
            }
            context.send(id(node_at(to)), Datagram { from: self.address, to, bytes, text });
        }
        self.endpoint.check_invariants();
    }
}

impl Process for Peer {
    type Config = usize;
    type Message = Datagram;

    fn boot(node: &usize, context: &mut Context<'_, Datagram>) -> Result<Self, String> {
        let config = params(5, 1_000, 4, 2, 4).validate().unwrap();
        let endpoint = if *node == SERVER {
            Endpoint::server(config)
        } else {
            let mut client = Endpoint::client(config);
            client.connect(context.now, address(SERVER, 0), SeqNum::new(100)).unwrap();
            client
        };
        let (windows, written, read) = Default::default();
        let address = address(*node, context.boot);
        let mut peer = Self { endpoint, address, windows, written, read };
        peer.flush(context);
        Ok(peer)
    }

    fn on_message(&mut self, context: &mut Context<'_, Datagram>, _: NodeId, datagram: Datagram) {
        if datagram.to == self.address {
            self.windows.on_received(&wire::decode(&datagram.bytes).unwrap());
            self.endpoint.on_datagram(context.now, datagram.from, &datagram.bytes);
            self.flush(context);
        }
    }

    fn on_timeout(&mut self, context: &mut Context<'_, Datagram>) {
        self.endpoint.on_timeout(context.now);
        self.flush(context);
    }

    fn on_synced(&mut self, _: &mut Context<'_, Datagram>, _: SyncId, _: Result<(), DiskError>) {}

    fn timeout(&self) -> Option<Instant> {
        self.endpoint.poll_timeout()
    }

    fn name(_: NodeId, node: &usize) -> String {
        name(*node)
    }

    fn view(&self) -> View {
        self.windows.view(&self.endpoint, node_at(self.address) == SERVER)
    }
}

impl sim::Message for Datagram {
    fn bytes(&self) -> usize {
        self.bytes.len()
    }

    fn label(&self) -> &'static str {
        "datagram"
    }

    fn is_reply(&self) -> bool {
        false
    }

    fn words(&self) -> [u64; 3] {
        [self.bytes.len() as u64, 0, 0]
    }

    fn describe(&self) -> String {
        self.text.clone()
    }
}
