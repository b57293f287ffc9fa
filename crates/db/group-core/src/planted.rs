//! A planted bug, which shows that the simulator would detect a real one.

/// The planted bug: always none without the feature `planted`.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct Planted {
    /// Proposed submissions still count towards the queue's size.
    #[cfg(feature = "planted")]
    pub leaks_queue_bytes: bool,
}
