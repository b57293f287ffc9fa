//! Structured output for clients: location, vitals, and password prompts.

use std::collections::BTreeMap;
use std::time::Duration;

use mud_core::{Exit, Scene, SessionId, Shown, Spot, Vitals};

use crate::crowd::sign_up;
use crate::stage::Stage;

const SECOND: Duration = Duration::from_secs(1);

fn scenes(stage: &mut Stage) -> Vec<Scene> {
    let scene = |(_, shown)| match shown {
        Shown::Scene(scene) => Some(scene),
        _ => None,
    };
    stage.unseen.drain(..).filter_map(scene).collect()
}

fn vitals(stage: &mut Stage) -> Vec<Vitals> {
    let vitals = |(_, shown)| match shown {
        Shown::Vitals(vitals) => Some(vitals),
        _ => None,
    };
    stage.unseen.drain(..).filter_map(vitals).collect()
}

fn places(map: &[Spot]) -> BTreeMap<&str, (i32, i32)> {
    let place = |spot: &Spot| (spot.x, spot.y);
    map.iter().map(|spot| (spot.id.as_str(), place(spot))).collect()
}

#[test]
fn a_map_shows_what_is_around() {
    let mut stage = Stage::new(&["eu"]);
    sign_up(&mut stage, "ann");
    let scene = scenes(&mut stage).pop().unwrap();
    assert_eq!((scene.id.as_str(), scene.name.as_str()), ("floor-5", "Fifth Floor: The Entrance"));
    let exits = [("down", "floor-4"), ("east", "cafe"), ("up", "floor-6"), ("west", "bridge")];
    let exits = exits.map(|(way, to)| (way.to_owned(), to.to_owned()));
    assert_eq!(scene.exits, exits.into());
    let around = [
        ("bridge", (-1, 0)),
        ("cafe", (1, 0)),
        ("fence", (-2, 0)),
        ("floor-1", (0, 4)),
        ("floor-2", (0, 3)),
        ("floor-3", (0, 2)),
        ("floor-4", (0, 1)),
        ("floor-5", (0, 0)),
        ("floor-6", (0, -1)),
        ("floor-7", (0, -2)),
        ("floor-8", (0, -3)),
        ("floor-9", (0, -4)),
    ];
    assert_eq!(places(&scene.map), around.into());
    let lines = [(0, 1), (1, 0), (0, -1), (-1, 0)].map(|(x, y)| Exit { x, y });
    assert_eq!(scene.map[0].exits, lines);
}

#[test]
fn a_map_reaches_eight_steps_and_follows_builders() {
    let mut stage = Stage::new(&["eu"]);
    sign_up(&mut stage, "ann");
    for letter in ["a", "b", "c", "d", "e", "f", "g", "h", "i"] {
        stage.pass(SECOND);
        stage.type_line("ann", &format!("dig northeast to {letter}"));
        stage.type_line("ann", "northeast");
    }
    stage.pass(SECOND);
    scenes(&mut stage);
    stage.type_line("ann", "home");
    let scene = scenes(&mut stage).pop().unwrap();
    let places = places(&scene.map);
    assert_eq!(places.get("h"), Some(&(8, -8)));
    assert_eq!(places.get("i"), None);
    stage.type_line("ann", "look");
    assert_eq!(scenes(&mut stage), [], "nothing has changed");
    stage.type_line("ann", "rename The Hall");
    assert_eq!(scenes(&mut stage)[0].map[0].name, "The Hall");
}

#[test]
fn who_draws_no_maps_gets_none() {
    let mut stage = Stage::new(&["eu"]);
    stage.regions[0].game.without_maps(SessionId(1));
    sign_up(&mut stage, "ann");
    let scene = scenes(&mut stage).pop().unwrap();
    assert_eq!((scene.id.as_str(), scene.map), ("floor-5", Vec::new()));
}

#[test]
fn programs_are_told_when_a_players_state_changes() {
    let mut stage = Stage::new(&["eu"]);
    sign_up(&mut stage, "bob");
    let first = vitals(&mut stage).pop().unwrap();
    let expected = Vitals {
        name: "Bob".to_owned(),
        level: "Undergraduate".to_owned(),
        coins: 0,
        power: 1,
        left: 100,
        steps: 100,
    };
    assert_eq!(first, expected);
    stage.type_line("bob", "look");
    assert_eq!(vitals(&mut stage), []);
    sign_up(&mut stage, "ann");
    stage.accounts.insert("ann".to_owned(), 5);
    stage.unseen.clear();
    stage.type_line("ann", "give 5 to bob");
    let coins: Vec<(String, u64)> =
        vitals(&mut stage).into_iter().map(|vitals| (vitals.name, vitals.coins)).collect();
    assert_eq!(coins, [("Bob".to_owned(), 5)]);
}

#[test]
fn only_passwords_are_secrets() {
    let mut stage = Stage::new(&["eu"]);
    sign_up(&mut stage, "bob");
    let mut asked = Vec::new();
    let mut is_secret = false;
    for (_, shown) in stage.unseen.drain(..) {
        match shown {
            Shown::Secret(secret) => is_secret = secret,
            Shown::Prompt(prompt) => asked.push((prompt, is_secret)),
            _ => {}
        }
    }
    let expected = [
        ("What is your name? ", false),
        ("Are you new here? (yes or no) ", false),
        ("Password: ", true),
        ("The same again: ", true),
        ("Do you use a screen reader? (yes or no) ", false),
        ("> ", false),
    ];
    assert_eq!(asked, expected.map(|(prompt, secret)| (prompt.to_owned(), secret)));
}

#[test]
fn only_an_administrator_restarts_the_game() {
    let mut stage = Stage::new(&["eu"]);
    for name in ["ann", "bob"] {
        sign_up(&mut stage, name);
    }
    stage.type_line("ann", "role bob moderator on");
    assert_eq!(stage.answer("bob", "restart"), ["Only an administrator can do that."]);
    assert_eq!(stage.restart, None);
    assert_eq!(stage.answer("ann", "restart"), ["The game is restarting."]);
    assert_eq!(stage.restart, Some(SessionId(1)));
}
