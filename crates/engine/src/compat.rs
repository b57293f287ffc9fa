//! Former names of public items.

use kv_core::Passed;

pub(crate) type LockCallback = Box<dyn Fn(&Passed) + Send + Sync>;

#[doc(hidden)]
#[deprecated(note = "use `Subscriber`")]
pub type LockBell = LockCallback;
