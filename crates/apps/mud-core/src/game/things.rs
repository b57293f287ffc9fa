//! Taking, dropping and giving things.

use crate::game::state::Pending;
use crate::game::triggers::Cause;
use crate::game::{Deal, Game, bank, folk, items, looking, placement, quests, status, triggers};
use crate::paint::{bad, coins, exit, list, person, thing};
use crate::words::{around, is_all, without_particle};
use crate::world::{Event, Place, Thing};

/// `get`
pub(crate) fn get(game: &mut Game, who: &str, rest: &str) {
    if let Some(what) = without_particle(rest, "off") {
        return items::take_off(game, who, what);
    }
    let rest = without_particle(rest, "up").unwrap_or(rest);
    let here = Place::Room(game.room_of(who));
    if is_all(rest) {
        let all = game.things.ids_at(&here).into_iter();
        let loose = all.filter(|id| !game.things[id].fixed && !game.things.has_copy(who, id));
        let loose: Vec<String> = loose.collect();
        if loose.is_empty() {
            return game.tell(who, "There is nothing to take.");
        }
        for id in loose {
            // A trigger may have moved the player.
            if here == Place::Room(game.room_of(who)) {
                take_thing(game, who, &id);
            }
        }
        return;
    }
    if rest.is_empty() {
        return game.tell(who, format!("What? {} takes everything.", exit("get all")));
    }
    match game.things.find(rest, &here) {
        Some(id) => take_thing(game, who, &id),
        None if game.things.find(rest, &Place::Person(who.to_owned())).is_some() => {
            game.tell(who, "You have it already.");
        }
        None if is_scenery(game, who, rest) => game.tell(who, "You can't take that."),
        None => game.tell(who, bad(&format!("There is no {rest} here."))),
    }
}

/// Whether the room's text mentions something that is not a thing which has been taken away.
fn is_scenery(game: &Game, who: &str, wanted: &str) -> bool {
    looking::scenery(game, who, wanted).is_some()
        && !game.world.belongs_in(&game.room_of(who), wanted)
}

fn take_thing(game: &mut Game, who: &str, id: &str) {
    let Some(it) = game.things.get(id).cloned() else {
        return;
    };
    let name = thing(&it.name);
    if it.fixed {
        return game.tell(who, format!("You can't take {name}."));
    }
    if !game.things.can_carry(who, 1) {
        return game.tell(who, bad("You can't carry more."));
    }
    if it.many {
        if game.things.has_copy(who, id) {
            return game.tell(who, format!("You have {name}. Leave some for the others."));
        }
        let own = game.things.free_copy_id(who, id);
        let copy = Thing { many: false, place: Place::Person(who.to_owned()), ..it };
        game.things.insert(&own, copy);
        placement::put(game, &own, Place::Person(who.to_owned()));
    } else {
        placement::put(game, id, Place::Person(who.to_owned()));
    }
    game.tell(who, format!("You take {name}."));
    game.act(who, &format!("takes {name}."));
    triggers::trigger(game, who, Cause::Handle(Event::Take, id));
}

/// The carried things that a player means. Tells the player if there are none.
fn named_belongings(game: &mut Game, who: &str, what: &str) -> Vec<String> {
    let mine = Place::Person(who.to_owned());
    let (ids, refusal) = match what {
        "" => (Vec::new(), "What?".to_owned()),
        _ if is_all(what) => (game.things.ids_at(&mine), "You carry nothing.".to_owned()),
        _ => (Vec::from_iter(game.things.find(what, &mine)), bad(&format!("You have no {what}."))),
    };
    if ids.is_empty() {
        game.tell(who, refusal);
    }
    ids
}

/// `drop`
pub(crate) fn put_down(game: &mut Game, who: &str, rest: &str) {
    for id in named_belongings(game, who, rest) {
        let name = thing(&game.things[&id].name);
        // Dropped personal copies would pile up.
        if id.contains('~') {
            placement::put(game, &id, Place::Gone);
            game.tell(who, format!("You get rid of {name}."));
        } else {
            placement::put(game, &id, Place::Room(game.room_of(who)));
            game.tell(who, format!("You drop {name}."));
            game.act(who, &format!("drops {name}."));
        }
    }
}

/// `give`
pub(crate) fn give(game: &mut Game, who: &str, rest: &str) {
    let Some((what, whom)) = around(rest, "to") else {
        let text = format!(
            "What, and to whom? {} or {}",
            exit("give paint to ann"),
            exit("give 5 to ann")
        );
        return game.tell(who, text);
    };
    let amount = what.trim_end_matches("coins").trim_end_matches("coin").trim();
    if let Ok(amount) = amount.replace(',', "").parse::<u64>() {
        return pay(game, who, whom, amount);
    }
    let (mine, room) = (Place::Person(who.to_owned()), game.room_of(who));
    for id in named_belongings(game, who, what) {
        // A trigger may have moved the player or taken the thing.
        let is_at_hand = game.things[&id].place == mine && game.room_of(who) == room;
        if is_at_hand && let Err(refusal) = give_thing(game, who, &id, whom) {
            return game.tell(who, refusal);
        }
    }
}

/// Fails with the answer to the player if the recipient can take nothing.
fn give_thing(game: &mut Game, who: &str, id: &str, whom: &str) -> Result<(), String> {
    let name = thing(&game.things[id].name);
    let room = game.room_of(who);
    let player = looking::find_person(game, whom, Some(&room));
    // A player never intercepts what an NPC collects, whatever their name.
    let is_meant = |at: &usize| player.is_none() || quests::collects(game, *at, id);
    let folk = folk::folk_named(game, whom, &room);
    if let Some(at) = folk.or_else(|| folk::find_folk(game, whom, &room).filter(is_meant)) {
        quests::bring(game, who, id, at);
        return Ok(());
    }
    let other = player.ok_or_else(|| bad(&format!("There is no {whom} here.")))?;
    let shown = person(&game.name_of(&other));
    if other == who {
        Err("You have it already.".to_owned())
    } else if game.things.can_carry(&other, 1) && !game.ignores(&other, who) {
        placement::put(game, id, Place::Person(other));
        game.tell(who, format!("You give {name} to {shown}."));
        game.act(who, &format!("gives {name} to {shown}."));
        Ok(())
    } else {
        Err(format!("{shown} can't carry more."))
    }
}

/// Transfers coins to another player, in any room or region.
fn pay(game: &mut Game, who: &str, whom: &str, amount: u64) {
    let Some(to) = looking::find_person(game, whom, None) else {
        return game.tell(who, bad(&format!("{whom} is not here at the moment.")));
    };
    if to == who || amount == 0 {
        return game.tell(who, "That changes nothing.");
    }
    game.hold(who);
    let from = who.to_owned();
    let deal = Deal::Move { from: from.clone(), to: to.clone(), amount };
    bank::request(game, Pending::Paid { from, to, amount }, deal, Vec::new());
}

/// `inventory`
pub(crate) fn inventory(game: &mut Game, who: &str, _: &str) {
    let Some(it) = game.people.get(who) else {
        return;
    };
    let mut text = format!("You have {}.\n{}", coins(it.coins), status::goods_of(game, who));
    let carried = looking::carried(game, who);
    if !carried.is_empty() {
        text += &format!("\nYou carry {}.", list(&carried));
    }
    game.tell(who, text);
}
