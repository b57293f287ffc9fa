//! The slots that a staged transaction needs. They are computed once, for all of its attempts.

use std::collections::{BTreeMap, BTreeSet};

use bytes::BytesMut;
use kv_core::limits::VALUE_BYTES_MAX;
use kv_core::staging::{COMMAND_BYTES_MAX, Tail};
use kv_core::{Command, SlotSet, StringCommand, hash_slot};
use stdx::GroupId;

use crate::configuration::{Configuration, HOME};

#[derive(Default)]
pub(super) struct Footprint {
    slots: SlotSet,
    /// Pairs of slots that must be in one group, because an indivisible command uses both.
    ties: BTreeSet<(u16, u16)>,
    /// It has a command without keys, which runs in the home group.
    needs_home: bool,
    pub(super) is_keyspace_wide: bool,
}

impl Footprint {
    pub(super) fn of_keys(keys: &[&[u8]]) -> Self {
        Self { slots: keys.iter().map(|key| hash_slot(key)).collect(), ..Self::default() }
    }

    /// That of a keyspace-wide command.
    pub(super) fn of_keyspace() -> Self {
        Self { slots: SlotSet::all(), is_keyspace_wide: true, ..Self::default() }
    }

    /// All slots of the groups that have some of these.
    pub(super) fn whole_groups(&self, configuration: &Configuration) -> Self {
        let (mut slots, groups) = (SlotSet::default(), configuration.held_by_each());
        groups.values().filter(|it| !it.is_disjoint(&self.slots)).for_each(|it| slots.add(it));
        Self { slots, is_keyspace_wide: self.is_keyspace_wide, ..Self::default() }
    }

    /// Whether parts that were opened for these slots can run another transaction.
    pub(super) fn covers(&self, other: &Self) -> bool {
        let is_plain = other.ties.is_empty() && !other.needs_home;
        is_plain
            && (self.is_keyspace_wide || !other.is_keyspace_wide)
            && other.slots.is_subset(&self.slots)
    }

    /// `None` if the command cannot be cut into chunks.
    pub(super) fn of(command: &Command<'_>, tail: Option<&dyn Tail>) -> Option<Self> {
        if !matches!(command, Command::Transaction(_)) && !is_divisible(command) {
            return None;
        }
        let (mut footprint, scratch) = (Self::default(), &mut BytesMut::new());
        footprint.add(command, scratch)?;
        for piece in tail.into_iter().flat_map(Tail::pieces) {
            let mut commands = piece.each();
            for _ in 0..piece.len() {
                // One that exceeds a limit of the codec ends the piece early.
                footprint.add(&commands.next()?.0, scratch)?;
            }
        }
        Some(footprint)
    }

    fn add(&mut self, command: &Command<'_>, scratch: &mut BytesMut) -> Option<()> {
        if let Command::Transaction(it) = command {
            it.compares.iter().for_each(|it| self.slots.insert(hash_slot(it.key)));
            let otherwise = it.otherwise.iter().filter(|_| command.foreseen().is_none());
            return it.then.iter().chain(otherwise).try_for_each(|it| self.add(it, scratch));
        }
        if is_divisible(command) {
            command.for_each_key(&mut |key| self.slots.insert(hash_slot(key)));
            return Some(());
        }
        scratch.clear();
        command.encode(scratch);
        let lists =
            matches!(command, Command::List(_) | Command::Keys { .. } | Command::Scan { .. });
        if lists || command.reads_unnamed_keys() || scratch.len() > COMMAND_BYTES_MAX {
            return None;
        }
        let mut first = None;
        command.for_each_key(&mut |key| {
            let slot = hash_slot(key);
            let first = *first.get_or_insert(slot);
            self.slots.insert(slot);
            self.ties.extend((first != slot).then_some((first, slot)));
        });
        if command.is_keyspace_wide() {
            (self.slots, self.is_keyspace_wide) = (SlotSet::all(), true);
        } else {
            self.needs_home |= first.is_none();
        }
        Some(())
    }

    /// The slots by group. `None` if some command would have no part that can run it.
    pub(super) fn place(
        &self,
        configuration: &Configuration,
    ) -> Option<BTreeMap<GroupId, SlotSet>> {
        let mut groups = BTreeMap::<_, SlotSet>::new();
        for slot in self.slots.iter() {
            groups.entry(configuration.holder(slot)).or_default().insert(slot);
        }
        let is_tied = |&(a, b): &(u16, u16)| configuration.holder(a) == configuration.holder(b);
        let is_placed = !groups.is_empty()
            && self.ties.iter().all(is_tied)
            && (!self.needs_home || groups.contains_key(&HOME));
        is_placed.then_some(groups)
    }
}

/// Whether a command has several keys, and treats each independently, or writes a large string.
pub(super) fn is_divisible(command: &Command<'_>) -> bool {
    match command {
        Command::Delete { keys } => keys.len() > 1,
        Command::MultiPut { pairs, only_if_none_exists: false } => {
            pairs.len() > 1 || pairs.iter().any(|(_, value)| value.len() > VALUE_BYTES_MAX)
        }
        Command::String(StringCommand::PutLarge(_) | StringCommand::WriteLarge { .. }) => true,
        _ => false,
    }
}
