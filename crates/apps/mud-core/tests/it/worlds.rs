//! World files: as editors save them, as builders change them, and the bundled ones played through.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use mud_core::World;

use crate::crowd::sign_up;
use crate::partitions::{expect, play};
use crate::stage::{OLD_GATES, Stage};

const INN: &str = r#"
name = "Inn"
start = "hall"
welcome = ""
intro = ""
thing = [{ id = "pot", name = "a pot", text = "", room = "yard", many = true }, { id = "hat", name = "a hat", text = "", room = "hall" }]
folk = [{ id = "host", name = "Mr. Oak", text = "", room = "hall", shrug = "" }]

[[room]]
id = "hall"
name = "The Hall"
text = """
Two
lines."""
exits = { Door = "yard", n = "yard", exit = "yard" }

[[room]]
id = "yard"
name = "The Yard"
text = ""
exits = { S = "hall" }

[[quest]]
id = "greet"
name = "Greet"
giver = "host"
text = ""
steps = [{ task = "", say = "Good  evening", text = "" }, { task = "", bring = "pot", to = "host", text = "" }]
coins = 1
"#;

fn ann_in(world: &str) -> Stage {
    let mut stage = Stage::in_world(world, &["eu"]);
    sign_up(&mut stage, "ann");
    stage
}

#[test]
fn capitals_abbreviations_and_windows_line_ends_work() {
    let mut stage = ann_in(&format!("\u{feff}{}", INN.replace('\n', "\r\n")));
    assert_eq!(stage.world.problems(), [""; 0]);
    for way in ["Door", "door", "n", "north", "go n", "exit"] {
        expect(&mut stage, "ann", way, "The Yard");
        expect(&mut stage, "ann", "s", "The Hall\nTwo lines.\n");
    }
    expect(
        &mut stage,
        "ann",
        "n;get pot;s;ask host;say good evening!;give pot to mr oak",
        "You have done it",
    );
}

#[test]
fn unplayable_worlds_load_and_their_problems_are_named() {
    let lock = "coins = 1\n[[lock]]\nroom = 'hall'\nexit = 'Door'\ntext = ''\nneeds.has = ['pot']";
    let exits = r#", n = "yard", exit = "yard""#;
    for (changes, problem) in [
        (&[(exits, ""), ("coins = 1", lock)][..], "room `yard` cannot be reached from `hall`"),
        (
            &[("many = true", "fixed = true")],
            "quest `greet` is impossible: thing `pot` cannot be taken",
        ),
        (&[(", many = true", "")], "quest `greet` can be finished by one player only"),
        (
            &[("say = \"Good  evening\"", "flag = 'x'")],
            "quest `greet` is impossible: no trigger can set flag `x`",
        ),
        (
            &[("coins = 1", "coins = 1\nneeds.quests = ['greet']")],
            "quest `greet` is impossible: its `needs`",
        ),
        (&[("steps = [{", "steps = []\n#")], "quest `greet` is impossible: it has no steps"),
        (&[("Door =", "north =")], "room `hall`: exit `n` duplicates exit `north`"),
        (&[("Door =", "Home =")], "room `hall`: typing `home` does not take this exit"),
        (
            &[("coins = 1", "coins = 1\n[[trigger]]\non = 'wear'\nthing = 'hat'\ntext = ''")],
            "trigger 1 can never fire",
        ),
    ] {
        let text = changes.iter().fold(INN.to_owned(), |text, (from, to)| text.replace(from, to));
        let problems = World::parse(&text).unwrap().problems();
        assert!(
            problems.first().is_some_and(|it| it.starts_with(problem)),
            "{problem}: {problems:?}"
        );
    }
}

#[test]
fn bad_rules_and_triggers_are_refused_with_the_reason() {
    for (more, error) in [
        ("[rules]\nattempt_seconds = 0", "`attempt_seconds` must be 1 to"),
        ("[rules]\nburn_percent = 95", "must be below 100"),
        ("[rules]\nlevel = [{ name = 'A', steps = 1 }]", "the last has none"),
        ("[rules]\nlevel = [{ name = 'A' }]", "good `cpu`: there is no level `Undergraduate`"),
        ("[rules]\ngood = [{ id = 'a', price = 0, power = 1 }]", "good `a`: `price` must be 1 to"),
        ("[aliases]\nfish = 'swim'", "there is no command `swim`"),
        ("[[trigger]]\non = 'enter'\ntext = ''\ncoins = 1", "trigger 1: `coins` needs `once`"),
        ("[[trigger]]\non = 'use'\ntext = ''\nthing = 'x'", "trigger 1: there is no thing `x`"),
        ("[[lock]]\nroom = 'yard'\nexit = 'w'\ntext = ''\nneeds = {}", "there is no exit `west`"),
    ] {
        let found = World::parse(&format!("{INN}{more}")).unwrap_err().to_string();
        assert!(found.contains(error), "{found}");
    }
}

#[test]
fn triggers_that_teleport_do_not_loop() {
    let bounce = |room, to| {
        format!("[[trigger]]\non = 'enter'\nroom = '{room}'\ntext = 'Boing.'\nteleport = '{to}'\n")
    };
    let mut stage = ann_in(&format!("{INN}{}{}", bounce("yard", "hall"), bounce("hall", "yard")));
    assert_eq!(play(&mut stage, "ann", "n").matches("Boing.").count(), 1);
    assert_eq!(stage.regions[0].game.place_of("ann"), Some("hall"));
}

#[test]
fn renaming_a_room_strands_neither_players_nor_things_nor_exits() {
    let mut stage = ann_in(INN);
    play(&mut stage, "ann", "describe Edited.;get hat;n;drop hat");
    stage.world = World::parse(&INN.replace("\"yard\"", "\"court\"")).unwrap();
    let seen = stage.sees("ann", |stage| stage.hand_over(0, true));
    assert_eq!(seen[..2], ["The room around you is no more.", "The Hall"]);
    expect(&mut stage, "ann", "get hat;n", "You take a hat.\nThe Yard");
    expect(&mut stage, "ann", "undo;s", "Two lines.");
}

#[test]
fn edited_rooms_gain_the_exits_of_a_newer_file_unless_they_were_unlinked() {
    let mut stage = ann_in(OLD_GATES);
    play(&mut stage, "ann", "east;unlink west;dig north to Pantry");
    stage.world = World::gates();
    stage.hand_over(0, true);
    expect(&mut stage, "ann", "look", "Exits: north and south.");
    expect(&mut stage, "ann", "undo;undo;look", "Exits: south and west.");
}

#[test]
fn a_newer_file_changes_moved_things_and_rooms_whose_edits_were_undone() {
    let mut stage = ann_in(INN);
    play(&mut stage, "ann", "get hat;describe Oops;undo;door;describe Mine;s");
    let newer = INN.replace(r#""a hat", text = """#, r#""a hat", text = "Felt.""#);
    stage.world = World::parse(&newer.replace("Two\n", "Three\n")).unwrap();
    stage.hand_over(0, true);
    expect(&mut stage, "ann", "look hat", "Felt.");
    expect(&mut stage, "ann", "look", "Three");
    expect(&mut stage, "ann", "door", "Mine");
}

/// Walks the shortest way to a room.
fn walk(stage: &mut Stage, world: &toml::Table, to: &str) {
    let from = stage.regions[0].game.place_of("ann").unwrap().to_owned();
    let mut paths = BTreeMap::from([(from.as_str(), String::new())]);
    let mut ahead = VecDeque::from([from.as_str()]);
    while let Some(id) = ahead.pop_front() {
        let mut rooms = world["room"].as_array().unwrap().iter();
        let room = rooms.find(|room| room["id"].as_str() == Some(id)).unwrap();
        for (way, next) in room["exits"].as_table().unwrap() {
            let next = next.as_str().unwrap();
            if !paths.contains_key(next) {
                paths.insert(next, format!("{};{way}", paths[id]));
                ahead.push_back(next);
            }
        }
    }
    let seen = play(stage, "ann", &paths[to]);
    assert_eq!(stage.regions[0].game.place_of("ann"), Some(to), "{seen}");
}

/// Follows steps separated by commas: `@room` walks there, `?text` waits until the room shows the
/// text, `line=text` expects an answer, and anything else is typed.
fn follow(stage: &mut Stage, world: &str, steps: &str) {
    let world: toml::Table = world.parse().unwrap();
    for step in steps.split(',').map(str::trim) {
        if let Some(room) = step.strip_prefix('@') {
            walk(stage, &world, room);
        } else if let Some(text) = step.strip_prefix('?') {
            let has_come = (0..100).any(|_| {
                stage.pass(Duration::from_secs(10));
                stage.answer("ann", "look").concat().contains(text)
            });
            assert!(has_come, "{text}");
        } else {
            let (line, text) = step.split_once('=').unwrap_or((step, ""));
            expect(stage, "ann", line, text);
        }
    }
}

#[test]
fn every_quest_of_the_default_world_can_be_finished() {
    let mut stage = ann_in(World::GATES);
    let first = "@cafe, ask barista, @floor-2, say hello world, get lamp, ?anitor, ask janitor,
        @tunnel-stairs, south=pitch dark, exits=(locked), wear lamp, @tunnel-junction, open south=steam,
        @tunnel-scrap, get wrench, use wrench=Nothing happens, @tunnel-boiler, use wrench on valve,
        @tunnel-vault, get tape, @stacks-journals, say rare books=first be of use,
        give tape to archivist, say rare books=You get a reader card, @stacks-rare,
        @floor-9, get thesis, @floor-6, give thesis to librarian,
        @campus-lawn, ask gardener, @campus-boathouse, get net, @campus-pond, use net, @campus-clock,
        use gear, @campus-laundry, open machine, @campus-dorm, give sock to freshman, @campus-gym,
        open locker, wear scarf, ask coach, @campus-field, get football, @campus-boathouse, @campus-gym,
        @campus-orchard, get apple, @town-bakery, get bun, sell football=You can sell it in,
        @town-pawn, sell apple=No shop, sell football=10 coins, @town-pub, say A keyboard!,
        @roof-dome, ask astronomer, use telescope, @office-grads, give bun to candidate,
        give apple to candidate, @office-print, open printer, @office-secretary, east=locked,
        give form to secretary, say please, south=PhD and above, @office-dean, ask dean,
        @office-mail, use tube=The Cafe, top=10 quests, @floor-3, buy cpu=You buy 24 cpu,
        buy cpu=at most 25";
    follow(&mut stage, World::GATES, first);
    for (level, steps) in [("Undergraduate", 1_500), ("Masters", 60_000)] {
        stage.problems.insert(level.to_owned(), steps - 1);
        expect(&mut stage, "ann", &format!("solve{}", ";".repeat(30)), "It is solved.");
    }
    let second = "@office-dean, ask dean, @tunnel-mainframe, say resume, @office-dean,
        give punched card to dean, say gown, wear gown, i=a black gown (worn), stats=up to 28 coins,
        remove gown, stats=up to 26 coins, @office-lounge, ask emeritus, @town-river, say Eureka,
        @office-lounge, top=12 quests";
    follow(&mut stage, World::GATES, second);
}

#[test]
fn the_second_world_is_a_different_game() {
    let mut stage = ann_in(World::SALTMARSH);
    let steps = "stats=Deckhand, help fish=mine, fish 3=You cast off, @inn, ask widow, @chapel, get oil,
        @chandlery, shop=driftnet: 60 coins, get waders, wear waders, @wreck, open chest, @inn,
        give locket to widow, ask widow, @point, up=locked, ?ghost is here, say Tobias, @lantern-room,
        light lamp=You have done it, light lamp=wick is dry, top=2 quests, @chandlery, buy handlines";
    follow(&mut stage, World::SALTMARSH, steps);
    stage.problems.insert("Deckhand".to_owned(), 199);
    expect(
        &mut stage,
        "ann",
        &format!("sail{}", ";".repeat(60)),
        "You are a Skipper now, and may buy driftnet.",
    );
    assert!(
        stage.log().contains("A dripping ghost comes in.") || stage.log().contains("ghost leaves")
    );
    assert!(!stage.log().to_lowercase().contains("computer"));
}

#[test]
fn a_problem_that_is_resized_during_a_solve_promotes_nobody_early() {
    let world = |steps: u64| {
        let levels = format!("[{{ name = 'A', steps = {steps} }}, {{ name = 'B' }}]");
        let goods = "[{ id = 'pen', price = 1, power = 1 }]";
        format!("{INN}[rules]\nburn_percent = 0\nlevel = {levels}\ngood = {goods}")
    };
    let mut stage = ann_in(&world(9_000));
    stage.problems.insert("A".to_owned(), 8_000);
    play(&mut stage, "ann", "solve");
    stage.world = World::parse(&world(5_000)).unwrap();
    stage.hand_over(0, true);
    let seen = stage.sees("ann", |stage| stage.pass(Duration::from_secs(60)));
    let seen = seen.concat();
    assert!(seen.contains("1,99") && !seen.contains("solved"), "{seen}");
}

#[test]
fn a_level_that_is_renamed_during_a_solve_is_solved_once() {
    let world = |name: &str| {
        let levels = format!("[{{ name = '{name}', steps = 12 }}, {{ name = 'B' }}]");
        let goods = "[{ id = 'pen', price = 1, power = 1 }]";
        format!("{INN}[rules]\nburn_percent = 0\nlevel = {levels}\ngood = {goods}")
    };
    let mut stage = ann_in(&world("A"));
    stage.problems.insert("A".to_owned(), 24);
    play(&mut stage, "ann", "solve");
    stage.world = World::parse(&world("First")).unwrap();
    stage.hand_over(0, true);
    stage.pass(Duration::from_secs(600));
    assert_eq!(stage.problems["First"], 12);
}

#[test]
fn contests_of_the_same_name_keep_their_own_schedules_across_a_restart() {
    let contest = |every: u64| {
        let fields = "name = 'Race'\ntext = ''\nroom = 'hall'\nkind = 'race'\ncoins = 1";
        format!("[[contest]]\n{fields}\nminutes = 1\nevery_minutes = {every}\n")
    };
    let mut stage = ann_in(&format!("{INN}{}{}", contest(31), contest(61)));
    stage.pass(Duration::from_secs(630));
    let before = stage.answer("ann", "contests");
    stage.hand_over(0, true);
    assert_eq!(stage.answer("ann", "contests"), before);
}

#[test]
fn undo_reaches_every_change_and_guesses_none() {
    let mut stage = ann_in(INN);
    for number in 0..12 {
        play(&mut stage, "ann", &format!("describe Text {number}."));
    }
    expect(&mut stage, "ann", "changes 12", "12. Ann");
    expect(&mut stage, "ann", "undo two", "Give the number");
    expect(&mut stage, "ann", "undo 2.", "changed again since then");
    let lines = format!("{}look", "undo;".repeat(12));
    expect(&mut stage, "ann", &lines, "Two lines.");
}

#[test]
fn a_player_who_leaves_a_fight_without_a_step_wins_nothing() {
    let fields = "name = 'Leak'\ntext = ''\nroom = 'hall'\nkind = 'fight'\ncoins = 5\nsteps = 2";
    let contest = format!("[[contest]]\n{fields}\nminutes = 10\nevery_minutes = 11\n");
    let mut stage = ann_in(&format!("{INN}{contest}"));
    sign_up(&mut stage, "bob");
    let has_begun = (0..100).any(|_| {
        stage.pass(Duration::from_secs(10));
        stage.log().contains("Leak begins.")
    });
    assert!(has_begun);
    stage.type_line("bob", "solve");
    stage.type_line("bob", "stop");
    stage.type_line("ann", "solve");
    stage.pass(Duration::from_secs(500));
    assert!(stage.log().contains("is over. Ann won"), "{}", stage.log());
}

#[test]
fn undo_takes_back_the_builders_own_change_and_shows_the_current_file() {
    let mut stage = ann_in(INN);
    sign_up(&mut stage, "bob");
    play(&mut stage, "ann", "role bob builder on;describe Oops");
    play(&mut stage, "bob", "n;describe Mine");
    stage.world = World::parse(&INN.replace("Two\n", "Three\n")).unwrap();
    stage.hand_over(0, true);
    expect(&mut stage, "ann", "undo;look", "Three");
    expect(&mut stage, "bob", "look", "Mine");
    play(&mut stage, "ann", "describe Hers;n;describe Hers too");
    play(&mut stage, "bob", "describe Mine again");
    expect(&mut stage, "ann", "undo", "changed again since then");
}

#[test]
fn a_moderator_neither_lifts_their_own_mute_nor_clears_unread_reports() {
    let mut stage = ann_in(INN);
    sign_up(&mut stage, "bob");
    play(&mut stage, "ann", "role bob moderator on;mute bob 5");
    expect(&mut stage, "bob", "mute bob 0", "another moderator");
    expect(&mut stage, "bob", "mute ann 5", "cannot be muted");
    play(&mut stage, "bob", "report first;reports");
    play(&mut stage, "ann", "report second");
    let left = play(&mut stage, "bob", "reports done;reports");
    assert!(left.contains("second") && !left.contains("first"), "{left}");
}

#[test]
fn a_password_change_starts_over_after_a_lost_connection() {
    let mut stage = ann_in(INN);
    play(&mut stage, "ann", "password;secret1");
    stage.lose("ann");
    stage.connect("ann", 0);
    expect(&mut stage, "ann", "ann;secret1", "Change your password.");
    assert_eq!(play(&mut stage, "ann", "new secret"), "New password:");
}
