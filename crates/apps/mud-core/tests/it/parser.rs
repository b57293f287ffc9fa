//! Commands as players of other text games type them.

use mud_core::World;

use crate::crowd::sign_up;
use crate::partitions::{expect, play};
use crate::stage::Stage;

pub(crate) const INN: &str = include_str!("../testdata/inn.toml");

const MELTS: &str = "You melt the seal of the cask.";

pub(crate) fn ann_and_bob_in(world: &str) -> Stage {
    let mut stage = Stage::in_world(world, &["eu"]);
    sign_up(&mut stage, "ann");
    sign_up(&mut stage, "bob");
    stage
}

/// Types each line as the administrator, and compares the last line of the answer.
#[track_caller]
fn converse(world: &str, lines: &[(&str, &str)]) {
    let mut stage = ann_and_bob_in(world);
    for (line, answer) in lines {
        assert_eq!(play(&mut stage, "ann", line).lines().last(), Some(*answer), "{line}");
    }
}

#[test]
fn spoken_words_match_whole_and_without_punctuation() {
    converse(
        INN,
        &[
            ("say is it for sale?", "You say, \"is it for sale?\""),
            ("say Ale, please.", "He pours you one."),
            ("say Good, night!", "He waves."),
        ],
    );
    let mut stage = ann_and_bob_in(World::GATES);
    let robot = "east;ask barista;west;down;down;down;say Othello worlds";
    assert!(!play(&mut stage, "ann", robot).contains("You have done it"));
    expect(&mut stage, "ann", "say Hello, World!", "You have done it");
}

#[test]
fn things_are_taken_and_put_down_in_the_usual_ways() {
    let (take, drop) = ("You take a candle.", "You get rid of a candle.");
    converse(
        &INN.replace("many = true", "many = true, wear = true"),
        &[
            ("get all", take),
            ("get all", "There is nothing to take."),
            ("put on candle", "You put on a candle."),
            ("take the candle off", "You take off a candle."),
            ("put down candle", drop),
            ("pick up candle", take),
            ("put candle down", drop),
            ("Pick the candle up", take),
            ("put candle on the floor", drop),
            ("take EVERYTHING", take),
            ("put candle", "What, and where? put .. in .., put on .., put down .."),
            ("drop all", drop),
            ("drop all", "You carry nothing."),
            ("get all;give all to dragon", "There is no dragon here."),
            ("give all to bob", "You give a candle to Bob."),
            ("give all to bob", "You carry nothing."),
        ],
    );
}

#[test]
fn no_command_that_needs_a_role_is_suggested() {
    for word in ["drink", "lick", "wink", "dip"] {
        let answer = play(&mut ann_and_bob_in(INN), "ann", &format!("{word} ale"));
        for command in ["kick", "link", "dig"] {
            assert!(!answer.contains(command), "{answer}");
        }
    }
}

#[test]
fn a_trigger_without_a_target_is_not_fired_at_people() {
    converse(
        INN,
        &[
            ("get candle;use candle on host", "Nothing happens."),
            ("use candle on bob", "Nothing happens."),
            ("use candle on dragon", "There is no dragon here."),
            ("use candle on cask", MELTS),
            ("use candle", MELTS),
        ],
    );
}

#[test]
fn a_trigger_can_name_its_target() {
    let with = |target: &str| {
        let targeted = format!("thing = \"candle\", target = \"{target}\"");
        INN.replace("thing = \"candle\", room = \"hall\"", &targeted)
    };
    converse(
        &with("cask"),
        &[
            ("get candle;use candle on host", "Nothing happens."),
            ("use candle on fire", "Nothing happens."),
            ("put candle in fire", "It does not belong there, so you keep it."),
            ("use candle on the cask", MELTS),
            ("use cask with candle", MELTS),
            ("put candle on cask", MELTS),
            ("use candle", MELTS),
            ("up;use candle", "Nothing happens."),
        ],
    );
    let on_host =
        [("get candle;use candle on cask", "Nothing happens."), ("use candle on host", MELTS)];
    converse(&with("host"), &on_host);
    assert_eq!(World::parse(&with("cask")).unwrap().problems(), [""; 0]);
    let error = World::parse(&with("keg")).unwrap_err().to_string();
    assert_eq!(error, "trigger 3: there is no thing or folk `keg`");
}

#[test]
fn a_thing_that_a_trigger_needs_can_be_used_on_its_thing() {
    let oil = "{ on = 'use', thing = 'cask', take = ['candle'], text = 'It burns.' },\n]";
    let world = INN.replace("thing = \"candle\"", "thing = \"cask\", needs.flags = [\"x\"]");
    let world = world.replace("},\n]", &format!("}},\n{oil}"));
    converse(&world, &[("get candle;put candle in cask", "It burns.")]);
    // Putting something down on a table does not drink it.
    let kept = "It does not belong there, so you keep it.";
    converse(World::GATES, &[("east;get cup;put cup on table", kept)]);
}

#[test]
fn nouns_of_a_description_can_be_examined() {
    let mut stage = ann_and_bob_in(INN);
    for (line, answer) in [
        ("examine the fire", "A fire burns.\nThere is no more to see."),
        ("look at hall", "A fire burns.\nThere is no more to see."),
        ("get fire", "You can't take that."),
        ("use fire", "Nothing happens."),
        ("look straw", "There is no straw here."),
    ] {
        assert_eq!(play(&mut stage, "ann", line), answer);
    }
}
