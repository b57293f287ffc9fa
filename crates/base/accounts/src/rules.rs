//! Redis ACL rules: `on ~cache:* +@read -keys`.
//!
//! A [`User`] is changed rule by rule, as `ACL SETUSER` does. It is stored as the text of
//! [`User::describe`], from which [`User::parse`] restores exactly the same user.

mod channels;
mod databases;
mod error;

use core::fmt;
use std::collections::{BTreeMap, BTreeSet};

use stdx::glob::glob_match;

use self::databases::Allowed;
pub use self::databases::Databases;
pub use self::error::RuleError;
use crate::catalogue::Catalogue;
use crate::commands::{Access, Categories};
use crate::password;

/// The maximum number of passwords per user. A login may have to verify each.
pub(crate) const PASSWORDS_MAX: usize = 16;

/// The maximum length of a password, which must fit in an HTTP header.
pub const PASSWORD_BYTES_MAX: usize = 4_096;

/// The maximum size of a user's rules.
pub const RULES_BYTES_MAX: usize = 64 << 10;

/// Why a command was denied.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub enum Denied {
    /// The command uses a database that is not allowed.
    Database,
    /// The command itself is not allowed.
    Command,
    /// The key at this argument position is not allowed.
    Key(usize),
}

/// A command to authorize.
#[derive(Clone, Copy, Debug)]
pub struct Asked<'a> {
    /// The command's index in the [`Catalogue`].
    pub command: usize,
    /// Its first argument, if any.
    pub first_argument: Option<&'a [u8]>,
    /// Each key's argument position, name and required access.
    pub keys: &'a [(usize, &'a [u8], Access)],
    /// The databases that it uses.
    pub databases: Databases,
}

impl Asked<'_> {
    /// A command without arguments, which uses no database.
    #[must_use]
    pub const fn command(command: usize) -> Self {
        Self { command, first_argument: None, keys: &[], databases: Databases::NONE }
    }
}

/// What a selector allows, as rules.
#[derive(Debug)]
pub struct SelectorRules {
    /// Such as `-@all +get`.
    pub commands: Vec<u8>,
    /// Such as `~cache:*`.
    pub keys: Vec<u8>,
    /// Such as `&news`.
    pub channels: Vec<u8>,
    /// Such as `db=1,2`; empty if all databases are allowed.
    pub databases: Vec<u8>,
}

impl fmt::Display for SelectorRules {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let parts = [&self.keys, &self.channels, &self.databases, &self.commands].into_iter();
        let parts: Vec<&[u8]> = parts.filter(|it| !it.is_empty()).map(Vec::as_slice).collect();
        f.write_str(&String::from_utf8_lossy(&parts.join(&b' ')))
    }
}

/// A database user.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct User {
    /// Whether it may sign in.
    pub is_on: bool,
    /// Whether any password is accepted.
    pub needs_no_password: bool,
    /// Stored for compatibility with Redis; has no effect.
    skips_sanitizing: bool,
    /// Hashes, see [`crate::password`].
    pub passwords: Vec<Box<str>>,
    /// The user's permissions: a command is allowed if any selector allows it. Never empty.
    selectors: Vec<Selector>,
}

#[derive(Clone, Debug, Default, Eq, PartialEq)]
struct Selector {
    all_keys: bool,
    keys: Vec<KeyPattern>,
    all_channels: bool,
    channels: Vec<Vec<u8>>,
    databases: Allowed,
    /// Whether the rules start from all commands, including those of later versions.
    from_all: bool,
    /// The subsequent grants and revocations, in order: `+get`, `-@slow`.
    rules: Vec<Vec<u8>>,
    /// Indexed like the catalogue.
    allowed: Vec<bool>,
    /// The commands that need all databases, if only some are allowed.
    beyond_databases: Vec<usize>,
    /// Exceptions to `allowed` by command and first argument (in lower case): `+select|0`.
    first_arguments: BTreeMap<usize, BTreeMap<Vec<u8>, bool>>,
}

#[derive(Clone, Debug, Eq, PartialEq)]
struct KeyPattern {
    access: Access,
    pattern: Vec<u8>,
}

impl User {
    /// A new user: disabled, and with no permissions.
    #[must_use]
    pub fn new(catalogue: &Catalogue) -> Self {
        Self {
            is_on: false,
            needs_no_password: false,
            skips_sanitizing: false,
            passwords: Vec::new(),
            selectors: vec![Selector::new(catalogue)],
        }
    }

    /// The default user before any rule changes it: no password, and all permissions.
    #[must_use]
    pub fn anybody(catalogue: &Catalogue) -> Self {
        let mut user = Self::new(catalogue);
        user.is_on = true;
        user.needs_no_password = true;
        let root = &mut user.selectors[0];
        (root.all_keys, root.all_channels) = (true, true);
        root.all_commands(true);
        user
    }

    /// Parses the output of [`Self::describe`], possibly from another version. Unknown rules are
    /// ignored.
    #[must_use]
    pub fn parse(catalogue: &Catalogue, text: &[u8]) -> Self {
        let mut user = Self::new(catalogue);
        for rule in stored_rules(text) {
            // A rule from a later version is ignored: at worst the user has fewer permissions here.
            let _known = match rule.split_first() {
                Some((b'#', hash)) => user.add_password(&String::from_utf8_lossy(hash)),
                _ => user.set(catalogue, &rule),
            };
        }
        user
    }

    /// Applies a rule other than adding or removing a password.
    ///
    /// # Errors
    ///
    /// If the rule is rejected. The user is then unchanged.
    pub fn set(&mut self, catalogue: &Catalogue, rule: &[u8]) -> Result<(), RuleError> {
        match rule.to_ascii_lowercase().as_slice() {
            b"" => {}
            b"on" => self.is_on = true,
            b"off" => self.is_on = false,
            b"skip-sanitize-payload" => self.skips_sanitizing = true,
            b"sanitize-payload" => self.skips_sanitizing = false,
            b"nopass" => {
                self.needs_no_password = true;
                self.passwords.clear();
            }
            b"resetpass" => {
                self.needs_no_password = false;
                self.passwords.clear();
            }
            b"clearselectors" => self.selectors.truncate(1),
            b"reset" => *self = Self::new(catalogue),
            [b'(', inner @ .., b')'] => {
                let mut selector = Selector::new(catalogue);
                for rule in words(&rule[1..=inner.len()]) {
                    selector.set(catalogue, &rule)?;
                }
                self.selectors.push(selector);
            }
            _ => self.selectors[0].set(catalogue, rule)?,
        }
        Ok(())
    }

    /// Adds a password by its hash.
    ///
    /// # Errors
    ///
    /// If the hash is invalid, or the user has too many passwords.
    pub fn add_password(&mut self, hash: &str) -> Result<(), RuleError> {
        password::check(hash).map_err(|_| RuleError::Hash)?;
        if !self.passwords.iter().any(|known| **known == *hash) {
            if self.passwords.len() >= PASSWORDS_MAX {
                return Err(RuleError::TooMany);
            }
            self.passwords.push(hash.into());
        }
        self.needs_no_password = false;
        Ok(())
    }

    /// The rules that define this user, as `ACL LIST` shows them.
    ///
    /// # Panics
    ///
    /// Never: a user always has a first selector.
    #[must_use]
    pub fn describe(&self) -> Vec<u8> {
        let mut text = Vec::new();
        for flag in self.flags() {
            text.extend_from_slice(flag.as_bytes());
            text.push(b' ');
        }
        for password in &self.passwords {
            text.push(b'#');
            text.extend_from_slice(password.as_bytes());
            text.push(b' ');
        }
        let (root, others) = self.selectors.split_first().expect("there is a first one");
        text.extend_from_slice(&root.describe());
        for selector in others {
            text.extend_from_slice(b" (");
            text.extend_from_slice(&selector.describe());
            text.push(b')');
        }
        text
    }

    /// `on`, `nopass` and the like.
    #[must_use]
    pub fn flags(&self) -> Vec<&'static str> {
        let mut flags = vec![if self.is_on { "on" } else { "off" }];
        if self.needs_no_password {
            flags.push("nopass");
        }
        flags.push(if self.skips_sanitizing {
            "skip-sanitize-payload"
        } else {
            "sanitize-payload"
        });
        flags
    }

    /// What each selector allows.
    #[must_use]
    pub fn selectors(&self) -> impl ExactSizeIterator<Item = SelectorRules> {
        self.selectors.iter().map(|it| SelectorRules {
            commands: it.command_rules(),
            keys: it.key_rules(),
            channels: it.channel_rules(),
            databases: it.databases.rule(),
        })
    }

    /// Whether any of its selectors lacks a database.
    #[must_use]
    pub fn is_confined(&self) -> bool {
        self.selectors.iter().any(|it| it.databases != Allowed::All)
    }

    /// Whether the user has all permissions.
    #[must_use]
    pub fn is_unrestricted(&self) -> bool {
        self.selectors.iter().any(|it| {
            it.all_keys
                && it.all_channels
                && it.databases == Allowed::All
                && it.from_all
                && it.allowed.iter().all(|&allowed| allowed)
                && it.first_arguments.values().flatten().all(|(_, &allowed)| allowed)
        })
    }

    /// Authorizes a command.
    ///
    /// # Errors
    ///
    /// If it is denied. The error is that of the selector that allows the most of it.
    pub fn check(&self, asked: &Asked<'_>) -> Result<(), Denied> {
        let mut denied = Denied::Database;
        for selector in &self.selectors {
            match selector.check(asked) {
                Ok(()) => return Ok(()),
                Err(other) => denied = denied.max(other),
            }
        }
        Err(denied)
    }

    /// Whether one selector allows both a command and reading every key. Required for commands that
    /// read keys not named in their arguments.
    #[must_use]
    pub fn may_read_any_key(&self, asked: &Asked<'_>) -> bool {
        self.covers(asked, b"", Access::READ)
    }

    /// Whether a command that lists keys (`SCAN`, `KEYS`) may reveal this name: one selector must
    /// allow the command and have a pattern that matches the key.
    #[must_use]
    pub fn may_list(&self, command: usize, databases: Databases, key: &[u8]) -> bool {
        let keys = &[(0, key, Access::NONE)];
        self.check(&Asked { keys, databases, ..Asked::command(command) }).is_ok()
    }

    /// Whether a notification may reveal this key's name: any selector has its database and a
    /// matching pattern.
    #[must_use]
    pub fn may_see(&self, databases: Databases, key: &[u8]) -> bool {
        let matches = |it: &KeyPattern| it.allows(key, Access::NONE);
        let mut selectors = self.selectors.iter().filter(|it| it.databases.includes(databases));
        selectors.any(|it| it.all_keys || it.keys.iter().any(matches))
    }

    /// Whether it may run a command on all keys that begin with a prefix.
    #[must_use]
    pub fn covers(&self, asked: &Asked<'_>, prefix: &[u8], access: Access) -> bool {
        self.selectors.iter().any(|it| it.check(asked).is_ok() && it.covers(prefix, access))
    }
}

impl Selector {
    fn new(catalogue: &Catalogue) -> Self {
        Self { allowed: vec![false; catalogue.len()], ..Self::default() }
    }

    fn set(&mut self, catalogue: &Catalogue, rule: &[u8]) -> Result<(), RuleError> {
        match rule.to_ascii_lowercase().as_slice() {
            b"allkeys" | b"~*" => {
                self.all_keys = true;
                self.keys.clear();
            }
            b"resetkeys" => {
                self.all_keys = false;
                self.keys.clear();
            }
            b"allchannels" | b"&*" => {
                self.all_channels = true;
                self.channels.clear();
            }
            b"resetchannels" => {
                self.all_channels = false;
                self.channels.clear();
            }
            b"alldbs" => self.confine(catalogue, Allowed::All),
            b"resetdbs" => self.confine(catalogue, Allowed::Only(BTreeSet::new())),
            [b'd', b'b', b'=', list @ ..] => self.confine(catalogue, Allowed::parse(list)?),
            b"allcommands" | b"+@all" => self.all_commands(true),
            b"nocommands" | b"-@all" => self.all_commands(false),
            _ => match rule {
                [b'~' | b'%', ..] => return self.add_keys(rule),
                [b'&', channel @ ..] => return self.add_channel(channel),
                // Stored as text, `+select|0 +@all` would come back as two rules.
                [b'+' | b'-', ..] if has_space(rule) => return Err(RuleError::Syntax),
                [sign @ (b'+' | b'-'), b'@', category @ ..] => {
                    let found = Categories::of_name(category).ok_or(RuleError::Unknown)?;
                    let allow = *sign == b'+';
                    self.note(&rule[1..], allow);
                    for command in catalogue.of_category(found) {
                        self.allow(catalogue, command, allow);
                    }
                }
                [b'+', command @ ..] => return self.add_command(catalogue, command),
                [b'-', command @ ..] => {
                    let found = catalogue.find(command).ok_or(RuleError::Unknown)?;
                    match found {
                        Some(at) => self.allow(catalogue, at, false),
                        None => self.except(catalogue, command, false),
                    }
                    self.note(command, false);
                }
                _ => return Err(RuleError::Syntax),
            },
        }
        Ok(())
    }

    fn confine(&mut self, catalogue: &Catalogue, databases: Allowed) {
        self.beyond_databases = match databases {
            Allowed::All => Vec::new(),
            Allowed::Only(_) => catalogue.on_all_databases().collect(),
        };
        self.databases = databases;
    }

    fn all_commands(&mut self, allow: bool) {
        self.allowed.fill(allow);
        self.from_all = allow;
        self.rules.clear();
        self.first_arguments.clear();
    }

    fn add_keys(&mut self, rule: &[u8]) -> Result<(), RuleError> {
        if self.all_keys {
            return Err(RuleError::AllKeys);
        }
        let (access, pattern) = match rule {
            [b'~', pattern @ ..] => (Access::BOTH, pattern),
            [_, rest @ ..] => {
                let end = rest.iter().position(|&it| it == b'~');
                let (letters, pattern) = rest.split_at(end.ok_or(RuleError::Syntax)?);
                let access = match letters.to_ascii_uppercase().as_slice() {
                    b"R" => Access::READ,
                    b"W" => Access::WRITE,
                    b"RW" | b"WR" => Access::BOTH,
                    _ => return Err(RuleError::Syntax),
                };
                (access, &pattern[1..])
            }
            [] => return Err(RuleError::Syntax),
        };
        if has_space(pattern) {
            return Err(RuleError::Syntax);
        }
        match self.keys.iter_mut().find(|it| it.pattern == pattern) {
            Some(known) => {
                known.access.reads |= access.reads;
                known.access.writes |= access.writes;
            }
            None => self.keys.push(KeyPattern { access, pattern: pattern.to_vec() }),
        }
        // `%RW~*` is described as `~*`, so it must mean the same.
        let is_everything = |it: &KeyPattern| it.pattern == b"*" && it.access == Access::BOTH;
        if self.keys.iter().any(is_everything) {
            (self.all_keys, self.keys) = (true, Vec::new());
        }
        Ok(())
    }

    fn add_channel(&mut self, channel: &[u8]) -> Result<(), RuleError> {
        if self.all_channels {
            return Err(RuleError::AllChannels);
        }
        if has_space(channel) {
            return Err(RuleError::Syntax);
        }
        if !self.channels.iter().any(|known| known == channel) {
            self.channels.push(channel.to_vec());
        }
        Ok(())
    }

    fn add_command(&mut self, catalogue: &Catalogue, command: &[u8]) -> Result<(), RuleError> {
        match catalogue.find(command) {
            Some(Some(at)) => self.allow(catalogue, at, true),
            Some(None) => self.except(catalogue, command, true),
            None => {
                check_first_argument(catalogue, command)?;
                self.except(catalogue, command, true);
            }
        }
        self.note(command, true);
        Ok(())
    }

    /// Allows or forbids `command|argument`, if that is a command here with a first argument. That
    /// includes subcommands of Redis that are not in the catalogue, such as `command|info`.
    fn except(&mut self, catalogue: &Catalogue, rule: &[u8], allow: bool) {
        if let Some((name, argument)) = split_argument(rule)
            && let Some(Some(at)) = catalogue.find(name)
        {
            let arguments = self.first_arguments.entry(at).or_default();
            arguments.insert(argument.to_ascii_lowercase(), allow);
        }
    }

    /// Allows or forbids a command, with its subcommands.
    fn allow(&mut self, catalogue: &Catalogue, command: usize, allow: bool) {
        self.first_arguments.remove(&command);
        for at in catalogue.with_subcommands(command) {
            self.allowed[at] = allow;
        }
    }

    /// Records a rule, and removes those that it supersedes.
    fn note(&mut self, about: &[u8], allow: bool) {
        let about = about.to_ascii_lowercase();
        self.rules.retain(|known| {
            let rest = known[1..].strip_prefix(&*about);
            !matches!(rest, Some([] | [b'|', ..]))
        });
        let sign: &[u8] = if allow { b"+" } else { b"-" };
        self.rules.push([sign, &about].concat());
    }

    fn describe(&self) -> Vec<u8> {
        let mut text = self.key_rules();
        if !text.is_empty() {
            text.push(b' ');
        }
        if !self.all_channels {
            text.extend_from_slice(b"resetchannels ");
        }
        for rules in [self.channel_rules(), self.databases.rule()] {
            if !rules.is_empty() {
                text.extend_from_slice(&rules);
                text.push(b' ');
            }
        }
        text.extend_from_slice(&self.command_rules());
        text
    }

    fn command_rules(&self) -> Vec<u8> {
        let first: &[u8] = if self.from_all { b"+@all" } else { b"-@all" };
        let rules = self.rules.iter().map(Vec::as_slice);
        [first].into_iter().chain(rules).collect::<Vec<_>>().join(&b' ')
    }

    fn key_rules(&self) -> Vec<u8> {
        if self.all_keys {
            return b"~*".to_vec();
        }
        let rules = self.keys.iter().map(|it| {
            let sign = match it.access {
                Access::READ => "%R~",
                Access::WRITE => "%W~",
                _ => "~",
            };
            [sign.as_bytes(), &it.pattern].concat()
        });
        rules.collect::<Vec<_>>().join(&b' ')
    }

    fn channel_rules(&self) -> Vec<u8> {
        if self.all_channels {
            return b"&*".to_vec();
        }
        let rules = self.channels.iter().map(|it| [b"&", &**it].concat());
        rules.collect::<Vec<_>>().join(&b' ')
    }

    fn check(&self, asked: &Asked<'_>) -> Result<(), Denied> {
        if !self.databases.includes(asked.databases)
            || self.beyond_databases.contains(&asked.command)
        {
            return Err(Denied::Database);
        }
        if !self.allows(asked.command, asked.first_argument) {
            return Err(Denied::Command);
        }
        for &(at, key, access) in asked.keys {
            if !self.all_keys && !self.keys.iter().any(|it| it.allows(key, access)) {
                return Err(Denied::Key(at));
            }
        }
        Ok(())
    }

    fn allows(&self, command: usize, first_argument: Option<&[u8]>) -> bool {
        let exceptions = self.first_arguments.get(&command).zip(first_argument);
        let exception = exceptions.and_then(|(known, it)| known.get(&it.to_ascii_lowercase()));
        let allowed = exception.or_else(|| self.allowed.get(command));
        allowed.copied().unwrap_or(self.from_all)
    }

    fn covers(&self, prefix: &[u8], access: Access) -> bool {
        self.all_keys || self.keys.iter().any(|it| it.covers(prefix, access))
    }
}

impl KeyPattern {
    fn allows(&self, key: &[u8], access: Access) -> bool {
        self.grants(access) && glob_match(&self.pattern, key)
    }

    /// Whether all keys with this prefix are allowed: the pattern must match the prefix with any
    /// suffix.
    fn covers(&self, prefix: &[u8], access: Access) -> bool {
        let is_open = match &*self.pattern {
            [.., b'\\', b'*'] => false,
            [.., b'*'] => true,
            _ => false,
        };
        is_open && self.grants(access) && glob_match(&self.pattern, prefix)
    }

    const fn grants(&self, access: Access) -> bool {
        (self.access.reads || !access.reads) && (self.access.writes || !access.writes)
    }
}

/// Rejoins selectors that were split at their spaces. The error is the start of an unclosed one.
///
/// # Errors
///
/// When a parenthesis isn't closed.
pub fn merge(rules: impl IntoIterator<Item = Vec<u8>>) -> Result<Vec<Vec<u8>>, Vec<u8>> {
    let mut merged: Vec<Vec<u8>> = Vec::new();
    let mut open: Option<(Vec<u8>, Vec<u8>)> = None;
    for rule in rules {
        let ends = rule.last() == Some(&b')');
        match open.take() {
            None if rule.first() == Some(&b'(') && !ends => open = Some((rule.clone(), rule)),
            None => merged.push(rule),
            Some((first, mut selector)) => {
                selector.push(b' ');
                selector.extend_from_slice(&rule);
                if ends {
                    merged.push(selector);
                } else {
                    open = Some((first, selector));
                }
            }
        }
    }
    match open {
        None => Ok(merged),
        Some((first, _)) => Err(first),
    }
}

/// Splits the output of [`User::describe`] into rules.
///
/// Unlike in [`merge`], a selector does not end at the first word with a closing parenthesis: that
/// may belong to a pattern, as in `(~tmp(1) +@all)`. No rule starts with `(`, so a selector ends at
/// the last such word before the next selector.
#[must_use]
pub fn stored_rules(text: &[u8]) -> Vec<Vec<u8>> {
    let mut rules = Vec::new();
    for part in words(text).chunk_by(|_, next| !next.starts_with(b"(")) {
        if !part[0].starts_with(b"(") {
            rules.extend_from_slice(part);
        } else if let Some(last) = part.iter().rposition(|word| word.ends_with(b")")) {
            rules.push(part[..=last].join(&b' '));
            rules.extend_from_slice(&part[last + 1..]);
        }
    }
    rules
}

/// Checks a rule of the form `command|argument` that names no known subcommand.
fn check_first_argument(catalogue: &Catalogue, rule: &[u8]) -> Result<(), RuleError> {
    let (name, argument) = split_argument(rule).ok_or(RuleError::Unknown)?;
    catalogue.find(name).ok_or(RuleError::Unknown)?;
    if name.contains(&b'|') {
        Err(RuleError::FirstArgument)
    } else if argument.is_empty() {
        Err(RuleError::Syntax)
    } else if catalogue.is_container(name) {
        Err(RuleError::Unknown)
    } else {
        Ok(())
    }
}

fn split_argument(rule: &[u8]) -> Option<(&[u8], &[u8])> {
    let bar = rule.iter().rposition(|&it| it == b'|')?;
    Some((&rule[..bar], &rule[bar + 1..]))
}

/// Whether a text has a character that separates rules.
#[must_use]
pub fn has_space(text: &[u8]) -> bool {
    text.iter().any(|&it| is_space(it) || it == 0)
}

const fn is_space(byte: u8) -> bool {
    matches!(byte, b' ' | b'\t'..=b'\r')
}

fn words(text: &[u8]) -> Vec<Vec<u8>> {
    let words = text.split(|&it| is_space(it));
    words.filter(|it| !it.is_empty()).map(<[u8]>::to_vec).collect()
}

impl fmt::Display for User {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&String::from_utf8_lossy(&self.describe()))
    }
}

#[cfg(test)]
mod tests;
