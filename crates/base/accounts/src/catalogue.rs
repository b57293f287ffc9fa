//! The server's commands, indexed by the names that ACL rules use.

use crate::commands::{Access, Categories, ON_ALL_DATABASES};

/// A table of commands, each identified by its index.
#[derive(Debug, Default)]
pub struct Catalogue {
    commands: Vec<Entry>,
}

#[derive(Debug)]
struct Entry {
    name: &'static str,
    categories: Categories,
    /// The access to the first key, and to the other keys.
    access: [Access; 2],
}

impl Catalogue {
    /// Builds a catalogue from lowercase names. A subcommand is prefixed with its container:
    /// `client|id`.
    #[must_use]
    pub fn new(commands: impl IntoIterator<Item = (&'static str, Categories)>) -> Self {
        let commands = commands.into_iter();
        let writes = Categories::of_names(["write"]);
        let commands = commands.map(|(name, categories)| {
            let usual = if categories.meet(writes) { Access::BOTH } else { Access::READ };
            Entry {
                name,
                categories,
                access: Access::of_transfer(name)
                    .unwrap_or_else(|| [Access::of_command(name).unwrap_or(usual); 2]),
            }
        });
        Self { commands: commands.collect() }
    }

    /// The number of commands.
    #[must_use]
    pub const fn len(&self) -> usize {
        self.commands.len()
    }

    /// Whether there are none.
    #[must_use]
    pub const fn is_empty(&self) -> bool {
        self.commands.is_empty()
    }

    /// The index of a command, ignoring case. `Some(None)`: a Redis command that is not
    /// implemented.
    #[must_use]
    pub fn find(&self, name: &[u8]) -> Option<Option<usize>> {
        let name = str::from_utf8(name).ok()?.to_ascii_lowercase();
        let here = self.commands.iter().position(|it| it.name == name);
        let elsewhere = || Categories::of_command(&name).is_some() || self.is_free_form(&name);
        (here.is_some() || elsewhere()).then_some(here)
    }

    /// Whether this is a subcommand of a command that has a fixed list of them here but takes any
    /// first argument in Redis, such as `debug|object`.
    fn is_free_form(&self, name: &str) -> bool {
        name.split_once('|').is_some_and(|(container, word)| {
            !word.is_empty()
                && !word.contains('|')
                && self.is_container(container.as_bytes())
                && !Categories::has_subcommands(container)
        })
    }

    /// The name of a command.
    #[must_use]
    pub fn name(&self, command: usize) -> &'static str {
        self.commands.get(command).map_or("?", |it| it.name)
    }

    /// The access that a command needs to its nth key, counted from 0.
    #[must_use]
    pub fn access(&self, command: usize, nth: usize) -> Access {
        match self.commands.get(command) {
            Some(entry) => entry.access[nth.min(1)],
            None => Access::BOTH,
        }
    }

    /// Whether a command is a container of subcommands.
    #[must_use]
    pub(crate) fn is_container(&self, name: &[u8]) -> bool {
        let name = name.to_ascii_lowercase();
        let is_in = |it: &Entry| {
            let rest = it.name.as_bytes().strip_prefix(&*name);
            rest.is_some_and(|rest| rest.first() == Some(&b'|'))
        };
        self.commands.iter().any(is_in)
    }

    /// The indexes of the commands in any of these categories.
    pub(crate) fn of_category(&self, categories: Categories) -> impl Iterator<Item = usize> {
        let commands = self.commands.iter().enumerate();
        commands.filter(move |(_, it)| it.categories.meet(categories)).map(|(at, _)| at)
    }

    /// The indexes of the commands that need all databases.
    pub(crate) fn on_all_databases(&self) -> impl Iterator<Item = usize> {
        let commands = self.commands.iter().enumerate();
        commands.filter(|(_, it)| ON_ALL_DATABASES.contains(&it.name)).map(|(at, _)| at)
    }

    /// A command and its subcommands.
    pub(crate) fn with_subcommands(&self, command: usize) -> impl Iterator<Item = usize> {
        let name = self.name(command);
        let belongs = move |it: &Entry| {
            let rest = it.name.strip_prefix(name);
            rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('|'))
        };
        let commands = self.commands.iter().enumerate();
        commands.filter(move |(_, it)| belongs(it)).map(|(at, _)| at)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn commands_know_what_they_do_with_their_keys() {
        let names = ["get", "incr", "rename", "set", "strlen"];
        let catalogue = Catalogue::new(names.map(|it| (it, Categories::of_command(it).unwrap())));
        let expected = [
            (Access::READ, Access::READ),
            (Access::BOTH, Access::BOTH),
            (Access::BOTH, Access::WRITE),
            (Access::WRITE, Access::WRITE),
            (Access::NONE, Access::NONE),
        ];
        for (at, (first, second)) in expected.into_iter().enumerate() {
            let name = catalogue.name(at);
            assert_eq!(catalogue.access(at, 0), first, "{name}");
            assert_eq!(catalogue.access(at, 1), second, "{name}");
        }
        assert_eq!(catalogue.access(names.len(), 0), Access::BOTH);
        assert!(!catalogue.is_empty() && Catalogue::default().is_empty());
    }
}
