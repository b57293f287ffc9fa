//! Talking to NPCs, and their quests.

use std::collections::BTreeSet;

use crate::game::Game;
use crate::game::looking::capital;
use crate::game::triggers::Cause;
use crate::paint::{bad, exit, good, list, person, talk, thing, title};
use crate::speech::Speech;
use crate::things::kind_of;
use crate::words::{around, first, means};
use crate::world::{Quest, Step};

/// Quest givers that `quests` suggests at a time.
const HINTS_MAX: usize = 3;

impl Game {
    /// `ask`
    pub(crate) fn ask_folk(&mut self, who: &str, rest: &str) {
        // `talk to the barista`
        let rest = rest.strip_prefix("to ").unwrap_or(rest);
        let rest = rest.strip_prefix("the ").unwrap_or(rest);
        let (name, topic) = match around(rest, "about") {
            Some((name, topic)) => (name, topic),
            None => first(rest),
        };
        let room = self.room_of(who);
        let Some(at) = self.find_folk(name, &room) else {
            let text = match self.find_person(name, Some(&room)) {
                Some(other) if other != who => {
                    format!("Ask them yourself: {}", exit(&format!("say {topic}?")))
                }
                _ => self.whereabouts(name),
            };
            return self.tell(who, text);
        };
        let folk = &self.world.folk[at];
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
        self.tell(who, capital(&text));
        self.offer_quest(who, &id);
    }

    /// Explains why an NPC cannot be asked.
    fn whereabouts(&self, name: &str) -> String {
        let Some(first) = self.world.folk.first() else {
            return "There is nobody here whom you could ask.".to_owned();
        };
        if name.is_empty() {
            let example = exit(&format!("ask {} about ..", first.id));
            return format!("Whom, about what? {example}");
        }
        let mut folk = self.world.folk.iter();
        match folk.find(|folk| means(&folk.name, name) || means(&folk.id, name)) {
            Some(folk) => {
                let (name, room) =
                    (person(&folk.name), self.room_name(folk.room_at(self.now_ms())));
                capital(&format!("{name} is not here, but in {room}."))
            }
            None => bad(&format!("There is no {name} here.")),
        }
    }

    pub(super) fn room_name(&self, id: &str) -> String {
        let room = self.rooms.get(id);
        room.map_or_else(|| "no place at all".to_owned(), |room| title(&room.name))
    }

    fn offer_quest(&mut self, who: &str, giver: &str) {
        let Some(character) = self.character(who) else {
            return;
        };
        let mut quests = self.world.quests.iter();
        let is_new =
            |it: &Quest| !character.quests.contains_key(&it.id) && self.meets(who, &it.needs);
        let Some(quest) = quests.find(|quest| quest.giver == giver && is_new(quest)) else {
            return;
        };
        let (id, name, text) = (quest.id.clone(), quest.name.clone(), quest.text.clone());
        if let Some(character) = self.character_mut(who) {
            character.quests.insert(id, 0);
        }
        self.save(who);
        let said = talk(&format!("\"{text}\""));
        self.tell(
            who,
            format!(
                "And then: {said}\nYou have a new quest, {}. {} lists what to do.",
                title(&name),
                exit("quests")
            ),
        );
        let room = self.room_of(who);
        self.progress(who, |step| step.visit.as_ref() == Some(&room));
    }

    /// `quests`
    pub(crate) fn quests(&mut self, who: &str, _: &str) {
        let Some(character) = self.character(who) else {
            return;
        };
        let mut text = title("Quests");
        for quest in &self.world.quests {
            let Some(&at) = character.quests.get(&quest.id) else {
                continue;
            };
            let task = quest.steps.get(at).map_or("Done.", |step| step.task.as_str());
            text += &format!("\n{}: {task}", quest.name);
        }
        let is_open =
            |it: &&Quest| !character.quests.contains_key(&it.id) && self.meets(who, &it.needs);
        let open = self.world.quests.iter().filter(is_open);
        let givers: BTreeSet<&str> = open.map(|quest| quest.giver.as_str()).collect();
        let folk = self.world.folk.iter();
        let hints: Vec<String> = folk
            .filter(|folk| givers.contains(folk.id.as_str()))
            .take(HINTS_MAX)
            .map(|folk| {
                let room = self.room_name(folk.room_at(self.now_ms()));
                format!("{} in {room}", exit(&format!("ask {}", folk.id)))
            })
            .collect();
        text += &match (character.quests.is_empty(), hints.is_empty()) {
            (true, true) => "\nNone, and nobody here has any.".to_owned(),
            (true, false) => format!("\nNone yet. You could {}.", list(&hints)),
            (false, false) => format!("\nFor more, {}.", list(&hints)),
            (false, true) => String::new(),
        };
        self.tell(who, text);
    }

    /// The next step of a player's quest.
    fn next_step(&self, who: &str, at: usize) -> Option<&Step> {
        let quest = &self.world.quests[at];
        quest.steps.get(*self.character(who)?.quests.get(&quest.id)?)
    }

    /// Advances each quest whose next step `is_done`, and past steps whose flag is set.
    pub(super) fn progress(&mut self, who: &str, is_done: impl Fn(&Step) -> bool) {
        for at in 0..self.world.quests.len() {
            if self.next_step(who, at).is_some_and(&is_done) {
                self.finish_step(who, at);
            }
            while let Some(flag) = self.next_step(who, at).and_then(|it| it.flag.as_ref())
                && self.character(who).is_some_and(|it| it.flags.contains(flag))
            {
                self.finish_step(who, at);
            }
        }
    }

    fn finish_step(&mut self, who: &str, at: usize) {
        let quest = self.world.quests[at].clone();
        let Some(character) = self.character_mut(who) else {
            return;
        };
        let done = character.quests.entry(quest.id.clone()).or_default();
        *done += 1;
        let done = *done;
        self.save(who);
        self.tell(who, quest.steps[done - 1].text.clone());
        if done == quest.steps.len() {
            self.tell(who, good(&format!("You have done it: {}.", quest.name)));
            self.reward(who, (&format!("quest/{}", quest.id), 0), quest.coins, &quest.name);
        }
    }

    /// Handles the effects of a player's speech.
    pub(super) fn said(&mut self, who: &str, text: &str) {
        let (text, room) = (Speech::new(text), self.room_of(who));
        self.progress(who, |step| {
            step.at.as_ref().is_none_or(|at| *at == room)
                && step.say.as_ref().is_some_and(|words| text.contains(words))
        });
        self.trigger(who, Cause::Say(&text));
    }

    /// Whether any quest or trigger has an NPC accept a thing.
    pub(super) fn collects(&self, at: usize, id: &str) -> bool {
        let wanted = (Some(kind_of(id)), Some(self.world.folk[at].id.as_str()));
        let mut steps = self.world.quests.iter().flat_map(|quest| &quest.steps);
        let mut triggers = self.world.triggers.iter();
        steps.any(|it| (it.bring.as_deref(), it.to.as_deref()) == wanted)
            || triggers.any(|it| (it.thing.as_deref(), it.folk.as_deref()) == wanted)
    }

    /// A player gives a thing to an NPC.
    pub(super) fn bring(&mut self, who: &str, id: &str, at: usize) {
        let Some(character) = self.character(who) else {
            return;
        };
        let folk = &self.world.folk[at];
        let wants = |step: &Step| {
            step.bring.as_deref() == Some(kind_of(id)) && step.to.as_ref() == Some(&folk.id)
        };
        // A first step also counts before the quest was offered.
        let starts = |quest: &Quest| {
            !character.quests.contains_key(&quest.id)
                && quest.giver == folk.id
                && quest.steps.first().is_some_and(wants)
                && self.meets(who, &quest.needs)
        };
        let quests = &self.world.quests;
        let running = (0..quests.len()).find(|at| self.next_step(who, *at).is_some_and(wants));
        let name = folk.name.clone();
        if let Some(quest) = running.or_else(|| quests.iter().position(starts)) {
            self.finish_step(who, quest);
            self.progress(who, |_| false);
            self.consume(id);
            self.act(who, &format!("gives {} to {}.", thing(&self.things[id].name), person(&name)));
        } else if !self.trigger(who, Cause::Give(id, at)) {
            self.tell(who, bad(&capital(&format!("{name} doesn't want it."))));
        }
    }
}
