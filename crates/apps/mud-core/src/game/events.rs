//! Starts the game, runs its timers and hands out its output.

use stdx::Instant;

use crate::game::{
    BEAT, Game, Output, Person, Wake, bank, contests, folk, input, merging, placement,
    planned_restart, presence, reconcile, rewards, working,
};
use crate::records::{Heartbeat, encode, key};

impl Game {
    /// Starts the game, after all stored records were passed to [`Self::on_record`]. Players who
    /// were present when the last run ended are present and disconnected.
    pub fn open(&mut self, now: Instant) {
        self.now = now;
        self.is_open = true;
        let ours = |person: &Person| {
            let presence = person.presence.as_ref();
            presence.is_some_and(|presence| presence.region == self.region)
        };
        let people = self.people.iter().filter(|(_, person)| ours(person));
        let names: Vec<String> = people.map(|(name, _)| name.clone()).collect();
        for name in names {
            presence::lose(self, &name);
        }
        let delivered = self.rest.as_mut().and_then(|rest| rest.talks_delivered.take());
        planned_restart::restore(self);
        self.relay.resume(delivered);
        merging::deliver_talks(self);
        reconcile::reconcile(self);
        for at in 0..self.world.folk.len() {
            folk::plan_stroll(self, at);
        }
        send_heartbeat(self);
        self.wake_after(BEAT, Wake::Heartbeat);
    }

    /// Takes the output accumulated since the last call.
    pub fn take(&mut self) -> Output {
        if self.is_open {
            merging::deliver_talks(self);
        }
        core::mem::take(&mut self.output)
    }

    /// The time at which [`Self::on_tick`] is next due.
    #[must_use]
    pub fn next(&self) -> Option<Instant> {
        self.wakes.first().map(|(at, _)| *at)
    }

    /// Runs the timers that are due.
    pub fn on_tick(&mut self, now: Instant) {
        self.now = now;
        while let Some((at, _)) = self.wakes.first()
            && *at <= now
            && let Some((_, wake)) = self.wakes.pop_first()
        {
            match wake {
                Wake::Session(id) => input::serve(self, id),
                Wake::Work(who) => working::work_on(self, &who),
                Wake::Leaves(who) => presence::leave_if_due(self, &who),
                Wake::Contest(at) => contests::turn(self, at),
                Wake::Folk(at) => folk::stroll(self, at),
                Wake::Respawn(id) => placement::respawn(self, &id),
                Wake::Heartbeat => {
                    rewards::pay_claims(self);
                    if self.refreshes == 1 {
                        // A region has returned, and its rooms and things have had time to arrive.
                        reconcile::return_strays(self);
                    }
                    bank::refresh_balances(self);
                    if !self.regions.is_empty() {
                        send_heartbeat(self);
                    }
                    self.wake_after(BEAT, Wake::Heartbeat);
                }
            }
        }
    }
}

/// Publishes a heartbeat to other regions.
fn send_heartbeat(game: &mut Game) {
    let at_ms = game.now_ms();
    game.store(key("region", &game.region), Some(encode(&Heartbeat { at_ms })));
}
