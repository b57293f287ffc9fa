//! Mail: messages that are stored until the recipient clears them.

use core::time::Duration;

use crate::game::Game;
use crate::game::login::span;
use crate::game::state::Letter;
use crate::paint::{bad, exit, person, talk, title};
use crate::records::{decode, encode, key};
use crate::words::first;

/// Letters in one mailbox, and how many of them one sender may have written.
const MAILBOX_MAX: usize = 50;
const SENDER_MAX: usize = 10;

const USAGE: &str = "mail ann hello";

impl Game {
    /// `mail`
    pub(crate) fn mail(&mut self, who: &str, rest: &str) {
        match first(rest) {
            ("", _) => self.read_mail(who),
            ("clear", "") => self.clear_mail(who),
            (name, text) => self.send_mail(who, name, text),
        }
    }

    fn send_mail(&mut self, who: &str, name: &str, text: &str) {
        let Some(to) = self.known(who, name, USAGE) else {
            return;
        };
        if !self.may_speak(who, text, USAGE) {
            return;
        }
        let (recipient, name) = (&self.people[&to], self.name_of(&to));
        let own = recipient.mail.values().filter(|it| it.from == who).count();
        if recipient.mail.len() >= MAILBOX_MAX || own >= SENDER_MAX {
            return self.tell(who, bad(&format!("{name} has to clear some mail first.")));
        }
        // As with `tell`, a sender does not learn of being ignored.
        if !recipient.character.ignored.contains(who) {
            let letter = Letter {
                at_ms: self.now_ms(),
                from: who.to_owned(),
                text: text.to_owned(),
                is_read: false,
            };
            let id = format!("{to}/{:015}-{own}-{who}-{}", letter.at_ms, self.region);
            let record = encode(&letter);
            self.see_mail(&id, Some(record.as_bytes()));
            self.keep(key("mail", &id), Some(record));
        }
        self.tell(who, format!("Your letter to {} is sent.", person(&name)));
    }

    fn read_mail(&mut self, who: &str) {
        let Some(reader) = self.people.get_mut(who) else {
            return;
        };
        reader.mail.values_mut().for_each(|it| it.is_read = true);
        let mail = &self.people[who].mail;
        let mut text = title("Mail");
        for letter in mail.values() {
            let age = span(Duration::from_millis(self.now_ms().saturating_sub(letter.at_ms)));
            let from = person(&self.name_of(&letter.from));
            text += &format!("\n{from}, {age} ago: {}", talk(&letter.text));
        }
        text += &if mail.is_empty() {
            format!("\nNone. {} writes a letter.", exit("mail .."))
        } else {
            format!("\n{} throws these away.", exit("mail clear"))
        };
        self.tell(who, text);
    }

    fn clear_mail(&mut self, who: &str) {
        let mail = self.people.get(who).into_iter().flat_map(|it| &it.mail);
        let read: Vec<String> =
            mail.filter(|(_, it)| it.is_read).map(|(id, _)| id.clone()).collect();
        for id in read {
            self.see_mail(&id, None);
            self.keep(key("mail", &id), None);
        }
        self.tell(who, "The letters that you have read are gone.");
        self.mention_mail(who);
    }

    /// Tells a player how many letters are waiting, if any.
    pub(super) fn mention_mail(&mut self, who: &str) {
        let letters = match self.people.get(who).map_or(0, |it| it.mail.len()) {
            0 => return,
            1 => "1 letter".to_owned(),
            count => format!("{count} letters"),
        };
        self.tell(who, format!("You have {letters}: {}.", exit("mail")));
    }

    pub(super) fn see_mail(&mut self, id: &str, value: Option<&[u8]>) {
        let Some((to, _)) = id.split_once('/') else {
            return;
        };
        let recipient = self.people.entry(to.to_owned()).or_default();
        let Some(letter) = decode(value) else {
            recipient.mail.remove(id);
            return;
        };
        if !recipient.mail.contains_key(id) {
            recipient.mail.insert(id.to_owned(), letter);
            if recipient.session.is_some() {
                self.mention_mail(to);
            }
        }
    }
}
