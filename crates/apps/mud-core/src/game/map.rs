//! Maps of the surrounding rooms.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use crate::directions::step_of;
use crate::game::{Exit, Game, Scene, SessionId, Spot};
use crate::paint::{bad, title};

/// The radius of a map, in rooms.
const STEPS_MAX: i32 = 8;

/// A map whose room names would make it wider than this names only the adjacent rooms.
const COLUMNS_MAX: usize = 79;

/// `map`
pub(crate) fn map(game: &mut Game, who: &str, _: &str) {
    let room = game.room_of(who);
    let map = around(game, &room);
    let mut text = draw(&map, true);
    if map.len() <= 1 {
        text = bad("There is nothing to draw.");
    } else if text.lines().any(|line| line.chars().count() > COLUMNS_MAX) {
        text = draw(&map, false);
        let exits = game.rooms.get(&room).into_iter().flat_map(|it| &it.exits);
        for (way, to) in exits {
            if let Some(spot) = map.iter().find(|spot| spot.id == *to) {
                text += &format!("\n{way}: {}", spot.name);
            }
        }
    }
    game.tell(who, text);
}

/// A player's scene. The map is large and changes with every move, so it is sent only to
/// clients that draw it.
pub(super) fn scene(game: &Game, who: &str, session: SessionId) -> Option<Scene> {
    let id = game.room_of(who);
    let room = game.rooms.get(&id)?;
    let map = if game.mapless.contains(&session) { Vec::new() } else { around(game, &id) };
    Some(Scene { name: room.name.clone(), exits: room.exits.clone(), id, map })
}

/// A room and those around it, nearest first. Up is drawn as north, and down as south.
fn around(game: &Game, room: &str) -> Vec<Spot> {
    let room = room.to_owned();
    let (mut map, mut ahead) = (Vec::new(), VecDeque::from([(room.clone(), 0, 0)]));
    let (mut seen, mut taken) = (BTreeSet::from([room]), BTreeSet::from([(0, 0)]));
    while let Some((at, x, y)) = ahead.pop_front() {
        let Some(here) = game.rooms.get(&at) else {
            continue;
        };
        let mut exits = Vec::new();
        for (way, to) in &here.exits {
            let Some((right, down)) = step_of(way) else {
                continue;
            };
            let spot = (x + right, y + down);
            let is_far = spot.0.abs() > STEPS_MAX || spot.1.abs() > STEPS_MAX;
            if !is_far && !seen.contains(to) && taken.insert(spot) {
                seen.insert(to.clone());
                ahead.push_back((to.clone(), spot.0, spot.1));
            }
            exits.push(Exit { x: right, y: down });
        }
        let name = here.name.clone();
        map.push(Spot { id: at, name, x, y, exits });
    }
    map
}

/// Draws rooms as `o` and the player as `@`, optionally with the room names beside each row.
fn draw(map: &[Spot], has_names: bool) -> String {
    let spots: BTreeMap<(i32, i32), &Spot> =
        map.iter().map(|spot| ((spot.y, spot.x), spot)).collect();
    let bounds = |of: fn(&Spot) -> i32| {
        let all = map.iter().map(of);
        (all.clone().min().unwrap_or(0), all.max().unwrap_or(0))
    };
    let ((left, right), (top, bottom)) = (bounds(|spot| spot.x), bounds(|spot| spot.y));
    let leads = |x: i32, y: i32, to: (i32, i32)| {
        let spot = spots.get(&(y, x));
        let has = spot.is_some_and(|spot| spot.exits.iter().any(|exit| (exit.x, exit.y) == to));
        has && spots.contains_key(&(y + to.1, x + to.0))
    };
    let mut lines = vec![title("Map")];
    for y in top..=bottom {
        let (mut row, mut below, mut names) = (String::new(), String::new(), Vec::new());
        for x in left..=right {
            row.push(match spots.get(&(y, x)) {
                Some(_) if (x, y) == (0, 0) => '@',
                Some(_) => 'o',
                None => ' ',
            });
            let named = spots.get(&(y, x)).filter(|_| has_names);
            names.extend(named.map(|spot| spot.name.as_str()));
            let across = leads(x, y, (1, 0)) || leads(x + 1, y, (-1, 0));
            row.push_str(if across { " - " } else { "   " });
            let down = leads(x, y, (0, 1)) || leads(x, y + 1, (0, -1));
            below.push(if down { '|' } else { ' ' });
            let falls = leads(x, y, (1, 1)) || leads(x + 1, y + 1, (-1, -1));
            let rises = leads(x + 1, y, (-1, 1)) || leads(x, y + 1, (1, -1));
            below.push_str(match (falls, rises) {
                (true, true) => " X ",
                (true, false) => " \\ ",
                (false, true) => " / ",
                (false, false) => "   ",
            });
        }
        lines.push(format!("{row} {}", names.join(", ")).trim_end().to_owned());
        if !below.trim().is_empty() {
            lines.push(below.trim_end().to_owned());
        }
    }
    lines.join("\n")
}
