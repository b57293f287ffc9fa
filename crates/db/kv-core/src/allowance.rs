//! The bound on the data that one log entry creates.
//!
//! A few bytes of `SETBIT` or `COPY` can create many megabytes, and nothing is checkpointed until
//! the whole entry is applied. An entry that exhausts the memory would do so on every replica, and
//! again after every restart.
//!
//! Only what a command creates beyond its own size is counted: the growth of strings by padding or
//! copying, and the pages of copied or computed collections. None of these commands shares a
//! [run](crate::StateMachine::execute_run), so the count is the same on every replica.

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
