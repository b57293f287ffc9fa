//! The commands that show rooms, things and players.

use core::fmt::Write as _;
use std::collections::BTreeSet;

use crate::directions::direction;
use crate::game::{Game, folk, identity, progress, status};
use crate::paint::{bad, capital, coins, duration, exit, list, number, person, talk, thing, title};
use crate::speech::{mentions, sentences_about};
use crate::things::kind_of;
use crate::words::collapsed;
use crate::world::{Place, fill};

/// Players listed by name in a room, and in `who` per region.
const NAMED_MAX: usize = 30;
const LISTED_MAX: usize = 100;

/// The object that typed words refer to.
pub(super) enum Found {
    Thing(String),
    Person(String),
    /// An NPC, by index.
    Folk(usize),
}

/// `look`
pub(crate) fn look(game: &mut Game, who: &str, rest: &str) {
    let wanted = rest.strip_prefix("at ").unwrap_or(rest).trim();
    if wanted.is_empty() || matches!(wanted, "around" | "here") {
        return show_room(game, who, false);
    }
    let room = game.room_of(who);
    let ways = game.rooms.get(&room).map(|room| room.exits.clone()).unwrap_or_default();
    let way = ways.keys().find(|way| **way == direction(wanted));
    if let Some(way) = way {
        let there = game.rooms.get(&ways[way]).map_or("nothing", |room| &room.name);
        let text = format!("{} leads to {}.", exit(way), title(there));
        return game.tell(who, text);
    }
    let text = match find(game, who, wanted) {
        Some(Found::Thing(id)) => game.things[&id].text.clone(),
        Some(Found::Folk(at)) => {
            let folk = &game.world.folk[at];
            let way = exit(&format!("ask {} about ..", folk.id));
            format!("{}\n{way}", folk.text)
        }
        Some(Found::Person(other)) => describe_person(game, &other),
        None => match scenery(game, who, wanted) {
            Some(text) => format!("{text}\nThere is no more to see."),
            None => bad(&format!("There is no {wanted} here.")),
        },
    };
    game.tell(who, text);
}

/// What a player's room says about a noun of its text or its name.
pub(super) fn scenery(game: &Game, who: &str, wanted: &str) -> Option<String> {
    let room = game.rooms.get(&game.character(who)?.room)?;
    let whole = || mentions(&room.name, wanted).then(|| room.text.replace('\n', " "));
    sentences_about(&room.text, wanted).or_else(whole)
}

fn describe_person(game: &Game, who: &str) -> String {
    let Some(it) = game.people.get(who) else {
        return String::new();
    };
    let character = &it.character;
    let (name, level) = (person(&game.name_of(who)), &status::level_of(game, who).name);
    let mut text = format!("{name}, {level}.");
    if !character.about.is_empty() {
        text += &format!(" {}", talk(&collapsed(&character.about)));
    }
    text += &format!("\n{}", status::goods_of(game, who));
    let carried = carried(game, who);
    if !carried.is_empty() {
        text += &format!("\nWith {}.", list(&carried));
    }
    text
}

/// The names of a player's things.
pub(super) fn carried(game: &Game, who: &str) -> Vec<String> {
    let things = game.things.at(&Place::Person(who.to_owned()));
    let worn = game.character(who).map(|it| &it.worn);
    let name = |(id, it): (&String, &crate::world::Thing)| {
        let is_worn = worn.is_some_and(|worn| worn.contains(kind_of(id)));
        format!("{}{}", thing(&it.name), if is_worn { " (worn)" } else { "" })
    };
    things.map(name).collect()
}

/// Resolves typed words: first among carried things, then in the room.
pub(super) fn find(game: &Game, who: &str, wanted: &str) -> Option<Found> {
    if matches!(wanted, "me" | "myself") {
        return Some(Found::Person(who.to_owned()));
    }
    if let Some(id) = game.things.find(wanted, &Place::Person(who.to_owned())) {
        return Some(Found::Thing(id));
    }
    let room = game.room_of(who);
    // Before players, whose names could otherwise hide an NPC.
    if let Some(at) = folk::folk_named(game, wanted, &room) {
        return Some(Found::Folk(at));
    }
    if let Some(other) = find_person(game, wanted, Some(&room)) {
        return Some(Found::Person(other));
    }
    if let Some(id) = game.things.find(wanted, &Place::Room(room.clone())) {
        return Some(Found::Thing(id));
    }
    folk::find_folk(game, wanted, &room).map(Found::Folk)
}

/// A player who is online, in one room or anywhere; see [`identity::pick`].
pub(super) fn find_person(game: &Game, wanted: &str, room: Option<&str>) -> Option<String> {
    match room {
        _ if wanted.is_empty() => None,
        Some(room) => identity::pick(game, wanted, game.inside.get(room)?.iter()),
        None => identity::pick(game, wanted, game.inside.values().flatten()),
    }
}

/// Shows the room on arrival.
pub(super) fn look_around(game: &mut Game, who: &str) {
    let brief = game.character(who).is_some_and(|it| it.settings.brief);
    show_room(game, who, brief);
}

fn show_room(game: &mut Game, who: &str, brief: bool) {
    let id = game.room_of(who);
    let Some(room) = game.rooms.get(&id) else {
        return;
    };
    let mut text = title(&room.name);
    if !brief {
        text += &format!("\n{}", room.text.replace('\n', " "));
    }
    if room.shop {
        text += &format!("\n{}: {}.", game.world.phrases.sold_here, exit("shop"));
    }
    let ways: Vec<String> = room.exits.keys().map(|way| exit(way)).collect();
    let ways = if ways.is_empty() { "none".to_owned() } else { list(&ways) };
    text += &format!("\nExits: {ways}.");
    let things = game.things.at(&Place::Room(id.clone()));
    let things: Vec<String> = things.map(|(_, it)| thing(&it.name)).collect();
    if !things.is_empty() {
        text += &format!("\nYou see {}.", list(&things));
    }
    let folk = folk::folk_in(game, &id);
    let mut others: Vec<String> = folk.map(|(_, folk)| person(&folk.name)).collect();
    let (named, more) = others_in(game, who, &id);
    others.extend(named);
    if more > 0 {
        others.push(unnamed(more));
    }
    if !others.is_empty() {
        let verb = if others.len() == 1 { "is" } else { "are" };
        let text_of_others = list(&others);
        text += &format!("\n{} {verb} here.", capital(&text_of_others));
    }
    game.tell(who, text);
}

/// The other players in a room: some by name, and the number of the rest.
fn others_in(game: &Game, who: &str, room: &str) -> (Vec<String>, u64) {
    let people = game.inside.get(room);
    let count = people.map_or(0, BTreeSet::len);
    let people = people.into_iter().flatten();
    let others = people.filter(|name| *name != who).take(NAMED_MAX);
    let more = count.saturating_sub(NAMED_MAX + 1);
    let others = others.filter_map(|name| {
        let it = game.people.get(name)?;
        let lost = it.presence.as_ref().is_some_and(|presence| presence.lost);
        let mark = if lost { " (link lost)" } else { "" };
        Some(format!("{}{mark}", person(&game.name_of(name))))
    });
    (others.collect(), more as u64)
}

/// `exits`
pub(crate) fn exits(game: &mut Game, who: &str, _: &str) {
    let id = game.room_of(who);
    let mut text = title("Exits");
    let ways = game.rooms.get(&id).map(|room| &room.exits).into_iter().flatten();
    for (way, to) in ways {
        let name = game.rooms.get(to).map_or("nowhere", |room| &room.name);
        let note = status::locked(game, who, way).map_or("", |_| " (locked)");
        write!(text, "\n{}: {name}{note}", exit(way)).expect("a string takes everything");
    }
    game.tell(who, text);
}

/// `who`
pub(crate) fn who(game: &mut Game, who: &str, _: &str) {
    let mut text = title("Here now");
    let mut regions: Vec<&String> = game.regions.keys().collect();
    regions.insert(0, &game.region);
    for region in regions {
        let is_in = |(_, it): &(&String, &crate::game::Person)| {
            it.presence.as_ref().is_some_and(|it| it.region == *region)
        };
        let people: Vec<_> = game.people.iter().filter(is_in).collect();
        if *region != game.region {
            let silence = game
                .regions
                .get(region)
                .map_or(core::time::Duration::ZERO, |at| game.now.since(*at));
            let note = if silence > core::time::Duration::from_secs(20) {
                format!("not heard for {}: this may be old", duration(silence))
            } else {
                format!("heard {} ago", duration(silence))
            };
            write!(text, "\nIn the region {region} ({note}):").expect("a string takes everything");
        }
        if people.is_empty() {
            text += "\nNobody.";
        }
        for (id, it) in people.iter().take(LISTED_MAX) {
            let place = game.rooms.get(&it.character.room).map_or("", |room| &room.name);
            let lost = it.presence.as_ref().filter(|presence| presence.lost);
            let note = lost.map_or_else(String::new, |presence| {
                let since = game.now_ms().saturating_sub(presence.since_ms);
                format!(", link lost {} ago", duration(core::time::Duration::from_millis(since)))
            });
            let (name, level) = (person(&game.name_of(id)), &status::level_of(game, id).name);
            write!(text, "\n{name}, {level}, {place}{note}").expect("a string takes everything");
        }
        if people.len() > LISTED_MAX {
            let more = unnamed((people.len() - LISTED_MAX) as u64);
            write!(text, "\nAnd {more}.").expect("a string takes everything");
        }
    }
    game.tell(who, text);
}

/// `stats`
pub(crate) fn stats(game: &mut Game, who: &str, _: &str) {
    let Some(it) = game.people.get(who) else {
        return;
    };
    let (level, phrases) = (status::level_of(game, who), &game.world.phrases);
    let mut text = format!("{}, {}", title(&game.name_of(who)), level.name);
    text += &format!("\nYou have {}.\n", coins(it.coins));
    text += &fill(&phrases.power, &[&coins(status::power_of(game, who))]);
    text += &match level.steps {
        Some(steps) => {
            let (left, steps) = (number(it.problem_left), number(steps));
            format!("\n{}: {left} of {steps} steps are left.", phrases.problem)
        }
        None => format!("\n{}", phrases.finished),
    };
    text.extend(progress::work_status(game, who).map(|status| format!("\n{status}")));
    game.tell(who, text);
}

/// Describes the players left out of a list.
fn unnamed(count: u64) -> String {
    match count {
        1 => "1 other".to_owned(),
        _ => format!("{} others", number(count)),
    }
}
