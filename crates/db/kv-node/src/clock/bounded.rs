//! Clocks with error bounds, for leases that are measured in true time.
#![expect(
    unsafe_code,
    reason = "the kernel's state of clock synchronisation is only reachable through libc"
)]

use core::fmt::Debug;

use raft::TrueTime;

/// A clock that reports bounds on the true time.
pub trait BoundedClock: Debug + Send + Sync {
    /// The current bounds on the true time, in nanoseconds since 1970; `None` if they are unknown,
    /// which only costs round trips.
    fn read(&self) -> Option<TrueTime>;
}

/// The system clock, with the kernel's error estimate.
///
/// The time daemon (chrony, ntpd, or ptp4l with phc2sys) reports the clock's maximum error to the
/// kernel. The kernel grows that error by 0.05 % of the elapsed time, and marks the clock
/// unsynchronised after some hours without an update.
#[derive(Clone, Copy, Debug, Default)]
pub struct KernelClock;

impl BoundedClock for KernelClock {
    fn read(&self) -> Option<TrueTime> {
        // SAFETY: all fields are numbers, for which zero is valid.
        let mut state: libc::timex = unsafe { core::mem::zeroed() };
        // SAFETY: the pointer is to a local structure with no other reference. With no mode set,
        // the call only writes to it.
        let status = unsafe { libc::adjtimex(&raw mut state) };
        bounds(status, &state)
    }
}

/// Converts the kernel's clock state into bounds on the true time.
fn bounds(status: libc::c_int, state: &libc::timex) -> Option<TrueTime> {
    // Anything else is an error, an unsynchronised clock, or a day with a leap second, on which
    // clocks may disagree.
    if status != libc::TIME_OK || state.status & libc::STA_UNSYNC != 0 {
        return None;
    }
    // systemd-timesyncd reports an error of zero, which can't be trusted.
    if state.esterror <= 0 || state.maxerror <= 0 {
        return None;
    }
    let fraction = if state.status & libc::STA_NANO == 0 {
        state.time.tv_usec.checked_mul(1_000)?
    } else {
        state.time.tv_usec
    };
    let seconds = u64::try_from(state.time.tv_sec).ok()?;
    let now = seconds.checked_mul(1_000_000_000)?.checked_add(u64::try_from(fraction).ok()?)?;
    let error = u64::try_from(state.maxerror).ok()?.checked_mul(1_000)?;
    Some(TrueTime { earliest: now.saturating_sub(error), latest: now.saturating_add(error) })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn state(status: libc::c_int, esterror: libc::c_long) -> libc::timex {
        // SAFETY: as above.
        let mut state: libc::timex = unsafe { core::mem::zeroed() };
        state.status = status;
        state.time.tv_sec = 1_700_000_000;
        state.time.tv_usec = 500;
        state.maxerror = 20;
        state.esterror = esterror;
        state
    }

    #[test]
    fn the_stated_error_becomes_bounds() {
        for (status, now) in [
            (libc::STA_PLL, 1_700_000_000_000_500_000),
            (libc::STA_NANO, 1_700_000_000_000_000_500),
        ] {
            let found = bounds(libc::TIME_OK, &state(status, 3));
            let expected = TrueTime { earliest: now - 20_000, latest: now + 20_000 };
            assert_eq!(found, Some(expected));
        }
    }

    #[test]
    fn an_unsynchronized_clock_gives_no_bounds() {
        assert_eq!(bounds(libc::TIME_ERROR, &state(0, 3)), None);
        assert_eq!(bounds(libc::TIME_OK, &state(libc::STA_UNSYNC, 3)), None);
        assert_eq!(bounds(libc::TIME_INS, &state(0, 3)), None, "a leap second");
        assert_eq!(bounds(libc::TIME_OK, &state(0, 0)), None, "no error stated");
        assert_eq!(bounds(-1, &state(0, 3)), None);
    }

    #[test]
    fn the_kernel_answers() {
        // This machine's clock may be unsynchronised, but any bounds must be ordered.
        let found = KernelClock.read();
        assert!(found.is_none_or(|bounds| bounds.earliest < bounds.latest));
    }
}
