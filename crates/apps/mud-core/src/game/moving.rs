//! Movement between rooms.

use crate::directions::{back_from, canonicalize, direction, step_of};
use crate::game::triggers::Cause;
use crate::game::{Game, looking, progress, quests, status, triggers};
use crate::paint::{bad, exit};
use crate::words::means;
use crate::world::Room;

/// Takes the exit whose name is the whole line. Returns false if there is none.
pub(super) fn try_exit(game: &mut Game, who: &str, line: &str) -> bool {
    let way = direction(line);
    let room = game.room_of(who);
    let exits = game.rooms.get(&room).map(|room| &room.exits);
    if exits.is_some_and(|exits| exits.contains_key(&way)) {
        walk(game, who, &way);
        return true;
    }
    if step_of(&way).is_some() {
        no_way(game, who, &way);
        return true;
    }
    false
}

/// `go`
pub(crate) fn go(game: &mut Game, who: &str, rest: &str) {
    let wanted = direction(rest.strip_prefix("to ").unwrap_or(rest));
    if wanted.is_empty() {
        return looking::exits(game, who, "");
    }
    let room = game.room_of(who);
    let exits = game.rooms.get(&room).map(|room| room.exits.clone()).unwrap_or_default();
    // By the name of the exit, or by that of the room behind it.
    let leads = |to: &String| game.rooms.get(to).is_some_and(|room| means(&room.name, &wanted));
    let way = exits
        .keys()
        // `north` is not short for `northwest`.
        .find(|way| **way == wanted || step_of(&wanted).is_none() && way.starts_with(&wanted))
        .or_else(|| exits.iter().find(|(_, to)| leads(to)).map(|(way, _)| way));
    match way {
        Some(way) => walk(game, who, &way.clone()),
        None => no_way(game, who, &wanted),
    }
}

fn no_way(game: &mut Game, who: &str, way: &str) {
    let room = game.room_of(who);
    let exits = game.rooms.get(&room).map(|room| room.exits.keys());
    let ways: Vec<String> = exits.into_iter().flatten().map(|way| exit(way)).collect();
    let ways = crate::paint::list(&ways);
    game.tell(who, format!("{} Exits: {ways}.", bad(&format!("There is no way {way}."))));
}

fn walk(game: &mut Game, who: &str, way: &str) {
    let from = game.room_of(who);
    let to = game.rooms.get(&from).and_then(|room| room.exits.get(way)).cloned();
    let Some(to) = to.filter(|to| game.rooms.contains_key(to)) else {
        return game.tell(who, bad("This way leads nowhere any more."));
    };
    if let Some(text) = status::locked(game, who, way) {
        return game.tell(who, text);
    }
    game.act(who, &format!("leaves: {way}."));
    arrive(game, who, &to);
    let text = match back_from(way) {
        Some("up") => "comes from above.".to_owned(),
        Some("down") => "comes from below.".to_owned(),
        Some(back) => format!("comes from the {back}."),
        None => "comes in.".to_owned(),
    };
    game.act(who, &text);
    entered(game, who, Cause::Enter);
}

/// Shows the room that a player has arrived in, and lets quests and triggers react.
pub(super) fn entered(game: &mut Game, who: &str, cause: Cause<'_>) {
    looking::look_around(game, who);
    let room = game.room_of(who);
    quests::progress(game, who, |step| step.visit.as_ref() == Some(&room));
    triggers::trigger(game, who, cause);
}

/// Moves a player to a room, and stores that.
pub(super) fn arrive(game: &mut Game, who: &str, to: &str) {
    progress::take_work_along(game, who);
    if let Some(character) = game.character_mut(who) {
        to.clone_into(&mut character.room);
    }
    game.place(who, Some(to.to_owned()));
    game.save_location(who);
}

/// `home`
pub(crate) fn home(game: &mut Game, who: &str, _: &str) {
    let (from, start) = (game.room_of(who), game.world.start.clone());
    if from == start {
        return game.tell(who, "You are there already.");
    }
    game.act(who, "goes back to where everybody begins.");
    arrive(game, who, &start);
    game.act(who, "comes in.");
    entered(game, who, Cause::Enter);
}

/// Moves this region's players out of a removed room.
pub(super) fn evacuate(game: &mut Game, room: &str) {
    let start = game.world.start.clone();
    let people = game.inside.get(room).into_iter().flatten();
    let ours =
        people.filter(|who| game.people.get(*who).is_some_and(|it| it.is_here(&game.region)));
    for who in ours.cloned().collect::<Vec<_>>() {
        game.tell(&who, bad("The room around you is no more."));
        arrive(game, &who, &start);
        looking::look_around(game, &who);
    }
}

/// Sets a room. `None` reverts it to the world file's version, or removes it if there is none.
pub(super) fn set_room(game: &mut Game, id: &str, room: Option<Room>) {
    game.maps += 1;
    let room = room.or_else(|| game.world.rooms().remove(id));
    if let Some(mut room) = room {
        canonicalize(&mut room.exits);
        game.rooms.insert(id.to_owned(), room);
    } else if game.rooms.remove(id).is_some() {
        evacuate(game, id);
    }
}
