//! The connection pool, and leader tracking.

use core::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use core::time::Duration;
use std::sync::Arc;

use kv_proto::reason::LEADER_KEY;
use listen::{Tls, grpc};
use parking_lot::Mutex;
use thiserror::Error;
use tonic::metadata::MetadataMap;
use tonic::transport::Channel;

use super::diagnosis::Search;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// A dead peer is detected after the sum of these two durations.
const KEEPALIVE: Duration = Duration::from_secs(5);
const KEEPALIVE_TIMEOUT: Duration = Duration::from_secs(3);
const STREAM_WINDOW_BYTES: u32 = 1 << 20;
/// Room for 1,024 full streams, so that watches that are not being read stall no other call.
const CONNECTION_WINDOW_BYTES: u32 = 1 << 30;
/// The maximum HTTP/2 frame size: one backup chunk, which would otherwise take sixteen frames.
const FRAME_BYTES: u32 = 512 << 10;

/// The most nodes that a client keeps connections to, including discovered ones.
const NODES_MAX: usize = 64;

/// An address that can't be used.
#[derive(Clone, Debug, Eq, Error, PartialEq)]
pub enum AddressError {
    /// None was given.
    #[error("no address was given; write host:port of a node's gRPC listener")]
    Missing,
    /// Not an address.
    #[error("{0:?} is not an address; write host:port of a node's gRPC listener")]
    Malformed(Box<str>),
}

/// A connection to try.
#[derive(Clone, Debug)]
pub(super) struct Target {
    pub(super) address: String,
    pub(super) channel: Channel,
    node: usize,
}

#[derive(Debug)]
struct Node {
    address: String,
    channels: Vec<Channel>,
}

#[derive(Debug)]
struct State {
    nodes: Vec<Node>,
    /// The node to ask first: the leader, if it is known.
    preferred: usize,
    /// The position of the round-robin search. A redirect does not move it, because the leader may
    /// advertise an address that this client cannot reach, and be listed under another.
    turn: usize,
}

/// Connections to all known nodes. Clones share them.
#[derive(Clone, Debug)]
pub(super) struct Channels {
    state: Arc<Mutex<State>>,
    /// Counts calls, to spread them over the connections of a node.
    next: Arc<AtomicUsize>,
    has_response: Arc<AtomicBool>,
    connections: usize,
    tls: Option<Tls>,
}

impl Channels {
    pub(super) fn new(
        addresses: &[String],
        connections: usize,
        tls: Option<Tls>,
    ) -> Result<Self, AddressError> {
        if addresses.is_empty() {
            return Err(AddressError::Missing);
        }
        let nodes = addresses
            .iter()
            .map(|address| connect(address, connections, tls.as_ref()))
            .collect::<Result<_, _>>()?;
        Ok(Self {
            state: Arc::new(Mutex::new(State { nodes, preferred: 0, turn: 0 })),
            next: Arc::default(),
            has_response: Arc::default(),
            connections,
            tls,
        })
    }

    /// The connection to use next.
    pub(super) fn preferred(&self) -> Target {
        let state = self.state.lock();
        let next = self.next.fetch_add(1, Ordering::Relaxed);
        target(&state, state.preferred, next)
    }

    /// A connection to the first configured node.
    pub(super) fn nearest(&self) -> Target {
        let next = self.next.fetch_add(1, Ordering::Relaxed);
        target(&self.state.lock(), 0, next)
    }

    /// One connection to each known node.
    pub(super) fn all(&self) -> Vec<Target> {
        let state = self.state.lock();
        (0..state.nodes.len()).map(|node| target(&state, node, 0)).collect()
    }

    /// How many nodes are known.
    pub(super) fn count(&self) -> usize {
        self.state.lock().nodes.len()
    }

    /// Fresh diagnostic state for one call.
    pub(super) const fn search(&self) -> Search {
        Search::new(self.tls.is_some())
    }

    /// Whether any call has got as far as a response or an error.
    pub(super) fn has_response(&self) -> bool {
        self.has_response.load(Ordering::Relaxed)
    }

    /// Remembers the leader that a response names. Returns false if it names none, or the same one.
    pub(super) fn learn(&self, metadata: &MetadataMap) -> bool {
        self.has_response.store(true, Ordering::Relaxed);
        let Some(leader) = metadata.get(LEADER_KEY).and_then(|value| value.to_str().ok()) else {
            return false;
        };
        let mut state = self.state.lock();
        let before = state.preferred;
        if let Some(node) = state.nodes.iter().position(|node| node.address == leader) {
            state.preferred = node;
        } else if state.nodes.len() < NODES_MAX
            && let Ok(node) = connect(leader, self.connections, self.tls.as_ref())
        {
            state.nodes.push(node);
            state.preferred = state.nodes.len() - 1;
        }
        state.preferred != before
    }

    /// Prefers another node than `target`, unless the preference has already changed.
    pub(super) fn avoid(&self, target: &Target) {
        let mut state = self.state.lock();
        if state.preferred == target.node {
            let next = |node| (node + 1) % state.nodes.len();
            state.turn = match next(state.turn) {
                same if same == target.node => next(same),
                other => other,
            };
            state.preferred = state.turn;
        }
    }
}

fn target(state: &State, node: usize, next: usize) -> Target {
    let Node { address, channels } = &state.nodes[node];
    Target { address: address.clone(), channel: channels[next % channels.len()].clone(), node }
}

/// Creates lazy connections to a node.
fn connect(address: &str, connections: usize, tls: Option<&Tls>) -> Result<Node, AddressError> {
    let malformed = || AddressError::Malformed(address.into());
    // The address format that other gRPC tools use.
    let scheme = if tls.is_some() { "https://" } else { "http://" };
    let address = address.strip_prefix(scheme).unwrap_or(address);
    let address = address.strip_suffix('/').unwrap_or(address);
    let is_address = address
        .rsplit_once(':')
        .is_some_and(|(host, port)| !host.is_empty() && port.parse::<u16>().is_ok());
    if !is_address {
        return Err(malformed());
    }
    let endpoint = grpc::endpoint(address)
        .map_err(|_| malformed())?
        .connect_timeout(CONNECT_TIMEOUT)
        .tcp_nodelay(true)
        .http2_keep_alive_interval(KEEPALIVE)
        .keep_alive_timeout(KEEPALIVE_TIMEOUT)
        .initial_stream_window_size(STREAM_WINDOW_BYTES)
        .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
        .max_frame_size(FRAME_BYTES);
    let channels =
        (0..connections.max(1)).map(|_| grpc::connect_lazy(&endpoint, address, tls)).collect();
    Ok(Node { address: address.to_owned(), channels })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn every_endpoint_is_tried_although_all_name_an_unreachable_leader() {
        let addresses = ["a:1", "b:1", "c:1"].map(String::from);
        let channels = Channels::new(&addresses, 1, None).unwrap();
        let mut redirect = MetadataMap::new();
        redirect.insert(LEADER_KEY, "hidden:1".parse().unwrap());
        for expected in addresses.iter().cycle().take(7) {
            assert_eq!(channels.preferred().address, *expected);
            assert!(channels.learn(&redirect));
            channels.avoid(&channels.preferred());
        }
    }
}
