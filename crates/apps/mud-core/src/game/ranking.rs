//! The leaderboard.

use core::cmp::Reverse;

use crate::game::{Game, status};
use crate::paint::{number, person, title};

const LISTED_MAX: usize = 10;

/// `top`: all characters by level, then finished quests, then who reached the level first.
pub(crate) fn top(game: &mut Game, who: &str, _: &str) {
    let people = game.people.iter().filter(|(_, it)| it.is_registered());
    let mut rows: Vec<_> = people
        .map(|(id, it)| {
            let character = &it.character;
            let rank = game.world.rules.rank(&character.level);
            let quests = game.world.quests.iter();
            let quests = quests.filter(|quest| quest.is_finished_by(character)).count();
            let since_ms = character.level_ms.max(character.made_ms);
            (Reverse(rank), Reverse(quests), since_ms, id)
        })
        .collect();
    rows.sort_unstable();
    let mut text = title("Leaderboard");
    for (place, (_, Reverse(quests), _, id)) in (1..).zip(rows) {
        if place <= LISTED_MAX || id == who {
            let plural = if quests == 1 { "" } else { "s" };
            text += &format!(
                "\n{place}. {}, {}, {quests} quest{plural}, power {}",
                person(&game.name_of(id)),
                status::level_of(game, id).name,
                number(status::power_of(game, id))
            );
        }
    }
    game.tell(who, text);
}
