//! Prevents elections while the Raft thread applies a long entry.
//!
//! A `SUNIONSTORE` of large sets, or a few dozen smaller ones in one entry, can take longer than the
//! election timeout. An election would gain nothing, because the next leader has to apply the same
//! entry. So another thread repeats the last message to each peer meanwhile. Raft tolerates
//! duplicates, and they extend no lease.
//!
//! It does so only while the Raft thread is running, or waits for a long read. One that waits for a
//! disk or another lock must be replaced. Only Linux tells these apart, so other systems send no
//! keepalives.

use core::sync::atomic::{AtomicU64, Ordering};
use core::time::Duration;
use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt as _;
use std::sync::Arc;
use std::sync::mpsc::{RecvTimeoutError, SyncSender, sync_channel};

use parking_lot::Mutex;
use raft::{Envelope, Message, NodeHeartbeat};
use stdx::{GroupId, Instant, NodeId};

use super::Worker;
use crate::clock;
use crate::config::Cluster;
use crate::node::replica::Replica;
use crate::node::runner::spawn;
use crate::transport::{FrameBuilder, Transport};

/// No command below the limits takes this long, so the Raft thread is stuck in a loop.
const TURN_MAX: Duration = Duration::from_secs(60);

/// What the Raft thread has sent, and since when it is busy.
#[derive(Debug, Default)]
pub(in crate::node) struct Keepalive {
    /// The start of the current turn in nanoseconds of the node's clock; zero between turns.
    turn: AtomicU64,
    /// The last message of each group to each peer. A quiesced leader has none.
    messages: Mutex<BTreeMap<GroupId, BTreeMap<NodeId, Message>>>,
    /// The last node heartbeat, which stands for the quiesced groups.
    heartbeat: Mutex<Option<NodeHeartbeat>>,
}

impl Keepalive {
    pub(super) fn set_turn(&self, began: Option<Instant>) {
        self.turn.store(began.map_or(0, Instant::as_nanos), Ordering::Relaxed);
    }

    fn turn(&self) -> Instant {
        Instant::from_nanos(self.turn.load(Ordering::Relaxed))
    }

    pub(super) fn note(&self, group: GroupId, envelope: &Envelope) {
        if let Some(message) = envelope.message.keepalive() {
            let mut messages = self.messages.lock();
            messages.entry(group).or_default().insert(envelope.to, message);
        }
    }

    pub(super) fn note_heartbeat(&self, heartbeat: NodeHeartbeat) {
        *self.heartbeat.lock() = Some(heartbeat);
    }

    /// A replica's messages are outdated: it is a quiesced leader, has another leader, or has left.
    pub(in crate::node) fn forget(&self, group: GroupId) {
        self.messages.lock().remove(&group);
    }

    /// The cluster has other members. A message would reopen the link to a removed one.
    pub(super) fn forget_all(&self) {
        self.messages.lock().clear();
    }

    fn repeat(&self, transport: &Transport) {
        let messages = self.messages.lock().clone();
        let mut frames = BTreeMap::<NodeId, FrameBuilder>::new();
        for (group, messages) in messages {
            for (to, message) in messages {
                if let Some(item) = frames.entry(to).or_default().push(group, &message) {
                    transport.send(to, item);
                }
            }
        }
        for (to, mut frame) in frames {
            if let Some(item) = frame.finish() {
                transport.send(to, item);
            }
        }
        let heartbeat = self.heartbeat.lock().clone();
        if let Some(heartbeat) = heartbeat {
            transport.send_heartbeat(&heartbeat);
        }
    }
}

impl Worker {
    /// Starts the thread, which watches the calling one until the result is dropped.
    pub(super) fn start_keepalives(&self) -> io::Result<SyncSender<()>> {
        let (stop, stopped) = sync_channel(0);
        let (config, stat) = (&self.shared.config, File::open("/proc/thread-self/stat"));
        let (Ok(stat), false) = (stat, matches!(config.cluster, Cluster::Embedded)) else {
            return Ok(stop);
        };
        let interval = config.raft.heartbeat_interval;
        let lengths = interval..TURN_MAX;
        let (keepalive, transport) = (Arc::clone(&self.keepalive), self.transport.clone());
        let (shared, stall) = (Arc::clone(&self.shared), config.raft.disk_stall_timeout);
        // A read can wait for the disk too, so it gets only as long as a write to the log.
        let waits_for_read = move |length: Duration| {
            let is_held_up = |it: &Arc<Replica>| it.engine.waits_for_readers();
            length < stall && shared.replicas.all().iter().any(is_held_up)
        };
        let watch = move || {
            while stopped.recv_timeout(interval) == Err(RecvTimeoutError::Timeout) {
                let began = keepalive.turn();
                let length = clock::now().since(began);
                let is_long = began != Instant::EPOCH && lengths.contains(&length);
                if is_long && (is_running(&stat) || waits_for_read(length)) {
                    keepalive.repeat(&transport);
                }
            }
            Ok(())
        };
        spawn(&self.shared, "keepalive", watch).map(|_detached| stop)
    }
}

/// Whether a thread is running or runnable. Its state follows its name: see `proc_pid_stat(5)`.
fn is_running(stat: &File) -> bool {
    let mut start = [0; 64];
    let length = stat.read_at(&mut start, 0).unwrap_or(0);
    let after_name = start[..length].rsplit(|byte| *byte == b')').next();
    after_name.is_some_and(|rest| rest.starts_with(b" R"))
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use super::*;

    #[test]
    fn a_blocked_thread_is_not_running() {
        let own = || File::open("/proc/thread-self/stat").unwrap();
        assert!(is_running(&own()));
        let ((send, stat), (_stop, stopped)) = (sync_channel(1), sync_channel::<()>(0));
        std::thread::spawn(move || (send.send(own()), stopped.recv()));
        let stat = stat.recv().unwrap();
        testkit::eventually("it blocks", || !is_running(&stat));
    }
}
