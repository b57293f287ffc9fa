//! Talking to NPCs, and their quests.

use std::collections::BTreeSet;

use crate::game::triggers::Cause;
use crate::game::{Game, folk, looking, placement, rewards, status, triggers};
use crate::paint::{bad, capital, exit, good, list, person, talk, thing, title};
use crate::speech::Speech;
use crate::things::kind_of;
use crate::words::{around, first, means};
use crate::world::{Quest, Step};

/// Quest givers that `quests` suggests at a time.
const HINTS_MAX: usize = 3;

/// `ask`
pub(crate) fn ask_folk(game: &mut Game, who: &str, rest: &str) {
    // `talk to the barista`
    let rest = rest.strip_prefix("to ").unwrap_or(rest);
    let rest = rest.strip_prefix("the ").unwrap_or(rest);
    let (name, topic) = match around(rest, "about") {
        Some((name, topic)) => (name, topic),
        None => first(rest),
    };
    let room = game.room_of(who);
    let Some(at) = folk::find_folk(game, name, &room) else {
        let text = match looking::find_person(game, name, Some(&room)) {
            Some(other) if other != who => {
                format!("Ask them yourself: {}", exit(&format!("say {topic}?")))
            }
            _ => whereabouts(game, name),
        };
        return game.tell(who, text);
    };
    let folk = &game.world.folk[at];
    let shown = person(&folk.name);
    let answer = folk.answers.iter().find(|(word, _)| means(word, topic));
    let topics: Vec<String> = folk.answers.keys().map(|word| talk(word)).collect();
    let mut text = match answer {
        Some((_, answer)) => format!("{shown} says, {}", talk(&format!("\"{answer}\""))),
        None => format!("{shown} says, {}", talk(&format!("\"{}\"", folk.shrug))),
    };
    if answer.is_none() && !topics.is_empty() {
        let way = exit(&format!("ask {} about ..", folk.id));
        text += &format!("\nYou could ask about {}: {way}", list(&topics));
    }
    let id = folk.id.clone();
    game.tell(who, capital(&text));
    offer_quest(game, who, &id);
}

/// Explains why an NPC cannot be asked.
fn whereabouts(game: &Game, name: &str) -> String {
    let Some(first) = game.world.folk.first() else {
        return "There is nobody here whom you could ask.".to_owned();
    };
    if name.is_empty() {
        let example = exit(&format!("ask {} about ..", first.id));
        return format!("Whom, about what? {example}");
    }
    let mut folk = game.world.folk.iter();
    match folk.find(|folk| means(&folk.name, name) || means(&folk.id, name)) {
        Some(folk) => {
            let (name, room) = (person(&folk.name), game.room_name(folk.room_at(game.now_ms())));
            capital(&format!("{name} is not here, but in {room}."))
        }
        None => bad(&format!("There is no {name} here.")),
    }
}

fn offer_quest(game: &mut Game, who: &str, giver: &str) {
    let Some(character) = game.character(who) else {
        return;
    };
    let mut quests = game.world.quests.iter();
    let is_new =
        |it: &Quest| !character.quests.contains_key(&it.id) && status::meets(game, who, &it.needs);
    let Some(quest) = quests.find(|quest| quest.giver == giver && is_new(quest)) else {
        return;
    };
    let (id, name, text) = (quest.id.clone(), quest.name.clone(), quest.text.clone());
    if let Some(character) = game.character_mut(who) {
        character.quests.insert(id, 0);
    }
    game.save(who);
    let said = talk(&format!("\"{text}\""));
    game.tell(
        who,
        format!(
            "And then: {said}\nYou have a new quest, {}. {} lists what to do.",
            title(&name),
            exit("quests")
        ),
    );
    let room = game.room_of(who);
    progress(game, who, |step| step.visit.as_ref() == Some(&room));
}

/// `quests`
pub(crate) fn quests(game: &mut Game, who: &str, _: &str) {
    let Some(character) = game.character(who) else {
        return;
    };
    let mut text = title("Quests");
    for quest in &game.world.quests {
        let Some(&at) = character.quests.get(&quest.id) else {
            continue;
        };
        let task = quest.steps.get(at).map_or("Done.", |step| step.task.as_str());
        text += &format!("\n{}: {task}", quest.name);
    }
    let is_open =
        |it: &&Quest| !character.quests.contains_key(&it.id) && status::meets(game, who, &it.needs);
    let open = game.world.quests.iter().filter(is_open);
    let givers: BTreeSet<&str> = open.map(|quest| quest.giver.as_str()).collect();
    let folk = game.world.folk.iter();
    let hints: Vec<String> = folk
        .filter(|folk| givers.contains(folk.id.as_str()))
        .take(HINTS_MAX)
        .map(|folk| {
            let room = game.room_name(folk.room_at(game.now_ms()));
            format!("{} in {room}", exit(&format!("ask {}", folk.id)))
        })
        .collect();
    text += &match (character.quests.is_empty(), hints.is_empty()) {
        (true, true) => "\nNone, and nobody here has any.".to_owned(),
        (true, false) => format!("\nNone yet. You could {}.", list(&hints)),
        (false, false) => format!("\nFor more, {}.", list(&hints)),
        (false, true) => String::new(),
    };
    game.tell(who, text);
}

/// The next step of a player's quest.
fn next_step<'a>(game: &'a Game, who: &str, at: usize) -> Option<&'a Step> {
    let quest = &game.world.quests[at];
    quest.steps.get(*game.character(who)?.quests.get(&quest.id)?)
}

/// Advances each quest whose next step `is_done`, and past steps whose flag is set.
pub(super) fn progress(game: &mut Game, who: &str, is_done: impl Fn(&Step) -> bool) {
    for at in 0..game.world.quests.len() {
        if next_step(game, who, at).is_some_and(&is_done) {
            finish_step(game, who, at);
        }
        while let Some(flag) = next_step(game, who, at).and_then(|it| it.flag.as_ref())
            && game.character(who).is_some_and(|it| it.flags.contains(flag))
        {
            finish_step(game, who, at);
        }
    }
}

fn finish_step(game: &mut Game, who: &str, at: usize) {
    let quest = game.world.quests[at].clone();
    let Some(character) = game.character_mut(who) else {
        return;
    };
    let done = character.quests.entry(quest.id.clone()).or_default();
    *done += 1;
    let done = *done;
    game.save(who);
    game.tell(who, quest.steps[done - 1].text.clone());
    if done == quest.steps.len() {
        game.tell(who, good(&format!("You have done it: {}.", quest.name)));
        rewards::reward(game, who, (&format!("quest/{}", quest.id), 0), quest.coins, &quest.name);
    }
}

/// Handles the effects of a player's speech.
pub(super) fn said(game: &mut Game, who: &str, text: &str) {
    let (text, room) = (Speech::new(text), game.room_of(who));
    progress(game, who, |step| {
        step.at.as_ref().is_none_or(|at| *at == room)
            && step.say.as_ref().is_some_and(|words| text.contains(words))
    });
    triggers::trigger(game, who, Cause::Say(&text));
}

/// Whether any quest or trigger has an NPC accept a thing.
pub(super) fn collects(game: &Game, at: usize, id: &str) -> bool {
    let wanted = (Some(kind_of(id)), Some(game.world.folk[at].id.as_str()));
    let mut steps = game.world.quests.iter().flat_map(|quest| &quest.steps);
    let mut triggers = game.world.triggers.iter();
    steps.any(|it| (it.bring.as_deref(), it.to.as_deref()) == wanted)
        || triggers.any(|it| (it.thing.as_deref(), it.folk.as_deref()) == wanted)
}

/// A player gives a thing to an NPC.
pub(super) fn bring(game: &mut Game, who: &str, id: &str, at: usize) {
    let Some(character) = game.character(who) else {
        return;
    };
    let folk = &game.world.folk[at];
    let wants = |step: &Step| {
        step.bring.as_deref() == Some(kind_of(id)) && step.to.as_ref() == Some(&folk.id)
    };
    // A first step also counts before the quest was offered.
    let starts = |quest: &Quest| {
        !character.quests.contains_key(&quest.id)
            && quest.giver == folk.id
            && quest.steps.first().is_some_and(wants)
            && status::meets(game, who, &quest.needs)
    };
    let quests = &game.world.quests;
    let running = (0..quests.len()).find(|at| next_step(game, who, *at).is_some_and(wants));
    let name = folk.name.clone();
    if let Some(quest) = running.or_else(|| quests.iter().position(starts)) {
        finish_step(game, who, quest);
        progress(game, who, |_| false);
        placement::consume(game, id);
        game.act(who, &format!("gives {} to {}.", thing(&game.things[id].name), person(&name)));
    } else if !triggers::trigger(game, who, Cause::Give(id, at)) {
        game.tell(who, bad(&capital(&format!("{name} doesn't want it."))));
    }
}
