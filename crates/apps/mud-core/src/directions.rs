//! Exit names and compass directions.

use std::collections::BTreeMap;

use crate::words::normalized;

/// Directions: the name, its abbreviation, its opposite, and the offset on a map (right, down).
const DIRECTIONS: [(&str, &str, &str, (i32, i32)); 10] = [
    ("north", "n", "south", (0, -1)),
    ("east", "e", "west", (1, 0)),
    ("south", "s", "north", (0, 1)),
    ("west", "w", "east", (-1, 0)),
    ("northeast", "ne", "southwest", (1, -1)),
    ("southeast", "se", "northwest", (1, 1)),
    ("southwest", "sw", "northeast", (-1, 1)),
    ("northwest", "nw", "southeast", (-1, -1)),
    ("up", "u", "down", (0, -1)),
    ("down", "d", "up", (0, 1)),
];

/// The canonical name of an exit: normalized, with compass abbreviations spelled out.
pub(crate) fn direction(word: &str) -> String {
    let word = normalized(word);
    let found = DIRECTIONS.iter().find(|(_, short, ..)| *short == word);
    found.map_or(word, |(name, ..)| (*name).to_owned())
}

/// The opposite of a direction.
pub(crate) fn back_from(way: &str) -> Option<&'static str> {
    let found = DIRECTIONS.iter().find(|(name, ..)| *name == way);
    found.map(|(_, _, back, _)| *back)
}

/// A direction's offset on a map.
pub(crate) fn step_of(way: &str) -> Option<(i32, i32)> {
    let found = DIRECTIONS.iter().find(|(name, ..)| *name == way);
    found.map(|(.., step)| *step)
}

/// Renames exits to their canonical names. One that would replace another keeps its name.
pub(crate) fn canonicalize(exits: &mut BTreeMap<String, String>) {
    for way in exits.keys().cloned().collect::<Vec<_>>() {
        let name = direction(&way);
        if !exits.contains_key(&name)
            && let Some(to) = exits.remove(&way)
        {
            exits.insert(name, to);
        }
    }
}
