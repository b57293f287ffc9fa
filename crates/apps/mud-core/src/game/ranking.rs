//! The leaderboard.

use core::cmp::Reverse;

use crate::game::Game;
use crate::paint::{number, person, title};

const LISTED_MAX: usize = 10;

impl Game {
    /// `top`: all characters by level, then finished quests, then who reached the level first.
    pub(crate) fn top(&mut self, who: &str, _: &str) {
        let people = self.people.iter().filter(|(_, it)| it.is_registered());
        let mut rows: Vec<_> = people
            .map(|(id, it)| {
                let character = &it.character;
                let rank = self.world.rules.rank(&character.level);
                let quests = self.world.quests.iter();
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
                    person(&self.name_of(id)),
                    self.level_of(id).name,
                    number(self.power_of(id))
                );
            }
        }
        self.tell(who, text);
    }
}
