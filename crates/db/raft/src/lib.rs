//! Raft as a sans-I/O state machine: elections, replication, leases, reads, membership changes and
//! snapshots, without clocks or threads.
//!
//! A [`Raft`] is one member of one group. The leader accepts payloads through [`Raft::propose`],
//! and every member returns the same payloads in the same order from [`Raft::poll_committed`]. The
//! protocol is that of Ongaro and Ousterhout ("the paper" and "the thesis", both 2014). A *driver*
//! owns the sockets, disk and clock, on a real machine or in a simulator, and calls the methods
//! below. The same inputs always give the same outputs.
//!
//! # Four kinds of methods
//!
//! * **Inputs** (`on_..`, `propose`, `read_index`, `transfer_leadership`, `propose_membership`,
//!   `compact`) change the state. An error means that nothing changed.
//! * **Outputs** (`poll_..`) return work for the driver, until they return `None`.
//! * **The timer**: [`Raft::poll_timeout`] says when to call [`Raft::on_timeout`]. Calls at other
//!   times do nothing.
//! * **Accessors** ([`Raft::role`], [`Raft::lease_until`], [`Raft::progress`], ..) read the state.
//!
//! # The loop
//!
//! ```ignore
//! loop {
//!     // Wait for a message, a completed write, a request, or the timer; then take all that
//!     // is there before polling: that is where batches come from.
//!     match wait_until(raft.poll_timeout()) {
//!         Input::Message(from, message) => raft.on_message(now, from, message),
//!         Input::Durable(durable) => raft.on_persisted(now, durable),
//!         Input::Propose(data) => answer(raft.propose(now, data)),
//!         Input::Timer => raft.on_timeout(now),
//!         ..
//!     }
//!     publish(raft.lease_until(), raft.read_floor());  // before anything is sent
//!     while let Some(persist) = raft.poll_persist() {  // to the disk thread
//!         disk.write(persist);                         // .. which sends back into_durable()
//!     }
//!     while let Some(envelope) = raft.poll_transmit() {
//!         network.send(envelope.to, envelope.message);
//!     }
//!     while let Some(committed) = raft.poll_committed() {
//!         machine.apply(committed.entries);            // .. and on_applied(last index)
//!     }
//!     while let Some(fetch) = raft.poll_fetch() { disk.read(fetch); }
//!     while let Some(action) = raft.poll_snapshot() { snapshots.perform(action); }
//!     while let Some(event) = raft.poll_event() { tell(event); }
//! }
//! ```
//!
//! # Poll order
//!
//! Persist first, so that the disk starts as early as possible. Then transmit, so that a leader
//! replicates entries while its own disk writes them. Committed entries come third: they determine
//! client latency and depend on neither. Publish the lease before transmitting, because a message
//! (a vote, a `TimeoutNow`) may give it up.
//!
//! # Persistence
//!
//! A [`Persist`] holds the data to write: term and vote together, a new log base, and entries that
//! may replace a suffix. Storage makes it durable and returns [`Persist::into_durable`]. Several
//! writes may be in flight, but they must be performed and completed in order. Votes and
//! acknowledgements leave `poll_transmit` only after the core has received the [`Durable`] of their
//! write, which cannot be created in any other way. Never complete a failed write: stop the node.
//!
//! Entries are read back with [`Fetch`]. A [`Restored`] starts a node from its stored state;
//! payloads stay on disk.
//!
//! # Time
//!
//! Every input carries the current time as a [`stdx::Instant`] of the node's monotonic clock. The
//! clock must keep running while the process is suspended, or leases are unsafe. A clock
//! that runs backwards is treated as stopped. A driver that detects a clock jump or freeze must
//! call [`Raft::on_clock_disrupted`] before any other input.
//!
//! # Guarantees
//!
//! * No message decoded by [`wire::decode`] causes a panic, however corrupt. Protocol violations
//!   are dropped and reported as [`Event::Misbehaved`]. (Members are trusted not to lie.)
//! * An `Err` leaves the state unchanged.
//! * All queues are bounded while the driver polls: see [`limits`] and [`Config`].
//! * Between restarts, `poll_committed` returns each entry at most once, in order, and only when it
//!   is both committed and durable on this node.
//! * A member never resumes leadership after a restart without an election.
//!
//! # Modules
//!
//! | File | Concern |
//! | --- | --- |
//! | `raft.rs`, `role.rs`, `node.rs` | the public type, its role, and the state of all roles |
//! | `election.rs` | role changes, pre-vote, votes, terms |
//! | `replication.rs`, `follow.rs` | the leader's and the follower's side of replication |
//! | `progress.rs`, `quorum.rs`, `rounds.rs` | follower progress, quorum calculation, heartbeat rounds |
//! | `log.rs`, `fetch.rs`, `entry.rs` | the in-memory log, reads from disk, entry types |
//! | `persist.rs` | in-flight writes, and the replies that wait for them |
//! | `read.rs`, `lease.rs` | linearizable reads, by `ReadIndex` and by lease |
//! | `policy.rs`, `log_lease.rs`, `old_lease.rs` | lease policies, the log lease, waiting for old leases |
//! | `read_lease.rs`, `holders.rs` | read leases for followers: the holder's and the leader's side |
//! | `limbo.rs`, `true_time.rs` | inherited reads, bounded wall-clock time |
//! | `membership.rs`, `reconfigure.rs` | memberships, and the rules for changing them |
//! | `transfer.rs` | leadership transfer and ticket revocation |
//! | `snapshot.rs`, `nearest.rs` | chunked snapshot transfer, and choosing its source |
//! | `zones.rs`, `preference.rs` | failure domains and leader placement |
//! | `quiesce.rs`, `node_heartbeat.rs` | quiescence of idle groups, and the node heartbeat |
//! | `proposals.rs` | for drivers: pending proposals and their outcomes |
//! | `message.rs`, `wire.rs` | messages and their encoding |
//! | `event.rs`, `error.rs`, `config.rs`, `limits.rs` | events, errors, configuration, limits |
//! | `invariants.rs`, `planted.rs` | invariants, and planted bugs that validate the tests |
//!
//! # Trade-offs
//!
//! * Every voter change uses joint consensus, even for a single voter: two entries instead of one,
//!   but a single code path.
//! * There are four read policies ([`LeasePolicy`]). Each adds code, but none is best everywhere.
//! * Followers that lag beyond the cache cause disk reads at the leader, one batch at a time.
//! * Snapshots are sent one chunk at a time: simple and light, but slow at high latency.
//! * Byzantine faults are not tolerated: members may crash, stall and lose messages, but not lie.

mod config;
mod disk;
mod election;
mod entry;
mod error;
mod event;
mod fetch;
mod follow;
mod forgetful;
mod holders;
mod invariants;
mod lease;
mod limbo;
pub mod limits;
mod log;
mod log_lease;
mod membership;
mod message;
mod nearest;
mod node;
mod node_heartbeat;
mod old_lease;
mod persist;
mod planted;
mod policy;
mod preference;
mod progress;
mod proposals;
mod quiesce;
pub mod quorum;
mod raft;
mod read;
mod read_lease;
mod reconfigure;
mod replication;
mod role;
mod rounds;
mod snapshot;
mod transfer;
mod true_time;
pub mod wire;
mod zones;

pub use config::{Config, ConfigError, Lease, Valid};
pub use entry::{Entries, EntriesIntoIter, Entry, HardState, LogBase, Payload, Restored};
pub use error::{MembershipError, ProposeError, ReadError, TransferError};
pub use event::{
    Event, Misbehaviour, ReadFailure, ReadToken, RoleKind, RoleReason, TransferOutcome,
};
pub use fetch::{Committed, Fetch, FetchId, Fetched};
pub use limbo::{Inherited, LimboIndex};
pub use membership::{ChangeError, Membership, MembershipChange};
pub use message::{
    AppendEntries, AppendEntriesReply, AppendOutcome, Envelope, InstallSnapshot,
    InstallSnapshotReply, LeaseClaim, LeaseGrant, Message, PullSnapshot, ReadIndex, ReadIndexReply,
    RequestPreVote, RequestPreVoteReply, RequestVote, RequestVoteReply, Round, Session, SnapshotId,
    SnapshotOffer, SnapshotOutcome, SnapshotPiece, TimeoutNow, TransferTicket,
};
pub use node_heartbeat::{NodeHeartbeat, NodeHeartbeats};
pub use persist::{Durable, Persist};
#[cfg(feature = "planted")]
pub use planted::PlantedBug;
pub use policy::{LeaseClock, LeasePolicy, LeasePolicyError};
pub use preference::Preference;
pub use progress::{PeerProgress, ProgressState};
pub use proposals::{Fate, Proposals};
pub use quiesce::LivenessEvent;
pub use raft::{Proposed, Raft};
#[doc(hidden)]
pub use read::take_confirmed_reads;
pub use read_lease::{ReadLease, ReadLeaseMessage};
pub use snapshot::{ChunkRead, SnapshotAction, SnapshotFailure};
pub use true_time::TrueTime;
pub use zones::{Zone, ZoneChange, ZoneError, Zones};
