//! Movement between rooms.

use crate::directions::{back_from, direction, step_of};
use crate::game::Game;
use crate::game::triggers::Cause;
use crate::paint::{bad, exit};
use crate::words::means;

impl Game {
    /// Takes the exit whose name is the whole line. Returns false if there is none.
    pub(super) fn try_exit(&mut self, who: &str, line: &str) -> bool {
        let way = direction(line);
        let room = self.room_of(who);
        let exits = self.rooms.get(&room).map(|room| &room.exits);
        if exits.is_some_and(|exits| exits.contains_key(&way)) {
            self.walk(who, &way);
            return true;
        }
        if step_of(&way).is_some() {
            self.no_way(who, &way);
            return true;
        }
        false
    }

    /// `go`
    pub(crate) fn go(&mut self, who: &str, rest: &str) {
        let wanted = direction(rest.strip_prefix("to ").unwrap_or(rest));
        if wanted.is_empty() {
            return self.exits(who, "");
        }
        let room = self.room_of(who);
        let exits = self.rooms.get(&room).map(|room| room.exits.clone()).unwrap_or_default();
        // By the name of the exit, or by that of the room behind it.
        let leads = |to: &String| self.rooms.get(to).is_some_and(|room| means(&room.name, &wanted));
        let way = exits
            .keys()
            // `north` is not short for `northwest`.
            .find(|way| **way == wanted || step_of(&wanted).is_none() && way.starts_with(&wanted))
            .or_else(|| exits.iter().find(|(_, to)| leads(to)).map(|(way, _)| way));
        match way {
            Some(way) => self.walk(who, &way.clone()),
            None => self.no_way(who, &wanted),
        }
    }

    fn no_way(&mut self, who: &str, way: &str) {
        let room = self.room_of(who);
        let exits = self.rooms.get(&room).map(|room| room.exits.keys());
        let ways: Vec<String> = exits.into_iter().flatten().map(|way| exit(way)).collect();
        let ways = crate::paint::list(&ways);
        self.tell(who, format!("{} Exits: {ways}.", bad(&format!("There is no way {way}."))));
    }

    fn walk(&mut self, who: &str, way: &str) {
        let from = self.room_of(who);
        let to = self.rooms.get(&from).and_then(|room| room.exits.get(way)).cloned();
        let Some(to) = to.filter(|to| self.rooms.contains_key(to)) else {
            return self.tell(who, bad("This way leads nowhere any more."));
        };
        if let Some(text) = self.locked(who, way) {
            return self.tell(who, text);
        }
        self.act(who, &format!("leaves: {way}."));
        self.arrive(who, &to);
        let text = match back_from(way) {
            Some("up") => "comes from above.".to_owned(),
            Some("down") => "comes from below.".to_owned(),
            Some(back) => format!("comes from the {back}."),
            None => "comes in.".to_owned(),
        };
        self.act(who, &text);
        self.entered(who, Cause::Enter);
    }

    /// Shows the room that a player has arrived in, and lets quests and triggers react.
    pub(super) fn entered(&mut self, who: &str, cause: Cause<'_>) {
        self.look_around(who);
        let room = self.room_of(who);
        self.progress(who, |step| step.visit.as_ref() == Some(&room));
        self.trigger(who, cause);
    }

    /// Moves a player to a room, and stores that.
    pub(super) fn arrive(&mut self, who: &str, to: &str) {
        self.take_work_along(who);
        if let Some(character) = self.character_mut(who) {
            to.clone_into(&mut character.room);
        }
        self.place(who, Some(to.to_owned()));
        self.save_location(who);
    }

    /// `home`
    pub(crate) fn home(&mut self, who: &str, _: &str) {
        let (from, start) = (self.room_of(who), self.world.start.clone());
        if from == start {
            return self.tell(who, "You are there already.");
        }
        self.act(who, "goes back to where everybody begins.");
        self.arrive(who, &start);
        self.act(who, "comes in.");
        self.entered(who, Cause::Enter);
    }

    /// Moves this region's players out of a removed room.
    pub(super) fn evacuate(&mut self, room: &str) {
        let start = self.world.start.clone();
        let people = self.inside.get(room).into_iter().flatten();
        let ours =
            people.filter(|who| self.people.get(*who).is_some_and(|it| it.is_here(&self.region)));
        for who in ours.cloned().collect::<Vec<_>>() {
            self.tell(&who, bad("The room around you is no more."));
            self.arrive(&who, &start);
            self.look_around(&who);
        }
    }
}
