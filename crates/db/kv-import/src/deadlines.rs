//! Postpones expiry while the target is far behind the source.
//!
//! The target lags behind the source. If it expired keys by itself, it could delete a key before
//! the command that extends its life arrives. So, as on a Redis replica, only the source's `DEL`
//! removes a key: every deadline is *held*, which moves it about 1,100 years ahead and keeps the
//! order of deadlines. They are *released* while following if a comparison can then repair the
//! keys that expire too early, and otherwise at the cut-over.

use std::time::{SystemTime, UNIX_EPOCH};

/// This key names the marker of the import that holds deadlines. Its watchdog releases them only then,
/// and `kontiki status` warns if both have died.
pub const HOLD_KEY: &str = "kontiki:import:expiry-held";

/// Twice this is below the latest deadline of a hash field, which is 2^46.
const HOLD_MS: u64 = 35_000_000_000_000;

/// Earlier dates are clamped to this one: it has passed too, and a clock correction cannot move it
/// below 0.
const EARLIEST_MS: u64 = 1_000_000_000;

/// The target's clock may be ahead of the importer's by this much.
const CLOCK_ERROR_MS: u64 = 5_000;

/// Holds the deadlines of one import, and remembers which kinds it has seen.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Holds {
    pub(crate) has_keys: bool,
    pub(crate) has_fields: bool,
    /// New deadlines are true ones.
    pub(crate) is_lifted: bool,
    pub(crate) earliest_ms: Option<u64>,
}

impl Holds {
    pub(crate) fn key(&mut self, date_ms: u64) -> u64 {
        self.has_keys = true;
        self.convert(date_ms)
    }

    pub(crate) fn field(&mut self, date_ms: u64) -> u64 {
        self.has_fields = true;
        self.convert(date_ms)
    }

    /// Returns true if the target may have expired a key or a field by itself.
    pub(crate) fn may_have_expired(self, now_ms: u64) -> bool {
        self.is_lifted && self.earliest_ms.is_some_and(|it| it < now_ms + CLOCK_ERROR_MS)
    }

    fn convert(&mut self, date_ms: u64) -> u64 {
        self.earliest_ms = Some(self.earliest_ms.map_or(date_ms, |it| it.min(date_ms)));
        let held_ms = held(date_ms);
        released(held_ms).filter(|_| self.is_lifted).unwrap_or(held_ms)
    }
}

/// Dates between the years 3079 and 4188 would look held, so they become 4188 for good.
pub(crate) fn held(date_ms: u64) -> u64 {
    match date_ms {
        ..HOLD_MS => date_ms.max(EARLIEST_MS) + HOLD_MS,
        _ => date_ms.max(2 * HOLD_MS),
    }
}

/// The true date of a held deadline; `None` for any other.
pub(crate) fn released(date_ms: u64) -> Option<u64> {
    date_ms.checked_sub(HOLD_MS).filter(|it| *it < HOLD_MS)
}

pub(crate) fn now_ms() -> u64 {
    let since_1970 = SystemTime::now().duration_since(UNIX_EPOCH);
    u64::try_from(since_1970.unwrap_or_default().as_millis()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn holding_keeps_the_order_and_releasing_is_idempotent() {
        let dates = [0, EARLIEST_MS, 1 << 41, HOLD_MS - 1, HOLD_MS, 2 * HOLD_MS, u64::MAX];
        assert!(dates.map(held).is_sorted());
        assert!(held(2 * HOLD_MS - 1) < 1 << 46);
        for date in dates {
            let expected = (date < HOLD_MS).then_some(date.max(EARLIEST_MS));
            assert_eq!(released(held(date)), expected);
            assert_eq!(expected.and_then(released), None);
        }
    }
}
