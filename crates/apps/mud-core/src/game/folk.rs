//! Where NPCs are, and their movement along routes.

use core::time::Duration;

use crate::game::{Game, Wake};
use crate::paint::{capital, person};
use crate::records::Audience;
use crate::words::{means, spells};
use crate::world::Folk;

/// The NPCs in a room, with their indexes.
pub(super) fn folk_in<'a>(game: &'a Game, room: &str) -> impl Iterator<Item = (usize, &'a Folk)> {
    let folk = game.world.folk.iter().enumerate();
    folk.filter(move |(_, it)| it.room_at(game.now_ms()) == room)
}

/// An NPC in a room, by whole words of its name or id.
pub(super) fn folk_named(game: &Game, wanted: &str, room: &str) -> Option<usize> {
    let mut folk = folk_in(game, room);
    let found = folk.find(|(_, it)| spells(&it.name, wanted) || spells(&it.id, wanted));
    found.map(|(at, _)| at)
}

/// An NPC in a room, by whole words or by prefixes.
pub(super) fn find_folk(game: &Game, wanted: &str, room: &str) -> Option<usize> {
    let by_prefix = || folk_in(game, room).find(|(_, it)| means(&it.name, wanted));
    folk_named(game, wanted, room).or_else(|| Some(by_prefix()?.0))
}

pub(super) fn plan_stroll(game: &mut Game, at: usize) {
    if let Some(period) = game.world.folk[at].period_ms() {
        let wait = Duration::from_millis(period - game.now_ms() % period);
        game.wake_after(wait, Wake::Folk(at));
    }
}

/// Tells both rooms that an NPC has moved.
pub(super) fn stroll(game: &mut Game, at: usize) {
    let (folk, now_ms) = (&game.world.folk[at], game.now_ms());
    let before_ms = now_ms.saturating_sub(folk.period_ms().unwrap_or(0));
    let [from, to] = [before_ms, now_ms].map(|at_ms| folk.room_at(at_ms).to_owned());
    if from != to {
        let name = capital(&person(&folk.name));
        let text = format!("{name} leaves for {}.", game.room_name(&to));
        game.deliver("", &Audience::Room(from), &text);
        game.deliver("", &Audience::Room(to), &format!("{name} comes in."));
    }
    plan_stroll(game, at);
}
