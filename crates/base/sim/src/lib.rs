//! Internal: deterministic simulation for pure cores: clocks, network, disks, processes, faults,
//! traces and checkers.
//!
//! A core that takes its inputs and the time as arguments runs here a thousand times faster than on
//! real machines, under faults that are rare in practice. Every run is reproducible from its seed.
//!
//! * [`World`] runs one [`Process`] per node. It advances time ([`EventQueue`]), delivers messages
//!   ([`Network`]), stores files ([`Disk`]) and gives each node its own clock ([`NodeClock`]).
//! * [`fault`] generates a [`Plan`] of faults from a seed by swarm testing; [`shrink()`] removes
//!   the steps that a failure does not need.
//! * [`Trace`] records fixed-width lines and a hash: the same seed gives the same hash.
//! * [`Failure`] reports the violated property and the command that replays the run.
//! * [`Scenario`] is the interface of a simulated system; a [`replay::Replay`] holds a run as
//!   typed events, for narration and playback.
//! * [`linear`] checks histories of key/value operations for linearizability.
//!
//! A run has two phases. In the *safety* phase, faults are injected and checkers run after every
//! step. In the *liveness* phase, a quorum is healed, and the system must converge and serve
//! requests within a bounded time.

mod clock;
mod disk;
mod failure;
pub mod fault;
pub mod linear;
mod network;
mod process;
mod queue;
pub mod replay;
pub mod sandbox;
pub mod scenario;
mod shrink;
mod trace;
mod world;

pub use clock::NodeClock;
pub use disk::{Disk, DiskError, DiskOptions, SyncId};
pub use failure::{Failure, Violation};
pub use fault::{Fault, FaultEnd, FaultTarget, Plan, PlanStep, Weights};
pub use network::{Arrivals, Delay, LinkCounters, LongReorder, Network, NetworkOptions};
pub use process::{Context, Message, Process};
pub use queue::EventQueue;
pub use scenario::{Run, Scenario, Seeds};
pub use shrink::shrink;
pub use trace::{Recording, Trace};
pub use world::{Liveness, Step, World, WorldOptions};
