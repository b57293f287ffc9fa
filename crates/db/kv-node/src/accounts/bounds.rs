//! Permission checks for state machine commands, for frontends other than RESP.
//!
//! Each log command requires permission for the equivalent Redis command on the same keys, as its
//! [`Description`] states. A new frontend therefore needs no checks of its own.

use accounts::catalogue::Catalogue;
use accounts::commands::{Access, SERVICES as SERVICES_PERMISSION};
use accounts::rules::{Asked, Databases, Denied};
use kv_core::database::{SERVICES, split, split_prefix};
use kv_core::opcode::{Description, KeyAccess, Keys, Permission};
use kv_core::{Batch, Command, Operand};
use thiserror::Error;

use crate::accounts::permissions::Known;

/// Why a user may not run a command. Keys are not named.
#[derive(Clone, Debug, Eq, Error, PartialEq)]
pub enum Forbidden {
    /// The user may not run the command.
    #[error("user {user} has no permission to run '{command}'")]
    Command {
        /// The user.
        user: Box<str>,
        /// The command.
        command: &'static str,
    },
    /// The user may not use a database that the command needs.
    #[error("user {user} has no permission to access a database that '{command}' needs")]
    Database {
        /// The user.
        user: Box<str>,
        /// The command.
        command: &'static str,
    },
    /// The user may not access a key of the command.
    #[error("user {user} has no permission to run '{command}' with one of these keys")]
    Key {
        /// The user.
        user: Box<str>,
        /// The command.
        command: &'static str,
    },
}

/// The databases whose keys an ordered listing or a watch shows.
#[derive(Clone, Copy, Debug)]
pub struct Shown([bool; SERVICES as usize + 1]);

impl Shown {
    /// Those for a client with all permissions. The services' keys are shown only if the prefix
    /// names them.
    #[must_use]
    pub fn to_anyone(prefix: &[u8]) -> Self {
        let mut shown = [true; SERVICES as usize + 1];
        shown[usize::from(SERVICES)] = split(prefix).0 == SERVICES;
        Self(shown)
    }

    /// Whether a stored key is shown.
    #[must_use]
    pub fn has(&self, key: &[u8]) -> bool {
        self.0[usize::from(split(key).0)]
    }
}

/// Permission checks for one user.
#[derive(Debug)]
pub struct Bounds<'a> {
    /// The commands that rules can name.
    pub catalogue: &'a Catalogue,
    /// The user.
    pub known: &'a Known,
}

impl Bounds<'_> {
    /// Checks that all commands of a batch may run.
    ///
    /// # Errors
    ///
    /// The command or key that the user may not use.
    pub fn allow_batch(&self, batch: &Batch) -> Result<(), Forbidden> {
        if self.known.is_unrestricted() {
            return Ok(());
        }
        let mut rest = batch.bytes();
        while !rest.is_empty() {
            let Ok(command) = Command::decode(&mut rest) else {
                return Err(self.forbid("?", Denied::Command));
            };
            self.allow_command(&command)?;
        }
        Ok(())
    }

    /// Checks that a Redis command may run on some stored keys.
    ///
    /// # Errors
    ///
    /// The command, database or key that the user may not use.
    pub fn allow(
        &self,
        command: &'static str,
        keys: &[&[u8]],
        access: Access,
    ) -> Result<(), Forbidden> {
        if self.known.is_unrestricted() {
            return Ok(());
        }
        let (mut databases, mut names) = (Databases::NONE, Vec::with_capacity(keys.len()));
        for key in keys {
            let name = self.known.locate(key, Some(0), &mut databases);
            names.push((0, name.map_err(|_| self.out_of_reach(split(key).0))?, access));
        }
        self.check(command, &Asked { keys: &names, databases, ..self.asked(command)? })
    }

    /// Checks that a command may run on a lock. Its name counts as a key of no database.
    ///
    /// # Errors
    ///
    /// The command or name that the user may not use.
    pub fn allow_lock(
        &self,
        command: &'static str,
        name: &[u8],
        access: Access,
    ) -> Result<(), Forbidden> {
        if self.known.is_unrestricted() {
            return Ok(());
        }
        self.check(command, &Asked { keys: &[(0, name, access)], ..self.asked(command)? })
    }

    /// Checks that all stored keys with a prefix may be listed, with or without their values.
    ///
    /// # Errors
    ///
    /// The command, database or key that the user may not use.
    pub fn allow_prefix(&self, prefix: &[u8], keys_only: bool) -> Result<(), Forbidden> {
        let (database, prefix) = split_prefix(prefix);
        self.allow_listing(database, prefix, keys_only)
    }

    /// As [`Self::allow_prefix`], for the names of one database.
    ///
    /// # Errors
    ///
    /// The command, database or key that the user may not use.
    pub fn allow_listing(
        &self,
        database: u8,
        prefix: &[u8],
        keys_only: bool,
    ) -> Result<(), Forbidden> {
        if self.known.is_unrestricted() {
            return Ok(());
        }
        if !self.known.reaches(database) {
            return Err(self.out_of_reach(database));
        }
        let needed = [("scan", Access::NONE), ("get", Access::READ)];
        for (command, access) in needed.into_iter().take(2 - usize::from(keys_only)) {
            let asked = Asked { databases: Databases::only(database), ..self.asked(command)? };
            self.check(command, &asked)?;
            if !self.known.user.covers(&asked, prefix, access) {
                return Err(self.forbid(command, Denied::Key(0)));
            }
        }
        Ok(())
    }

    /// What a listing shows once [`Self::allow_prefix`] has passed. A short prefix also spans the
    /// other databases, whose keys can have any name.
    #[must_use]
    pub fn shown(&self, prefix: &[u8], keys_only: bool) -> Shown {
        let (own, mut shown) = (split_prefix(prefix).0, Shown::to_anyone(prefix));
        for (database, is_shown) in (0..).zip(&mut shown.0) {
            *is_shown &= database == own || self.allow_listing(database, b"", keys_only).is_ok();
        }
        shown
    }

    fn asked(&self, command: &'static str) -> Result<Asked<'static>, Forbidden> {
        let found = self.catalogue.find(command.as_bytes()).flatten();
        found.map(Asked::command).ok_or_else(|| self.forbid(command, Denied::Command))
    }

    fn check(&self, command: &'static str, asked: &Asked<'_>) -> Result<(), Forbidden> {
        self.known.user.check(asked).map_err(|denied| self.forbid(command, denied))
    }

    fn out_of_reach(&self, database: u8) -> Forbidden {
        match database {
            SERVICES => self.forbid(SERVICES_PERMISSION, Denied::Command),
            _ => self.forbid("select", Denied::Database),
        }
    }

    fn allow_command(&self, command: &Command<'_>) -> Result<(), Forbidden> {
        let one = |command, key: &[u8], access| self.allow(command, &[key], access);
        match command {
            Command::Transaction(transaction) => {
                for compare in &transaction.compares {
                    match compare.with {
                        Operand::Value(_) => one("get", compare.key, Access::READ)?,
                        Operand::Version(_) | Operand::Missing(_) => {
                            one("exists", compare.key, Access::NONE)?;
                        }
                    }
                }
                let mut commands = transaction.then.iter().chain(&transaction.otherwise);
                commands.try_for_each(|command| self.allow_command(command))
            }
            Command::Once(once) => self.allow_command(&once.command),
            Command::Fenced(fenced) => {
                self.allow_lock("kontiki.fence", fenced.fence.name, Access::READ)?;
                self.allow_command(&fenced.command)
            }
            other => match other.describe() {
                Some(description) => self.allow_data(&description),
                // Protocol commands come only from the node itself.
                None => Err(self.forbid("?", Denied::Command)),
            },
        }
    }

    fn allow_data(&self, description: &Description<'_, '_>) -> Result<(), Forbidden> {
        let (command, access) = match description.permission {
            Permission::None => return Ok(()),
            Permission::Unrestricted => return Err(self.forbid("?", Denied::Command)),
            Permission::Prefix { prefix, keys_only } => {
                return self.allow_prefix(prefix, keys_only);
            }
            Permission::Lock { command, name } => {
                return self.allow_lock(command, name, Access::BOTH);
            }
            Permission::Command(command, KeyAccess::Metadata) => (command, Access::NONE),
            Permission::Command(command, KeyAccess::Read) => (command, Access::READ),
            Permission::Command(command, KeyAccess::Write) => (command, Access::WRITE),
            Permission::Command(command, KeyAccess::ReadWrite) => (command, Access::BOTH),
        };
        if let Keys::Transfer { source, target } = description.keys {
            self.allow(command, &[source], access)?;
            return self.allow(command, &[target], Access::WRITE);
        }
        let mut keys = Vec::new();
        description.keys.for_each(|key| keys.push(key));
        self.allow(command, &keys, access)
    }

    fn forbid(&self, command: &'static str, denied: Denied) -> Forbidden {
        let user = String::from_utf8_lossy(&self.known.name).into();
        match denied {
            Denied::Database => Forbidden::Database { user, command },
            Denied::Command => Forbidden::Command { user, command },
            Denied::Key(_) => Forbidden::Key { user, command },
        }
    }
}
