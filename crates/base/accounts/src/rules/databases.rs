//! Valkey's rules about numbered databases: `db=1,2`, `alldbs` and `resetdbs`.

use std::collections::BTreeSet;

use super::RuleError;

/// Some of the databases 0 to 15, which a command uses.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct Databases(u16);

impl Databases {
    /// The set of a command that uses no database.
    pub const NONE: Self = Self(0);

    /// The set of one database. It is empty if there is no such database.
    #[must_use]
    pub const fn only(database: u8) -> Self {
        Self::NONE.with(database)
    }

    /// Adds a database, if there is one with this number.
    #[must_use]
    pub const fn with(self, database: u8) -> Self {
        if (database as u32) < u16::BITS { Self(self.0 | 1 << database) } else { self }
    }

    fn numbers(self) -> impl Iterator<Item = u32> {
        (0..u16::BITS).filter(move |number| self.0 & 1 << number != 0)
    }
}

/// The databases that a selector allows.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub(super) enum Allowed {
    #[default]
    All,
    /// As in Valkey, these may be numbers that no database has.
    Only(BTreeSet<u32>),
}

impl Allowed {
    /// Parses the list after `db=`.
    pub(super) fn parse(list: &[u8]) -> Result<Self, RuleError> {
        let numbers = list.split(|byte| *byte == b',').map(|text| {
            let number = str::from_utf8(text).ok().and_then(|it| it.parse::<i64>().ok());
            let number = i32::try_from(number.ok_or(RuleError::Syntax)?).ok();
            number.and_then(|it| u32::try_from(it).ok()).ok_or(RuleError::Database)
        });
        numbers.collect::<Result<_, _>>().map(Self::Only)
    }

    pub(super) fn includes(&self, databases: Databases) -> bool {
        match self {
            Self::All => true,
            Self::Only(numbers) => databases.numbers().all(|it| numbers.contains(&it)),
        }
    }

    /// The rule. That for all databases is empty, because releases before it and Redis reject it.
    pub(super) fn rule(&self) -> Vec<u8> {
        match self {
            Self::All => Vec::new(),
            Self::Only(numbers) if numbers.is_empty() => b"resetdbs".to_vec(),
            Self::Only(numbers) => {
                let numbers: Vec<_> = numbers.iter().map(u32::to_string).collect();
                format!("db={}", numbers.join(",")).into_bytes()
            }
        }
    }
}
