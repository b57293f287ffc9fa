//! A node's cached configuration, with frequently used derived data.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::OnceLock;

use stdx::{GroupId, NodeId};

use crate::configuration::Configuration;

/// A stored configuration.
#[derive(Debug)]
pub struct Known {
    /// The version of its record.
    pub version: u64,
    /// The decoded record.
    pub configuration: Configuration,
    /// The source groups of pending migrations.
    pub givers: BTreeSet<GroupId>,
    /// The configuration once all passing migrations have completed.
    expected: Option<Configuration>,
    leaders: OnceLock<BTreeMap<GroupId, NodeId>>,
}

impl Known {
    /// Wraps the configuration of a record with this version.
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

    /// The configuration to route by after `attempt` failed attempts: the recorded one, or the
    /// expected one.
    ///
    /// A request that is refused for a passing slot nearly always found it frozen. The target
    /// serves it one entry later, so it is asked twice before the source is asked again.
    #[must_use]
    pub fn at(&self, attempt: usize) -> &Configuration {
        let expected = self.expected.as_ref().filter(|_| !attempt.is_multiple_of(3));
        expected.unwrap_or(&self.configuration)
    }

    /// The preferred leader of each group.
    #[must_use]
    pub fn leaders(&self) -> &BTreeMap<GroupId, NodeId> {
        self.leaders.get_or_init(|| self.configuration.leaders())
    }

    /// Whether no migration is pending or in progress.
    #[must_use]
    pub fn is_at_rest(&self) -> bool {
        self.givers.is_empty() && self.configuration.handovers.is_empty()
    }
}
