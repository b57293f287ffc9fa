//! Transcripts of play, and invariants under random play.

#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

mod answers;
mod balance;
mod careers;
mod crowd;
mod dead_ends;
mod limits;
mod names;
mod parser;
mod partitions;
mod players;
mod programs;
mod quiet_work;
mod stage;
mod worlds;

use expect_test::expect_file;

/// Plays a script, and compares all output with the transcript. `UPDATE_EXPECT=1` updates it.
fn story(name: &str) {
    let path = format!("{}/tests/stories/{name}.txt", env!("CARGO_MANIFEST_DIR"));
    let script = std::fs::read_to_string(&path).unwrap();
    let seen = stage::Stage::new(&["eu", "us"]).play(&script);
    expect_file![path].assert_eq(&seen);
}

#[test]
fn alone() {
    story("alone");
}

#[test]
fn a_wanted_gift() {
    story("a_wanted_gift");
}

#[test]
fn four_together() {
    story("four_together");
}

#[test]
fn across_a_cut() {
    story("across_a_cut");
}

#[test]
fn across_a_restart_in_the_middle_of_a_login() {
    story("across_a_restart");
}

#[test]
fn players_stay_connected_when_the_game_restarts() {
    story("a_new_run");
}

#[test]
fn read_aloud() {
    story("read_aloud");
    let text = std::fs::read_to_string(format!(
        "{}/tests/stories/read_aloud.txt",
        env!("CARGO_MANIFEST_DIR")
    ));
    let marks = |line: &str| {
        let mut longest = (0, 0);
        for letter in line.chars() {
            longest.0 = if letter.is_ascii_punctuation() { longest.0 + 1 } else { 0 };
            longest.1 = longest.1.max(longest.0);
        }
        longest.1
    };
    let text = text.unwrap();
    let seen = text.lines().filter_map(|line| line.split_once("| "));
    for (_, line) in seen.take(50) {
        assert!(marks(line) <= 3, "{line}");
    }
}

#[test]
fn contests_that_are_won_and_lost() {
    story("contests");
}

#[test]
fn builders_and_moderators() {
    story("builders_and_moderators");
}

#[test]
fn ways_that_lead_elsewhere() {
    story("ways_that_lead_elsewhere");
}

#[test]
fn what_belongs_to_whom() {
    story("what_belongs_to_whom");
}

#[test]
fn two_quests() {
    story("two_quests");
}

#[test]
fn one_world_in_two_regions() {
    story("one_world_in_two_regions");
}

#[test]
fn a_new_run_in_the_middle_of_a_contest() {
    story("a_new_run_in_a_contest");
}
