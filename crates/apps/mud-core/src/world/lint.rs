//! Problems of a world that loads but cannot be played through.
//!
//! A fixed-point iteration finds everything that a player can ever reach, carry and finish. It
//! ignores negative conditions and things being used up, so it can miss a dead end, but what it
//! reports as unreachable is unreachable.

use std::collections::BTreeSet;

use crate::commands::ESSENTIAL;
use crate::directions::direction;
use crate::world::rules::COINS_MAX;
use crate::world::{Condition, Event, Folk, Quest, Step, Trigger, World};

/// Ids of what a player can get to.
struct Reach<'a> {
    world: &'a World,
    rooms: BTreeSet<&'a String>,
    things: BTreeSet<&'a String>,
    flags: BTreeSet<&'a String>,
    quests: BTreeSet<&'a String>,
}

impl World {
    /// Describes unreachable rooms, impossible quests, triggers that never fire and similar
    /// mistakes. They do not keep the world from loading.
    #[must_use]
    pub fn problems(&self) -> Vec<String> {
        let reach = Reach::of(self);
        let mut problems = Vec::new();
        for room in &self.rooms {
            let at = format!("room `{}`", room.id);
            if !reach.rooms.contains(&room.id) {
                problems.push(format!("{at} cannot be reached from `{}`", self.start));
            }
            for way in room.exits.keys() {
                let name = direction(way);
                if name != *way {
                    problems.push(format!("{at}: exit `{way}` duplicates exit `{name}`"));
                } else if way.is_empty() || ESSENTIAL.contains(&way.as_str()) {
                    problems.push(format!("{at}: typing `{way}` does not take this exit"));
                }
            }
        }
        for quest in &self.quests {
            let at = format!("quest `{}`", quest.id);
            if let Some(why) = reach.obstacle(quest) {
                problems.push(format!("{at} is impossible: {why}"));
            }
            for id in quest.steps.iter().filter_map(|step| step.bring.as_ref()) {
                if reach.things.contains(id) && !self.is_renewable(id) {
                    problems.push(format!(
                        "{at} can be finished by one player only: thing `{id}` needs \
                         `many = true` or `respawn_minutes`"
                    ));
                }
            }
        }
        for lock in &self.locks {
            let keys = lock.needs.has.iter().chain(&lock.needs.wears);
            for id in keys.filter(|id| reach.things.contains(id) && !self.is_unlimited(id)) {
                problems.push(format!(
                    "lock of room `{}` can stay shut for good: thing `{id}` needs `many = true`, \
                     or a trigger without `once` that gives it",
                    lock.room
                ));
            }
        }
        for (number, trigger) in (1..).zip(&self.triggers) {
            if !reach.fires(trigger) {
                problems.push(format!("trigger {number} can never fire"));
            }
        }
        let rewards = self.quests.iter().map(|it| it.coins).chain([self.coins]);
        let rewards = rewards.chain(self.contests.iter().map(|it| it.coins));
        let rewards = rewards.chain(self.triggers.iter().map(|it| it.coins));
        let rewards = rewards.chain(self.things.iter().map(|it| it.value));
        if let Some(coins) = rewards.max().filter(|coins| *coins > COINS_MAX) {
            problems.push(format!(
                "{coins} coins at once can overflow an account: pay at most {COINS_MAX}"
            ));
        }
        problems
    }

    /// Whether there can be another of a thing after one is used up.
    fn is_renewable(&self, id: &String) -> bool {
        self.thing(id).is_some_and(|it| it.many || it.respawn_minutes > 0)
            || self.triggers.iter().any(|it| it.give.contains(id))
    }

    /// Whether a player who has lost a thing can get another, whatever other players do.
    fn is_unlimited(&self, id: &String) -> bool {
        let repeats = |it: &Trigger| {
            let is_cleared = |flag| self.triggers.iter().any(|it| it.clear.contains(flag));
            it.once.as_ref().is_none_or(is_cleared)
        };
        self.thing(id).is_some_and(|it| it.many)
            || self.triggers.iter().any(|it| it.give.contains(id) && repeats(it))
    }
}

impl<'a> Reach<'a> {
    fn of(world: &'a World) -> Self {
        let mut reach = Self {
            world,
            rooms: BTreeSet::from([&world.start]),
            things: BTreeSet::new(),
            flags: BTreeSet::new(),
            quests: BTreeSet::new(),
        };
        let mut size = 0;
        while size < reach.size() {
            size = reach.size();
            reach.extend();
        }
        reach
    }

    fn size(&self) -> usize {
        self.rooms.len() + self.things.len() + self.flags.len() + self.quests.len()
    }

    fn extend(&mut self) {
        let world = self.world;
        for room in &world.rooms {
            if !self.rooms.contains(&room.id) {
                continue;
            }
            for (way, to) in &room.exits {
                if world.locks_of(&room.id, way).all(|lock| self.meets(&lock.needs)) {
                    self.rooms.insert(to);
                }
            }
        }
        for thing in &world.things {
            if !thing.fixed && thing.room.as_ref().is_some_and(|it| self.rooms.contains(it)) {
                self.things.insert(&thing.id);
            }
        }
        for trigger in &world.triggers {
            if self.fires(trigger) {
                self.flags.extend(trigger.flags());
                self.things.extend(&trigger.give);
                self.rooms.extend(&trigger.teleport);
            }
        }
        for quest in &world.quests {
            if self.obstacle(quest).is_none() {
                self.quests.insert(&quest.id);
            }
        }
    }

    fn meets(&self, needs: &Condition) -> bool {
        needs.has.iter().all(|id| self.things.contains(id))
            && needs.wears.iter().all(|id| self.wears(id))
            && needs.flags.iter().all(|flag| self.flags.contains(flag))
            && needs.quests.iter().all(|id| self.quests.contains(id))
    }

    fn wears(&self, id: &String) -> bool {
        self.things.contains(id) && self.world.thing(id).is_some_and(|it| it.wear)
    }

    /// Whether an NPC can be met: in `room`, or anywhere.
    fn finds(&self, id: &str, room: Option<&String>) -> bool {
        let folk = self.world.folk.iter().filter(|folk| folk.id == id);
        folk.flat_map(Folk::rooms)
            .any(|it| self.rooms.contains(it) && room.is_none_or(|room| room == it))
    }

    fn fires(&self, trigger: &Trigger) -> bool {
        let room = trigger.room.as_ref();
        let lies = |id: &String| {
            let lies = self.world.thing(id).and_then(|thing| thing.room.as_ref());
            lies.is_some_and(|it| self.rooms.contains(it) && room.is_none_or(|room| room == it))
        };
        let is_at_hand = |id: &String| match trigger.on {
            Event::Use | Event::Open => lies(id) || self.things.contains(id),
            Event::Wear => self.wears(id),
            _ => self.things.contains(id),
        };
        room.is_none_or(|room| self.rooms.contains(room))
            && trigger.thing.as_ref().is_none_or(is_at_hand)
            && trigger.target.as_ref().is_none_or(|id| is_at_hand(id) || self.finds(id, room))
            && trigger.folk.as_ref().is_none_or(|id| self.finds(id, room))
            && trigger.take.iter().all(|id| self.things.contains(id))
            && self.meets(&trigger.needs)
    }

    /// Why a quest cannot be finished.
    fn obstacle(&self, quest: &Quest) -> Option<String> {
        if quest.steps.is_empty() {
            return Some("it has no steps".to_owned());
        }
        if !self.finds(&quest.giver, None) {
            return Some(format!("folk `{}` cannot be reached", quest.giver));
        }
        if !self.meets(&quest.needs) {
            return Some("its `needs` cannot be met".to_owned());
        }
        quest.steps.iter().find_map(|step| self.step_obstacle(step))
    }

    fn step_obstacle(&self, step: &Step) -> Option<String> {
        let mut rooms = step.visit.iter().chain(&step.at);
        if let Some(room) = rooms.find(|it| !self.rooms.contains(*it)) {
            return Some(format!("room `{room}` cannot be reached"));
        }
        if let Some(thing) = step.bring.as_ref().filter(|it| !self.things.contains(*it)) {
            return Some(format!("thing `{thing}` cannot be taken"));
        }
        if let Some(folk) = step.to.as_ref().filter(|it| !self.finds(it, None)) {
            return Some(format!("folk `{folk}` cannot be reached"));
        }
        let flag = step.flag.as_ref().filter(|it| !self.flags.contains(*it));
        flag.map(|flag| format!("no trigger can set flag `{flag}`"))
    }
}
