//! The bound on the data that one log entry creates.
//!
//! A few bytes of `SETBIT` or `COPY` can create many megabytes, and nothing is checkpointed until
//! the whole entry is applied. An entry that exhausts the memory would do so on every replica, and
//! again after every restart.
//!
//! Only commands that can create much more than their own size are counted. The count must not
//! depend on how a replica forms [runs](crate::StateMachine::execute_run). Commands that lengthen a
//! string, or copy or compute a collection, always run alone, and count what they write. `RESTORE`
//! and the delivery of stream entries count an estimate for each element.

use crate::batch::Rules;
use crate::limits::CREATED_BYTES_MAX;

/// The bytes that the rest of the current entry may create.
#[derive(Clone, Copy, Debug, Eq)]
pub(crate) struct Allowance {
    /// The rules of the entry.
    pub(crate) rules: Rules,
    /// See [`crate::machine::Sweep::scaled_down`].
    pub(crate) is_scaled_down: bool,
    bytes: usize,
}

impl Allowance {
    pub(crate) fn new(rules: Rules) -> Self {
        let bytes = match rules >= Rules::BoundedGrowth {
            true => CREATED_BYTES_MAX,
            false => usize::MAX,
        };
        Self { rules, is_scaled_down: false, bytes }
    }

    pub(crate) const fn bytes(self) -> usize {
        self.bytes
    }

    /// The bytes that a bounded entry has created so far.
    pub(crate) const fn spent(self) -> usize {
        CREATED_BYTES_MAX.saturating_sub(self.bytes)
    }

    pub(crate) const fn spend(&mut self, bytes: usize) {
        self.bytes = self.bytes.saturating_sub(bytes);
    }
}

/// No limit.
impl Default for Allowance {
    fn default() -> Self {
        Self::new(Rules::LATEST)
    }
}

/// Every entry resets it, so it does not distinguish two states.
impl PartialEq for Allowance {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}
