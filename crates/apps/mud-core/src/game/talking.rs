//! Speech, private messages, the chat channel, friends and ignore lists.

use core::time::Duration;

use crate::game::{Game, identity, looking, moderation, quests};
use crate::paint::{bad, duration, exit, list, person, talk};
use crate::records::{Audience, Complaint, encode, key};
use crate::words::first;

/// Whether a player may send this text. If not, tells them why.
pub(super) fn may_speak(game: &mut Game, who: &str, text: &str, usage: &str) -> bool {
    if text.is_empty() {
        game.tell(who, format!("What? Type it behind the word: {}", exit(usage)));
        return false;
    }
    let Some(standing) = game.people.get(who).map(|person| &person.standing) else {
        return false;
    };
    let (until_ms, why) = standing.mute();
    let left = until_ms.saturating_sub(game.now_ms());
    if left > 0 {
        let left = duration(Duration::from_millis(left));
        let text = format!("You can't say anything for {left}: {why}");
        game.tell(who, bad(&text));
    }
    left == 0
}

/// `say`
pub(crate) fn speak(game: &mut Game, who: &str, text: &str) {
    if may_speak(game, who, text, "say hello") {
        game.tell(who, format!("You say, {}", talk(&format!("\"{text}\""))));
        game.act(who, &format!("says, {}", talk(&format!("\"{text}\""))));
        quests::said(game, who, text);
    }
}

/// `emote`
pub(crate) fn emote(game: &mut Game, who: &str, text: &str) {
    if may_speak(game, who, text, "emote smiles") {
        let name = person(&game.name_of(who));
        game.tell(who, format!("{name} {}", talk(text)));
        game.act(who, &talk(text));
    }
}

/// `chat`
pub(crate) fn chat(game: &mut Game, who: &str, text: &str) {
    if may_speak(game, who, text, "chat hello") {
        let line = format!("[chat] {}: {}", person(&game.name_of(who)), talk(text));
        game.tell(who, line.clone());
        game.spread(who, Audience::Channel, &line);
    }
}

/// `tell`
pub(crate) fn tell_one(game: &mut Game, who: &str, rest: &str) {
    let (name, text) = first(rest);
    let Some(other) = looking::find_person(game, name, None) else {
        let text = if name.is_empty() {
            format!("Whom? {}", exit("tell ann hello"))
        } else {
            bad(&format!("{name} is not here at the moment."))
        };
        return game.tell(who, text);
    };
    whisper(game, who, &other, text);
}

fn whisper(game: &mut Game, who: &str, other: &str, text: &str) {
    if other == who {
        return game.tell(who, "You talk to yourself. It helps.");
    }
    if !may_speak(game, who, text, "tell ann hello") {
        return;
    }
    let (me, name) = (person(&game.name_of(who)), person(&game.name_of(other)));
    let said = talk(&format!("\"{text}\""));
    game.tell(who, format!("You tell {name}, {said}"));
    let lost = game.people.get(other).and_then(|it| it.presence.as_ref());
    if lost.is_some_and(|presence| presence.lost) {
        game.tell(who, format!("{name} has lost the connection, and will read it afterwards."));
    }
    if let Some(it) = game.people.get_mut(other)
        && !it.character.ignored.contains(who)
    {
        it.last_from = Some(who.to_owned());
    }
    game.spread(who, Audience::Person(other.to_owned()), &format!("{me} tells you, {said}"));
}

/// `reply`
pub(crate) fn reply(game: &mut Game, who: &str, text: &str) {
    let last = game.people.get(who).and_then(|person| person.last_from.clone());
    let Some(other) = last else {
        return game.tell(who, "Nobody has told you anything yet.");
    };
    if game.people.get(&other).is_none_or(|it| it.presence.is_none()) {
        let name = person(&game.name_of(&other));
        return game.tell(who, format!("{name} is not here any more."));
    }
    whisper(game, who, &other, text);
}

/// `friend`
pub(crate) fn friend(game: &mut Game, who: &str, name: &str) {
    let Some(other) = listed(game, who, name, "friends", |it| it.friends.clone()) else {
        return;
    };
    let shown = person(&game.name_of(&other));
    let added = game.character_mut(who).is_some_and(|it| {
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
    game.save(who);
    game.tell(who, text);
}

/// `ignore`
pub(crate) fn ignore(game: &mut Game, who: &str, name: &str) {
    let Some(other) = listed(game, who, name, "people whom you ignore", |it| it.ignored.clone())
    else {
        return;
    };
    let shown = person(&game.name_of(&other));
    let added = game.character_mut(who).is_some_and(|it| {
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
    game.save(who);
    game.tell(who, text);
}

/// Resolves the name to add to a list. Without a name, shows the list.
fn listed(
    game: &mut Game,
    who: &str,
    name: &str,
    what: &str,
    of: impl Fn(&crate::records::Character) -> std::collections::BTreeSet<String>,
) -> Option<String> {
    if name.is_empty() {
        let names = game.character(who).map(of).unwrap_or_default();
        let names: Vec<String> = names.iter().map(|name| person(&game.name_of(name))).collect();
        let text = if names.is_empty() {
            format!("You have no {what}.")
        } else {
            format!("Your {what}: {}.", list(&names))
        };
        game.tell(who, text);
        return None;
    }
    let other = identity::known(game, who, name, "")?;
    if other == who {
        game.tell(who, bad("That is you."));
        return None;
    }
    Some(other)
}

/// `report`
pub(crate) fn report(game: &mut Game, who: &str, text: &str) {
    if text.is_empty() {
        return game.tell(who, format!("What is wrong? {}", exit("report bob shouts")));
    }
    let complaint = Complaint {
        at_ms: game.now_ms(),
        by: game.name_of(who),
        room: game.room_of(who),
        text: text.to_owned(),
    };
    let id = format!("{}-{}-{who}", game.region, complaint.at_ms);
    game.store(key("complaint", &id), Some(encode(&complaint)));
    game.tell(who, "Thank you. The moderators read it.");
    on_complaint(game, &id, Some(complaint));
}

/// Sets a report from any region, and notifies this region's moderators of a new one.
pub(super) fn on_complaint(game: &mut Game, id: &str, complaint: Option<Complaint>) {
    let Some(complaint) = complaint else {
        game.complaints.remove(id);
        return;
    };
    let by = bad(&format!("{} reports:", complaint.by));
    let text = format!("{by} {}", talk(&complaint.text));
    if game.complaints.insert(id.to_owned(), complaint).is_none() && game.is_open {
        moderation::tell_moderators(game, &text);
    }
}
