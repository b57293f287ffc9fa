//! Speech, private messages, the chat channel, friends and ignore lists.

use core::time::Duration;

use crate::game::login::span;
use crate::game::{Game, Shown};
use crate::paint::{bad, exit, list, person, talk};
use crate::records::{Audience, Complaint, encode, key};
use crate::words::first;

impl Game {
    /// Whether a player may send this text. If not, tells them why.
    pub(super) fn may_speak(&mut self, who: &str, text: &str, usage: &str) -> bool {
        if text.is_empty() {
            self.tell(who, format!("What? Type it behind the word: {}", exit(usage)));
            return false;
        }
        let Some(standing) = self.people.get(who).map(|person| &person.standing) else {
            return false;
        };
        let (until_ms, why) = standing.mute();
        let left = until_ms.saturating_sub(self.now_ms());
        if left > 0 {
            let left = span(Duration::from_millis(left));
            let text = format!("You can't say anything for {left}: {why}");
            self.tell(who, bad(&text));
        }
        left == 0
    }

    /// `say`
    pub(crate) fn speak(&mut self, who: &str, text: &str) {
        if self.may_speak(who, text, "say hello") {
            self.tell(who, format!("You say, {}", talk(&format!("\"{text}\""))));
            self.act(who, &format!("says, {}", talk(&format!("\"{text}\""))));
            self.said(who, text);
        }
    }

    /// `emote`
    pub(crate) fn emote(&mut self, who: &str, text: &str) {
        if self.may_speak(who, text, "emote smiles") {
            let name = person(&self.name_of(who));
            self.tell(who, format!("{name} {}", talk(text)));
            self.act(who, &talk(text));
        }
    }

    /// `chat`
    pub(crate) fn chat(&mut self, who: &str, text: &str) {
        if self.may_speak(who, text, "chat hello") {
            let line = format!("[chat] {}: {}", person(&self.name_of(who)), talk(text));
            self.tell(who, line.clone());
            self.spread(who, Audience::Channel, &line);
        }
    }

    /// `tell`
    pub(crate) fn tell_one(&mut self, who: &str, rest: &str) {
        let (name, text) = first(rest);
        let Some(other) = self.find_person(name, None) else {
            let text = if name.is_empty() {
                format!("Whom? {}", exit("tell ann hello"))
            } else {
                bad(&format!("{name} is not here at the moment."))
            };
            return self.tell(who, text);
        };
        self.whisper(who, &other, text);
    }

    fn whisper(&mut self, who: &str, other: &str, text: &str) {
        if other == who {
            return self.tell(who, "You talk to yourself. It helps.");
        }
        if !self.may_speak(who, text, "tell ann hello") {
            return;
        }
        let (me, name) = (person(&self.name_of(who)), person(&self.name_of(other)));
        let said = talk(&format!("\"{text}\""));
        self.tell(who, format!("You tell {name}, {said}"));
        let lost = self.people.get(other).and_then(|it| it.presence.as_ref());
        if lost.is_some_and(|presence| presence.lost) {
            self.tell(who, format!("{name} has lost the connection, and will read it afterwards."));
        }
        if let Some(it) = self.people.get_mut(other)
            && !it.character.ignored.contains(who)
        {
            it.last_from = Some(who.to_owned());
        }
        self.spread(who, Audience::Person(other.to_owned()), &format!("{me} tells you, {said}"));
    }

    /// `reply`
    pub(crate) fn reply(&mut self, who: &str, text: &str) {
        let last = self.people.get(who).and_then(|person| person.last_from.clone());
        let Some(other) = last else {
            return self.tell(who, "Nobody has told you anything yet.");
        };
        if self.people.get(&other).is_none_or(|it| it.presence.is_none()) {
            let name = person(&self.name_of(&other));
            return self.tell(who, format!("{name} is not here any more."));
        }
        self.whisper(who, &other, text);
    }

    /// `friend`
    pub(crate) fn friend(&mut self, who: &str, name: &str) {
        let Some(other) = self.listed(who, name, "friends", |it| it.friends.clone()) else {
            return;
        };
        let shown = person(&self.name_of(&other));
        let added = self.character_mut(who).is_some_and(|it| {
            let added = it.friends.insert(other.clone());
            if !added {
                it.friends.remove(&other);
            }
            added
        });
        let text = if added {
            format!("{shown} is your friend now: you are told when they come in.")
        } else {
            format!("{shown} is no friend of yours any more.")
        };
        self.save(who);
        self.tell(who, text);
    }

    /// `ignore`
    pub(crate) fn ignore(&mut self, who: &str, name: &str) {
        let Some(other) = self.listed(who, name, "people whom you ignore", |it| it.ignored.clone())
        else {
            return;
        };
        let shown = person(&self.name_of(&other));
        let added = self.character_mut(who).is_some_and(|it| {
            let added = it.ignored.insert(other.clone());
            if !added {
                it.ignored.remove(&other);
            }
            added
        });
        let text = if added {
            format!("You hear nothing of {shown} any more. The same again ends it.")
        } else {
            format!("You hear {shown} again.")
        };
        self.save(who);
        self.tell(who, text);
    }

    /// Resolves the name to add to a list. Without a name, shows the list.
    fn listed(
        &mut self,
        who: &str,
        name: &str,
        what: &str,
        of: impl Fn(&crate::records::Character) -> std::collections::BTreeSet<String>,
    ) -> Option<String> {
        if name.is_empty() {
            let names = self.character(who).map(of).unwrap_or_default();
            let names: Vec<String> = names.iter().map(|name| person(&self.name_of(name))).collect();
            let text = if names.is_empty() {
                format!("You have no {what}.")
            } else {
                format!("Your {what}: {}.", list(&names))
            };
            self.tell(who, text);
            return None;
        }
        let other = self.known(who, name, "")?;
        if other == who {
            self.tell(who, bad("That is you."));
            return None;
        }
        Some(other)
    }

    /// `report`
    pub(crate) fn report(&mut self, who: &str, text: &str) {
        if text.is_empty() {
            return self.tell(who, format!("What is wrong? {}", exit("report bob shouts")));
        }
        let complaint = Complaint {
            at_ms: self.now_ms(),
            by: self.name_of(who),
            room: self.room_of(who),
            text: text.to_owned(),
        };
        let id = format!("{}-{}-{who}", self.region, complaint.at_ms);
        self.keep(key("complaint", &id), Some(encode(&complaint)));
        self.tell(who, "Thank you. The moderators read it.");
        self.see_complaint(&id, Some(complaint));
    }

    /// Sets a report from any region, and notifies this region's moderators of a new one.
    pub(super) fn see_complaint(&mut self, id: &str, complaint: Option<Complaint>) {
        let Some(complaint) = complaint else {
            self.complaints.remove(id);
            return;
        };
        let by = bad(&format!("{} reports:", complaint.by));
        let text = format!("{by} {}", talk(&complaint.text));
        if self.complaints.insert(id.to_owned(), complaint).is_none() && self.is_open {
            self.tell_moderators(&text);
        }
    }

    /// Sets a player's prompt.
    pub(super) fn set_prompt(&mut self, who: &str, prompt: &str) {
        if let Some(id) = self.people.get(who).and_then(|person| person.session) {
            self.show(id, Shown::Prompt(prompt.to_owned()));
        }
    }
}
