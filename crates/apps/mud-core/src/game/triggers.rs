//! Evaluates the world's triggers for a player.

use crate::game::{Game, folk, moving, placement, quests, rewards, status};
use crate::paint::{bad, thing};
use crate::speech::Speech;
use crate::things::kind_of;
use crate::world::{Event, Place, Trigger};

/// An action that may fire a trigger.
#[derive(Clone, Copy, Debug)]
pub(super) enum Cause<'a> {
    /// Using, opening, taking or wearing the thing with this id.
    Handle(Event, &'a str),
    /// Using the thing with this id on a target.
    UseOn(&'a str, Target<'a>),
    /// Putting the thing with this id in or on a target.
    Put(&'a str, Target<'a>),
    /// Giving a thing to the NPC with this index.
    Give(&'a str, usize),
    Enter,
    /// Arriving by teleport. It cannot teleport again, so triggers cannot loop.
    Teleport,
    Say(&'a Speech),
}

/// What a thing is used on.
#[derive(Clone, Copy, Debug)]
pub(super) enum Target<'a> {
    /// A thing of this kind.
    Thing(&'a str),
    /// The NPC with this id.
    Folk(&'a str),
    Player,
    /// An exit, or something that only the room's text mentions.
    Scenery,
}

impl Target<'_> {
    /// Whether a `use` trigger answers to a thing of a kind being used on this.
    fn suits(self, trigger: &Trigger, kind: &str) -> bool {
        let is = |field: &Option<String>, id: &str| field.as_deref() == Some(id);
        if !is(&trigger.thing, kind) {
            // `use oil on lamp` means `use lamp`, if that needs the oil.
            let mut needed = trigger.take.iter().chain(&trigger.needs.has);
            return matches!(self, Self::Thing(it) if is(&trigger.thing, it))
                && (is(&trigger.target, kind) || needed.any(|it| it == kind));
        }
        match (self, &trigger.target) {
            (Self::Thing(id) | Self::Folk(id), Some(target)) => target == id,
            (Self::Thing(_) | Self::Scenery, None) => true,
            (Self::Folk(id), None) => is(&trigger.folk, id),
            (Self::Player, _) | (Self::Scenery, Some(_)) => false,
        }
    }
}

fn matches(game: &Game, who: &str, trigger: &Trigger, cause: Cause<'_>) -> bool {
    let Some(character) = game.character(who) else {
        return false;
    };
    let is_about = |id: &str| trigger.thing.as_deref() == Some(kind_of(id));
    let is_present = |id: &String| folk::folk_in(game, &character.room).any(|(_, it)| it.id == *id);
    let is_near = |id: &String| {
        let mut lying = game.things.at(&Place::Room(character.room.clone()));
        lying.any(|(it, _)| it == id)
            || game.things.carried_of_kind(who, id).is_some()
            || is_present(id)
    };
    let suits =
        |id, target: Target<'_>| trigger.on == Event::Use && target.suits(trigger, kind_of(id));
    let is_event = match cause {
        Cause::Handle(event, id) => {
            trigger.on == event && is_about(id) && trigger.target.as_ref().is_none_or(is_near)
        }
        Cause::UseOn(id, target) => suits(id, target),
        // A trigger that works anywhere, such as eating the thing, is no way to place it.
        Cause::Put(id, target) => {
            let is_local = trigger.room.is_some() || trigger.target.is_some();
            suits(id, target) && (is_local || !is_about(id))
        }
        Cause::Give(id, at) => {
            let is_recipient = trigger.folk.as_ref() == Some(&game.world.folk[at].id);
            trigger.on == Event::Give && is_about(id) && is_recipient
        }
        Cause::Enter => trigger.on == Event::Enter,
        Cause::Teleport => trigger.on == Event::Enter && trigger.teleport.is_none(),
        Cause::Say(text) => trigger.words.as_ref().is_some_and(|it| text.contains(it)),
    };
    is_event
        && trigger.room.as_ref().is_none_or(|room| *room == character.room)
        && trigger.folk.as_ref().is_none_or(is_present)
        && trigger.once.as_ref().is_none_or(|flag| !character.flags.contains(flag))
}

/// Fires the first trigger that matches and whose condition holds, or else shows the first
/// `otherwise`. Returns whether the player was told anything.
pub(super) fn trigger(game: &mut Game, who: &str, cause: Cause<'_>) -> bool {
    let mut matching = game.world.triggers.iter().filter(|it| matches(game, who, it, cause));
    let can_fire = |it: &&Trigger| {
        status::meets(game, who, &it.needs)
            && it.take.iter().all(|kind| game.things.carried_of_kind(who, kind).is_some())
    };
    if let Some(trigger) = matching.clone().find(can_fire).cloned() {
        fire(game, who, &trigger, cause);
    } else if let Some(text) = matching.find_map(|it| it.otherwise.clone()) {
        game.tell(who, text);
    } else {
        return false;
    }
    true
}

fn fire(game: &mut Game, who: &str, trigger: &Trigger, cause: Cause<'_>) {
    if !game.things.can_carry(who, trigger.give.len()) {
        return game.tell(who, bad("You can't carry more."));
    }
    game.tell(who, trigger.text.trim());
    if let Cause::Give(id, _) = cause {
        placement::consume(game, id);
    }
    for kind in &trigger.take {
        if let Some(id) = game.things.carried_of_kind(who, kind) {
            placement::consume(game, &id);
        }
    }
    for kind in &trigger.give {
        grant(game, who, kind);
    }
    if let Some(character) = game.character_mut(who) {
        let before = character.flags.clone();
        character.flags.retain(|flag| !trigger.clear.contains(flag));
        character.flags.extend(trigger.flags().cloned());
        if character.flags != before {
            game.save(who);
        }
    }
    if let Some(flag) = &trigger.once {
        rewards::reward(game, who, (&format!("trigger/{flag}"), 0), trigger.coins, "That");
    }
    quests::progress(game, who, |_| false);
    if let Some(to) = &trigger.teleport {
        game.act(who, "is suddenly gone.");
        moving::arrive(game, who, to);
        game.act(who, "comes in.");
        moving::entered(game, who, Cause::Teleport);
    }
}

/// Gives a player their personal copy of a thing. Each player has at most one, so a copy that
/// was given away comes back.
fn grant(game: &mut Game, who: &str, kind: &str) {
    let Some(mut copy) = game.world.thing(kind).map(crate::world::ThingEntry::spawn) else {
        return;
    };
    let (id, name) = (format!("{kind}~{who}"), copy.name.clone());
    if let Some(Place::Person(holder)) = game.things.get(&id).map(|it| it.place.clone()) {
        if holder == who {
            return;
        }
        placement::lost_thing(game, &holder, &name, "it has returned to its owner");
    }
    (copy.many, copy.fixed) = (false, false);
    game.things.insert(&id, copy);
    placement::put(game, &id, Place::Person(who.to_owned()));
    game.tell(who, format!("You get {}.", thing(&name)));
}
