//! The peer protocol and its connections.
//!
//! Each node dials its [neighbours](group_core::neighbours), so a pair of them has two connections.
//! It dials any other node when it has a request for it, and hangs up when that link is idle. A node
//! sends its Raft messages and forwarded writes on the connection that it dialled. Only the outcomes
//! of those writes come back on it, so that a waiting client learns at once when it is lost.
//!
//! The protocol uses its own framing on TCP rather than a gRPC stream: measured on two shared
//! cores, a stream of 4 KiB frames costs 2.2 us of CPU time per round trip this way and 4.9 us
//! through tonic (one at a time: 24 us and 44 us; 64 KiB frames: 54 us and 97 us). The port is
//! shared with gRPC: the first byte of a connection identifies the protocol.
//!
//! While large messages [load] a connection, heartbeats and votes overtake them on a second one,
//! which is dialled when it is first needed. So no size of an entry causes an election.
//!
//! While the link between two nodes is broken, their connections go through a third: see [`probe`]
//! and [`relay`].
//!
//! Delivery is best-effort, since Raft retransmits. The oldest messages are dropped first, because
//! newer ones supersede them.

mod accept;
mod authorize;
mod book;
mod dial;
pub(crate) mod enrolment;
pub(crate) mod fragments;
pub(crate) mod frame;
mod inbound;
pub(crate) mod join;
pub(crate) mod link;
mod load;
mod mesh;
mod outbox;
pub(crate) mod peers;
pub(crate) mod probe;
pub(crate) mod read_leases;
pub(crate) mod received;
mod relay;
pub(crate) mod reply;
mod routes;
pub(crate) mod session;
pub(crate) mod standing;
mod stores;
pub(crate) mod stream;
pub(crate) mod submission;
mod tasks;
mod witnesses;

use stdx::NodeId;

pub(crate) use accept::{GrpcQueues, serve};
pub(crate) use book::Book;
pub(crate) use frame::{FrameBuilder, FrameError, ITEM_BYTES_MAX};
pub(crate) use inbound::{Inbound, PeerQueue, serve_inbound};
pub(crate) use join::{Joined, Recipient, Welcome, declare_home, join, promote, replace};
pub(crate) use outbox::Outbox;
pub(crate) use peers::{Owner, Parts, PeerRequest, Transport};
pub(crate) use stores::Stores;

/// The identity that a node presents to its peers.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) struct Identity {
    pub(crate) cluster: u64,
    pub(crate) node: NodeId,
    /// The unique id of its data directory.
    pub(crate) store: u64,
}
