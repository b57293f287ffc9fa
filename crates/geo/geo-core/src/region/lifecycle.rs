//! Starts a region from its recovered state, and runs the periodic work of its modules.

use std::collections::{BTreeMap, VecDeque};

use crate::change::Space;
use crate::moment::{AHEAD_MAX_MS, Moment};
use crate::region::clocks::Clocks;
use crate::region::conflicts::Conflicts;
use crate::region::horizon::Horizons;
use crate::region::link::Lasting;
use crate::region::members::Takeovers;
use crate::region::outbox::{LogQueue, Outbox};
use crate::region::peer::Seed;
use crate::region::sessions::Inquiry;
use crate::region::standing::Membership;
use crate::region::tombstones::Tombstones;
use crate::region::transfer::Transfers;
use crate::region::{
    Config, Local, NOTES_BYTES_MAX, NOTES_MAX, Region, actors, maintenance, members, packets,
    standing,
};
use crate::replica::is_idempotency_record;
use crate::stamp::{Clock, Origin, Time};
use crate::state::State;
use crate::table::Table;
use crate::tree::{Tree, hash_of};
use crate::vector::Vector;

/// A larger change of the write clock is sent to the actors even if nothing else is new.
const CORRECTION_STEP_MS: u64 = 100;

impl Region {
    /// A region with its recovered state.
    #[must_use]
    pub fn new(config: Config, state: State, moment: Moment) -> Self {
        let limit = Time::of_millis(moment.wall_ms.saturating_add(AHEAD_MAX_MS));
        let (latest, mut moved) = (state.latest(limit), state.moved());
        let State { table, known, collected, mut shifts, .. } = state;
        if moved.is_empty() {
            shifts.clear();
        } else if !config.proven {
            // An old copy may lack some of those writes. The shifts are kept, so the next
            // incarnation recomputes this.
            moved = Vector::default();
        }
        let deletions = table.all().filter(|it| it.value.is_none() && it.space != Space::Region);
        let mut region = Self {
            seeds: config.joins.iter().map(|address| Seed::new(address)).collect(),
            actors: (0..config.actors).map(|_| Local::default()).collect(),
            origin: Origin::new(config.life, 0),
            config,
            tree: Tree::new(),
            tombstones: Tombstones::new(deletions.map(|it| it.to_change()).collect(), collected),
            hidden: BTreeMap::new(),
            clock: Clock::after(latest),
            shifts,
            clocks: Clocks::new(moment),
            announced_correction: Clocks::new(moment).correction(),
            horizons: Horizons::default(),
            unreported: Lasting::default(),
            transfers: Transfers::default(),
            peers: BTreeMap::new(),
            conflicts: Conflicts::new(NOTES_MAX, NOTES_BYTES_MAX),
            claims: BTreeMap::new(),
            membership: Membership::default(),
            takeovers: Takeovers::default(),
            inquiry: Inquiry::default(),
            receipts: VecDeque::new(),
            confirmed: false,
            maintained_at: moment.now,
            feed_samples: VecDeque::new(),
            log: LogQueue::default(),
            outbox: Outbox::default(),
            table: Table::new(0),
            known,
        };
        load(&mut region, table, moment);
        if !moved.is_empty() {
            region.log_changes(Vec::new(), Some(moved));
        }
        standing::resume(&mut region, moment);
        members::register(&mut region, moment);
        region
    }

    /// Runs timers. Call it at least every [`GAP`](super::GAP).
    pub fn on_tick(&mut self, moment: Moment) {
        self.clocks.on_tick(moment, &mut self.peers);
        let (new, old) = (self.clocks.correction(), self.announced_correction);
        let drift_ms = new.base_ms.unwrap_or(0).abs_diff(old.base_ms.unwrap_or(0));
        if new.ms.abs_diff(old.ms).max(drift_ms) > CORRECTION_STEP_MS {
            self.announced_correction = new;
            self.ask_actors();
        }
        standing::advance(self, moment);
        maintenance::run(self, moment);
        packets::send(self, moment);
        self.table.pack_some(self.actors.len());
        actors::inform(self, moment);
    }
}

/// Takes the recovered table, and starts the feed with it.
fn load(hub: &mut Region, mut table: Table, moment: Moment) {
    let mut members = Vec::new();
    table.publish_all();
    for row in table.all() {
        if row.value.is_some() {
            hub.tree.toggle(hash_of(row.space, row.name), row.stamp);
        }
        if row.is_data() {
            hub.clocks.see(row.stamp.time);
        }
        if row.space == Space::Region {
            members.push(row.to_name());
        } else if row.value.is_some() && is_idempotency_record(row.space, row.name) {
            hub.receipts.push_back((moment.now, row.to_change()));
        }
    }
    let receipts = hub.receipts.make_contiguous();
    receipts.sort_unstable_by_key(|(_, record)| record.entry.stamp);
    hub.table = table;
    hub.tombstones.collected().iter().for_each(|(_, time)| hub.clocks.see(time));
    for name in members {
        hub.meet_member(&name);
    }
}
