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
use crate::collections::Failure;
use crate::limits::CREATED_BYTES_MAX;

/// The error of a command that exceeds the allowance. It changes nothing.
pub(crate) const EXCEEDED: Failure = Failure::fixed(
    "ERR the writes of one transaction or log entry would create more than 1 GiB; send fewer at once",
);

/// The bytes that the rest of the current entry may create.
#[derive(Clone, Copy, Debug, Eq)]
pub(crate) struct Allowance {
    /// The entry's rules.
    pub(crate) rules: Rules,
    bytes: usize,
}

impl Allowance {
    pub(crate) fn of(rules: Rules) -> Self {
        let bytes = match rules >= Rules::BoundedGrowth {
            true => CREATED_BYTES_MAX,
            false => usize::MAX,
        };
        Self { rules, bytes }
    }

    pub(crate) const fn bytes(self) -> usize {
        self.bytes
    }

    pub(crate) const fn spend(&mut self, bytes: usize) {
        self.bytes = self.bytes.saturating_sub(bytes);
    }
}

/// No limit.
impl Default for Allowance {
    fn default() -> Self {
        Self::of(Rules::First)
    }
}

/// Every entry sets it anew, so it does not distinguish two states.
impl PartialEq for Allowance {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}
