//! The thread that sends [`Keepalives`] while the Raft thread is busy.
//!
//! Only Linux tells a running thread from a blocked one, so other systems send none.

use core::sync::atomic::{AtomicU64, Ordering};
use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt as _;
use std::sync::Arc;
use std::sync::mpsc::{RecvTimeoutError, SyncSender, sync_channel};

use group_core::{Keepalives, ThreadState};
use parking_lot::Mutex;
use stdx::{Instant, NodeId};

use super::Worker;
use crate::clock;
use crate::config::Cluster;
use crate::replica::failure::spawn;
use crate::transport::{FrameBuilder, Transport};

/// What the Raft thread has sent, and since when it is busy.
#[derive(Debug, Default)]
pub(in crate::replica) struct Keepalive {
    /// The start of the current turn in nanoseconds of the node's clock; zero between turns.
    turn: AtomicU64,
    pub(in crate::replica) sent: Mutex<Keepalives>,
}

impl Keepalive {
    pub(super) fn set_turn(&self, began: Option<Instant>) {
        self.turn.store(began.map_or(0, Instant::as_nanos), Ordering::Relaxed);
    }

    fn turn(&self) -> Instant {
        Instant::from_nanos(self.turn.load(Ordering::Relaxed))
    }

    fn repeat(&self, transport: &Transport) {
        let sent = self.sent.lock().clone();
        let mut frames = BTreeMap::<NodeId, FrameBuilder>::new();
        for (group, to, message) in sent.messages() {
            if let Some(item) = frames.entry(to).or_default().push(group, message) {
                transport.send_urgent(to, item);
            }
        }
        for (to, mut frame) in frames {
            if let Some(item) = frame.finish() {
                transport.send_urgent(to, item);
            }
        }
        if let Some(heartbeat) = sent.heartbeat {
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
        let (keepalive, transport) = (Arc::clone(&self.keepalive), self.transport.clone());
        let shared = Arc::clone(&self.shared);
        let watch = move || {
            while stopped.recv_timeout(interval) == Err(RecvTimeoutError::Timeout) {
                let began = keepalive.turn();
                if began == Instant::EPOCH {
                    continue;
                }
                let length = clock::now().since(began);
                let state = if is_running(&stat) {
                    ThreadState::Running
                } else if shared.replicas.all().iter().any(|it| it.engine.waits_for_readers()) {
                    ThreadState::WaitsForRead
                } else {
                    ThreadState::Blocked
                };
                if Keepalives::are_due(&shared.config.raft, length, state) {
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
