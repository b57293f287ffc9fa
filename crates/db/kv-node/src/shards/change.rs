//! Reads and changes the shard configuration.

use bytes::BytesMut;
use kv_core::{SystemChange, SystemRecords};
use shard_core::{CONTROLLER, ChangeError, Configuration, NodeZones};
use stdx::NodeId;

use super::Known;
use crate::error::ExecuteError;
use crate::ids::HOME_GROUP;
use crate::shards::controller::Controller;
use crate::shards::error::ShardError;
use crate::shards::state::{RECORD, read};

/// The maximum number of attempts under contention.
const ATTEMPTS: usize = 100;

impl Controller {
    /// Reads group 0's records linearizably (empty if there is no such group), and the latest
    /// configuration, updated with the current members.
    async fn present(&self) -> Result<(SystemRecords, Known), ShardError> {
        self.groups.home()?.read_barrier().await?;
        let system = match self.node().shards.was_sharded() {
            true => self.certain_records().await?,
            false => SystemRecords::default(),
        };
        let members = self.groups.members()?;
        let present = match read(&system) {
            Some(known) => Known::new(known.version, known.configuration.with_members(&members)),
            None => Known::new(0, Configuration::first(members)),
        };
        Ok((system, present))
    }

    /// The configuration with this number, or the latest.
    ///
    /// # Errors
    ///
    /// When it cannot be read, or is no longer retained.
    pub(crate) async fn shards(&self, number: Option<u64>) -> Result<Configuration, ShardError> {
        let (system, latest) = self.present().await?;
        let latest = latest.configuration;
        let Some(number) = number.filter(|&number| number != latest.number) else {
            return Ok(latest);
        };
        Configuration::replaced(&system, number).ok_or(ShardError::Forgotten(number))
    }

    /// Changes the configuration, retrying after concurrent changes.
    ///
    /// # Errors
    ///
    /// The error of `change`, or when the configuration cannot be written.
    pub(crate) async fn change_shards(
        &self,
        change: impl Fn(&Configuration) -> Result<Configuration, ChangeError>,
    ) -> Result<Configuration, ShardError> {
        for _ in 0..ATTEMPTS {
            let (_, present) = self.present().await?;
            let next = change(&present.configuration)?.recall();
            self.check_nodes(&next)?;
            if present.version == 0 {
                self.found_controller().await?;
            } else if self.write_shards(&present, &next, None).await? {
                return Ok(next);
            }
        }
        Err(ShardError::Contended)
    }

    /// Takes a node that is about to be removed out of the configuration.
    pub(crate) async fn do_without(&self, node: NodeId) -> Result<(), ShardError> {
        if !self.node().shards.was_sharded() {
            return Ok(());
        }
        let present = self.shards(None).await?;
        if present.without(node)?.is_some() {
            let change = |it: &Configuration| Ok(it.without(node)?.unwrap_or_else(|| it.clone()));
            self.change_shards(change).await?;
        }
        Ok(())
    }

    /// The zone of each node, as far as this node knows.
    pub(crate) fn node_zones(&self) -> NodeZones {
        let Some(home) = self.groups.node.of_group(HOME_GROUP) else {
            return NodeZones::new();
        };
        let members = home.replica.published.snapshot().membership;
        let zones = members.zones.homes.iter();
        zones.map(|(id, zone)| (*id, zone.name().to_owned())).collect()
    }

    fn check_nodes(&self, next: &Configuration) -> Result<(), ShardError> {
        let members = self.groups.members()?;
        let groups = next.groups.values().filter(|group| group.takes_part);
        let mut nodes = groups.flat_map(|group| &group.nodes);
        match nodes.find(|node| !members.contains(node)) {
            Some(node) => Err(ShardError::NotAMember(*node)),
            None => Ok(()),
        }
    }

    /// Replaces a configuration by compare-and-set. Returns false if it is no longer the latest.
    /// A migration's `progress` record is written in the same entry.
    pub(super) async fn write_shards(
        &self,
        present: &Known,
        next: &Configuration,
        progress: Option<(Vec<u8>, BytesMut)>,
    ) -> Result<bool, ShardError> {
        let records = next.records_over(&present.configuration, &self.node().controller_records());
        let writes = records.iter();
        let mut change = SystemChange {
            expected: vec![(RECORD, present.version)],
            writes: writes.map(|(name, value)| (&name[..], value.as_deref())).collect(),
        };
        if let Some((name, record)) = &progress {
            change.writes.push((name, Some(record)));
        }
        let is_exclusive = next.begins_migration(&present.configuration);
        match self.groups.change_records(CONTROLLER, change).await {
            Err(ShardError::Execute(ExecuteError::Unknown)) if is_exclusive => Ok(false),
            // The stored records show whether the write took effect.
            Err(ShardError::Execute(ExecuteError::Unknown)) => {
                let system = self.certain_records().await?;
                if next.number != present.configuration.number {
                    // The groups may have rewritten the record since, to carry out the change.
                    let latest = read(&system).map(|it| it.configuration);
                    let stored = latest
                        .filter(|it| it.number == next.number)
                        .or_else(|| Configuration::replaced(&system, next.number));
                    return Ok(stored.is_some_and(|it| it.is_same_change(next)));
                }
                let mut records = records.iter();
                Ok(records.all(|(name, value)| {
                    system.get(name).map(|record| &record.value) == value.as_ref()
                }))
            }
            outcome => outcome,
        }
    }
}
