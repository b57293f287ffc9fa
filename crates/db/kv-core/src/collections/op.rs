//! One row of the table of collection commands.

use super::failure::{Done, is};
use super::insertable::Insertion;
use super::keyspace::{Collection, Keyspace};
use super::lookahead::Lookahead;
use super::output::Output;
use crate::number::parse_i64;
use crate::opcode::Effect;
use crate::value::Kind;

/// A command's arguments. The first is its name in lower case, so indexes are those of Redis.
pub type Args<'a> = [&'a [u8]];

/// Runs a command whose arity was checked. It must be deterministic, and must never panic: every
/// replica runs it, and runs it again after a restart.
pub type Run = fn(&mut Keyspace<'_>, &Args<'_>, &mut Output) -> Done;

/// Names the keys that consecutive calls of a command are likely to seek in a collection. Their
/// arguments may be invalid, and the collection may have any type.
pub(super) type Expect = fn(&mut Keyspace<'_>, Collection, &[&Args<'_>], &mut Lookahead);

/// The positions of a command's keys among its arguments.
#[derive(Clone, Copy, Debug)]
pub enum KeySpec {
    /// From the first position to the last, which counts from the end if it is negative.
    Range(i32, i32),
    /// The argument at this position is the number of keys that follow it. Any arguments between
    /// the name and that number are keys, too.
    Counted(usize),
    /// The function returns the positions. It gets arguments of the right arity, which may be
    /// invalid in any other way.
    Found(fn(&Args<'_>) -> Vec<usize>),
}

/// What a blocking command waits for, and where its timeout is.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Blocking {
    /// An element of any key. The timeout is the last argument.
    Pop(Kind),
    /// An element of any key. The timeout and the number of keys come first.
    MultiPop(Kind),
    /// An element of the first key, a list. The timeout is the last argument.
    Move,
    /// Stream entries, if it has a `BLOCK` option.
    Stream,
}

/// The options that a command knows.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Syntax {
    Level12,
    Level13,
}

/// The row that a command had before feature level 13 gave it another option.
///
/// Invalid calls are logged too. One that an earlier release refused for that option must fail
/// again when it is replayed, so the old number keeps the old syntax. Every call that does not need
/// the option is still written with the old number, which all nodes understand.
#[derive(Debug)]
pub(super) struct Predecessor {
    pub(super) op: Op,
    /// The words of the new options.
    pub(super) options: &'static [&'static str],
    /// Whether arguments of the right arity are valid in the old syntax, where such a word may be a
    /// name or a value.
    pub(super) parses: fn(&Args<'_>) -> bool,
}

/// One command.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
#[expect(clippy::struct_excessive_bools, reason = "they are independent columns of a table")]
pub struct Op {
    /// Its number in the log.
    pub number: u16,
    /// In lower case. A subcommand follows its container: `xgroup|create`.
    pub name: &'static str,
    /// The number of arguments, the name included; if negative, the minimum.
    pub arity: i32,
    /// Its effect on stored data.
    pub effect: Effect,
    /// Its keys; by default the first argument.
    pub keys: KeySpec,
    /// It uses [`Keyspace::random`], so its calls need a seed.
    pub is_random: bool,
    /// Returns true if these arguments make it read keys that it does not name.
    pub reads_unnamed_keys: fn(&Args<'_>) -> bool,
    /// How it waits, if it can.
    pub blocking: Option<Blocking>,
    /// Returns true if this integer reply proves that the command changed its keys.
    pub proves_change: fn(i64) -> bool,
    /// It writes one key, and its request bounds both its reply and the key's growth.
    pub is_bounded: bool,
    /// It copies its first key to its second, which the option `REPLACE` lets it overwrite.
    pub copies_key: bool,
    /// Its keys may be in different databases, so it gets them qualified.
    pub(super) spans_databases: bool,
    pub(super) expect: Option<Expect>,
    pub(super) insertion: Option<&'static Insertion>,
    pub(super) predecessor: Option<&'static Predecessor>,
    pub(super) run: Run,
}

impl Op {
    /// A command that only reads, and so runs against a view.
    pub(crate) const fn read(number: u16, name: &'static str, arity: i32, run: Run) -> Self {
        Self {
            number,
            name,
            arity,
            effect: Effect::Reads,
            keys: KeySpec::Range(1, 1),
            is_random: false,
            reads_unnamed_keys: |_| false,
            blocking: None,
            proves_change: |_| false,
            is_bounded: false,
            copies_key: false,
            spans_databases: false,
            expect: None,
            insertion: None,
            predecessor: None,
            run,
        }
    }

    /// A command that runs in the log.
    pub(crate) const fn write(number: u16, name: &'static str, arity: i32, run: Run) -> Self {
        Self { effect: Effect::Writes, ..Self::read(number, name, arity, run) }
    }

    /// A write that only removes data, and so is admitted on a full disk.
    pub(crate) const fn free(number: u16, name: &'static str, arity: i32, run: Run) -> Self {
        Self { effect: Effect::Frees, ..Self::read(number, name, arity, run) }
    }

    /// Sets the positions of the keys.
    #[must_use]
    pub const fn keys(self, keys: KeySpec) -> Self {
        Self { keys, ..self }
    }

    /// Marks a command that uses [`Keyspace::random`].
    #[must_use]
    pub const fn random(self) -> Self {
        let is_random = true;
        Self { is_random, ..self }
    }

    /// Marks a command that may read keys that it does not name, as `SORT BY` does.
    #[must_use]
    pub(crate) const fn unnamed_keys(self, reads_unnamed_keys: fn(&Args<'_>) -> bool) -> Self {
        Self { reads_unnamed_keys, ..self }
    }

    pub(super) const fn blocks(self, blocking: Blocking) -> Self {
        Self { blocking: Some(blocking), ..self }
    }

    /// Marks a command that has changed its key whenever it replies with an integer.
    pub(super) const fn always_changes(self) -> Self {
        Self { proves_change: |_| true, ..self }
    }

    /// Marks a command that has changed its key if it replies with a positive integer.
    pub(super) const fn changes_if_positive(self) -> Self {
        Self { proves_change: |count| count > 0, ..self }
    }

    pub(super) const fn bounded(self) -> Self {
        Self { is_bounded: true, ..self }
    }

    pub(super) const fn expects(self, expect: Expect) -> Self {
        let expect = Some(expect);
        Self { expect, ..self }
    }

    pub(super) const fn inserts(self, insertion: &'static Insertion) -> Self {
        let insertion = Some(insertion);
        Self { insertion, ..self }
    }

    pub(super) const fn copying(self) -> Self {
        Self { copies_key: true, ..self }
    }

    pub(super) const fn across_databases(self) -> Self {
        Self { spans_databases: true, ..self }
    }

    pub(super) const fn succeeds(self, predecessor: &'static Predecessor) -> Self {
        Self { predecessor: Some(predecessor), ..self }
    }

    /// Returns true if it has options that are new at feature level 13.
    #[must_use]
    pub const fn has_level_13_options(&self) -> bool {
        self.predecessor.is_some()
    }

    /// Returns true if these arguments have such an option, so that a node of the previous release
    /// could not decode the call.
    #[must_use]
    pub fn needs_level_13(&self, args: &Args<'_>) -> bool {
        self.predecessor.is_some_and(|old| {
            let is_new = |word: &&[u8]| old.options.iter().any(|option| is(word, option));
            self.accepts(args.len()) && args.iter().any(is_new) && !(old.parses)(args)
        })
    }

    /// The oldest row that understands these arguments.
    pub(super) fn for_arguments(&'static self, args: &Args<'_>) -> &'static Self {
        match self.predecessor {
            Some(old) if !self.needs_level_13(args) => &old.op,
            _ => self,
        }
    }

    /// Returns true if the arity allows this many arguments, the name included.
    #[must_use]
    pub const fn accepts(&self, arguments: usize) -> bool {
        let wanted = self.arity.unsigned_abs() as usize;
        arguments == wanted || (self.arity < 0 && arguments > wanted)
    }

    /// Calls back with the position of every key. Invalid arguments may have none.
    pub fn key_positions(&self, args: &Args<'_>, visit: impl FnMut(usize)) {
        if !self.accepts(args.len()) {
            return;
        }
        let index = |at: i32| at.unsigned_abs() as usize;
        match self.keys {
            KeySpec::Range(first, last) => {
                let end = match last {
                    ..0 => (args.len() + 1).saturating_sub(index(last)),
                    _ => args.len().min(index(last) + 1),
                };
                (index(first)..end).for_each(visit);
            }
            KeySpec::Counted(at) => {
                let count = args.get(at).and_then(|text| parse_i64(text));
                let count = count.and_then(|count| usize::try_from(count).ok());
                let count = count.filter(|count| *count < args.len() - at).unwrap_or(0);
                (1..at).chain(at + 1..=at + count).for_each(visit);
            }
            KeySpec::Found(find) => {
                let found = find(args).into_iter();
                found.filter(|at| *at < args.len()).for_each(visit);
            }
        }
    }
}

impl PartialEq for Op {
    fn eq(&self, other: &Self) -> bool {
        self.number == other.number
    }
}

impl Eq for Op {}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_command_is_found_by_its_number_and_its_name() {
        for op in Op::all() {
            let found = Op::numbered(op.number.into()).map(|found| found.name);
            assert_eq!(found, Some(op.name));
            assert_eq!(Op::named(op.name).number, op.number);
            if let Some(old) = op.predecessor.map(|it| &it.op) {
                let found = Op::numbered(old.number.into()).unwrap();
                assert_eq!((found.name, found.arity, found.effect), (op.name, op.arity, op.effect));
                assert!(!found.has_level_13_options());
            }
        }
    }
}
