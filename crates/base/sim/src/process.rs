//! The interface of a simulated process (one per node), and the resources that it can use.

use stdx::{Instant, NodeId, Prng};

use crate::disk::{Disk, DiskError, SyncId};
use crate::replay::{Replay, Topic, View};
use crate::trace::Trace;

/// A message between processes.
pub trait Message: Clone + core::fmt::Debug {
    /// Its size on the wire, for the byte counters.
    fn bytes(&self) -> usize;
    /// A short name for the trace.
    fn label(&self) -> &'static str;
    /// Whether it is a reply. Replies are not counted as requests, and are subject to long
    /// reordering.
    fn is_reply(&self) -> bool;
    /// Numbers that distinguish it from other messages of its kind, for the trace's hash.
    fn words(&self) -> [u64; 3];
    /// Its type as one word, then its fields, for a replay.
    fn describe(&self) -> String {
        self.label().to_owned()
    }
}

/// A node's process: a shell around a pure core, which interacts only with the simulated world.
pub trait Process: Sized {
    /// Its startup configuration.
    type Config;
    /// The type of its messages.
    type Message: Message;

    /// Starts the process from its disk.
    ///
    /// # Errors
    ///
    /// A message, if it refuses to start (a corrupt file). It stays down.
    fn boot(
        config: &Self::Config,
        context: &mut Context<'_, Self::Message>,
    ) -> Result<Self, String>;
    /// A message arrived.
    fn on_message(
        &mut self,
        context: &mut Context<'_, Self::Message>,
        from: NodeId,
        message: Self::Message,
    );
    /// The deadline from [`Process::timeout`] has passed.
    fn on_timeout(&mut self, context: &mut Context<'_, Self::Message>);
    /// A sync that this process started has completed.
    fn on_synced(
        &mut self,
        context: &mut Context<'_, Self::Message>,
        sync: SyncId,
        result: Result<(), DiskError>,
    );
    /// Its next timer deadline, on its own clock.
    fn timeout(&self) -> Option<Instant>;
    /// The node's name in a replay.
    fn name(id: NodeId, _config: &Self::Config) -> String {
        id.to_string()
    }
    /// Its visible state in a replay.
    fn view(&self) -> View {
        View::default()
    }
    /// The end of its election timeout in a replay, on its own clock.
    fn election_timer(&self) -> Option<Instant> {
        None
    }
}

/// The capabilities of a process while it handles one input.
#[derive(Debug)]
pub struct Context<'a, M> {
    /// This node.
    pub id: NodeId,
    /// This node's clock.
    pub now: Instant,
    /// The number of times that this node has started, from 1.
    pub boot: u64,
    /// This node's disk.
    pub disk: &'a mut Disk,
    /// This node's randomness.
    pub prng: &'a mut Prng,
    pub(crate) world_now: Instant,
    pub(crate) trace: &'a mut Trace,
    pub(crate) replay: &'a mut Replay,
    pub(crate) outbox: &'a mut Vec<(NodeId, M)>,
    pub(crate) syncs: &'a mut Vec<(SyncId, Instant)>,
    pub(crate) abort: &'a mut Option<String>,
}

impl<M> Context<'_, M> {
    /// Sends a message when the handler has returned.
    pub fn send(&mut self, to: NodeId, message: M) {
        self.outbox.push((to, message));
    }

    /// The simulation's true time. Use it only to model clock synchronisation.
    #[must_use]
    pub const fn reference(&self) -> Instant {
        self.world_now
    }

    /// Starts syncing the disk; [`Process::on_synced`] reports the completion.
    pub fn sync(&mut self) -> SyncId {
        let (sync, end) = self.disk.begin_sync(self.world_now);
        self.syncs.push((sync, end));
        sync
    }

    /// Crashes this process after the handler returns, for example because its log is poisoned.
    pub fn abort(&mut self, reason: impl Into<String>) {
        self.abort.get_or_insert_with(|| reason.into());
    }

    /// Returns true if the run is recorded for a replay.
    #[must_use]
    pub const fn is_recorded(&self) -> bool {
        self.replay.is_on()
    }

    /// Narrates an action of this node; `text` is the sentence's predicate.
    pub fn narrate(&mut self, topic: Topic, text: impl FnOnce() -> String) {
        self.replay.note(self.world_now, topic, Some(self.id), text);
    }

    /// Writes a line of the trace; see [`Trace::event`].
    pub fn trace(&mut self, code: &'static str, words: &[u64], detail: impl FnOnce() -> String) {
        self.trace.event(self.world_now, self.id, code, words, detail);
    }
}
