//! Keyspace events, and the filter that selects them: Redis's `notify-keyspace-events`.
//!
//! The events that pass the filter are recorded among an entry's changes (see [`crate::changes`]),
//! so they reach every node that follows the group, in order and once.

use core::fmt::{self, Write as _};

use bytes::Bytes;

use crate::database::{SERVICES, split};

/// The letter of each bit, in the order in which Redis prints them. `A` stands for the first ten.
const LETTERS: &[u8] = b"g$lshzxetdnKEm";
const ALL_CLASSES: u32 = (1 << 10) - 1;
const KEYSPACE: u32 = 1 << 11;
const KEYEVENT: u32 = 1 << 12;

/// A set of event classes, and the channels on which they are published.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct EventFilter(u32);

/// An event that passed the filter.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Event<'a> {
    /// The filter at that time.
    pub filter: EventFilter,
    /// Its name, such as `expired`.
    pub name: &'a [u8],
    /// The key as it is stored.
    pub key: &'a [u8],
}

impl EventFilter {
    /// Parses Redis's letters; `None` if there is another character.
    #[must_use]
    pub fn parse(letters: &[u8]) -> Option<Self> {
        let add = |bits, &letter| match letter {
            b'A' => Some(bits | ALL_CLASSES),
            _ => Some(bits | bit(letter)?),
        };
        letters.iter().try_fold(0, add).map(Self)
    }

    /// The inverse of [`Self::bits`].
    #[must_use]
    pub const fn from_bits(bits: u32) -> Self {
        Self(bits)
    }

    /// The filter as a number.
    #[must_use]
    pub const fn bits(self) -> u32 {
        self.0
    }

    /// Whether any channel is selected. Without one no event passes.
    #[inline]
    #[must_use]
    pub const fn is_on(self) -> bool {
        self.0 & (KEYSPACE | KEYEVENT) != 0
    }

    /// Whether events of the class with this letter pass.
    #[inline]
    #[must_use]
    pub fn passes(self, class: u8) -> bool {
        self.is_on() && bit(class).is_some_and(|bit| self.0 & bit != 0)
    }
}

impl fmt::Display for EventFilter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut bits = self.0;
        if bits & ALL_CLASSES == ALL_CLASSES {
            f.write_char('A')?;
            bits &= !ALL_CLASSES;
        }
        let letters = LETTERS.iter().enumerate();
        let mut set = letters.filter(|(at, _)| bits & (1 << at) != 0);
        set.try_for_each(|(_, letter)| f.write_char(char::from(*letter)))
    }
}

impl Event<'_> {
    /// The channels and payloads that announce it.
    pub fn messages(self) -> impl Iterator<Item = (Bytes, Bytes)> {
        let (database, key) = split(self.key);
        let forms =
            [(KEYSPACE, "keyspace", key, self.name), (KEYEVENT, "keyevent", self.name, key)];
        let selected =
            forms.into_iter().filter(move |it| self.filter.0 & it.0 != 0 && database != SERVICES);
        selected.map(move |(_, prefix, suffix, payload)| {
            let channel = [format!("__{prefix}@{database}__:").as_bytes(), suffix].concat();
            (channel.into(), Bytes::copy_from_slice(payload))
        })
    }
}

fn bit(letter: u8) -> Option<u32> {
    let at = LETTERS.iter().position(|known| *known == letter)?;
    Some(1 << at)
}
