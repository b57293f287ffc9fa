//! Moderation: muting, banning, reports and roles.

use core::time::Duration;

use crate::game::Game;
use crate::game::login::span;
use crate::paint::{bad, exit, good, person, title};
use crate::records::{Audience, Role, encode, key};
use crate::standing::{BAN, MUTE, Sanction};
use crate::words::first;

/// The longest mute or ban: a year.
const MINUTES_MAX: u64 = 525_600;

impl Game {
    /// Whether a player has a role. Administrators have all.
    pub(super) fn has_role(&self, who: &str, role: Role) -> bool {
        let has = |it: &super::Person| it.standing.has(role);
        self.is_admin(who) || self.people.get(who).is_some_and(has)
    }

    pub(super) fn tell_moderators(&mut self, text: &str) {
        let people: Vec<String> = self.inside.values().flatten().cloned().collect();
        for who in people {
            if self.has_role(&who, Role::Moderator) {
                self.tell(&who, text);
            }
        }
    }

    /// Finds a player by full name, online or not; otherwise tells `who`.
    pub(super) fn known(&mut self, who: &str, name: &str, usage: &str) -> Option<String> {
        let found = self.registered(name);
        if found.is_none() {
            let text = if name.is_empty() {
                format!("Whom? {}", exit(usage))
            } else {
                bad(&format!("Nobody is called {name}."))
            };
            self.tell(who, text);
        }
        found
    }

    fn set_standing(&mut self, who: &str, kind: &str, record: String) {
        if let Some(it) = self.people.get_mut(who) {
            it.standing.apply(kind, Some(record.as_bytes()));
            self.keep(key(kind, who), Some(record));
        }
    }

    /// The record of a sanction by `who` that starts now.
    fn sanction(&self, who: &str, minutes: u64, why: &str) -> String {
        encode(&Sanction {
            until_ms: self.now_ms() + minutes * 60_000,
            by: self.name_of(who),
            why: why.to_owned(),
        })
    }

    /// Reads `WHO MINUTES WHY`.
    fn sentence(&mut self, who: &str, rest: &str, usage: &str) -> Option<(String, u64, String)> {
        let (name, rest) = first(rest);
        let other = self.known(who, name, usage)?;
        let (minutes, why) = first(rest);
        let Some(minutes) = minutes.parse::<u64>().ok().filter(|it| *it <= MINUTES_MAX) else {
            self.tell(who, format!("For how many minutes, and why? {}", exit(usage)));
            return None;
        };
        let why = if why.is_empty() { "no reason was given" } else { why };
        Some((other, minutes, why.to_owned()))
    }

    /// `mute`
    pub(crate) fn mute(&mut self, who: &str, rest: &str) {
        let Some((other, minutes, why)) = self.sentence(who, rest, "mute bob 10 shouting") else {
            return;
        };
        if minutes > 0 && self.is_admin(&other) {
            return self.tell(who, bad("An administrator cannot be muted."));
        }
        if other == who && !self.is_admin(who) {
            return self.tell(who, bad("That is up to another moderator."));
        }
        self.set_standing(&other, MUTE, self.sanction(who, minutes, &why));
        let name = person(&self.name_of(&other));
        if minutes == 0 {
            self.tell(&other, "You may speak again.");
            return self.tell(who, format!("{name} may speak again."));
        }
        let left = span(Duration::from_secs(minutes * 60));
        self.tell(&other, bad(&format!("You can't say anything for {left}: {why}")));
        self.tell(who, format!("{name} is silent for {left}."));
    }

    /// `kick`
    pub(crate) fn kick(&mut self, who: &str, rest: &str) {
        let (name, why) = first(rest);
        let Some(other) = self.find_person(name, None) else {
            return self.tell(who, format!("Whom? {}", exit("kick bob take a break")));
        };
        if !self.people.get(&other).is_some_and(|it| it.is_here(&self.region)) {
            return self
                .tell(who, "They are connected to another region: a moderator there can do it.");
        }
        let why = if why.is_empty() { String::new() } else { format!(" {why}") };
        self.tell(&other, bad(&format!("You are sent home.{why}")));
        self.leave(&other, "is sent home.");
        let name = person(&self.name_of(&other));
        self.tell(who, format!("{name} is gone, and can come back."));
    }

    /// `ban`
    pub(crate) fn ban(&mut self, who: &str, rest: &str) {
        let Some((other, minutes, why)) = self.sentence(who, rest, "ban bob 60 cheating") else {
            return;
        };
        if minutes > 0 && self.is_admin(&other) {
            return self.tell(who, bad("An administrator cannot be banned."));
        }
        self.set_standing(&other, BAN, self.sanction(who, minutes, &why));
        let name = person(&self.name_of(&other));
        if minutes == 0 {
            return self.tell(who, format!("{name} may come in again."));
        }
        let left = span(Duration::from_secs(minutes * 60));
        self.enforce_ban(&other);
        self.tell(who, format!("{name} stays out for {left}."));
    }

    /// The remaining time and the reason of a player's ban, as text. Administrators are exempt: a
    /// region with another `--admin` list may have banned one.
    pub(super) fn ban_of(&self, who: &str) -> Option<String> {
        let (until_ms, why) = self.people.get(who)?.standing.ban();
        let left = Duration::from_millis(until_ms.saturating_sub(self.now_ms()));
        let is_banned = !left.is_zero() && !self.is_admin(who);
        is_banned.then(|| format!("{}: {why}", span(left)))
    }

    /// Disconnects a player who is banned and in this region.
    pub(super) fn enforce_ban(&mut self, who: &str) {
        let is_here = self.people.get(who).is_some_and(|it| it.is_here(&self.region));
        if is_here && let Some(ban) = self.ban_of(who) {
            self.tell(who, bad(&format!("You have to leave, for {ban}")));
            self.leave(who, "has to leave.");
        }
    }

    /// `reports`
    pub(crate) fn reports(&mut self, who: &str, rest: &str) {
        if rest == "done" {
            return self.clear_reports(who);
        }
        if let Some(moderator) = self.people.get_mut(who) {
            moderator.reports_read = self.complaints.keys().cloned().collect();
        }
        let mut text = title("Reports");
        for it in self.complaints.values() {
            let ago = span(Duration::from_millis(self.now_ms().saturating_sub(it.at_ms)));
            let room = self.rooms.get(&it.room).map_or("somewhere", |room| &room.name);
            text += &format!(
                "\n{}, {ago} ago, in {room}: {}",
                person(&it.by),
                crate::paint::talk(&it.text)
            );
        }
        text += &if self.complaints.is_empty() {
            "\nNone.".to_owned()
        } else {
            format!("\n{} clears the list.", exit("reports done"))
        };
        self.tell(who, text);
    }

    /// Removes the reports that were listed to a moderator.
    fn clear_reports(&mut self, who: &str) {
        let read = self.people.get_mut(who).map(|it| core::mem::take(&mut it.reports_read));
        for id in read.unwrap_or_default() {
            if self.complaints.remove(&id).is_some() {
                self.keep(key("complaint", &id), None);
            }
        }
        let text = match self.complaints.is_empty() {
            true => good("All reports are done."),
            false => format!("Unread reports are kept: {} lists them.", exit("reports")),
        };
        self.tell(who, text);
    }

    /// `role`
    pub(crate) fn role(&mut self, who: &str, rest: &str) {
        let usage = "role ann builder on";
        let (name, rest) = first(rest);
        let Some(other) = self.known(who, name, usage) else {
            return;
        };
        let (role, on) = first(rest);
        let (Some(role), "on" | "off") = (Role::named(role), on) else {
            return self.tell(who, format!("Which role, on or off? {}", exit(usage)));
        };
        if !self.is_admin(who) {
            return self.tell(who, "Only an administrator can do that: see --admin of the server.");
        }
        self.set_standing(&other, role.name(), encode(&(on == "on")));
        let name = person(&self.name_of(&other));
        let text = if on == "on" { "is" } else { "is no longer" };
        self.tell(who, format!("{name} {text} a {}.", role.name()));
        self.tell(
            &other,
            format!("You are {} a {}.", if on == "on" { "now" } else { "no longer" }, role.name()),
        );
    }

    /// `announce`
    pub(crate) fn proclaim(&mut self, who: &str, text: &str) {
        if text.is_empty() {
            return self.tell(who, "What?");
        }
        let line = title(&format!("Everybody: {text}"));
        self.tell(who, line.clone());
        self.spread(who, Audience::All, &line);
    }

    /// `restart`
    pub(crate) fn restart(&mut self, who: &str, _: &str) {
        if !self.is_admin(who) {
            return self.tell(who, bad("Only an administrator can do that."));
        }
        self.tell(who, "The game is restarting.");
        self.output.restart = self.people.get(who).and_then(|it| it.session);
    }
}
