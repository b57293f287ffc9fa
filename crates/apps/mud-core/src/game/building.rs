//! Builder commands. Each edit is stored with the previous values, so that it can be undone.

use core::time::Duration;

use crate::directions::{back_from, direction};
use crate::game::{Game, moving, placement, reconcile};
use crate::paint::{bad, duration, exit, good, person, title};
use crate::records::{Edit, decode, encode, key};
use crate::words::around;
use crate::world::{Place, Room, Thing};

/// Changes that are listed.
const CHANGES_SHOWN: usize = 10;

/// The reason for which a player loses a thing.
const OUT_OF_THE_WORLD: &str = "a builder has taken it out of the world";

/// Applies and logs an edit. `keys` holds `room/..` or `thing/..` keys with their new values.
fn edit(game: &mut Game, who: &str, what: &str, keys: Vec<(String, Option<String>)>) {
    let change = |(name, after): (String, Option<String>)| {
        let before = held(game, &name);
        (name, before, after)
    };
    let keys: Vec<_> = keys.into_iter().map(change).collect();
    for (name, _, after) in &keys {
        hold_now(game, name, after.clone());
    }
    let edit = Edit {
        at_ms: game.now_ms(),
        by: game.name_of(who),
        what: what.to_owned(),
        keys,
        undone: false,
    };
    let id = format!("{:015}-{:06}-{}", edit.at_ms, game.edits.len(), game.region);
    game.store(key("edit", &id), Some(encode(&edit)));
    game.edits.insert(id, edit);
    game.tell(
        who,
        good(&format!("Done: {what}. {} takes it back.", crate::paint::plain(&exit("undo")))),
    );
}

/// The current record of a room or thing.
fn held(game: &Game, name: &str) -> Option<String> {
    match name.split_once('/')? {
        ("room", id) => game.rooms.get(id).map(encode),
        (_, id) => game.things.get(id).map(encode),
    }
}

/// Sets and stores the record of a room or thing.
fn hold_now(game: &mut Game, name: &str, value: Option<String>) {
    let bytes = value.as_deref().map(str::as_bytes);
    match name.split_once('/') {
        Some(("room", id)) => {
            moving::set_room(game, id, decode(bytes));
            if !game.rooms.contains_key(id) {
                placement::clear_out(game, id);
            }
        }
        Some((_, id)) => placement::set_thing(game, id, decode(bytes)),
        None => return,
    }
    game.store(format!("{}{name}", crate::records::PREFIX), value);
}

/// A copy of the player's room, for editing.
fn here(game: &Game, who: &str) -> Option<(String, Room)> {
    let id = game.room_of(who);
    game.rooms.get(&id).map(|room| (id.clone(), room.clone()))
}

/// An unused id derived from a name.
fn new_id(game: &Game, name: &str) -> String {
    let plain = |letter: char| {
        if letter.is_ascii_alphanumeric() { letter } else { '-' }
    };
    let id: String = name.to_lowercase().chars().map(plain).take(24).collect();
    let id = id.trim_matches('-');
    let is_free = |id: &String| !game.rooms.contains_key(id) && !game.things.contains(id);
    // Another region may build something of the same name at the same time.
    let is_alone = game.regions.is_empty() && !game.topology.joins;
    let mut ids = (1..).map(|number| match number {
        1 if is_alone && !id.is_empty() => id.to_owned(),
        _ => format!("{id}-{}-{number}", game.region),
    });
    ids.find(is_free).unwrap_or_default()
}

/// `dig`
pub(crate) fn dig(game: &mut Game, who: &str, rest: &str) {
    let (Some((way, name)), Some((here, mut room))) = (around(rest, "to"), here(game, who)) else {
        return game.tell(who, format!("Where, and to what? {}", exit("dig north to The Garden")));
    };
    let way = direction(way);
    if room.exits.contains_key(&way) {
        return game.tell(who, bad("There must be a name, and no such exit yet."));
    }
    let id = new_id(game, name);
    let back = back_from(&way).unwrap_or("back").to_owned();
    let new = Room {
        name: name.to_owned(),
        text: "Nobody has said yet what it looks like here.".to_owned(),
        exits: [(back, here.clone())].into(),
        shop: false,
    };
    room.exits.insert(way.clone(), id.clone());
    let keys = vec![
        (format!("room/{id}"), Some(encode(&new))),
        (format!("room/{here}"), Some(encode(&room))),
    ];
    edit(game, who, &format!("{way} leads to {name} ({id})"), keys);
}

fn change_room(game: &mut Game, who: &str, what: &str, change: impl FnOnce(&mut Room)) {
    if let Some((id, mut room)) = here(game, who) {
        change(&mut room);
        edit(game, who, what, vec![(format!("room/{id}"), Some(encode(&room)))]);
    }
}

/// `link`
pub(crate) fn link(game: &mut Game, who: &str, rest: &str) {
    let Some((way, to)) = around(rest, "to").filter(|(_, to)| game.rooms.contains_key(*to)) else {
        let ids: Vec<&str> = game.rooms.keys().map(String::as_str).collect();
        let text = format!(
            "Which exit, to which room? {}\nRooms: {}",
            exit("link north to cafe"),
            ids.join(", ")
        );
        return game.tell(who, text);
    };
    let (way, to) = (direction(way), to.to_owned());
    change_room(game, who, &format!("{way} leads to {to}"), |room| {
        room.exits.insert(way.clone(), to.clone());
    });
}

/// `unlink`
pub(crate) fn unlink(game: &mut Game, who: &str, rest: &str) {
    let way = direction(rest);
    if !here(game, who).is_some_and(|(_, room)| room.exits.contains_key(&way)) {
        return game.tell(who, bad("There is no such exit."));
    }
    change_room(game, who, &format!("the exit {way} is gone"), |room| {
        room.exits.remove(&way);
    });
}

/// `rename`
pub(crate) fn rename(game: &mut Game, who: &str, name: &str) {
    if name.is_empty() {
        return game.tell(who, format!("What is it called? {}", exit("rename The Garden")));
    }
    change_room(game, who, &format!("this is {name}"), |room| {
        name.clone_into(&mut room.name);
    });
}

/// `describe`
pub(crate) fn describe(game: &mut Game, who: &str, text: &str) {
    if text.is_empty() {
        return game.tell(
            who,
            format!("What does it look like? {}", exit("describe Roses, and a bench.")),
        );
    }
    if let Some((wanted, text)) = text.split_once(" = ") {
        return describe_thing(game, who, wanted.trim(), text.trim());
    }
    change_room(game, who, "this room has another description", |room| {
        text.clone_into(&mut room.text);
    });
}

fn describe_thing(game: &mut Game, who: &str, wanted: &str, text: &str) {
    let mine = Place::Person(who.to_owned());
    let here = Place::Room(game.room_of(who));
    let found = game.things.find(wanted, &mine);
    let Some(id) = found.or_else(|| game.things.find(wanted, &here)) else {
        return game.tell(who, bad(&format!("There is no {wanted} here.")));
    };
    let mut it = game.things[&id].clone();
    text.clone_into(&mut it.text);
    let what = format!("{} looks different", it.name);
    edit(game, who, &what, vec![(format!("thing/{id}"), Some(encode(&it)))]);
}

/// `create`
pub(crate) fn create(game: &mut Game, who: &str, rest: &str) {
    let plain = "There is nothing special about it.";
    let (name, text) = rest.split_once('=').unwrap_or((rest, plain));
    let (name, text) = (name.trim(), text.trim());
    if name.is_empty() {
        return game.tell(
            who,
            format!("What, and what does it look like? {}", exit("create a red hat = It is red.")),
        );
    }
    let new = Thing {
        name: name.to_owned(),
        text: text.to_owned(),
        place: Place::Room(game.room_of(who)),
        fixed: false,
        many: false,
        respawn_ms: 0,
    };
    let id = new_id(game, name);
    edit(game, who, &format!("there is {name}"), vec![(format!("thing/{id}"), Some(encode(&new)))]);
}

/// `destroy`
pub(crate) fn destroy(game: &mut Game, who: &str, rest: &str) {
    let here = Place::Room(game.room_of(who));
    let mine = Place::Person(who.to_owned());
    let found = game.things.find(rest, &mine).or_else(|| game.things.find(rest, &here));
    let Some(id) = found else {
        return game.tell(who, bad(&format!("There is no {rest} here.")));
    };
    let mut it = game.things[&id].clone();
    (it.place, it.respawn_ms) = (Place::Gone, 0);
    let what = format!("{} is gone", it.name);
    edit(game, who, &what, vec![(format!("thing/{id}"), Some(encode(&it)))]);
}

/// `changes`
pub(crate) fn changes(game: &mut Game, who: &str, rest: &str) {
    let earlier = rest.parse().map_or(0, |first: usize| first.saturating_sub(1));
    let mut text = title("Changes, the last one first");
    for (number, edit) in (1..).zip(game.edits.values().rev()).skip(earlier).take(CHANGES_SHOWN) {
        let ago = duration(Duration::from_millis(game.now_ms().saturating_sub(edit.at_ms)));
        let undone = if edit.undone { " (taken back)" } else { "" };
        text += &format!("\n{number}. {}, {ago} ago: {}{undone}", person(&edit.by), edit.what);
    }
    if game.edits.is_empty() {
        text += "\nNobody has changed anything yet.";
    }
    game.tell(who, text);
}

/// `undo`
pub(crate) fn undo(game: &mut Game, who: &str, rest: &str) {
    let mut recent = game.edits.iter().rev();
    let own = game.name_of(who);
    let has_own = game.edits.values().any(|it| !it.undone && it.by == own);
    let is_meant = |edit: &Edit| !edit.undone && (edit.by == own || !has_own);
    let is_blocked = |id: &String, edit: &Edit| {
        edit.keys.iter().any(|it| edits_of(game, &it.0).any(|other| other > id))
    };
    let found = match rest.trim_end_matches('.').parse::<usize>() {
        Ok(number) => number.checked_sub(1).and_then(|at| recent.nth(at)),
        // Skip edits that are lost, but not one that a later edit is in the way of.
        Err(_) if rest.is_empty() => {
            recent.find(|(id, edit)| is_meant(edit) && (stands(game, edit) || is_blocked(id, edit)))
        }
        Err(_) => return game.tell(who, bad("Give the number of a change, or nothing.")),
    };
    let found = found.filter(|(_, edit)| !edit.undone);
    let Some((id, mut edit)) = found.map(|(id, edit)| (id.clone(), edit.clone())) else {
        return game.tell(
            who,
            format!("There is nothing to take back. {} lists what was done.", exit("changes")),
        );
    };
    if !stands(game, &edit) {
        let text = "This was changed again since then: take the later change back first.";
        return game.tell(who, bad(text));
    }
    // In reverse, so that evacuated players no longer see the exit to the removed room.
    for (name, before, after) in edit.keys.iter().rev() {
        take_back(game, name, before.as_deref(), after.as_deref());
    }
    edit.undone = true;
    game.store(key("edit", &id), Some(encode(&edit)));
    game.tell(who, good(&format!("Taken back: {}.", edit.what)));
    game.edits.insert(id, edit.clone());
    // A room without edits follows the file, which may have changed meanwhile.
    for (name, before, _) in &edit.keys {
        if name.starts_with("room/") && before.is_some() && edits_of(game, name).count() == 0 {
            hold_now(game, name, None);
        }
    }
}

/// The ids of the edits of a room or thing that are not undone.
fn edits_of<'a>(game: &'a Game, name: &'a str) -> impl Iterator<Item = &'a String> {
    let is_of = move |edit: &Edit| !edit.undone && edit.keys.iter().any(|it| it.0 == name);
    game.edits.iter().filter(move |(_, edit)| is_of(edit)).map(|(id, _)| id)
}

/// Whether an edit's results are still current. A thing's location does not count.
fn stands(game: &Game, edit: &Edit) -> bool {
    let stands = |(name, _, after): &(String, Option<String>, Option<String>)| {
        let Some(("thing", id)) = name.split_once('/') else {
            let held = held(game, name);
            return held == *after || held == reconciled(game, name, after.as_deref());
        };
        let after: Option<Thing> = decode(after.as_deref().map(str::as_bytes));
        let somewhere =
            |thing: &Thing| Thing { place: Place::Gone, respawn_ms: 0, ..thing.clone() };
        game.things.get(id).map(somewhere) == after.as_ref().map(somewhere)
    };
    edit.keys.iter().all(stands)
}

/// A room record from the edit history, with the exits that the world file has gained since.
fn reconciled(game: &Game, name: &str, record: Option<&str>) -> Option<String> {
    let mut room: Room = decode(record.map(str::as_bytes))?;
    crate::directions::canonicalize(&mut room.exits);
    Some(encode(&reconcile::with_file_exits(game, name.strip_prefix("room/")?, room)))
}

/// Restores a room or thing. A player who has taken the thing keeps it, if it still exists.
fn take_back(game: &mut Game, name: &str, before: Option<&str>, after: Option<&str>) {
    let Some(("thing", id)) = name.split_once('/') else {
        return hold_now(game, name, reconciled(game, name, before));
    };
    let now = game.things.get(id).cloned();
    let [was, made]: [Option<Thing>; 2] = [before, after].map(|it| decode(it.map(str::as_bytes)));
    let Some(mut was) = was else {
        hold_now(game, name, None);
        if let Some(now) = now
            && let Place::Person(holder) = &now.place
        {
            placement::lost_thing(game, holder, &now.name, OUT_OF_THE_WORLD);
        }
        return;
    };
    if let (Some(now), Some(made)) = (now, made) {
        // It is also the serial number of the thing's last sale.
        if made.respawn_ms != now.respawn_ms {
            was.respawn_ms = now.respawn_ms;
        }
        if made.place != now.place {
            was.place = now.place;
        }
    }
    if let Place::Room(room) = &was.place
        && !game.rooms.contains_key(room)
    {
        was.place = Place::Room(game.world.start.clone());
    }
    hold_now(game, name, Some(encode(&was)));
}
