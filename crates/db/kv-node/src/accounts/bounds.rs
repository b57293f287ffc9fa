//! Permission checks for state machine commands, for frontends other than RESP.
//!
//! Each log command requires permission for the equivalent Redis command on the same keys, as its
//! [`Description`] states. A new frontend therefore needs no checks of its own.

use accounts::catalogue::Catalogue;
use accounts::commands::Access;
use accounts::rules::{Asked, Denied};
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
    /// The user may not access a key of the command.
    #[error("user {user} has no permission to run '{command}' with one of these keys")]
    Key {
        /// The user.
        user: Box<str>,
        /// The command.
        command: &'static str,
    },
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

    /// Checks that a Redis command may run on some keys.
    ///
    /// # Errors
    ///
    /// The command or key that the user may not use.
    pub fn allow(
        &self,
        command: &'static str,
        keys: &[&[u8]],
        access: Access,
    ) -> Result<(), Forbidden> {
        self.allow_call((command, None), keys, access)
    }

    /// Checks that a database may be selected, also under rules such as `+select|3`.
    ///
    /// # Errors
    ///
    /// If the user may not select it.
    pub fn allow_database(&self, database: u8) -> Result<(), Forbidden> {
        let number = database.to_string();
        self.allow_call(("select", Some(number.as_bytes())), &[], Access::NONE)
    }

    fn allow_call(
        &self,
        (command, first_argument): (&'static str, Option<&[u8]>),
        keys: &[&[u8]],
        access: Access,
    ) -> Result<(), Forbidden> {
        if self.known.is_unrestricted() {
            return Ok(());
        }
        let keys: Vec<_> = keys.iter().map(|&key| (0, key, access)).collect();
        let found = self.catalogue.find(command.as_bytes()).flatten();
        let asked = Asked {
            command: found.ok_or_else(|| self.forbid(command, Denied::Command))?,
            first_argument,
            keys: &keys,
        };
        let checked = self.known.user.check(&asked);
        checked.map_err(|denied| self.forbid(command, denied))
    }

    /// Checks that all keys with a prefix may be listed, with or without their values.
    ///
    /// # Errors
    ///
    /// The command or key that the user may not use.
    pub fn allow_prefix(&self, prefix: &[u8], keys_only: bool) -> Result<(), Forbidden> {
        self.cover("scan", prefix, Access::NONE)?;
        if keys_only { Ok(()) } else { self.cover("get", prefix, Access::READ) }
    }

    /// Checks that a command may run on every key with a prefix.
    fn cover(&self, command: &'static str, prefix: &[u8], access: Access) -> Result<(), Forbidden> {
        self.allow(command, &[], Access::NONE)?;
        let found = self.catalogue.find(command.as_bytes()).flatten();
        if self.known.is_unrestricted()
            || found.is_some_and(|it| self.known.user.covers(it, prefix, access))
        {
            return Ok(());
        }
        Err(self.forbid(command, Denied::Key(0)))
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
                one("kontiki.fence", fenced.fence.name, Access::READ)?;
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
                return self.allow(command, &[name], Access::BOTH);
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
            Denied::Command => Forbidden::Command { user, command },
            Denied::Key(_) => Forbidden::Key { user, command },
        }
    }
}
