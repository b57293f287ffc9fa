//! Messages that a world can replace to suit its genre.

use serde::Deserialize;

/// The `[phrases]` table. `{0}`, `{1}` and `{2}` are placeholders; see [`fill`].
#[derive(Clone, Debug, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct Phrases {
    pub(crate) goods: String,
    pub(crate) sold_here: String,
    pub(crate) power: String,
    pub(crate) mine_start: String,
    pub(crate) mine_nothing: String,
    pub(crate) mine_stop: String,
    pub(crate) interrupted: String,
    pub(crate) busy: String,
    pub(crate) problem: String,
    pub(crate) solve_start: String,
    pub(crate) solve_fail: String,
    pub(crate) solve_stop: String,
    pub(crate) burn: String,
    pub(crate) burn_all: String,
    pub(crate) solved: String,
    pub(crate) solved_last: String,
    pub(crate) solved_news: String,
    pub(crate) finished: String,
    pub(crate) fight_fail: String,
}

impl Default for Phrases {
    fn default() -> Self {
        Self {
            goods: "Computers".to_owned(),
            sold_here: "Computers are sold here".to_owned(),
            power: "Your computers find up to {0} at a time.".to_owned(),
            mine_start: "Your computers begin to hum".to_owned(),
            mine_nothing: "Your computers find nothing.".to_owned(),
            mine_stop: "You stop mining.".to_owned(),
            interrupted: "You leave your computers alone, and they stop.".to_owned(),
            busy: "Your computers are busy with the problem.".to_owned(),
            problem: "The problem of your level".to_owned(),
            solve_start: "The {0} problem: {1} of {2} steps are left. Your computers begin."
                .to_owned(),
            solve_fail: "You follow an idea for a while. It leads nowhere.".to_owned(),
            solve_stop: "You leave the problem to the others.".to_owned(),
            burn: "Smoke! You have {0} {1} left.".to_owned(),
            burn_all:
                "Your last computers burn. The problem has won this time. Somebody lends you a {0}."
                    .to_owned(),
            solved: "It is solved. You are {0} now".to_owned(),
            solved_last: "It is solved. There is nothing left to prove: you retire.".to_owned(),
            solved_news: "{0} has solved the {1} problem, and is {2} now.".to_owned(),
            finished: "You have solved everything there was to solve.".to_owned(),
            fight_fail: "It doesn't compile.".to_owned(),
        }
    }
}

/// Replaces the numbered placeholders of a phrase.
pub(crate) fn fill(phrase: &str, values: &[&str]) -> String {
    let replace =
        |text: String, (at, value): (usize, &&str)| text.replace(&format!("{{{at}}}"), value);
    values.iter().enumerate().fold(phrase.to_owned(), replace)
}
