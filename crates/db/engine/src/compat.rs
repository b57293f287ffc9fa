//! Former names of public items.

use kv_core::Passed;

use crate::yielder::Yielder;

pub(crate) type LockCallback = Box<dyn Fn(&Passed) + Send + Sync>;

#[deprecated(note = "use `Subscriber`")]
pub type LockBell = LockCallback;

#[deprecated(note = "renamed to `Yielder`")]
pub type Courtesy = Yielder;

impl Yielder {
    #[deprecated(note = "renamed to `yield_if_due`")]
    pub fn give_way(&mut self) {
        self.yield_if_due();
    }
}
