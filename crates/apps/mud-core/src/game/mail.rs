//! Mail: messages that are stored until the recipient clears them.

use core::time::Duration;

use crate::game::state::Letter;
use crate::game::{Game, identity, talking};
use crate::paint::{bad, duration, exit, person, talk, title};
use crate::records::{decode, encode, key};
use crate::words::first;

/// Letters in one mailbox, and how many of them one sender may have written.
const MAILBOX_MAX: usize = 50;
const SENDER_MAX: usize = 10;

const USAGE: &str = "mail ann hello";

/// `mail`
pub(crate) fn mail(game: &mut Game, who: &str, rest: &str) {
    match first(rest) {
        ("", _) => read_mail(game, who),
        ("clear", "") => clear_mail(game, who),
        (name, text) => send_mail(game, who, name, text),
    }
}

fn send_mail(game: &mut Game, who: &str, name: &str, text: &str) {
    let Some(to) = identity::known(game, who, name, USAGE) else {
        return;
    };
    if !talking::may_speak(game, who, text, USAGE) {
        return;
    }
    let (recipient, name) = (&game.people[&to], game.name_of(&to));
    let own = recipient.mail.values().filter(|it| it.from == who).count();
    if recipient.mail.len() >= MAILBOX_MAX || own >= SENDER_MAX {
        return game.tell(who, bad(&format!("{name} has to clear some mail first.")));
    }
    // As with `tell`, a sender does not learn of being ignored.
    if !recipient.character.ignored.contains(who) {
        let letter = Letter {
            at_ms: game.now_ms(),
            from: who.to_owned(),
            text: text.to_owned(),
            is_read: false,
        };
        let id = format!("{to}/{:015}-{own}-{who}-{}", letter.at_ms, game.region);
        let record = encode(&letter);
        on_mail(game, &id, Some(record.as_bytes()));
        game.store(key("mail", &id), Some(record));
    }
    game.tell(who, format!("Your letter to {} is sent.", person(&name)));
}

fn read_mail(game: &mut Game, who: &str) {
    let Some(reader) = game.people.get_mut(who) else {
        return;
    };
    reader.mail.values_mut().for_each(|it| it.is_read = true);
    let mail = &game.people[who].mail;
    let mut text = title("Mail");
    for letter in mail.values() {
        let age = duration(Duration::from_millis(game.now_ms().saturating_sub(letter.at_ms)));
        let from = person(&game.name_of(&letter.from));
        text += &format!("\n{from}, {age} ago: {}", talk(&letter.text));
    }
    text += &if mail.is_empty() {
        format!("\nNone. {} writes a letter.", exit("mail .."))
    } else {
        format!("\n{} throws these away.", exit("mail clear"))
    };
    game.tell(who, text);
}

fn clear_mail(game: &mut Game, who: &str) {
    let mail = game.people.get(who).into_iter().flat_map(|it| &it.mail);
    let read: Vec<String> = mail.filter(|(_, it)| it.is_read).map(|(id, _)| id.clone()).collect();
    for id in read {
        on_mail(game, &id, None);
        game.store(key("mail", &id), None);
    }
    game.tell(who, "The letters that you have read are gone.");
    mention_mail(game, who);
}

/// Tells a player how many letters are waiting, if any.
pub(super) fn mention_mail(game: &mut Game, who: &str) {
    let letters = match game.people.get(who).map_or(0, |it| it.mail.len()) {
        0 => return,
        1 => "1 letter".to_owned(),
        count => format!("{count} letters"),
    };
    game.tell(who, format!("You have {letters}: {}.", exit("mail")));
}

pub(super) fn on_mail(game: &mut Game, id: &str, value: Option<&[u8]>) {
    let Some((to, _)) = id.split_once('/') else {
        return;
    };
    let recipient = game.people.entry(to.to_owned()).or_default();
    let Some(letter) = decode(value) else {
        recipient.mail.remove(id);
        return;
    };
    if !recipient.mail.contains_key(id) {
        recipient.mail.insert(id.to_owned(), letter);
        if recipient.session.is_some() {
            mention_mail(game, to);
        }
    }
}
