//! The commands on whole databases.

/// A command on one or two [databases](crate::database).
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
#[non_exhaustive]
pub enum DatabaseCommand {
    /// Counts its keys. Reply: `Integer`.
    Count(u8),
    /// Removes its keys. Reply: `Ok`.
    Flush(u8),
    /// Exchanges their keys. Reply: `Ok`.
    Swap(u8, u8),
}
