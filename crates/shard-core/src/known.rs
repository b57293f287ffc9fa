//! A node's cached configuration, with frequently used derived data.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::OnceLock;

use stdx::{GroupId, NodeId};

use crate::configuration::Configuration;

/// A configuration, as it was written.
#[derive(Debug)]
pub struct Known {
    /// The version of its record.
    pub version: u64,
    /// What the record says.
    pub configuration: Configuration,
    /// The groups that have slots for others.
    pub givers: BTreeSet<GroupId>,
    /// The same when all slots have been taken that are about to be.
    expected: Option<Configuration>,
    leaders: OnceLock<BTreeMap<GroupId, NodeId>>,
}

impl Known {
    /// What a record with this version says.
    #[must_use]
    pub fn new(version: u64, configuration: Configuration) -> Self {
        Self {
            version,
            givers: configuration.givers(),
            expected: configuration.expected(),
            leaders: OnceLock::new(),
            configuration,
        }
    }

    /// Where to look for keys after so many attempts in vain: where they are, or where they may have gone just now.
    ///
    /// Who is turned away from passing slots nearly always finds them frozen. The other group has them one entry later, so it is asked
    /// twice before the first one is asked again.
    #[must_use]
    pub fn at(&self, attempt: usize) -> &Configuration {
        let expected = self
            .expected
            .as_ref()
            .filter(|_| !attempt.is_multiple_of(3));
        expected.unwrap_or(&self.configuration)
    }

    /// Who should lead each group.
    #[must_use]
    pub fn leaders(&self) -> &BTreeMap<GroupId, NodeId> {
        self.leaders.get_or_init(|| self.configuration.leaders())
    }

    /// Whether nothing moves, and nothing is left of what did.
    #[must_use]
    pub fn is_at_rest(&self) -> bool {
        self.givers.is_empty() && self.configuration.handovers.is_empty()
    }
}
