//! Sends the cores' messages, in one frame per peer, and in a second one for those that overtake
//! the others on a loaded connection.

use core::time::Duration;
use std::collections::BTreeMap;

use stdx::{Instant, NodeId};

use super::Worker;
use crate::replica::group::Group;
use crate::replica::groups::Groups;
use crate::trace::Record;
use crate::transport::FrameBuilder;
use crate::transport::read_leases::ReadLeaseItems;

/// The interval at which the load of the connections is read.
const LOAD_PERIOD: Duration = Duration::from_millis(10);

/// The frames that are being built, by peer.
#[derive(Default)]
pub(super) struct Frames {
    ordered: BTreeMap<NodeId, FrameBuilder>,
    urgent: BTreeMap<NodeId, FrameBuilder>,
    /// The transit times of the loaded connections, and when to read them again.
    loaded: BTreeMap<NodeId, Duration>,
    load_due: Instant,
}

impl Worker {
    pub(super) fn send(&mut self, now: Instant, groups: &mut Groups) {
        let (frames, transport) = (&mut self.frames, &self.transport);
        if now >= frames.load_due {
            (frames.loaded, frames.load_due) = (transport.loaded(), now.after(LOAD_PERIOD));
        }
        let mut read_leases = ReadLeaseItems::default();
        let poll_transmit = |group: &mut Group| self.keepalive.sent.lock().poll_transmit(group);
        for group in groups.awake() {
            while let Some(raft::Envelope { to, message }) = poll_transmit(group) {
                group.host.note(|| Record::of_message(to, &message));
                if let Some(transit) = frames.loaded.get(&to).filter(|_| message.may_overtake()) {
                    group.raft.on_overtake(to, *transit);
                    if let Some(item) =
                        frames.urgent.entry(to).or_default().push(group.id, &message)
                    {
                        transport.send_urgent(to, item);
                    }
                } else if let Some(item) =
                    frames.ordered.entry(to).or_default().push(group.id, &message)
                {
                    transport.send(to, item);
                }
            }
            while let Some((to, message)) = group.raft.poll_read_lease_message() {
                read_leases.push(to, group.id, message);
            }
        }
        for (to, frame) in &mut frames.ordered {
            if let Some(item) = frame.finish() {
                transport.send(*to, item);
            }
        }
        for (to, frame) in &mut frames.urgent {
            if let Some(item) = frame.finish() {
                transport.send_urgent(*to, item);
            }
        }
        // Last, so that a grant follows the entries that it requires.
        for (to, item) in read_leases.finish() {
            transport.send(to, item);
        }
    }
}
