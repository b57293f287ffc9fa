//! What holds for every [`Configuration`].

use std::collections::BTreeSet;

use crate::configuration::{Configuration, needs_nodes};

impl Configuration {
    /// Checks the owners, the migrations and the placements against each other.
    ///
    /// # Panics
    ///
    /// If they disagree, which is a bug.
    pub fn check_invariants(&self) {
        for owner in self.wanted.groups() {
            let is_active = self.groups.get(&owner).is_some_and(|it| it.takes_part);
            assert!(is_active, "slots are assigned to active groups only");
        }
        assert!(self.held.groups().all(|it| self.groups.contains_key(&it)), "an owner is known");
        let (mut sources, mut ids) = (BTreeSet::new(), BTreeSet::new());
        for migration in &self.handovers {
            assert!(migration.id <= self.last_handover, "a migration's id was issued");
            assert!(ids.insert(migration.id), "a migration has its own id");
            assert!(sources.insert(migration.from), "a group is the source of one migration");
            assert_ne!(migration.from, migration.to, "slots migrate to another group");
            assert!(self.groups.contains_key(&migration.to), "a target is known");
            let is_at_source = |slot| self.holder(slot) == migration.from;
            assert!(migration.slots.iter().all(is_at_source), "a source owns what it gives");
        }
        for (id, group) in &self.groups {
            assert!(group.nodes.is_sorted_by(|a, b| a < b), "a group's nodes ascend");
            assert!(!group.nodes.is_empty() || !needs_nodes(self, *id), "a group in use has nodes");
        }
        for (id, recovery) in &self.recoveries {
            let mut migrations = self.handovers.iter().filter(|it| it.from == *id || it.to == *id);
            assert!(migrations.all(|it| it.passes), "an abandoned group copies nothing");
            assert_eq!(needs_nodes(self, *id), !recovery.is_done, "a recovered group has ended");
            let is_reserved = self.groups[&recovery.successor].nodes.is_empty();
            assert!(recovery.is_done || is_reserved, "a successor starts after the recovery");
            assert!(!recovery.survivors.is_empty(), "a recovery has a node for its heir");
        }
        assert!(self.unfit.is_empty(), "nodes are unfit only during a change");
    }
}
