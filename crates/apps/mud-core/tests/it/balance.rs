//! Bots play the default world to the end, in virtual time.

use std::time::Duration;

use mud_core::{Shown, World};

use crate::crowd::sign_up;
use crate::stage::Stage;

const TURN: Duration = Duration::from_secs(5);
const HOUR: Duration = Duration::from_secs(3_600);

const LEVELS: [&str; 5] = ["Undergraduate", "Masters", "PhD", "PostDoc", "Professor"];
const GOODS: [&str; 5] = ["cpu", "gpu", "asic", "quantum", "dark_matter"];

/// Stands in the shop. On each level it mines and buys until its power equals `units` of the best
/// good, then solves; it goes back to mining if fires cost it a fifth of that.
struct Bot {
    name: &'static str,
    rank: usize,
    power: u64,
    is_solving: bool,
}

impl Bot {
    fn observe(&mut self, stage: &Stage) {
        for (_, shown) in stage.unseen.iter().filter(|(name, _)| name == self.name) {
            match shown {
                Shown::Vitals(vitals) => {
                    self.rank =
                        LEVELS.iter().position(|it| *it == vitals.level).unwrap_or(LEVELS.len());
                    self.power = vitals.power;
                }
                Shown::Prompt(prompt) => self.is_solving = prompt != "> ",
                _ => {}
            }
        }
    }

    fn act(&self, stage: &mut Stage, units: u64) {
        let Some(good) = GOODS.get(self.rank) else {
            return;
        };
        let goal = units * 10_u64.pow(u32::try_from(self.rank).unwrap());
        let lines = match self.is_solving {
            true if self.power * 5 >= goal * 4 => String::new(),
            false if self.power >= goal => "solve".to_owned(),
            true => "stop".to_owned(),
            false => format!("buy {good};mine 1000"),
        };
        for line in lines.split_terminator(';') {
            stage.type_line(self.name, line);
        }
    }
}

/// The time until all of them have retired.
fn career(names: &[&'static str], units: u64) -> Duration {
    let mut stage = Stage::in_world(World::GATES, &["eu"]);
    let mut bots = Vec::new();
    for &name in names {
        sign_up(&mut stage, name);
        stage.type_line(name, "down");
        stage.type_line(name, "down");
        bots.push(Bot { name, rank: 0, power: 1, is_solving: false });
    }
    let start = stage.now;
    while bots.iter().any(|bot| bot.rank < LEVELS.len()) {
        assert!(stage.now.since(start) < 12 * HOUR, "{units} units never retire");
        for bot in &bots {
            bot.act(&mut stage, units);
        }
        stage.pass(TURN);
        bots.iter_mut().for_each(|bot| bot.observe(&stage));
        stage.clear();
    }
    stage.now.since(start)
}

#[test]
fn the_best_simple_strategy_takes_over_two_hours_and_cooperation_pays() {
    let solo = [10, 15, 20, 25].map(|units| (career(&["ann"], units), units));
    let (best, units) = solo.into_iter().min().unwrap();
    let team = career(&["ann", "bob", "cid"], units);
    println!("alone: {solo:?}; three together: {team:?}");
    assert!((2 * HOUR..4 * HOUR).contains(&best), "{solo:?}");
    assert!(team < best * 4 / 5, "{team:?} together, {best:?} alone");
}

#[test]
fn the_map_of_the_default_world_fits_a_terminal() {
    let mut stage = Stage::in_world(World::GATES, &["eu"]);
    sign_up(&mut stage, "ann");
    let map = stage.answer("ann", "map").join("\n");
    assert!(map.contains('@'), "{map}");
    assert!(map.lines().all(|line| line.chars().count() < 80), "{map}");
}
