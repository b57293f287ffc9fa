//! Which databases an import copies, and where to.
//!
//! Once a key has been read, the importer knows its database by the target's number.

use std::ops::Range;
use std::str::FromStr;

use kv_core::database::DATABASES;

#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub(crate) enum Selection {
    /// Each into the database with its number.
    #[default]
    All,
    /// The cluster's other databases belong to others.
    One { source: u64, target: u8 },
}

impl Selection {
    /// The databases that the import may write.
    pub(crate) const fn targets(self) -> Range<u8> {
        match self {
            Self::All => 0..DATABASES,
            Self::One { target, .. } => target..target + 1,
        }
    }

    /// The target's number for a database of the source, unless that is left out.
    pub(crate) fn target_of(self, database: u64) -> Option<u64> {
        match self {
            Self::All => Some(database),
            Self::One { source, target } => (database == source).then_some(target.into()),
        }
    }

    /// The source's number for one of [`Self::targets`].
    pub(crate) fn source_of(self, database: u8) -> u64 {
        match self {
            Self::All => database.into(),
            Self::One { source, .. } => source,
        }
    }
}

impl FromStr for Selection {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let (source, target) = text.split_once(':').unwrap_or((text, text));
        match (source.parse(), target.parse()) {
            (Ok(source), Ok(target @ ..DATABASES)) => Ok(Self::One { source, target }),
            _ => Err("write SOURCE:TARGET, such as 0:3; the cluster has the databases 0 to 15"),
        }
    }
}
