//! The keys that a new leader must not serve, because undecided entries may touch them.
//!
//! The *limbo* is the range from a new leader's commit index to the last entry of an earlier term.
//! The old leader may or may not have committed and acknowledged these entries. Reads of all other
//! keys give the same result either way.
//!
//! Entries are opaque to the core, so the driver lists the keys that they touch in a
//! [`LimboIndex`]. If it cannot, it calls [`LimboIndex::add_everything`].

use std::collections::BTreeSet;

use bytes::Bytes;
use stdx::{Instant, LogIndex};

use crate::entry::Payload;
use crate::planted::planted;
use crate::raft::Raft;

/// A new leader's permission to serve reads of keys that are not in limbo, from exactly the
/// committed state.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Inherited {
    /// The expiry on this node's clock. Compare it after reading the state.
    pub until: Instant,
    /// The minimum applied index for such reads; the limbo begins after it.
    pub committed: LogIndex,
    /// The end of the limbo: the last entry of an earlier term.
    pub through: LogIndex,
}

/// Keys and ranges that entries in limbo may touch.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct LimboIndex {
    keys: BTreeSet<Bytes>,
    /// Half-open key ranges; an end of `None` is unbounded.
    ranges: Vec<(Bytes, Option<Bytes>)>,
    everything: bool,
}

/// The maximum number of keys that are tracked individually.
const KEYS_MAX: usize = 1 << 16;

impl LimboIndex {
    /// Records that an entry touches one key.
    pub fn add_key(&mut self, key: Bytes) {
        if self.keys.len() >= KEYS_MAX {
            self.add_everything();
        } else if !self.everything {
            self.keys.insert(key);
        }
    }

    /// Records that an entry touches all keys from `start` (inclusive) to `end` (exclusive).
    pub fn add_range(&mut self, start: Bytes, end: Option<Bytes>) {
        if self.ranges.len() >= KEYS_MAX {
            self.add_everything();
        } else if !self.everything {
            self.ranges.push((start, end));
        }
    }

    /// An entry may touch any key: it clears all keys, or its effect is unknown.
    pub fn add_everything(&mut self) {
        *self = Self { everything: true, ..Self::default() };
    }

    /// Whether a read of a key must wait.
    #[must_use]
    pub fn holds_key(&self, key: &[u8]) -> bool {
        self.everything
            || self.keys.contains(key)
            || self.ranges.iter().any(|(start, end)| {
                start.as_ref() <= key && end.as_ref().is_none_or(|end| key < end.as_ref())
            })
    }

    /// Whether a read of the keys from `start` (inclusive) to `end` (exclusive) must wait.
    #[must_use]
    pub fn holds_range(&self, start: &[u8], end: Option<&[u8]>) -> bool {
        let before_end = |key: &[u8]| end.is_none_or(|end| key < end);
        self.everything
            || self.keys.iter().any(|key| start <= key.as_ref() && before_end(key))
            || self.ranges.iter().any(|(from, to)| {
                before_end(from) && to.as_ref().is_none_or(|to| start < to.as_ref())
            })
    }

    /// Whether every read must wait.
    #[must_use]
    pub const fn holds_everything(&self) -> bool {
        self.everything
    }

    /// Whether no read must wait.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        !self.everything && self.keys.is_empty() && self.ranges.is_empty()
    }
}

impl Raft {
    /// The inherited lease, if this node is a new leader that may serve reads before it has
    /// committed an entry of its term.
    #[must_use]
    pub fn inherited(&self) -> Option<Inherited> {
        let leader = self.role.leading()?;
        let serves = leader.inherit_until > Instant::EPOCH && leader.transfer_target().is_none();
        (serves && self.node.commit < leader.term_start).then(|| Inherited {
            until: leader.inherit_until,
            committed: self.node.commit,
            through: leader.term_start.previous(),
        })
    }

    /// Whether an inherited read may be served at `now` from the locally applied state.
    #[must_use]
    pub fn inherited_now(&self, now: Instant) -> Option<Inherited> {
        self.inherited()
            .filter(|inherited| now < inherited.until && self.node.applied >= inherited.committed)
    }

    /// The keys in limbo, as the driver decodes them from its commands.
    ///
    /// Build it once each time that [`Self::inherited`] becomes `Some`. An entry whose bytes are no
    /// longer in memory may touch anything.
    #[must_use]
    pub fn limbo_index(
        &self,
        inherited: Inherited,
        mut touches: impl FnMut(&Bytes, &mut LimboIndex),
    ) -> LimboIndex {
        let mut limbo = LimboIndex::default();
        if planted!(self.node.config, LimboIgnored) {
            return limbo;
        }
        let mut index = inherited.committed.next();
        while index <= inherited.through && !limbo.holds_everything() {
            match self.node.log.cached(index).map(|entry| &entry.payload) {
                Some(Payload::Data(data)) => touches(data, &mut limbo),
                Some(Payload::Noop | Payload::Membership(_)) => {}
                None => limbo.add_everything(),
            }
            index = index.next();
        }
        limbo
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(text: &'static str) -> Bytes {
        Bytes::from_static(text.as_bytes())
    }

    #[test]
    fn keys_and_ranges_are_found_by_key_and_by_range() {
        let mut limbo = LimboIndex::default();
        assert!(limbo.is_empty());
        limbo.add_key(key("c"));
        limbo.add_range(key("m"), Some(key("p")));
        limbo.add_range(key("x"), None);
        for (text, held) in [
            ("b", false),
            ("c", true),
            ("ca", false),
            ("m", true),
            ("oz", true),
            ("p", false),
            ("z", true),
        ] {
            assert_eq!(limbo.holds_key(text.as_bytes()), held, "{text}");
        }
        for (start, end, held) in [
            ("a", Some("c"), false),
            ("a", Some("d"), true),
            ("d", Some("m"), false),
            ("d", Some("n"), true),
            ("o", Some("oa"), true),
            ("p", Some("x"), false),
            ("p", None, true),
        ] {
            let end = end.map(str::as_bytes);
            assert_eq!(limbo.holds_range(start.as_bytes(), end), held, "{start}");
        }
        limbo.add_everything();
        assert!(limbo.holds_key(b"b") && limbo.holds_range(b"a", Some(b"b")));
    }

    #[test]
    fn too_many_keys_or_ranges_are_everything() {
        for add in [
            |limbo: &mut LimboIndex, name: Bytes| limbo.add_key(name),
            |limbo: &mut LimboIndex, name: Bytes| limbo.add_range(name.clone(), Some(name)),
        ] {
            let mut limbo = LimboIndex::default();
            for number in 0..KEYS_MAX {
                add(&mut limbo, number.to_string().into());
            }
            assert!(!limbo.holds_everything());
            add(&mut limbo, key("last"));
            assert!(limbo.holds_everything() && !limbo.is_empty());
            let before = limbo.clone();
            add(&mut limbo, key("more"));
            assert_eq!(limbo, before, "and nothing more is kept");
        }
    }
}
