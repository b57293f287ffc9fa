//! Users as replicated records, and client authentication.
//!
//! Every creation of a user has a random *generation*. Its rules are one last-writer-wins register.
//! A removal is a separate, permanent register for that generation, so an edit in a partitioned
//! region cannot bring a removed user back.

use core::fmt;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use accounts::commands::Access;
use accounts::rules::{Asked, Denied, User};
use bytes::Bytes;
use geo_core::{Key, Space, Time};

use crate::commands::catalogue;
use crate::keyspace::Keyspace;
use crate::view::View;

/// The user of clients that give no name.
pub const DEFAULT_USER: &[u8] = b"default";

/// The prefix of all records in [`Space::Wish`]. A kind, a generation and the name follow.
const PREFIX: &[u8] = &[0, 0xfd];
const RULES: u8 = b'u';
const REMOVAL: u8 = b'x';

/// The size of all records beyond which no user is created or enlarged.
const BYTES_MAX: usize = 8 << 20;

type Generation = [u8; 8];

/// A user with its name.
#[derive(Debug)]
pub struct Account {
    /// The name.
    pub name: Box<[u8]>,
    /// The passwords and permissions.
    pub user: User,
    is_unrestricted: bool,
    generation: Generation,
    time: Time,
}

/// All users that a region knows at one moment.
#[derive(Debug)]
pub struct Users {
    by_name: BTreeMap<Box<[u8]>, Arc<Account>>,
    /// The generations that are not removed. Concurrent creations give a name several.
    generations: BTreeSet<(Box<[u8]>, Generation)>,
    removed: BTreeSet<Box<[u8]>>,
    /// The account of node certificates.
    root: Arc<Account>,
    bytes: usize,
}

/// A client's claimed identity and its proof. It is checked again whenever the users change.
#[derive(Clone, Debug)]
pub struct Login {
    /// The user name.
    pub name: Box<[u8]>,
    /// The evidence.
    pub proof: Proof,
}

/// A client's evidence of its identity.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Proof {
    /// None.
    None,
    /// It is on this machine or a trusted network, which suffices for a user without a password.
    Trusted,
    /// It knows the password with this hash.
    Password(Arc<str>),
    /// It has a client certificate with this name.
    Certificate,
    /// It has such a certificate, and is also [trusted](Self::Trusted).
    TrustedCertificate,
    /// It has a node certificate, with which it could replicate any write.
    Node,
}

/// Why users were not changed.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum UserError {
    /// The user `default` always exists.
    Default,
    /// No administrator would remain, so the change could not be undone.
    NoAdministrator,
    /// The records have reached their size limit.
    Full,
    /// A rule names databases.
    Confined,
}

/// Whether a change to a register affects the users.
#[must_use]
pub fn is_user_record(key: &Key) -> bool {
    key.space == Space::Wish && key.name.starts_with(PREFIX)
}

impl Account {
    fn new(name: &[u8], user: User, generation: Generation, time: Time) -> Arc<Self> {
        Arc::new(Self {
            name: name.into(),
            is_unrestricted: user.is_unrestricted(),
            user,
            generation,
            time,
        })
    }

    /// Whether both come from the same write.
    pub(crate) fn is_same(&self, other: &Self) -> bool {
        (&self.name, self.generation, self.time) == (&other.name, other.generation, other.time)
    }

    /// Whether it has every permission.
    pub(crate) const fn is_unrestricted(&self) -> bool {
        self.is_unrestricted
    }

    /// Checks the permission to run a command of the [`catalogue`] on some keys.
    ///
    /// # Errors
    ///
    /// Returns the message for the client.
    pub fn allow(&self, command: &str, keys: &[&[u8]]) -> Result<(), String> {
        if self.is_unrestricted {
            return Ok(());
        }
        let found = catalogue().find(command.as_bytes()).flatten();
        let checked = found.map_or(Err(Denied::Command), |at| {
            self.check(at, None, keys.iter().copied().enumerate())
        });
        checked.map_err(|denied| self.explain(command, denied))
    }

    /// Checks the permission to run a reading command on every key with a prefix.
    ///
    /// # Errors
    ///
    /// Returns the message for the client.
    pub fn allow_prefix(&self, command: &str, prefix: &[u8]) -> Result<(), String> {
        self.allow(command, &[])?;
        let covers = |at| self.user.covers(&Asked::command(at), prefix, Access::READ);
        if self.is_unrestricted
            || (catalogue().find(command.as_bytes()).flatten()).is_some_and(covers)
        {
            return Ok(());
        }
        Err("No permissions to access every key with this prefix".to_owned())
    }

    pub(crate) fn check<'a>(
        &self,
        command: usize,
        first_argument: Option<&[u8]>,
        keys: impl Iterator<Item = (usize, &'a [u8])>,
    ) -> Result<(), Denied> {
        let access = catalogue().access(command, 0);
        let keys: Vec<_> = keys.map(|(at, key)| (at, key, access)).collect();
        self.user.check(&Asked { first_argument, keys: &keys, ..Asked::command(command) })
    }

    pub(crate) fn explain(&self, command: &str, denied: Denied) -> String {
        let name = String::from_utf8_lossy(&self.name);
        match denied {
            Denied::Command | Denied::Database => {
                format!("User {name} has no permissions to run the '{command}' command")
            }
            Denied::Key(_) => "No permissions to access a key".to_owned(),
        }
    }
}

impl Users {
    /// Reads the records.
    #[must_use]
    pub fn read(view: View<'_>) -> Self {
        let mut users = Self::default();
        let cells = view.range(Space::Wish, PREFIX, None);
        for (cell, value) in cells.filter_map(|cell| Some((cell, cell.value?))) {
            users.bytes += cell.name.len() + value.len();
            let Some((&kind, rest)) = cell.name[PREFIX.len()..].split_first() else {
                continue;
            };
            let Some((&generation, name)) = rest.split_first_chunk() else {
                continue;
            };
            let removal = record_name(REMOVAL, generation, name);
            if view.get(Space::Wish, &removal).is_some() {
                users.removed.insert(name.into());
            } else if kind == RULES {
                users.generations.insert((name.into(), generation));
                if users.get(name).is_none_or(|known| known.time < cell.time) {
                    let user = User::parse(catalogue(), value);
                    let account = Account::new(name, user, generation, cell.time);
                    users.by_name.insert(name.into(), account);
                }
            }
        }
        users
    }

    /// Whether any user has ever been created or changed.
    #[must_use]
    pub const fn are_in_use(&self) -> bool {
        self.bytes > 0
    }

    /// The user with a name.
    #[must_use]
    pub fn get(&self, name: &[u8]) -> Option<&Arc<Account>> {
        self.by_name.get(name)
    }

    /// All users, ordered by name.
    #[must_use]
    pub fn iter(&self) -> impl ExactSizeIterator<Item = &Arc<Account>> {
        self.by_name.values()
    }

    /// The account whose permissions a client has, if any.
    #[must_use]
    pub fn admit(&self, login: &Login) -> Option<Arc<Account>> {
        let account = self.get(&login.name);
        let is_open = |account: &&Arc<Account>| account.user.needs_no_password;
        let admitted = match &login.proof {
            Proof::None => None,
            Proof::Node => Some(&self.root),
            Proof::Trusted => account.filter(is_open),
            Proof::Password(hash) => {
                account.filter(|account| account.user.passwords.iter().any(|it| **it == **hash))
            }
            Proof::TrustedCertificate
                if account.is_none() && !self.removed.contains(&login.name) =>
            {
                self.get(DEFAULT_USER).filter(is_open)
            }
            Proof::Certificate | Proof::TrustedCertificate => account,
        };
        admitted.filter(|account| account.user.is_on).cloned()
    }

    /// Creates or replaces a user. `self` must be current, or a moment old: a user that has been
    /// removed since stays removed. `random` becomes the generation of a new user.
    ///
    /// # Errors
    ///
    /// If no administrator would remain, the records would be too large, or a rule names databases.
    pub fn put(
        &self,
        keys: &mut Keyspace<'_>,
        name: &[u8],
        user: &User,
        random: [u8; 8],
    ) -> Result<(), UserError> {
        if user.is_confined() {
            return Err(UserError::Confined);
        }
        let (before, rules) = (self.get(name), user.describe());
        let freed = before.map_or(0, |account| account.user.describe().len());
        if rules.len() > freed && self.bytes + rules.len() - freed > BYTES_MAX {
            return Err(UserError::Full);
        }
        if !is_administrator(user) {
            self.keep_administrator(&[name])?;
        }
        let generation = before.map_or(random, |account| account.generation);
        let record = record_name(RULES, generation, name);
        keys.write(Space::Wish, &record, Some(rules.as_ref()));
        Ok(())
    }

    /// Removes users permanently, and returns how many existed.
    ///
    /// # Errors
    ///
    /// If one is `default`, or no administrator would remain.
    pub fn remove(&self, keys: &mut Keyspace<'_>, names: &[&[u8]]) -> Result<usize, UserError> {
        if names.contains(&DEFAULT_USER) {
            return Err(UserError::Default);
        }
        self.keep_administrator(names)?;
        for (name, generation) in &self.generations {
            if names.contains(&&**name) {
                let removal = record_name(REMOVAL, *generation, name);
                keys.write(Space::Wish, &removal, Some(b""));
                keys.write(Space::Wish, &record_name(RULES, *generation, name), None);
            }
        }
        Ok(self.iter().filter(|it| names.contains(&&*it.name)).count())
    }

    fn keep_administrator(&self, without: &[&[u8]]) -> Result<(), UserError> {
        let administrators = || self.iter().filter(|it| is_administrator(&it.user));
        let is_lost = administrators().all(|it| without.contains(&&*it.name));
        if is_lost && administrators().next().is_some() {
            return Err(UserError::NoAdministrator);
        }
        Ok(())
    }
}

/// Only the user `default`, with all permissions and no password.
impl Default for Users {
    fn default() -> Self {
        let user = User::anybody(catalogue());
        let root = Account::new(DEFAULT_USER, user, Generation::default(), Time::ZERO);
        Self {
            by_name: [(DEFAULT_USER.into(), Arc::clone(&root))].into(),
            generations: BTreeSet::new(),
            removed: BTreeSet::new(),
            root,
            bytes: 0,
        }
    }
}

impl fmt::Display for UserError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Default => "The 'default' user cannot be removed",
            Self::NoAdministrator => {
                "no user would be left who may change users: create another administrator first"
            }
            Self::Full => "the store has no room for more users",
            Self::Confined => "a geo store has one database, so `db=` and `resetdbs` do not apply",
        })
    }
}

impl core::error::Error for UserError {}

fn is_administrator(user: &User) -> bool {
    let asked = Asked::command;
    let command = catalogue().find(b"acl|setuser").flatten();
    user.is_on
        && (user.needs_no_password || !user.passwords.is_empty())
        && command.is_some_and(|command| user.check(&asked(command)).is_ok())
}

fn record_name(kind: u8, generation: Generation, name: &[u8]) -> Bytes {
    [PREFIX, &[kind], &generation, name].concat().into()
}
