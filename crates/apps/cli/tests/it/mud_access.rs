//! Who gets into `kontiki mud`: its administrator, browsers' pages, and the players of released
//! versions.

use std::fs::{self, File};
use std::io::{BufRead as _, BufReader, Write as _};
use std::net::TcpStream;
use std::path::Path;

use serde_json::Value;

use crate::cluster::kontiki;
use crate::mud_operations::{Dialog, Game};

#[test]
fn only_a_player_with_the_printed_code_registers_the_administrators_name() {
    let dir = tempfile::tempdir().unwrap();
    let start = || Game::start(kontiki(), &dir.path().join("game"), "--admin=Ann");
    let game = start();
    let mut stranger = Dialog::play(kontiki(), &game);
    stranger.say("ann;yes", "That is not the code");
    stranger.say("ANN;", "That is not the code");
    let mut ann = Dialog::play(kontiki(), &game);
    ann.sign_up_as_admin("ann", &game);
    ann.say("help dig", "dig EXIT to NAME");
    ann.say("help offer", "connected to your region");
    drop((stranger, ann, game));

    let game = start();
    assert_eq!(game.code, None);
    Dialog::play(kontiki(), &game).say("ann;secret1", "Exits:");
}

#[test]
fn a_page_of_another_origin_cannot_open_the_websocket() {
    let dir = tempfile::tempdir().unwrap();
    let game = Game::start(kontiki(), &dir.path().join("game"), "");
    let host = game.web.trim_start_matches("http://");
    let (proxied, cookie) = ("x-forwarded-for: 192.0.2.1\r\n", "cookie: a=b; kontiki_mud=1\r\n");
    for (headers, status) in [
        (String::new(), "101"),
        (format!("origin: http://{host}\r\n"), "101"),
        ("origin: https://other.example\r\n".to_owned(), "403"),
        ("origin: null\r\n".to_owned(), "403"),
        (format!("origin: http://127.0.0.1:1\r\n{cookie}"), "403"),
        (format!("origin: https://other.example\r\n{proxied}"), "403"),
        (format!("origin: https://game.example\r\n{proxied}{cookie}"), "101"),
    ] {
        let mut stream = TcpStream::connect(host).unwrap();
        let upgrade = "connection: upgrade\r\nupgrade: websocket\r\nsec-websocket-version: 13\r\n\
                       sec-websocket-key: dGhlIHNhbXBsZSBub25jZQ==";
        write!(stream, "GET /play HTTP/1.1\r\nhost: {host}\r\n{upgrade}\r\n{headers}\r\n").unwrap();
        let line = BufReader::new(stream).lines().next().unwrap().unwrap();
        assert_eq!(line.split(' ').nth(1), Some(status), "{headers}");
    }
}

fn texts(list: &Value) -> impl Iterator<Item = &str> {
    list.as_array().unwrap().iter().map(|it| it.as_str().unwrap())
}

/// Opens `tests/released/COMMIT/game.tar.zst`, whose made-up players `game.expected.json` describes.
fn check_released(commit: &str) {
    let released = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/released").join(commit);
    let dir = tempfile::tempdir().unwrap();
    let archive = zstd::Decoder::new(File::open(released.join("game.tar.zst")).unwrap()).unwrap();
    tar::Archive::new(archive).unpack(dir.path()).unwrap();
    let expected: Value =
        fs::read_to_string(released.join("game.expected.json")).unwrap().parse().unwrap();
    let flags = format!("--admin=ann --world={}", dir.path().join("game/world.toml").display());
    let game = Game::start(kontiki(), &dir.path().join("game/data"), &flags);
    assert_eq!(game.code, None);
    for (name, stored) in expected["players"].as_object().unwrap() {
        let text = |field: &str| stored[field].as_str().unwrap();
        let mut player = Dialog::play(kontiki(), &game);
        player.say(name, "");
        if let Some(old) = expected["old_password"][name].as_str() {
            player.say(old, "That is not the password");
        }
        let mut seen = player.say(text("password"), "Exits:");
        // The answer to the last command marks the end of the others.
        let mut ask = |lines: &str| player.say(&format!("{lines};help offer"), "offer THING");
        seen += &ask("stats;i;quests;mail");
        let mut wanted = vec![text("room"), text("goods"), text("level")];
        wanted.extend(texts(&stored["things"]).chain(texts(&stored["quests"])));
        for letter in stored["mail"].as_array().unwrap() {
            wanted.extend(["sender", "text"].map(|field| letter[field].as_str().unwrap()));
        }
        let coins = |earned: &Value| {
            format!(" {} coins", stored["coins"].as_u64().unwrap() + earned.as_u64().unwrap_or(0))
        };
        for text in wanted.into_iter().chain([&*coins(&Value::Null)]) {
            assert!(seen.replace('\n', " ").contains(text), "{name}: no {text:?} in:\n{seen}");
        }
        if let Some(room) = expected["built"]["name"].as_str().filter(|_| name == "Ann") {
            let there = ask(expected["built"]["exit"].as_str().unwrap());
            assert!(there.contains(room), "{there}");
            ask("east");
        }
        if stored["next"].is_null() {
            continue;
        }
        ask(&Vec::from_iter(texts(&stored["next"]["type"])).join(";"));
        let after = coins(&stored["next"]["earns"]);
        testkit::eventually(&after, || ask("stats").replace('\n', " ").contains(&after));
    }
}

#[test]
fn a_game_of_cbb5205_opens_whole_and_goes_on() {
    check_released("cbb5205");
}

#[test]
fn a_game_of_a777df59_opens_whole_and_goes_on() {
    check_released("a777df59");
}
