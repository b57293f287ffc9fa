//! Random play in two regions with partitions: coins are conserved, and every player and thing is
//! in exactly one place.

use std::fmt::Write as _;
use std::time::Duration;

use expect_test::expect_file;
use stdx::{Fingerprint, Prng};

use crate::stage::Stage;

const NAMES: [&str; 6] = ["ann", "bob", "cid", "dan", "eve", "fay"];

const LINES: [&str; 24] = [
    "mine 3",
    "stop",
    "solve",
    "get all",
    "drop all",
    "get coffee",
    "give paint to bob",
    "give 2 to cid",
    "offer paint to ann for 1",
    "accept ann",
    "accept bob",
    "decline ann",
    "west",
    "east",
    "up",
    "down",
    "go shop",
    "buy cpu",
    "say hello world",
    "tell bob hi",
    "dig north to A Cave",
    "undo",
    "home",
    "quit",
];

/// Every command, in full and abbreviated, used correctly and incorrectly. None touches the paint,
/// which is counted.
const ALL_LINES: &str = "\
    look\nl bob\nx librarian\nread sign\nexamine coffee\nl robot\nlook nosuch\nexits\nmap\nhome\ngo west\nw\nenter cafe\n\
    e\nu\nd\ngo nowhere\nup\ndown\neast\n'hello\nsay\nsay HELLO THERE\ntell ann hi\nt bob\ntell nobody hi\nr and you\n\
    reply\n:smiles\nemote\nchat all of you\nchat\nwho\nfriend ann\nfriend\nfriend nobody\nignore bob\nignore\nreport it is loud\n\
    report\nget coffee\nget robot\nget all\ndrop coffee\ndrop\ngive coffee to bob\ngive 1 to cid\ngive 0 to cid\n\
    give 99999 to ann\ngive coffee\ni\noffer coffee to bob for 1\noffer coffee to ann for 0\noffer hat to bob for 2\noffer\n\
    accept ann\naccept cid\ndecline bob\ndecline\nmine\nmine 5\nmine 0\nmine x\nmine 100000\nstop\nresign\nshop\nbuy cpu\n\
    buy cpu 2\nbuy cpu 0\nbuy nosuch\nbuy gpu\nbuy\nsolve\nask librarian about book\nask librarian\nask bob about it\n\
    quests\ncontests\nstats\nabout A tall person.\nabout\nsettings\nsettings brief on\nsettings brief off\n\
    settings reader on\nsettings reader no\nsettings quiet yes\nsettings quiet off\nsettings nosuch on\nhelp\nhelp buy\n\
    help slove\n?\nslove\ndance\n\nquit\ndig north to A Cave\ndig north\ndig west to A Wall\nlink out to cafe\n\
    link out to nosuch\nunlink out\nunlink north\nrename The Old Place\nrename\ndescribe It is dark.\ndescribe\n\
    create a red hat = It is red.\ncreate\ndestroy hat\ndestroy nosuch\nchanges\nundo\nundo 2\nundo 9999\n\
    mute bob 1 loud\nmute bob 0\nmute bob\nkick cid rude\nkick nobody why\nban dan 1 rude\nban dan 0\nreports\n\
    reports done\nrole bob builder on\nrole bob moderator on\nrole cid builder on\nrole bob builder off\nrole bob king on\n\
    announce It rains.\nannounce\nwhere am i";

pub(crate) fn sign_in(stage: &mut Stage, name: &str, at: usize) {
    stage.connect(name, at);
    // New players get more prompts; for the others, the extra answers are no-op commands.
    for line in [name, "secret1", "secret1"] {
        stage.type_line(name, line);
    }
}

pub(crate) fn sign_up(stage: &mut Stage, name: &str) {
    stage.connect(name, 0);
    for line in [name, "yes", "secret1", "secret1", "no"] {
        stage.type_line(name, line);
    }
}

/// Returns a fingerprint of all players' output.
fn run(seed: u64, lines: &[&str]) -> Fingerprint {
    let mut prng = Prng::from_seed(seed);
    let mut stage = Stage::new(&["eu", "us"]);
    for name in NAMES {
        sign_up(&mut stage, name);
    }
    for _ in 0..400 {
        let name = *prng.choose(&NAMES).unwrap();
        match prng.below(40) {
            0 => stage.direct("the regions are cut off"),
            1 => stage.heal(),
            2 => match prng.below(3) {
                0 => stage.restart(prng.index(2)),
                one => stage.hand_over(prng.index(2), one == 1),
            },
            3 => stage.lose(name),
            4 | 5 => {
                let at = prng.index(2);
                sign_in(&mut stage, name, at);
            }
            6..=9 => stage.pass(Duration::from_secs(prng.below(20))),
            _ => stage.type_line(name, prng.choose(lines).unwrap()),
        }
    }
    stage.heal();
    stage.pass(Duration::from_secs(5));
    let [one, two] = &stage.regions[..] else {
        panic!("there are two regions");
    };
    for name in NAMES {
        let places = [one, two].map(|region| region.game.place_of(name));
        assert_eq!(places[0], places[1], "seed {seed}: {name} is seen in two places");
        let connected = [one, two].map(|region| region.game.is_connected(name));
        assert!(connected != [true, true], "seed {seed}: {name} plays in two regions");
    }
    assert_eq!(
        one.game.things_by_place(),
        two.game.things_by_place(),
        "seed {seed}: regions don't agree where things are"
    );
    let paint = one.game.things_by_place();
    assert_eq!(paint.iter().filter(|(id, _)| *id == "paint").count(), 1);
    Fingerprint::of(stage.log().as_bytes())
}

#[test]
fn each_player_and_thing_is_in_one_place() {
    for seed in 0..150 {
        run(seed, &LINES);
    }
}

/// After an intended change: `cargo xtask bless -p mud-core`.
#[test]
fn crowds_see_what_they_saw() {
    let mut page = String::new();
    for seed in 0..16 {
        writeln!(page, "seed {seed}: {}", run(seed, &LINES)).unwrap();
    }
    let lines: Vec<&str> = ALL_LINES.lines().collect();
    for seed in 0..40 {
        writeln!(page, "all, seed {seed}: {}", run(seed, &lines)).unwrap();
    }
    expect_file!["../testdata/crowds.txt"].assert_eq(&page);
}
