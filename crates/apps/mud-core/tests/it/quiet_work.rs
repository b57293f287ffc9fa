//! Mining and solving continue in the background.

use std::time::Duration;

use mud_core::World;

use crate::parser::{INN, ann_and_bob_in};
use crate::partitions::{expect, play};

const HOUR: Duration = Duration::from_secs(3_600);

#[test]
fn long_mining_shows_its_first_attempts_and_its_total() {
    let mut stage = ann_and_bob_in(INN);
    let seen = stage.sees("ann", |stage| {
        stage.type_line("ann", "mine 1000");
        stage.pass(HOUR / 6);
        stage.hand_over(0, true);
        stage.pass(HOUR);
    });
    let coins: u64 = stage.accounts.values().sum();
    assert!(coins > 800, "{coins}");
    let total = format!("You have found {coins} coins in all. You have {coins} coins.");
    assert!(seen[11].starts_with("Your work goes on quietly."), "{seen:?}");
    assert_eq!(seen[12..], ["You stop mining.", &total]);
}

#[test]
fn a_player_walks_and_takes_things_while_mining() {
    let mut stage = ann_and_bob_in(INN);
    expect(&mut stage, "ann", "get candle;mine 100;up", "Your work goes on quietly.");
    assert_eq!(stage.sees("ann", |stage| stage.pass(HOUR / 60)), [""; 0]);
    expect(&mut stage, "ann", "down;stats", " of 100 attempts.");
    let seen = play(&mut stage, "ann", "stop");
    let coins: u64 = stage.accounts.values().sum();
    assert!(coins > 10 && seen.contains(&format!("found {coins} coins in all")), "{seen}");
}

#[test]
fn a_problem_is_solved_quietly_in_another_room() {
    let levels = "[{ name = 'A', steps = 500 }, { name = 'B' }]";
    let goods = "[{ id = 'pen', price = 1, power = 1 }]";
    let rules = format!("[rules]\nburn_percent = 0\nlevel = {levels}\ngood = {goods}");
    let mut stage = ann_and_bob_in(&format!("{INN}{rules}"));
    expect(&mut stage, "ann", "get candle;solve;up;stats", "You are at work on it.");
    let seen = stage.sees("ann", |stage| stage.pass(HOUR));
    assert_eq!(seen, ["It is solved. There is nothing left to prove: you retire."]);
}

#[test]
fn a_solver_can_join_a_fight_and_leaves_it_with_its_room() {
    let mut stage = ann_and_bob_in(&World::GATES.replace("burn_percent = 1", "burn_percent = 0"));
    play(&mut stage, "ann", "solve;down");
    stage.pass(Duration::from_secs(26 * 60));
    expect(&mut stage, "ann", "solve", "You join The Deadline.");
    expect(&mut stage, "ann", "up;stop", "You are doing nothing");
}
