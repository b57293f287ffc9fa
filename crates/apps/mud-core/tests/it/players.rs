//! Mail, the leaderboard and password changes.

use mud_core::{SessionId, Shown};

use crate::crowd::{sign_in, sign_up};
use crate::partitions::{expect, play};
use crate::stage::Stage;

fn ann_and_bob() -> Stage {
    let mut stage = Stage::new(&["eu", "us"]);
    sign_up(&mut stage, "ann");
    sign_up(&mut stage, "bob");
    stage
}

#[test]
fn mail_waits_for_an_offline_player_in_any_region() {
    let mut stage = ann_and_bob();
    play(&mut stage, "ann", "quit");
    expect(&mut stage, "bob", "mail an hello", "Nobody is called an.");
    expect(&mut stage, "bob", "mail ann See you at eight.", "is sent");
    stage.restart(1);
    let seen = stage.sees("ann", |stage| sign_in(stage, "ann", 1));
    assert!(seen.contains(&"You have 1 letter: mail.".to_owned()), "{seen:?}");
    expect(&mut stage, "ann", "mail", "Bob, 1 second ago: See you at eight.");
    // One that arrives before `mail clear` is not cleared unread.
    play(&mut stage, "bob", "mail ann Make it nine.");
    let seen = play(&mut stage, "ann", "mail clear;mail");
    assert!(seen.contains("nine") && !seen.contains("eight"), "{seen}");
}

#[test]
fn one_sender_cannot_fill_a_mailbox_or_evade_moderation() {
    let mut stage = ann_and_bob();
    play(&mut stage, "bob", &["mail ann hi"; 10].join(";"));
    expect(&mut stage, "bob", "mail ann hi", "has to clear some mail");
    play(&mut stage, "ann", "mail;mail clear;ignore bob");
    play(&mut stage, "bob", "mail ann hi");
    expect(&mut stage, "ann", "mail;mute bob 5 spam", "None.");
    expect(&mut stage, "bob", "mail ann hi", "You can't say anything");
}

#[test]
fn the_leaderboard_lists_ten_and_the_player() {
    let mut stage = ann_and_bob();
    for letter in 'a'..='j' {
        stage.pass(std::time::Duration::from_secs(1));
        sign_up(&mut stage, &format!("z{letter}"));
    }
    play(&mut stage, "bob", "east;ask barista;west;down;down;down;say hello world;quit");
    let seen = stage.answer("zj", "top");
    assert_eq!(seen[1], "1. Bob, Undergraduate, 1 quest, power 1");
    assert_eq!(seen[2], "2. Ann, Undergraduate, 0 quests, power 1");
    assert_eq!(seen[11..], ["12. Zj, Undergraduate, 0 quests, power 1"]);
}

fn last_subject(stage: &Stage) -> String {
    let subject = |(_, shown): &(String, Shown)| match shown {
        Shown::Playing(subject) => Some(subject.clone()),
        _ => None,
    };
    stage.unseen.iter().rev().find_map(subject).unwrap()
}

#[test]
fn a_password_change_needs_the_old_one_and_revokes_resume_tokens() {
    let mut stage = ann_and_bob();
    let old = last_subject(&stage);
    for (answers, text) in [
        ("wrong;new secret;new secret", "not your current password"),
        ("secret1;short;short", "too short"),
        ("secret1;new secret;new secrets", "do not match"),
        ("secret1;", "stays as it is"),
        ("secret1;new  secret;new  secret", "Your password is changed."),
    ] {
        expect(&mut stage, "bob", &format!("password;{answers}"), text);
    }
    let new = last_subject(&stage);
    stage.hand_over(0, true);
    expect(&mut stage, "bob", "quit", "Goodbye");
    for (subject, is_valid) in [(old, false), (new, true)] {
        stage.regions[1].game.on_return(stage.now, SessionId(99), &subject);
        assert_eq!(stage.regions[1].game.is_connected("bob"), is_valid);
    }
    stage.connect("bob", 0);
    expect(&mut stage, "bob", "bob;secret1", "That is not the password.");
    expect(&mut stage, "bob", "new  secret", "Exits:");
}

#[test]
fn an_unconfirmed_password_change_revokes_resume_tokens() {
    let mut stage = ann_and_bob();
    let old = last_subject(&stage);
    stage.password_outcome = Err(mud_core::NotSigned::Later("timed out".to_owned()));
    let lines = "password;secret1;secret2;secret2";
    expect(&mut stage, "bob", lines, "could not be confirmed");
    expect(&mut stage, "bob", "quit", "Goodbye");
    let game = &mut stage.regions[0].game;
    game.on_return(stage.now, SessionId(99), &old);
    assert!(!game.is_connected("bob"));
}

#[test]
fn a_restart_during_a_password_change_stores_no_password_and_asks_again() {
    let mut stage = ann_and_bob();
    // Enough lines that the rest is still queued.
    for line in ["look"; 30].into_iter().chain(["password", "secret1", "secret2"]) {
        stage.type_line("bob", line);
    }
    stage.type_line("ann", "password");
    stage.type_line("ann", "secret1");
    stage.regions[0].game.rest(stage.now);
    stage.settle();
    assert!(!format!("{:?}", stage.regions[0].store).contains("secret"));
    stage.hand_over(0, false);
    for name in ["ann", "bob"] {
        stage.pass(std::time::Duration::from_secs(5));
        expect(&mut stage, name, "secret1;secret3;secret3", "Your password is changed.");
    }
}

#[test]
fn a_tell_from_another_region_arrives_once_across_a_planned_restart() {
    let mut stage = Stage::new(&["eu", "us"]);
    for (at, name) in ["ann", "bob"].into_iter().enumerate() {
        sign_up(&mut stage, name);
        play(&mut stage, name, "quit");
        sign_in(&mut stage, name, at);
    }
    play(&mut stage, "bob", "tell ann before");
    stage.regions[0].game.rest(stage.now);
    stage.settle();
    play(&mut stage, "bob", "tell ann meanwhile");
    let seen = stage.sees("ann", |stage| stage.hand_over(0, false));
    let count = |word| seen.iter().filter(|line| line.contains(word)).count();
    assert_eq!((count("before"), count("meanwhile")), (0, 1), "{seen:?}");
}
