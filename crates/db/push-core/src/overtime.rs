//! Decides when a blocked client whose timeout has passed gets its null reply.
//!
//! A client closes its connection a few seconds after its timeout, and an element that is popped
//! for it then is lost. So no pop starts more than [`OVERTIME_MAX`] after the timeout.
//!
//! Some overtime is needed, though. Among thousands of idle workers, the head of a queue is always
//! about to time out, and would be gone before a wake-up reaches it and its probe returns.

use core::time::Duration;

/// The longest time after a client's timeout at which a pop may start for it.
pub const OVERTIME_MAX: Duration = Duration::from_millis(250);

/// The timeout policy of one blocking command.
#[derive(Debug, Default)]
pub struct Overtime {
    /// The last probe found elements, for this client or for others.
    has_seen_elements: bool,
}

impl Overtime {
    /// Records the element count of each key.
    pub fn probed(&mut self, available: &[u64]) {
        self.has_seen_elements = available.iter().any(|count| *count > 0);
    }

    /// Returns true if a client that times out must make one more attempt. The head of a queue need
    /// not if its last probe found nothing: a change would have woken it.
    #[must_use]
    pub const fn needs_attempt(&self, is_behind: bool) -> bool {
        is_behind || self.has_seen_elements
    }

    /// Whether a client keeps its place after an attempt in its overtime has taken nothing. The
    /// clients ahead of it may be leaving.
    #[must_use]
    pub const fn keeps_place(&self) -> bool {
        self.has_seen_elements
    }

    /// Whether a pop may still start this long after the client's timeout.
    #[must_use]
    pub fn allows_pop(overtime: Duration) -> bool {
        overtime <= OVERTIME_MAX
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_null_is_prompt_unless_the_keys_have_elements() {
        let mut policy = Overtime::default();
        policy.probed(&[0, 0]);
        assert!(!policy.needs_attempt(false) && !policy.keeps_place());
        assert!(policy.needs_attempt(true), "a change does not wake a client behind another");
        policy.probed(&[0, 1]);
        assert!(policy.needs_attempt(false) && policy.keeps_place());
    }

    #[test]
    fn no_pop_starts_for_a_client_that_may_be_hanging_up() {
        assert!(Overtime::allows_pop(Duration::ZERO));
        assert!(!Overtime::allows_pop(Duration::from_secs(1)));
    }
}
