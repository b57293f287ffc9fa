//! The value of a setting that names some of the numbered databases.

use core::fmt;

use super::{Counts, DATABASES};

/// Some of the databases 0 to 15, one bit for each.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct DatabaseSet(pub u16);

impl DatabaseSet {
    /// Every database that a client can select.
    pub const ALL: Self = Self(u16::MAX);
    /// No database.
    pub const NONE: Self = Self(0);

    /// Parses `all`, `none`, or numbers that are separated by commas or spaces.
    #[must_use]
    pub fn parse(text: &[u8]) -> Option<Self> {
        match &*str::from_utf8(text).ok()?.trim().to_ascii_lowercase() {
            "all" => Some(Self::ALL),
            "none" => Some(Self::NONE),
            list => list.split([',', ' ']).filter(|it| !it.is_empty()).try_fold(
                Self::NONE,
                |set, number| {
                    Some(Self(set.0 | 1 << number.parse::<u8>().ok().filter(|it| *it < DATABASES)?))
                },
            ),
        }
    }

    /// Whether it has this database.
    #[must_use]
    pub const fn has(self, database: u8) -> bool {
        database < DATABASES && self.0 & 1 << database != 0
    }

    /// The sum of these databases' counts.
    #[must_use]
    pub fn sum(self, counts: &Counts) -> u64 {
        self.numbers().map(|it| counts[usize::from(it)]).sum()
    }

    fn numbers(self) -> impl Iterator<Item = u8> {
        (0..DATABASES).filter(move |it| self.has(*it))
    }
}

impl fmt::Display for DatabaseSet {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match *self {
            Self::ALL => f.write_str("all"),
            Self::NONE => f.write_str("none"),
            _ => f.write_str(&Vec::from_iter(self.numbers().map(|it| it.to_string())).join(",")),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_set_is_read_as_people_write_it() {
        let parse = |text: &str| DatabaseSet::parse(text.as_bytes()).map(|it| it.to_string());
        let read = ["15, 2", "2 2", "ALL", "None", ""].map(|it| parse(it).unwrap());
        assert_eq!(read, ["2,15", "2", "all", "none", "none"]);
        assert_eq!(["16", "-1", "1,x"].map(parse), [None, None, None]);
        assert!(!DatabaseSet::ALL.has(super::super::SERVICES));
    }
}
