//! A character's level, equipment and conditions, and the status that its client shows.

use crate::game::{Game, Shown, Vitals, map};
use crate::paint::{bad, list, number};
use crate::world::{Condition, Level};

/// Sends a player's client the status and the scene, if they have changed.
pub(super) fn update(game: &mut Game, who: &str) {
    let Some((id, it)) = game.people.get(who).and_then(|it| Some((it.session?, it))) else {
        return;
    };
    let (level, maps) = (level_of(game, who), game.maps);
    let steps = level.steps.unwrap_or(0);
    let vitals = Vitals {
        name: game.name_of(who),
        level: level.name.clone(),
        coins: it.coins,
        power: power_of(game, who),
        left: it.problem_left.min(steps),
        steps,
    };
    let Some(it) = game.people.get_mut(who) else {
        return;
    };
    let is_new = it.shown.1.as_ref() != Some(&vitals);
    if is_new {
        it.shown.1 = Some(vitals.clone());
    }
    let shown = it.shown.0.as_ref();
    let moved = shown.is_none_or(|(room, known)| *room != it.character.room || *known != maps);
    if moved {
        it.shown.0 = Some((it.character.room.clone(), maps));
    }
    if is_new {
        game.show(id, Shown::Vitals(vitals));
    }
    if moved && let Some(scene) = map::scene(game, who, id) {
        game.show(id, Shown::Scene(scene));
    }
}

/// Sets a player's prompt.
pub(super) fn set_prompt(game: &mut Game, who: &str, prompt: &str) {
    if let Some(id) = game.people.get(who).and_then(|person| person.session) {
        game.show(id, Shown::Prompt(prompt.to_owned()));
    }
}

fn wears(game: &Game, who: &str, kind: &str) -> bool {
    game.character(who).is_some_and(|it| it.worn.contains(kind))
        && game.things.carried_of_kind(who, kind).is_some()
}

pub(super) fn meets(game: &Game, who: &str, needs: &Condition) -> bool {
    let Some(character) = game.character(who) else {
        return false;
    };
    let rules = &game.world.rules;
    let has = |kind: &String| game.things.carried_of_kind(who, kind).is_some();
    let is_set = |flag: &String| character.flags.contains(flag);
    let is_done = |id: &String| {
        let mut quests = game.world.quests.iter();
        quests.any(|quest| quest.id == *id && quest.is_finished_by(character))
    };
    needs.has.iter().all(has)
        && !needs.lacks.iter().any(has)
        && needs.wears.iter().all(|kind| wears(game, who, kind))
        && needs.flags.iter().all(is_set)
        && !needs.unless.iter().any(is_set)
        && needs.quests.iter().all(is_done)
        && needs.level.as_ref().is_none_or(|it| rules.rank(it) <= rules.rank(&character.level))
}

/// The text of the first lock that keeps a player from taking an exit of their room.
pub(super) fn locked(game: &Game, who: &str, way: &str) -> Option<String> {
    let room = &game.character(who)?.room;
    let mut locks = game.world.locks_of(room, way);
    locks.find(|lock| !meets(game, who, &lock.needs)).map(|lock| bad(&lock.text))
}

pub(super) fn rank_of(game: &Game, who: &str) -> usize {
    game.character(who).map_or(0, |it| game.world.rules.rank(&it.level))
}

pub(super) fn level_of<'a>(game: &'a Game, who: &str) -> &'a Level {
    &game.world.rules.levels[rank_of(game, who)]
}

/// The power of a player's goods, with the bonus of what they wear.
pub(super) fn power_of(game: &Game, who: &str) -> u64 {
    let Some(character) = game.character(who) else {
        return 1;
    };
    let worn = character.worn.iter().filter(|kind| wears(game, who, kind));
    let bonuses = worn.filter_map(|kind| Some(game.world.thing(kind)?.bonus_percent));
    game.world.rules.power(&character.computers, bonuses.fold(0, u64::saturating_add))
}

/// A line that lists a player's goods.
pub(super) fn goods_of(game: &Game, who: &str) -> String {
    let rules = &game.world.rules;
    let owned = game.character(who).into_iter().flat_map(|it| rules.owned(&it.computers));
    let owned: Vec<String> = owned
        .map(|(index, count)| format!("{} {}", number(count), rules.goods[index].id))
        .collect();
    format!("{}: {}.", game.world.phrases.goods, list(&owned))
}
