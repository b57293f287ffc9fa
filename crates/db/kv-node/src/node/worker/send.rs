//! Sends the cores' messages, in one frame per peer.

use super::Worker;
use crate::node::group::Group;
use crate::node::groups::Groups;
use crate::trace::Record;
use crate::transport::read_leases::ReadLeaseItems;

impl Worker {
    pub(super) fn send(&mut self, groups: &mut Groups) {
        let mut read_leases = ReadLeaseItems::default();
        let poll_transmit = |group: &mut Group| self.keepalive.sent.lock().poll_transmit(group);
        for group in groups.awake() {
            while let Some(envelope) = poll_transmit(group) {
                group.host.note(|| Record::of_message(envelope.to, &envelope.message));
                let frame = self.frames.entry(envelope.to).or_default();
                if let Some(item) = frame.push(group.id, &envelope.message) {
                    self.transport.send(envelope.to, item);
                }
            }
            while let Some((to, message)) = group.raft.poll_read_lease_message() {
                read_leases.push(to, group.id, message);
            }
        }
        for (to, frame) in &mut self.frames {
            if let Some(item) = frame.finish() {
                self.transport.send(*to, item);
            }
        }
        // Last, so that a grant follows the entries that it requires.
        for (to, item) in read_leases.finish() {
            self.transport.send(to, item);
        }
    }
}
