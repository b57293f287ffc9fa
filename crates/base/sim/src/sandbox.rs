//! Runs in which a user, instead of the seed, chooses the faults and the requests.

use core::fmt;
use core::ops::RangeInclusive;
use core::time::Duration;

use stdx::{Instant, NodeId};

use crate::failure::Violation;
use crate::network::{Delay, NetworkOptions};
use crate::replay::Replay;
use crate::scenario::Run;

/// A network that loses nothing by itself, and is slow enough to show messages in flight.
pub const NETWORK: NetworkOptions = NetworkOptions {
    delay: Delay::Uniform { min: Duration::from_millis(30), max: Duration::from_millis(40) },
    ..NetworkOptions::RELIABLE
};

/// A simulated system whose size a user can choose, and in which a user can act.
pub trait Interactive: fmt::Debug + Sync {
    /// The sizes that it can have, and what they count.
    fn sizes(&self) -> (RangeInclusive<u32>, &'static str);

    /// An example of each kind of request.
    fn requests(&self) -> &'static [&'static str];

    /// As [`crate::Scenario::record`], with this size instead of the seed's.
    fn record_sized(&self, seed: u64, size: u32) -> Run;

    /// Starts all nodes, without faults, and records them.
    fn open(&self, seed: u64, size: u32) -> Box<dyn Sandbox>;
}

/// A run in progress.
pub trait Sandbox {
    /// See [`Run::setup`].
    fn setup(&self) -> String;

    /// Runs all events up to a time.
    ///
    /// # Errors
    ///
    /// The first violated invariant.
    fn run_until(&mut self, until: Instant) -> Result<(), Violation>;

    /// Begins or ends a fault.
    ///
    /// # Errors
    ///
    /// The reason why this system does not simulate it.
    fn inject(&mut self, control: Control) -> Result<(), String>;

    /// Sends a request to a running node. `None` if the words are not a request.
    fn request(&mut self, node: NodeId, words: &[&str]) -> Option<()>;

    /// Runs the final checks, and describes what held. Faults may remain, so none is of liveness.
    ///
    /// # Errors
    ///
    /// The violated invariant.
    fn finish(&mut self) -> Result<String, Violation>;

    /// Calls `visit` with the time and the recording.
    fn with_replay(&mut self, visit: &mut dyn FnMut(Instant, &mut Replay));
}

/// The start or end of a fault.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Control {
    /// Kills a node that runs or is paused.
    Crash(NodeId),
    /// Starts a node that is down.
    Start(NodeId),
    /// Pauses a running node.
    Pause(NodeId),
    /// Resumes a paused node.
    Resume(NodeId),
    /// Cuts both directions of a link.
    Cut(NodeId, NodeId),
    /// Heals both directions of a link.
    Heal(NodeId, NodeId),
    /// See [`Drops::add`].
    Drop((NodeId, NodeId), u32),
    /// Steps a node's clock by this many milliseconds.
    Clock(NodeId, i64),
}

/// The step of a monotonic clock.
///
/// # Errors
///
/// If it is negative.
pub fn forward_ms(step_ms: i64) -> Result<u64, String> {
    u64::try_from(step_ms).map_err(|_| "this clock is monotonic: it only steps forward".to_owned())
}

/// The messages that are to be dropped: each one's link, and its place among the next arrivals.
#[derive(Debug, Default)]
pub struct Drops(Vec<((NodeId, NodeId), u32)>);

impl Drops {
    /// Marks the `nth` message, counted from 1, to arrive on a link. It may not be sent yet.
    pub fn add(&mut self, link: (NodeId, NodeId), nth: u32) {
        self.0.push((link, nth));
    }

    /// Counts an arrival, and returns whether it is dropped.
    pub fn take(&mut self, link: (NodeId, NodeId)) -> bool {
        let before = self.0.len();
        self.0.retain_mut(|(marked, nth)| {
            *nth -= u32::from(*marked == link);
            *nth > 0
        });
        self.0.len() < before
    }
}
