//! The refusals of `ACL SETUSER`.

use thiserror::Error;

use super::{PASSWORD_BYTES_MAX, PASSWORDS_MAX};

/// Why a rule was rejected. The messages match Redis's.
#[derive(Clone, Copy, Debug, Eq, Error, PartialEq)]
pub enum RuleError {
    /// It names an unknown command or category.
    #[error("Unknown command or category name in ACL")]
    Unknown,
    /// A syntax error.
    #[error("Syntax error")]
    Syntax,
    /// All keys are allowed already.
    #[error(
        "Adding a pattern after the * pattern (or the 'allkeys' flag) is not valid and does not have any \
         effect. Try 'resetkeys' to start with an empty list of patterns"
    )]
    AllKeys,
    /// All channels are allowed already.
    #[error(
        "Adding a pattern after the * pattern (or the 'allchannels' flag) is not valid and does not have any \
         effect. Try 'resetchannels' to start with an empty list of channels"
    )]
    AllChannels,
    /// There is no such password to remove.
    #[error("The password you are trying to remove from the user does not exist")]
    NoPassword,
    /// An invalid password hash.
    #[error(
        "The password hash must be exactly 64 characters and contain only lowercase hexadecimal characters"
    )]
    Hash,
    /// A first-argument rule on a subcommand, such as `+client|id|x`.
    #[error("Allowing first-arg of a subcommand is not supported")]
    FirstArgument,
    /// A number after `db=` is negative or too large.
    #[error("The provided database ID is out of range")]
    Database,
    /// The password is too long.
    #[error("a password has at most {PASSWORD_BYTES_MAX} bytes")]
    Password,
    /// A per-user limit is exceeded.
    #[error("a user has at most {PASSWORDS_MAX} passwords and 64 KiB of rules")]
    TooMany,
}
