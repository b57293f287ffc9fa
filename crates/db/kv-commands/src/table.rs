//! The command table, indexed by name.
//!
//! Dispatch, arity errors, ACL rules, `COMMAND`, `INFO commandstats` and the metrics derive from
//! it.

use accounts::catalogue::Catalogue;
use accounts::commands::{ADMINISTRATION, Categories, JOBS, SERVICES};
use resp::Request;

use crate::commands;
use crate::spec::{Handler, Spec};

/// All commands as ACL rules name them, each at its index in the table.
#[must_use]
pub fn catalogue() -> Catalogue {
    let table = CommandTable::new();
    let commands = table.all().iter().map(|spec| (spec.name, spec.categories()));
    let others = [ADMINISTRATION, JOBS, SERVICES];
    let others = others.map(|name| (name, Categories::of_names(["admin", "dangerous", "slow"])));
    Catalogue::new(commands.chain(others))
}

impl Spec {
    /// The row of a command or subcommand. Meant for constants: it searches all rows.
    ///
    /// # Panics
    ///
    /// When there is none.
    #[must_use]
    pub const fn named(name: &str) -> &'static Self {
        let mut groups = commands::ALL;
        while let [group, rest @ ..] = groups {
            if let Some(spec) = search(group, name) {
                return spec;
            }
            groups = rest;
        }
        panic!("no command has this name");
    }
}

const fn search(mut specs: &'static [Spec], name: &str) -> Option<&'static Spec> {
    while let [spec, rest @ ..] = specs {
        if spec.name.eq_ignore_ascii_case(name) {
            return Some(spec);
        }
        if let Some(subcommand) = search(spec.subcommands(), name) {
            return Some(subcommand);
        }
        specs = rest;
    }
    None
}

/// A command and its index in the table, by which it is counted.
#[derive(Clone, Copy, Debug)]
pub struct Command {
    /// The index in [`CommandTable::all`].
    pub index: u16,
    /// The row.
    pub spec: &'static Spec,
}

/// The result of looking up a request's first words.
#[derive(Clone, Copy, Debug)]
pub enum Lookup {
    /// A command or subcommand.
    Known(Command),
    /// No command has this name.
    UnknownCommand,
    /// The container is known, its subcommand is not.
    UnknownSubcommand(&'static Spec),
}

/// Bytes of the longest name in the hash table. The few longer ones are searched linearly.
const NAME_BYTES_MAX: usize = 15;
/// Slots of the hash table: several times the number of commands, so that chains are short.
const SLOTS: usize = 1_024;
/// Marks an empty slot.
const EMPTY: u16 = u16::MAX;

/// All commands, found by name.
#[derive(Debug)]
pub struct CommandTable {
    /// Every command, containers and their subcommands too.
    all: Vec<&'static Spec>,
    names: Vec<u128>,
    /// Open addressing over the commands without container, by their packed names.
    slots: Box<[u16; SLOTS]>,
    /// For each container, the index in `all` of its first subcommand.
    first_subcommand: Vec<u16>,
    long_named: Vec<u16>,
}

impl Default for CommandTable {
    fn default() -> Self {
        Self::new()
    }
}

impl CommandTable {
    /// Indexes the rows.
    #[must_use]
    pub fn new() -> Self {
        let top: Vec<&'static Spec> = commands::ALL.iter().flat_map(|group| group.iter()).collect();
        let mut table = Self {
            all: top.clone(),
            names: Vec::new(),
            slots: Box::new([EMPTY; SLOTS]),
            first_subcommand: Vec::new(),
            long_named: Vec::new(),
        };
        for (index, spec) in top.iter().enumerate() {
            table.first_subcommand.push(index_of(table.all.len()));
            table.all.extend(spec.subcommands());
            let packed = pack(spec.name.as_bytes());
            table.names.push(packed.unwrap_or(0));
            let Some(packed) = packed else {
                table.long_named.push(index_of(index));
                continue;
            };
            let mut slot = hash(packed);
            while table.slots[slot] != EMPTY {
                slot = (slot + 1) % SLOTS;
            }
            table.slots[slot] = index_of(index);
        }
        table
    }

    /// All commands, by index.
    #[must_use]
    pub fn all(&self) -> &[&'static Spec] {
        &self.all
    }

    /// The commands that have no container.
    #[must_use]
    pub fn top(&self) -> &[&'static Spec] {
        &self.all[..self.names.len()]
    }

    /// Sums the calls of each command by class: read, write and other.
    #[must_use]
    pub fn calls_by_class(&self, calls: &[u64]) -> [(&'static str, u64); 3] {
        let mut classes = [("read", 0), ("write", 0), ("other", 0)];
        for (spec, calls) in self.all.iter().zip(calls) {
            let class = match spec.handler {
                Handler::Read(_) | Handler::Listing(_) => 0,
                Handler::Write(_) => 1,
                Handler::Local | Handler::Control(_) | Handler::Container(_) => 2,
            };
            classes[class].1 += calls;
        }
        classes
    }

    /// The row at an index.
    #[must_use]
    pub fn spec(&self, index: u16) -> Option<&'static Spec> {
        self.all.get(usize::from(index)).copied()
    }

    /// The top-level command with this name.
    #[inline]
    #[must_use]
    pub fn find(&self, name: &[u8]) -> Option<Command> {
        let Some(packed) = pack(name) else {
            return self.find_long(name);
        };
        let mut slot = hash(packed);
        loop {
            let index = self.slots[slot];
            if index == EMPTY {
                return None;
            }
            if self.names[usize::from(index)] == packed {
                return Some(Command { index, spec: self.all[usize::from(index)] });
            }
            slot = (slot + 1) % SLOTS;
        }
    }

    #[cold]
    fn find_long(&self, name: &[u8]) -> Option<Command> {
        let mut commands = self
            .long_named
            .iter()
            .map(|&index| Command { index, spec: self.all[usize::from(index)] });
        commands.find(|it| name.eq_ignore_ascii_case(it.spec.name.as_bytes()))
    }

    /// The command or subcommand that a request names.
    #[inline]
    #[must_use]
    pub fn lookup(&self, request: &Request<'_>) -> Lookup {
        let Some(command) = self.find(&request[0]) else {
            return Lookup::UnknownCommand;
        };
        match (command.spec.handler, request.get(1)) {
            (Handler::Container(_), Some(word)) => self
                .find_subcommand(command, word)
                .map_or(Lookup::UnknownSubcommand(command.spec), Lookup::Known),
            _ => Lookup::Known(command),
        }
    }

    /// The top-level command after any prefixes such as `KONTIKI.ONCE token`. Arities are not
    /// checked.
    #[must_use]
    pub fn innermost(&self, request: &Request<'_>) -> Option<&'static Spec> {
        let mut at = 0;
        loop {
            let spec = self.find(request.get(at)?)?.spec;
            match spec.prefix_len() {
                Some(len) => at += len,
                None => return Some(spec),
            }
        }
    }

    fn find_subcommand(&self, container: Command, word: &[u8]) -> Option<Command> {
        let first = self.first_subcommand[usize::from(container.index)];
        let position = container.spec.subcommands().iter().position(|spec| {
            spec.name
                .split_once('|')
                .is_some_and(|(_, name)| word.eq_ignore_ascii_case(name.as_bytes()))
        })?;
        let index = first + index_of(position);
        Some(Command { index, spec: self.all[usize::from(index)] })
    }
}

fn index_of(position: usize) -> u16 {
    u16::try_from(position).expect("there are a few hundred commands")
}

/// A name in lower case, and its length, as a number.
#[inline]
fn pack(name: &[u8]) -> Option<u128> {
    if name.len() > NAME_BYTES_MAX {
        return None;
    }
    let mut bytes = [0; NAME_BYTES_MAX + 1];
    for (target, byte) in bytes.iter_mut().zip(name) {
        *target = byte.to_ascii_lowercase();
    }
    // Include the length, so that a trailing zero byte differs from padding.
    bytes[NAME_BYTES_MAX] = u8::try_from(name.len()).ok()?;
    Some(u128::from_le_bytes(bytes))
}

/// The first slot to probe for a name.
#[inline]
fn hash(packed: u128) -> usize {
    const MULTIPLIER: u64 = 0x9e37_79b9_7f4a_7c15;
    let bytes = packed.to_le_bytes();
    let (halves, _) = bytes.as_chunks::<8>();
    let [low, high] = [halves[0], halves[1]].map(u64::from_le_bytes);
    let mixed = (low ^ high.rotate_left(29)).wrapping_mul(MULTIPLIER);
    usize::try_from(mixed >> (u64::BITS - SLOTS.ilog2())).unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use kv_core::limits::VALUE_BYTES_MAX;
    use resp::{Decoder, Limits};

    use super::*;
    use crate::flags::Keys;

    #[test]
    fn every_command_is_found_under_its_own_name_only() {
        let table = CommandTable::new();
        for spec in table.top() {
            let upper = spec.name.to_ascii_uppercase();
            for name in [spec.name, upper.as_str()] {
                let found = table.find(name.as_bytes()).expect("it is in the table");
                assert_eq!(found.spec.name, spec.name);
            }
        }
        for name in ["", "ge", "gett", "get\0", "averyveryverylongname"] {
            assert!(table.find(name.as_bytes()).is_none(), "{name:?}");
        }
    }

    #[test]
    fn every_command_is_documented_and_named_once() {
        let table = CommandTable::new();
        let mut names: Vec<_> = table.all().iter().map(|spec| spec.name).collect();
        for spec in table.all() {
            assert!(!spec.summary.is_empty(), "{} lacks a summary", spec.name);
            assert!(!spec.group.is_empty(), "{} lacks a group", spec.name);
            assert_ne!(spec.arity, 0, "{}", spec.name);
            if let (Handler::Read(_), None) = (spec.handler, spec.op) {
                assert_ne!(spec.keys, Keys::NONE, "{}", spec.name);
            }
            let has_keys = spec.keys != Keys::NONE;
            assert_eq!(has_keys, spec.keys.step > 0, "{}", spec.name);
        }
        names.sort_unstable();
        let count = names.len();
        names.dedup();
        assert_eq!(names.len(), count, "a name is used twice");
    }

    #[test]
    fn the_length_of_a_write_at_an_offset_is_known_before_it_runs() {
        for (line, length) in [
            ("setrange k 70000 x", 70_000),
            ("setbit k 100000000 1", 12_500_000),
            ("setbit k 99999999999 1", VALUE_BYTES_MAX),
            ("setbit k x 1", 0),
            ("bitfield k", 0),
            ("bitfield k SET i64 80 99999999", 10),
            ("bitfield k OVERFLOW SAT SET u8 0 1 INCRBY U16 #500 1", 1_000),
            ("pfadd k 100000000", 0),
        ] {
            let (input, mut decoder) = (format!("{line}\r\n"), Decoder::new(Limits::default()));
            let request = decoder.decode(input.as_bytes()).unwrap().unwrap();
            let spec = CommandTable::new().innermost(&request).unwrap();
            assert_eq!(spec.offset_written(&request), length, "{line}");
        }
    }
}
