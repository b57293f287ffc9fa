//! Every limit, at its boundary.

use std::time::Duration;

use mud_core::folded;

use crate::crowd::{sign_in, sign_up};
use crate::stage::Stage;

const MS: Duration = Duration::from_millis(1);
const SECOND: Duration = Duration::from_secs(1);

/// One region with these players, who have not typed anything recently.
fn with(names: &[&str]) -> Stage {
    let mut stage = Stage::new(&["eu"]);
    for name in names {
        sign_up(&mut stage, name);
    }
    stage.pass(10 * SECOND);
    stage
}

#[test]
fn who_types_too_much_is_read_slowly_and_then_not_at_all() {
    let mut stage = with(&["bob"]);
    let nothing = "You are doing nothing that could be stopped.";
    for _ in 0..2 {
        let seen = stage.sees("bob", |stage| {
            for _ in 0..121 {
                stage.type_line("bob", "stop");
            }
        });
        // Three seconds' quota runs as a burst; 100 lines are queued.
        assert_eq!(seen, [nothing; 21]);
        let flood = "You type faster than the game can follow: some lines are not read.";
        assert_eq!(stage.answer("bob", "stop"), [flood]);
        assert_eq!(stage.answer("bob", "stop"), [""; 0], "it is said once");
        assert_eq!(stage.sees("bob", |stage| stage.pass(149 * MS)), [""; 0]);
        assert_eq!(stage.sees("bob", |stage| stage.pass(MS)), [nothing]);
        let rest = stage.sees("bob", |stage| stage.pass(60 * SECOND));
        assert_eq!(rest, [nothing; 99]);
    }
}

#[test]
fn lines_and_descriptions_are_cut_off() {
    let mut stage = with(&["bob"]);
    let said = stage.answer("bob", &format!("say {}", "x".repeat(1_100)));
    assert_eq!(said, [format!("You say, \"{}\"", "x".repeat(996))]);
    let about = stage.answer("bob", &format!("about {}", "y".repeat(400)));
    assert_eq!(about, [format!("Who looks at you sees: {}", "y".repeat(300))]);
}

#[test]
fn a_player_carries_at_most_fifty_things() {
    let mut stage = with(&["ann", "bob"]);
    for _ in 0..51 {
        stage.type_line("ann", "create a hat");
        stage.pass(SECOND);
    }
    let mut taken = stage.answer("ann", "get all");
    assert_eq!(taken.pop().as_deref(), Some("You can't carry more."));
    assert_eq!(taken, ["You take a hat."; 50]);
    assert_eq!(stage.answer("bob", "get hat"), ["You take a hat."]);
    assert_eq!(stage.answer("bob", "give hat to ann"), ["Ann can't carry more."]);
    stage.type_line("ann", "drop hat");
    assert_eq!(stage.answer("bob", "give hat to ann"), ["You give a hat to Ann."]);
}

/// `aa`, `ab`, ..
fn name(number: usize) -> String {
    let letter = |at: usize| char::from(b'a' + u8::try_from(at).unwrap());
    format!("z{}{}", letter(number / 26), letter(number % 26))
}

#[test]
fn in_a_crowd_not_every_player_is_named() {
    let mut stage = with(&["bob"]);
    let mut here = 0;
    let mut come = |stage: &mut Stage, until: usize| {
        while here < until {
            sign_up(stage, &name(here));
            here += 1;
        }
    };
    let last = |seen: Vec<String>| seen.last().cloned().unwrap();
    come(&mut stage, 30);
    let seen = last(stage.answer("bob", "look"));
    assert!(seen.ends_with("Zbc and Zbd are here."), "{seen}");
    come(&mut stage, 31);
    let seen = last(stage.answer("bob", "look"));
    assert!(seen.ends_with("Zbd and 1 other are here."), "{seen}");
    come(&mut stage, 99);
    let seen = last(stage.answer("bob", "who"));
    assert!(seen.starts_with("Zdu, Undergraduate"), "{seen}");
    come(&mut stage, 102);
    assert_eq!(last(stage.answer("bob", "who")), "And 3 others.");
}

#[test]
fn who_has_lost_the_connection_stays_for_ten_minutes() {
    let mut stage = with(&["ann", "bob"]);
    stage.lose("bob");
    stage.pass(600 * SECOND - MS);
    assert!(stage.regions[0].game.place_of("bob").is_some());
    stage.pass(MS);
    assert_eq!(stage.regions[0].game.place_of("bob"), None);
}

#[test]
fn quit_idle_is_ignored_until_the_work_has_ended() {
    let mut stage = with(&["ann"]);
    stage.type_line("ann", "mine 20");
    for is_present in [true, false] {
        stage.type_line("ann", "quit idle");
        stage.pass(100 * SECOND);
        assert_eq!(stage.regions[0].game.place_of("ann").is_some(), is_present);
    }
}

#[test]
fn two_hundred_lines_are_kept_for_who_is_away() {
    let mut stage = with(&["ann", "bob"]);
    stage.lose("bob");
    // The announcement that he stares into the distance is missed first, and is not shown to him.
    for number in 0..201 {
        stage.type_line("ann", &format!("tell bob {number}"));
        stage.pass(SECOND);
    }
    let seen = stage.sees("bob", |stage| sign_in(stage, "bob", 0));
    let tells: Vec<&String> =
        seen.iter().filter(|line| line.starts_with("Ann tells you")).collect();
    assert_eq!(tells.len(), 200);
    assert_eq!(tells[0], "Ann tells you, \"1\"");
}

#[test]
fn what_was_said_in_another_region_gets_old() {
    let hour = 3_600 * SECOND;
    for (line, wait, delivered) in [
        ("tell bob hi", 20 * SECOND, Some("Ann tells you, \"hi\"")),
        ("tell bob hi", 20 * SECOND + MS, Some("(20 seconds ago) Ann tells you, \"hi\"")),
        ("say hi", 15 * SECOND, Some("Ann says, \"hi\"")),
        ("say hi", 15 * SECOND + MS, None),
        ("chat hi", 24 * hour, Some("(24 hours ago) [chat] Ann: hi")),
        ("chat hi", 24 * hour + MS, None),
    ] {
        let mut stage = Stage::new(&["eu", "us"]);
        for name in ["ann", "bob"] {
            sign_up(&mut stage, name);
        }
        stage.type_line("bob", "quit");
        sign_in(&mut stage, "bob", 1);
        stage.pass(10 * SECOND);
        stage.direct("the regions are cut off");
        stage.type_line("ann", line);
        // Nothing else happens meanwhile.
        stage.now = stage.now.after(wait);
        let seen = stage.sees("bob", Stage::heal);
        assert_eq!(seen.first().map(String::as_str), delivered, "{line} {wait:?}");
    }
}

#[test]
fn silence_and_exile_end_in_time() {
    let mut stage = with(&["ann", "bob"]);
    for (minutes, span) in [
        (1, "60 seconds"),
        (2, "2 minutes"),
        (119, "119 minutes"),
        (120, "2 hours"),
        (2_879, "47 hours"),
        (2_880, "2 days"),
        (525_600, "365 days"),
    ] {
        let seen = stage.answer("ann", &format!("mute bob {minutes} loud"));
        assert_eq!(seen, [format!("Bob is silent for {span}.")]);
    }
    let seen = stage.answer("ann", "mute bob 525601 loud");
    assert!(seen[0].starts_with("For how many minutes"), "{seen:?}");
    stage.type_line("ann", "mute bob 1 loud");
    stage.pass(60 * SECOND - MS);
    assert_eq!(stage.answer("bob", "say hi"), ["You can't say anything for 1 second: loud"]);
    stage.pass(MS);
    assert_eq!(stage.answer("bob", "say hi"), ["You say, \"hi\""]);
    stage.type_line("ann", "ban bob 1 rude");
    stage.pass(60 * SECOND - MS);
    let seen = stage.sees("bob", |stage| sign_in(stage, "bob", 0));
    let away = "You can't come in for 1 second: rude".to_owned();
    assert!(seen.contains(&away), "{seen:?}");
    stage.pass(MS);
    sign_in(&mut stage, "bob", 0);
    assert!(stage.regions[0].game.is_connected("bob"));
}

#[test]
fn names_have_from_two_to_sixteen_letters() {
    for (length, is_name) in [(1, false), (2, true), (16, true), (17, false)] {
        assert_eq!(folded(&"x".repeat(length)).is_ok(), is_name, "{length}");
    }
}
