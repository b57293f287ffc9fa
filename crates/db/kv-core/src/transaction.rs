//! Transactions: comparisons that select one of two lists of commands.
//!
//! A transaction is atomic and isolated, because it is one command, and the owner of a
//! [`crate::Table`] excludes readers while it executes a command. Its commands run in order, and
//! each sees the effects of earlier ones.

use std::cmp::Ordering;

use crate::command::{Changes, Command};
use crate::value::{Kind, Meta};

/// A transaction's comparisons and its two branches.
///
/// Transactions cannot be nested.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct Transaction<'a> {
    /// The conditions for `then`, which also runs if there are none.
    pub compares: Vec<Compare<'a>>,
    /// The commands that run if all compares hold.
    pub then: Vec<Command<'a>>,
    /// The commands that run otherwise.
    pub otherwise: Vec<Command<'a>>,
}

impl<'a> Transaction<'a> {
    /// Whether it matches all keys against a pattern.
    pub(crate) fn matches_keys(&self) -> bool {
        self.commands().any(|it| matches!(it, Command::Keys { .. }))
    }

    /// The first key that it names.
    #[must_use]
    pub fn first_key(&self) -> Option<&'a [u8]> {
        let compared = self.compares.first().map(|compare| compare.key);
        compared.or_else(|| self.commands().find_map(Command::first_key))
    }

    /// The keys that either branch may change.
    #[must_use]
    pub fn changes(&self) -> Changes<'a> {
        let mut keys = Vec::new();
        for command in self.commands() {
            match command.changes() {
                Changes::Keys(more) => keys.extend(more),
                Changes::Everything => return Changes::Everything,
            }
        }
        Changes::Keys(keys)
    }

    /// The list that runs, given whether all compares hold.
    #[must_use]
    pub fn branch(&self, succeeded: bool) -> &[Command<'a>] {
        if succeeded { &self.then } else { &self.otherwise }
    }

    /// The commands of both lists.
    pub fn commands(&self) -> impl Iterator<Item = &Command<'a>> {
        self.then.iter().chain(&self.otherwise)
    }
}

/// One comparison: the key's version or value on the left, a constant on the right.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Compare<'a> {
    /// The key.
    pub key: &'a [u8],
    /// How both sides must relate.
    pub relation: Relation,
    /// The operand.
    pub with: Operand<'a>,
}

/// The right-hand side of a comparison.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Operand<'a> {
    /// Its version; that of a key that doesn't exist is 0.
    Version(u64),
    /// Its value, byte by byte. If the key doesn't exist or is not a string, no such comparison
    /// holds, not even `NotEqual`.
    Value(&'a [u8]),
    /// Equal if the key is missing, and has not existed since its slot had this version floor;
    /// otherwise greater.
    Missing(u64),
}

/// How the left side of a comparison relates to the right one.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Relation {
    /// Both are the same.
    Equal,
    /// They differ.
    NotEqual,
    /// The left one is smaller.
    Less,
    /// The left one is greater.
    Greater,
}

impl Relation {
    /// Whether the relation holds for this ordering.
    #[must_use]
    pub const fn holds(self, ordering: Ordering) -> bool {
        match self {
            Self::Equal => ordering.is_eq(),
            Self::NotEqual => ordering.is_ne(),
            Self::Less => ordering.is_lt(),
            Self::Greater => ordering.is_gt(),
        }
    }
}

impl<'a> Compare<'a> {
    /// Whether the comparison holds for the key's record.
    #[must_use]
    pub fn holds(&self, record: Option<(Meta, &[u8])>) -> bool {
        let ordering = match (self.with, record) {
            (Operand::Version(version), _) => record.map_or(0, |it| it.0.version).cmp(&version),
            (Operand::Value(_), Some((meta, _))) if meta.kind != Kind::String => return false,
            (Operand::Value(value), Some((_, found))) => found.cmp(value),
            (Operand::Value(_), None) => return false,
            // The record alone cannot tell whether the key has existed in between.
            (Operand::Missing(_), _) => record.is_some().cmp(&false),
        };
        self.relation.holds(ordering)
    }

    /// Always holds. Placed first, it makes `key` the transaction's [`Transaction::first_key`].
    #[must_use]
    pub const fn anchor(key: &'a [u8]) -> Self {
        Self { key, relation: Relation::NotEqual, with: Operand::Version(u64::MAX) }
    }

    /// Holds if the key exists.
    #[must_use]
    pub const fn exists(key: &'a [u8]) -> Self {
        Self { key, relation: Relation::Greater, with: Operand::Version(0) }
    }

    /// Holds if the key has this version; 0 means that it doesn't exist.
    #[must_use]
    pub const fn version(key: &'a [u8], version: u64) -> Self {
        Self { key, relation: Relation::Equal, with: Operand::Version(version) }
    }
}
