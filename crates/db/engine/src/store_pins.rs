//! Connects a store to its [pins](crate::pin).

use kv_core::pinned::{PinRequest, ReplyPins};

use crate::store::Store;
use crate::unclaimed::UnclaimedReplies;

impl Store {
    /// Must be called before all records are dropped.
    pub(crate) fn detach_pins(&mut self) {
        self.pins.detach(&self.slots, (!self.complete).then_some(&*self.disk));
    }

    fn unclaimed(&self) -> &UnclaimedReplies {
        self.unclaimed.as_ref().expect("`Table::reply_pins` has checked it")
    }
}

impl ReplyPins for Store {
    fn pin(&self, request: PinRequest) -> (Option<u64>, u64) {
        self.unclaimed().add(self.pins.add(&request.keys, true), request)
    }

    fn unpin(&self, id: u64) {
        self.unclaimed().remove(id);
    }

    #[inline]
    fn scaled_bytes_max(&self) -> usize {
        self.unclaimed().scaled_bytes_max()
    }
}
