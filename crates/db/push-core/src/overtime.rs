//! Decides when a blocked client whose timeout has passed gets its null reply.
//!
//! Waiters are served one commit at a time, so a client can time out while its element waits behind
//! other clients. A null reply would tell it that the keys are empty, so it keeps its place instead.

use core::time::Duration;

use crate::waiters::Prospect;

/// The bounds of the pause between attempts. It grows with the overtime, so that a long queue does
/// not slow the pops that it waits for.
const PAUSE_MIN: Duration = Duration::from_millis(50);
const PAUSE_MAX: Duration = Duration::from_secs(1);

/// The longest wait beyond a timeout.
const OVERTIME_MAX: Duration = Duration::from_secs(30);

/// The timeout policy of one blocking command.
#[derive(Debug)]
pub struct Overtime {
    /// According to the last probe.
    prospect: Prospect,
    was_outnumbered: bool,
}

impl Default for Overtime {
    fn default() -> Self {
        Self { prospect: Prospect::Nothing, was_outnumbered: false }
    }
}

impl Overtime {
    /// Records the result of a probe.
    pub const fn probed(&mut self, prospect: Prospect) {
        self.prospect = prospect;
    }

    /// Returns true if a client that times out must make one more attempt. The head of a queue need
    /// not if its last probe found nothing: a change would have woken it.
    #[must_use]
    pub fn needs_attempt(&self, is_behind: bool) -> bool {
        is_behind || self.prospect != Prospect::Nothing
    }

    /// Whether the last probe found an element for this client. If not, and the attempt at its
    /// timeout fails, it gets a null reply, as the head of the queue does during an outage.
    #[must_use]
    pub fn expects_element(&self) -> bool {
        self.prospect == Prospect::Element
    }

    /// The backoff after an attempt that took no element, `overtime` past the client's timeout;
    /// `None` if the client gets a null reply instead.
    pub fn pause(&mut self, overtime: Duration) -> Option<Duration> {
        let is_hopeless = match self.prospect {
            Prospect::Nothing => true,
            // The second probe no longer counts clients whose pops were in flight.
            Prospect::Outnumbered => core::mem::replace(&mut self.was_outnumbered, true),
            Prospect::Element => false,
        };
        (!is_hopeless && overtime <= OVERTIME_MAX).then(|| overtime.clamp(PAUSE_MIN, PAUSE_MAX))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The overtime at which a client gets its null reply if every probe has this result.
    fn null_after(prospect: Prospect) -> Duration {
        let (mut policy, mut overtime) = (Overtime::default(), Duration::ZERO);
        policy.probed(prospect);
        while let Some(pause) = policy.pause(overtime) {
            overtime += pause;
        }
        overtime
    }

    #[test]
    fn a_null_is_prompt_unless_an_element_remains_for_the_client() {
        assert_eq!(null_after(Prospect::Nothing), Duration::ZERO);
        assert_eq!(null_after(Prospect::Outnumbered), PAUSE_MIN);
        let late = null_after(Prospect::Element);
        assert!(late > OVERTIME_MAX && late <= OVERTIME_MAX + PAUSE_MAX);
    }
}
