//! Permission checks for state machine commands, for frontends other than RESP.
//!
//! Each log command requires permission for the equivalent Redis command on the same keys. A new
//! frontend therefore needs no checks of its own, and a new command is limited to unrestricted
//! users until it is listed here.

use accounts::catalogue::Catalogue;
use accounts::commands::Access;
use accounts::rules::{Asked, Denied};
use kv_core::{Batch, Command, Condition, LockCommand, Operand, Returning};
use thiserror::Error;

use crate::accounts::permissions::Known;

/// Why somebody may not do something. Keys aren't named.
#[derive(Clone, Debug, Eq, Error, PartialEq)]
pub enum Forbidden {
    /// The user may not run the command.
    #[error("user {user} has no right to '{command}'")]
    Command {
        /// The user.
        user: Box<str>,
        /// The command.
        command: &'static str,
    },
    /// The user may not access a key of the command.
    #[error("user {user} has no right to '{command}' with one of these keys")]
    Key {
        /// The user.
        user: Box<str>,
        /// The command.
        command: &'static str,
    },
}

/// One user's bounds.
#[derive(Debug)]
pub struct Bounds<'a> {
    /// The commands that rules can name.
    pub catalogue: &'a Catalogue,
    /// The user.
    pub known: &'a Known,
}

impl Bounds<'_> {
    /// Whether all commands of a batch may run.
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

    /// Whether a command of Redis may run on some keys.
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
        if self.known.is_unrestricted() {
            return Ok(());
        }
        let keys: Vec<_> = keys.iter().map(|&key| (0, key, access)).collect();
        let found = self.catalogue.find(command.as_bytes()).flatten();
        let asked = Asked {
            command: found.ok_or_else(|| self.forbid(command, Denied::Command))?,
            first_argument: None,
            keys: &keys,
        };
        let checked = self.known.user.check(&asked);
        checked.map_err(|denied| self.forbid(command, denied))
    }

    /// Whether all keys with a prefix may be looked at, with their values or without.
    ///
    /// # Errors
    ///
    /// The command or key that the user may not use.
    pub fn allow_prefix(&self, prefix: &[u8], keys_only: bool) -> Result<(), Forbidden> {
        let (command, access) = if keys_only {
            ("scan", Access::NONE)
        } else {
            ("get", Access::READ)
        };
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
            Command::Get { key } => one("get", key, Access::READ),
            Command::Look { key, with_value } if *with_value => one("get", key, Access::READ),
            Command::Look { key, .. } => one("exists", key, Access::NONE),
            Command::List(query) => self.allow_prefix(query.prefix, query.keys_only),
            Command::Count => self.allow("dbsize", &[], Access::NONE),
            Command::Transaction(transaction) => {
                for compare in &transaction.compares {
                    match compare.with {
                        Operand::Value(_) => one("get", compare.key, Access::READ)?,
                        Operand::Version(_) => one("exists", compare.key, Access::NONE)?,
                    }
                }
                let mut commands = transaction.then.iter().chain(&transaction.otherwise);
                commands.try_for_each(|command| self.allow_command(command))
            }
            Command::Once(once) => self.allow_command(&once.command),
            Command::Lock(LockCommand::Acquire { name, .. }) => {
                one("kontiki.lock", name, Access::BOTH)
            }
            Command::Lock(LockCommand::Renew { fence, .. }) => {
                one("kontiki.extend", fence.name, Access::BOTH)
            }
            Command::Lock(LockCommand::Release { name, .. }) => {
                one("kontiki.unlock", name, Access::BOTH)
            }
            Command::Fenced(fenced) => {
                one("kontiki.fence", fenced.fence.name, Access::READ)?;
                self.allow_command(&fenced.command)
            }
            Command::Put(put) => {
                let tells_old = put.returning == Returning::Old
                    || matches!(
                        put.condition,
                        Condition::IfValue(_) | Condition::IfMatches(_)
                    );
                let access = if tells_old {
                    Access::BOTH
                } else {
                    Access::WRITE
                };
                one("set", put.key, access)
            }
            Command::Append { key, .. } => one("append", key, Access::WRITE),
            Command::SetRange { key, .. } => one("setrange", key, Access::WRITE),
            Command::Delete { keys } => self.allow("del", keys, Access::WRITE),
            Command::DeleteIf { key, .. } => one("del", key, Access::BOTH),
            Command::Increment { key, .. } => one("incrby", key, Access::BOTH),
            Command::IncrementFloat { key, .. } => one("incrbyfloat", key, Access::BOTH),
            Command::GetDelete { key } => one("getdel", key, Access::BOTH),
            Command::GetExpire { key, .. } => one("getex", key, Access::BOTH),
            Command::Expire { key, .. } => one("expire", key, Access::WRITE),
            Command::Persist { key } => one("persist", key, Access::WRITE),
            Command::MultiPut { pairs, .. } => {
                let keys: Vec<_> = pairs.iter().map(|(key, _)| *key).collect();
                self.allow("mset", &keys, Access::WRITE)
            }
            Command::Rename { source, target, .. } => {
                one("rename", source, Access::BOTH)?;
                one("rename", target, Access::WRITE)
            }
            Command::Clear => self.allow("flushall", &[], Access::WRITE),
            Command::Tick => Ok(()),
            // Users are changed by their own service only; what is new is for those who may everything.
            _ => Err(self.forbid("?", Denied::Command)),
        }
    }

    fn forbid(&self, command: &'static str, denied: Denied) -> Forbidden {
        let user = String::from_utf8_lossy(&self.known.name).into();
        match denied {
            Denied::Command => Forbidden::Command { user, command },
            Denied::Key(_) => Forbidden::Key { user, command },
        }
    }
}
