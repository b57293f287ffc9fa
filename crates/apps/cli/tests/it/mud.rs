//! `kontiki mud` as real processes: players stay connected while the game is restarted or killed,
//! and every listener supports TLS.

use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::TcpStream;
use std::path::Path;
use std::process::{ChildStdin, ChildStdout, Stdio};

use rustix::process::{Signal, kill_process};
use testkit::SmallDisk;

use crate::cluster::{Process, free_ports, kontiki, run, wait_until};
use crate::market;
use crate::services::fetch;

/// The game, and the addresses of its frontends.
struct Game {
    process: Process,
    telnet: String,
    web: String,
}

impl Game {
    fn start(dir: &Path, more: &[&str]) -> Self {
        let data = format!("--data-dir={}", dir.join("data").display());
        let free = ["--telnet=127.0.0.1:0", "--web=127.0.0.1:0", &data];
        let words = [&["mud", "serve"][..], &free, more].concat();
        let words: Vec<String> = words.into_iter().map(str::to_owned).collect();
        let mut process = Process::start(&words, &dir.join("log"));
        let ready = process.wait_for_line("ready").unwrap();
        // ready: telnet 127.0.0.1 4000, or http://127.0.0.1:4001
        let (telnet, web) = ready.split_once(", or ").unwrap();
        Self {
            telnet: telnet.replace("ready: telnet ", "").replace(' ', ":"),
            web: web.to_owned(),
            process,
        }
    }
}

impl Drop for Game {
    /// Ends both processes, including the game's child process.
    fn drop(&mut self) {
        self.process.signal(Signal::INT);
        self.process.wait();
    }
}

/// A player connected through a pipe.
struct Player {
    child: market::Process,
    input: ChildStdin,
    output: BufReader<ChildStdout>,
}

impl Player {
    fn start(words: &[&str]) -> Self {
        let mut command = kontiki();
        command.args(["mud", "play"]).args(words);
        command.stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut child = command.spawn().unwrap();
        Self {
            input: child.stdin.take().unwrap(),
            output: BufReader::new(child.stdout.take().unwrap()),
            child: market::Process(child),
        }
    }

    /// Types a line, and reads until an answer has these words.
    fn say(&mut self, line: &str, answer: &str) -> String {
        writeln!(self.input, "{line}").unwrap();
        self.hear(answer)
    }

    fn hear(&mut self, words: &str) -> String {
        let mut line = String::new();
        while !line.contains(words) {
            line.clear();
            let count = self.output.read_line(&mut line).unwrap();
            assert!(count > 0, "the end, before {words:?}");
        }
        line
    }

    fn sign_up(&mut self, name: &str) {
        for (line, answer) in [
            (name, "new here?"),
            ("yes", "Password:"),
            ("secret1", "again:"),
            ("secret1", "screen reader?"),
            ("no", "Exits:"),
        ] {
            self.say(line, answer);
        }
    }
}

#[test]
fn people_stay_while_the_game_is_replaced_and_killed() {
    let dir = tempfile::tempdir().unwrap();
    let game = Game::start(dir.path(), &[]);
    let mut ann = Player::start(&[&game.web]);
    ann.sign_up("ann");
    ann.say("west", "The Bridge");
    // Restart the game in a new process.
    game.process.signal(Signal::USR2);
    for number in 0..10 {
        ann.say(&format!("say {number}"), &format!("You say, \"{number}\""));
    }
    ann.say("look", "The Bridge");
    drop(game);

    let game = Game::start(dir.path(), &[]);
    let mut ann = Player::start(&[&game.web]);
    ann.say("ann", "Password:");
    ann.say("secret1", "The Bridge");
    let child = game.process.children()[0];
    kill_process(child, Signal::KILL).unwrap();
    ann.hear("had to begin again");
    ann.say("look", "The Bridge");
    ann.say("quit", "Goodbye");
    assert!(ann.child.0.wait().unwrap().success());
}

#[test]
fn a_full_disk_pauses_the_game_and_players_and_probes_are_told() {
    let Some(disk) = SmallDisk::mount("size=400m") else {
        return;
    };
    let (dir, port) = (tempfile::tempdir().unwrap(), free_ports(3));
    std::os::unix::fs::symlink(disk.path(), dir.path().join("data")).unwrap();
    let http = format!("--http-listen=127.0.0.1:{}", port + 2);
    let game = Game::start(dir.path(), &[&format!("--geo-port={port}"), &http]);
    let mut ann = Player::start(&[&game.web]);
    ann.sign_up("ann");
    disk.fill();
    // Use up the space that the log has preallocated.
    tokio::runtime::Runtime::new().unwrap().block_on(async {
        let store = geo::Client::new(geo::Always::new(&format!("127.0.0.1:{}", port + 1)));
        let store = store.with_system_user();
        for bytes in [1 << 20, 1 << 16, 1 << 12, 1 << 8, 1] {
            while store.put("k", vec![0; bytes]).await.is_ok() {}
        }
    });
    ann.say("west", "The game is paused");
    assert_eq!(fetch(port + 2, "/readyz").0, 503);
    Player::start(&[&game.web]).hear("The game is paused");
    game.process.signal(Signal::USR2);
    let log = || std::fs::read_to_string(dir.path().join("log")).unwrap();
    wait_until("a restart is refused", || log().contains("restart cancelled"));
    disk.free();
    ann.hear("The game continues");
    ann.hear("The Bridge");
    wait_until("it is ready", || fetch(port + 2, "/readyz").0 == 200);
}

#[test]
fn another_system_user_can_neither_read_the_world_nor_join_it() {
    let (dir, port) = (tempfile::tempdir().unwrap(), free_ports(4));
    let _game = Game::start(dir.path(), &[&format!("--geo-port={port}")]);
    // A user cannot read another's state directory.
    let as_other_user = || {
        let mut command = kontiki();
        command.env("XDG_STATE_HOME", dir.path().join("other"));
        command
    };
    let list = ["geo", "list", &format!("--endpoint=127.0.0.1:{}", port + 1)];
    assert!(run(&list).status.success());
    let refused = as_other_user().args(list).output().unwrap();
    let text = String::from_utf8_lossy(&refused.stderr);
    assert!(text.contains("only the system user") && refused.stdout.is_empty(), "{text}");

    let serve = format!("geo serve --in-memory --port={} --join=127.0.0.1:{port}", port + 2);
    let serve: Vec<_> = serve.split(' ').map(str::to_owned).collect();
    let other = Process::spawn(as_other_user(), &serve, &dir.path().join("other.log"));
    let log = || std::fs::read_to_string(dir.path().join("log")).unwrap();
    wait_until("the region is refused", || log().contains("another system user"));
    drop(other);
    let _own = Process::start(&serve, &dir.path().join("own.log"));
    let status = ["geo", "status", &format!("--endpoint=127.0.0.1:{}", port + 3)];
    wait_until("the owner's region joins", || run(&status).status.success());
}

#[test]
fn lines_on_a_pipe_are_done_before_the_end() {
    let dir = tempfile::tempdir().unwrap();
    let game = Game::start(dir.path(), &[]);
    let mut ann = Player::start(&[&game.web]);
    let lines = "ann\nyes\nsecret1\nsecret1\nno\nsay Hello, world!\nmine\n";
    ann.input.write_all(lines.as_bytes()).unwrap();
    drop(ann.input);
    let mut seen = String::new();
    ann.output.read_to_string(&mut seen).unwrap();
    assert!(seen.contains("You say, \"Hello, world!\""), "{seen}");
    let has_mined = seen.contains("You find 1 coin") || seen.contains("find nothing");
    assert!(has_mined, "{seen}");
    assert!(seen.ends_with("Everything you have stays yours.\n"), "{seen}");
    assert!(ann.child.0.wait().unwrap().success());
    let wrong = run(&["mud", "play", &game.telnet]);
    assert_eq!(wrong.status.code(), Some(2));
    let said = String::from_utf8_lossy(&wrong.stderr).into_owned();
    assert!(said.contains("hint:") && said.contains("--web"), "{said}");
}

#[test]
fn input_that_ends_at_a_password_prompt_changes_no_password() {
    let dir = tempfile::tempdir().unwrap();
    let game = Game::start(dir.path(), &[]);
    let mut ann = Player::start(&[&game.web]);
    let lines = "ann\nyes\nsecret1\nsecret1\nno\npassword\nsecret1\n";
    ann.input.write_all(lines.as_bytes()).unwrap();
    drop(ann.input);
    let mut seen = String::new();
    ann.output.read_to_string(&mut seen).unwrap();
    assert!(seen.contains("Your password stays as it is."), "{seen}");
    assert!(ann.child.0.wait().unwrap().success());
    let mut ann = Player::start(&[&game.web]);
    ann.say("ann", "Password:");
    ann.say("secret1", "Exits:");
}

#[test]
fn a_script_with_a_wrong_password_exits_with_1() {
    let dir = tempfile::tempdir().unwrap();
    let game = Game::start(dir.path(), &[]);
    for (lines, code) in [("ann\nyes\nsecret1\nsecret1\nno\nquit\n", 0), ("ann\nwrong\nlook\n", 1)]
    {
        let mut ann = Player::start(&["--endpoint", &game.web]);
        ann.input.write_all(lines.as_bytes()).unwrap();
        drop(ann.input);
        let mut seen = String::new();
        ann.output.read_to_string(&mut seen).unwrap();
        assert_eq!(ann.child.0.wait().unwrap().code(), Some(code), "{seen}");
    }
}

#[test]
fn browsers_and_telnet_clients_can_encrypt() {
    let dir = tempfile::tempdir().unwrap();
    let ca = format!("--ca={}", dir.path().join("ca").display());
    let node = dir.path().join("node");
    let out = format!("--out={}", node.display());
    for words in [&["cert", "init", &ca][..], &["cert", "node", &ca, "localhost", &out]] {
        let made = run(words);
        assert!(made.status.success(), "{made:?}");
    }
    let tls = format!("--tls-dir={}", node.display());
    let mut game = Game::start(dir.path(), &[&tls, "--telnet-tls=127.0.0.1:0"]);
    assert!(game.web.starts_with("https://"), "{}", game.web);
    let line = game.process.wait_for_line("Telnet clients that encrypt").unwrap();
    let encrypted = line.rsplit(' ').next().unwrap().trim_end_matches('.');

    let authority = format!("--tls-dir={}", dir.path().join("ca").display());
    let mut ann = Player::start(&[&game.web, &authority]);
    ann.sign_up("ann");

    // Both frontends tell a plaintext client that TLS is required.
    let plain = run(&["mud", "play", &game.web]);
    let said = String::from_utf8_lossy(&plain.stderr).into_owned();
    assert!(said.contains("requires TLS"), "{said}");
    let mut stream = TcpStream::connect(encrypted).unwrap();
    stream.write_all(b"look\r\n").unwrap();
    let mut answer = String::new();
    stream.read_to_string(&mut answer).unwrap();
    assert!(answer.contains("encrypt"), "{answer}");

    let runtime = tokio::runtime::Runtime::new().unwrap();
    runtime.block_on(async {
        let tls = listen::Tls::open(&dir.path().join("ca"), listen::Demand::Always).unwrap();
        let mut stream = tls.connect(encrypted).await.unwrap();
        let mut seen = Vec::new();
        while !String::from_utf8_lossy(&seen).contains("What is your name?") {
            let count = tokio::io::AsyncReadExt::read_buf(&mut stream, &mut seen).await;
            assert!(count.unwrap() > 0, "the end");
        }
    });
}
