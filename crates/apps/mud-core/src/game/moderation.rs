//! Moderation: muting, banning, reports and roles.

use core::time::Duration;

use crate::game::{Game, identity, looking, presence};
use crate::paint::{bad, duration, exit, good, person, title};
use crate::records::{Audience, Role, encode, key};
use crate::standing::{BAN, MUTE, Sanction};
use crate::words::first;

/// The longest mute or ban: a year.
const MINUTES_MAX: u64 = 525_600;

pub(super) fn tell_moderators(game: &mut Game, text: &str) {
    let people: Vec<String> = game.inside.values().flatten().cloned().collect();
    for who in people {
        if identity::has_role(game, &who, Role::Moderator) {
            game.tell(&who, text);
        }
    }
}

fn set_standing(game: &mut Game, who: &str, kind: &str, record: String) {
    if let Some(it) = game.people.get_mut(who) {
        it.standing.apply(kind, Some(record.as_bytes()));
        game.store(key(kind, who), Some(record));
    }
}

/// The record of a sanction by `who` that starts now.
fn sanction(game: &Game, who: &str, minutes: u64, why: &str) -> String {
    encode(&Sanction {
        until_ms: game.now_ms() + minutes * 60_000,
        by: game.name_of(who),
        why: why.to_owned(),
    })
}

/// Reads `WHO MINUTES WHY`.
fn sentence(game: &mut Game, who: &str, rest: &str, usage: &str) -> Option<(String, u64, String)> {
    let (name, rest) = first(rest);
    let other = identity::known(game, who, name, usage)?;
    let (minutes, why) = first(rest);
    let Some(minutes) = minutes.parse::<u64>().ok().filter(|it| *it <= MINUTES_MAX) else {
        game.tell(who, format!("For how many minutes, and why? {}", exit(usage)));
        return None;
    };
    let why = if why.is_empty() { "no reason was given" } else { why };
    Some((other, minutes, why.to_owned()))
}

/// `mute`
pub(crate) fn mute(game: &mut Game, who: &str, rest: &str) {
    let Some((other, minutes, why)) = sentence(game, who, rest, "mute bob 10 shouting") else {
        return;
    };
    if minutes > 0 && identity::is_admin(game, &other) {
        return game.tell(who, bad("An administrator cannot be muted."));
    }
    if other == who && !identity::is_admin(game, who) {
        return game.tell(who, bad("That is up to another moderator."));
    }
    set_standing(game, &other, MUTE, sanction(game, who, minutes, &why));
    let name = person(&game.name_of(&other));
    if minutes == 0 {
        game.tell(&other, "You may speak again.");
        return game.tell(who, format!("{name} may speak again."));
    }
    let left = duration(Duration::from_secs(minutes * 60));
    game.tell(&other, bad(&format!("You can't say anything for {left}: {why}")));
    game.tell(who, format!("{name} is silent for {left}."));
}

/// `kick`
pub(crate) fn kick(game: &mut Game, who: &str, rest: &str) {
    let (name, why) = first(rest);
    let Some(other) = looking::find_person(game, name, None) else {
        return game.tell(who, format!("Whom? {}", exit("kick bob take a break")));
    };
    if !game.people.get(&other).is_some_and(|it| it.is_here(&game.region)) {
        return game
            .tell(who, "They are connected to another region: a moderator there can do it.");
    }
    let why = if why.is_empty() { String::new() } else { format!(" {why}") };
    game.tell(&other, bad(&format!("You are sent home.{why}")));
    presence::leave(game, &other, "is sent home.");
    let name = person(&game.name_of(&other));
    game.tell(who, format!("{name} is gone, and can come back."));
}

/// `ban`
pub(crate) fn ban(game: &mut Game, who: &str, rest: &str) {
    let Some((other, minutes, why)) = sentence(game, who, rest, "ban bob 60 cheating") else {
        return;
    };
    if minutes > 0 && identity::is_admin(game, &other) {
        return game.tell(who, bad("An administrator cannot be banned."));
    }
    set_standing(game, &other, BAN, sanction(game, who, minutes, &why));
    let name = person(&game.name_of(&other));
    if minutes == 0 {
        return game.tell(who, format!("{name} may come in again."));
    }
    let left = duration(Duration::from_secs(minutes * 60));
    enforce_ban(game, &other);
    game.tell(who, format!("{name} stays out for {left}."));
}

/// The remaining time and the reason of a player's ban, as text. Administrators are exempt: a
/// region with another `--admin` list may have banned one.
pub(super) fn ban_of(game: &Game, who: &str) -> Option<String> {
    let (until_ms, why) = game.people.get(who)?.standing.ban();
    let left = Duration::from_millis(until_ms.saturating_sub(game.now_ms()));
    let is_banned = !left.is_zero() && !identity::is_admin(game, who);
    is_banned.then(|| format!("{}: {why}", duration(left)))
}

/// Disconnects a player who is banned and in this region.
pub(super) fn enforce_ban(game: &mut Game, who: &str) {
    let is_here = game.people.get(who).is_some_and(|it| it.is_here(&game.region));
    if is_here && let Some(ban) = ban_of(game, who) {
        game.tell(who, bad(&format!("You have to leave, for {ban}")));
        presence::leave(game, who, "has to leave.");
    }
}

/// `reports`
pub(crate) fn reports(game: &mut Game, who: &str, rest: &str) {
    if rest == "done" {
        return clear_reports(game, who);
    }
    if let Some(moderator) = game.people.get_mut(who) {
        moderator.reports_read = game.complaints.keys().cloned().collect();
    }
    let mut text = title("Reports");
    for it in game.complaints.values() {
        let ago = duration(Duration::from_millis(game.now_ms().saturating_sub(it.at_ms)));
        let room = game.rooms.get(&it.room).map_or("somewhere", |room| &room.name);
        text += &format!(
            "\n{}, {ago} ago, in {room}: {}",
            person(&it.by),
            crate::paint::talk(&it.text)
        );
    }
    text += &if game.complaints.is_empty() {
        "\nNone.".to_owned()
    } else {
        format!("\n{} clears the list.", exit("reports done"))
    };
    game.tell(who, text);
}

/// Removes the reports that were listed to a moderator.
fn clear_reports(game: &mut Game, who: &str) {
    let read = game.people.get_mut(who).map(|it| core::mem::take(&mut it.reports_read));
    for id in read.unwrap_or_default() {
        if game.complaints.remove(&id).is_some() {
            game.store(key("complaint", &id), None);
        }
    }
    let text = match game.complaints.is_empty() {
        true => good("All reports are done."),
        false => format!("Unread reports are kept: {} lists them.", exit("reports")),
    };
    game.tell(who, text);
}

/// `role`
pub(crate) fn role(game: &mut Game, who: &str, rest: &str) {
    let usage = "role ann builder on";
    let (name, rest) = first(rest);
    let Some(other) = identity::known(game, who, name, usage) else {
        return;
    };
    let (role, on) = first(rest);
    let (Some(role), "on" | "off") = (Role::named(role), on) else {
        return game.tell(who, format!("Which role, on or off? {}", exit(usage)));
    };
    if !identity::is_admin(game, who) {
        return game.tell(who, "Only an administrator can do that: see --admin of the server.");
    }
    set_standing(game, &other, role.name(), encode(&(on == "on")));
    let name = person(&game.name_of(&other));
    let text = if on == "on" { "is" } else { "is no longer" };
    game.tell(who, format!("{name} {text} a {}.", role.name()));
    game.tell(
        &other,
        format!("You are {} a {}.", if on == "on" { "now" } else { "no longer" }, role.name()),
    );
}

/// `announce`
pub(crate) fn proclaim(game: &mut Game, who: &str, text: &str) {
    if text.is_empty() {
        return game.tell(who, "What?");
    }
    let line = title(&format!("Everybody: {text}"));
    game.tell(who, line.clone());
    game.spread(who, Audience::All, &line);
}

/// `restart`
pub(crate) fn restart(game: &mut Game, who: &str, _: &str) {
    if !identity::is_admin(game, who) {
        return game.tell(who, bad("Only an administrator can do that."));
    }
    game.tell(who, "The game is restarting.");
    game.output.restart = game.people.get(who).and_then(|it| it.session);
}
