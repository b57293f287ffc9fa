//! Operating `kontiki mud`: upgrades, regions on separate hosts, an account outage, and bad input.

use std::fs::{self, File};
use std::io::{BufRead as _, BufReader, Write as _};
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::mpsc::{Receiver, sync_channel};
use std::time::{Duration, Instant};

use rustix::process::{Signal, kill_process};

use crate::chromium::Chromium;
use crate::cluster::{Cluster, Process, free_ports, kontiki, run, wait_until};
use crate::market;
use crate::market_proxy::under_prefix;
use crate::tls::{Certificates, flag, said};

const DEADLINE: Duration = Duration::from_secs(60);

/// A game server and the address of its web listener.
pub(crate) struct Game {
    process: Process,
    pub(crate) web: String,
    /// The code with which an administrator registers, if one has yet to.
    pub(crate) code: Option<String>,
}

impl Game {
    pub(crate) fn start(command: Command, data: &Path, more: &str) -> Self {
        let mut words = words(&format!("mud serve --telnet=off --web=127.0.0.1:0 {more}"));
        words.push(format!("--data-dir={}", data.display()));
        let log = data.with_extension("log");
        let mut process = Process::spawn(command, &words, &log);
        let mut code = None;
        loop {
            let line = process.wait_for_line("");
            let line = line.unwrap_or_else(|| panic!("{}", fs::read_to_string(&log).unwrap()));
            let last = line.rsplit(' ').next().unwrap().to_owned();
            if line.starts_with("ready") {
                return Self { process, web: last, code };
            }
            code = Some(last);
        }
    }
}

impl Drop for Game {
    fn drop(&mut self) {
        self.process.signal(Signal::INT);
        self.process.wait();
    }
}

fn words(line: &str) -> Vec<String> {
    line.split_whitespace().map(str::to_owned).collect()
}

/// A process that is driven line by line.
pub(crate) struct Dialog {
    child: market::Process,
    lines: Receiver<String>,
}

impl Dialog {
    fn start(command: &mut Command) -> Self {
        let piped = command.stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut child = piped.spawn().unwrap();
        let output = BufReader::new(child.stdout.take().unwrap());
        let (sender, lines) = sync_channel(1_024);
        std::thread::spawn(move || {
            output.lines().map_while(Result::ok).try_for_each(|it| sender.send(it))
        });
        Self { child: market::Process(child), lines }
    }

    pub(crate) fn play(mut command: Command, game: &Game) -> Self {
        Self::start(command.args(["mud", "play", &game.web]))
    }

    fn send(&mut self, bytes: &[u8]) {
        self.child.0.stdin.as_mut().unwrap().write_all(bytes).unwrap();
    }

    /// Types lines separated by semicolons, and returns the output up to a line with `answer`.
    #[track_caller]
    pub(crate) fn say(&mut self, lines: &str, answer: &str) -> String {
        self.send(format!("{}\n", lines.replace(';', "\n")).as_bytes());
        let (start, mut seen) = (Instant::now(), String::new());
        while !seen.contains(answer) {
            let line = self.lines.recv_timeout(DEADLINE.saturating_sub(start.elapsed()));
            seen += &line.unwrap_or_else(|_| panic!("{lines:?} shows no {answer:?}:\n{seen}"));
            seen.push('\n');
        }
        seen
    }

    pub(crate) fn sign_up_as_admin(&mut self, name: &str, game: &Game) {
        self.sign_up(&format!("{name};{}", game.code.as_ref().unwrap()));
    }

    fn sign_up(&mut self, name: &str) {
        self.say(&format!("{name};yes;secret1;secret1;no"), "Exits:");
    }
}

/// The archive holds a game with the default world that was killed while two people played.
#[test]
fn a_directory_of_09b40e6_opens_whole() {
    let dir = tempfile::tempdir().unwrap();
    let archive = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/released/09b40e6/mud.tar.zst");
    let plain = zstd::Decoder::new(File::open(archive).unwrap()).unwrap();
    tar::Archive::new(plain).unpack(dir.path()).unwrap();
    let game = Game::start(kontiki(), &dir.path().join("mud"), "--admin=ann");
    let players = [
        (
            "Jose\u{301};pw-9c930199\u{fc}",
            "stats;i;quests;say hello world",
            &[
                "Second Floor: The Workshop",
                "Jos\u{e9}, Undergraduate",
                "0 coins",
                ": 1 cpu.",
                "a cup of coffee",
                "Say hello world to the robot.",
                "brings you 15 coins",
            ][..],
        ),
        (
            "ann;pw-4f91bb36",
            "look me;i;friend;changes;south",
            &[
                "The Garden\nRoses, and a bench.",
                "a watering can",
                "Ann, Undergraduate. Keeper of The Garden.",
                "2 coins",
                "a red hat",
                "friends: Bob.",
                "a mistake (taken back)",
                "Exits: down, east, north, up and west.",
            ],
        ),
        (
            "bob;pw-0751ce4c two words",
            "stats;i;quests;ignore;help dig",
            &[
                "Third Floor: The Shop",
                "Bob, Masters",
                "0 coins",
                ": 173 cpu.",
                "a bucket of paint",
                "The forgotten thesis: Done.",
                "ignore: Jos\u{e9}.",
                "dig EXIT to NAME",
            ],
        ),
    ];
    for (sign_in, lines, expected) in players {
        let mut player = Dialog::play(kontiki(), &game);
        let mut seen = player.say(sign_in, "Exits:");
        seen += &player.say(lines, expected.last().unwrap());
        for text in expected {
            assert!(seen.contains(text), "no {text:?} in:\n{seen}");
        }
    }
}

#[test]
fn known_players_sign_in_and_the_game_restarts_while_the_accounts_are_unreachable() {
    let dir = tempfile::tempdir().unwrap();
    let mut cluster = Cluster::start(dir.path(), 1);
    let flags = format!("--admin=ann --accounts={}", cluster.grpc(0));
    let game = Game::start(kontiki(), &dir.path().join("game"), &flags);
    let mut ann = Dialog::play(kontiki(), &game);
    ann.sign_up_as_admin("ann", &game);
    let mut bob = Dialog::play(kontiki(), &game);
    bob.sign_up("bob");
    bob.say("password;secret1;secret2;secret2", "is changed");
    bob.say("quit", "Goodbye");

    cluster.kill_node(0);
    let old = game.process.children();
    ann.say("restart", "The game is restarting.");
    wait_until("the game is replaced", || game.process.children() != old);
    ann.say("west", "The Bridge");
    // Each attempt waits for the cluster first, so they are started together.
    let attempts = [
        ("bob\nsecret2", "Exits:"),
        ("bob\nsecret1", "not the password"),
        ("cid\nyes\nsecret1\nsecret1", "account database is unreachable"),
    ];
    std::thread::scope(|scope| {
        for (lines, answer) in attempts {
            let mut player = Dialog::play(kontiki(), &game);
            scope.spawn(move || player.say(lines, answer));
        }
    });

    cluster.start_node(0);
    cluster.wait_ready(0);
    Dialog::play(kontiki(), &game).sign_up("cid");
}

#[test]
fn local_accounts_migrate_to_a_cluster_and_overwrite_none() {
    let dir = tempfile::tempdir().unwrap();
    let mut cluster = Cluster::start(dir.path(), 1);
    let (flags, data) = (format!("--accounts={}", cluster.grpc(0)), dir.path().join("game"));
    let other = Game::start(kontiki(), &dir.path().join("other"), &flags);
    Dialog::play(kontiki(), &other).say("bob;yes;secret2;secret2;no", "Exits:");
    drop(other);

    // The second round migrates an account that was created after the first migration.
    for names in [&["bob", "ann"][..], &["cid"]] {
        let game = Game::start(kontiki(), &data, "");
        for name in names {
            Dialog::play(kontiki(), &game).sign_up(name);
        }
        drop(game);
        let game = Game::start(kontiki(), &data, &flags);
        for name in names {
            Dialog::play(kontiki(), &game).say(&format!("{name};secret1"), "Exits:");
        }
    }
    // Each of the two players called bob opens and changes only their own account.
    let game = Game::start(kontiki(), &data, &flags);
    let mut bob = Dialog::play(kontiki(), &game);
    bob.say("bob;secret2", "not the password");
    bob.say("secret1", "Exits:");
    bob.say("password;secret1;secret3;secret3", "is changed");
    drop((bob, game));
    let other = Game::start(kontiki(), &dir.path().join("other"), &flags);
    Dialog::play(kontiki(), &other).say("bob;secret2", "Exits:");

    // A completed migration does not need the cluster again.
    cluster.kill_node(0);
    let game = Game::start(kontiki(), &data, &flags);
    Dialog::play(kontiki(), &game).say("bob;secret3", "Exits:");
}

#[test]
fn a_namesake_that_an_earlier_migration_skipped_gets_its_own_account() {
    let dir = tempfile::tempdir().unwrap();
    let (cluster, first) = (Cluster::start(dir.path(), 1), free_ports(8));
    let accounts = format!("--accounts={}", cluster.grpc(0));
    let start = |region: &str, more: &str| {
        let [own, other] = if region == "eu" { [first, first + 4] } else { [first + 4, first] };
        let flags = format!("--region={region} --geo-port={own} --geo=127.0.0.1:{other} {more}");
        Game::start(kontiki(), &dir.path().join(region), &flags)
    };
    for (region, password) in [("eu", "secret1"), ("us", "secret2")] {
        let game = start(region, "");
        let lines = format!("ann;yes;{password};{password};no;quit");
        Dialog::play(kontiki(), &game).say(&lines, "Goodbye");
    }
    let (eu, us) = (start("eu", &accounts), start("us", ""));
    let sign_in = |game: &Game, lines: &str| {
        Dialog::play(kontiki(), game).say(&format!("{lines};quit"), "Goodbye").contains("Ann@us")
    };
    wait_until("us knows of the first Ann", || sign_in(&us, "ann;secret2"));
    drop(us);
    fs::write(dir.path().join("us/accounts-migrated"), "").unwrap();
    let us = start("us", &accounts);
    assert!(sign_in(&us, "ann@us;secret2"));
    assert!(!sign_in(&us, "ann;secret1"));
    Dialog::play(kontiki(), &us).say("ann@us;secret1", "not the password");
    drop(eu);
}

#[test]
fn the_accounts_cluster_has_its_own_certificates() {
    let dir = tempfile::tempdir().unwrap();
    let certificates = Certificates::new(dir.path(), "ours");
    let cluster = Cluster::start_with(dir.path(), 1, &[&flag(&certificates.node("node"))]);
    let (accounts, data) = (format!("--accounts={}", cluster.grpc(0)), dir.path().join("game"));
    let words = words(&format!("mud serve --telnet=off --web=off {accounts} --data-dir"));
    let refusal = said(&kontiki().args(words).arg(&data).output().unwrap());
    assert!(refusal.contains("hint: pass --accounts-tls-dir"), "{refusal}");

    let authority = certificates.authority();
    let flags = format!("{accounts} --accounts-tls-dir={}", authority.display());
    let game = Game::start(kontiki(), &data, &flags);
    assert!(game.web.starts_with("http://"), "{}", game.web);
    Dialog::play(kontiki(), &game).sign_up("ann");
}

#[test]
fn a_server_waits_for_the_child_of_a_killed_one() {
    let dir = tempfile::tempdir().unwrap();
    let (data, log) = (dir.path().join("game"), dir.path().join("log"));
    let mut words = words("mud serve --telnet=off --web=off --data-dir");
    words.push(data.display().to_string());
    let mut killed = Process::start(&words, &log);
    killed.wait_for_line("ready").unwrap();
    let child = killed.children()[0];
    kill_process(child, Signal::STOP).unwrap();
    killed.signal(Signal::KILL);
    killed.wait();

    let mut process = Process::start(&words, &log);
    wait_until("the server waits or fails", || {
        process.has_ended() || fs::read_to_string(&log).unwrap().contains("waiting for another")
    });
    kill_process(child, Signal::CONT).unwrap();
    let ready = process.wait_for_line("ready");
    assert!(ready.is_some(), "{}", fs::read_to_string(&log).unwrap());
    process.signal(Signal::INT);
    process.wait();
}

/// A network namespace, held open by a `cat` process.
struct Host(Dialog);

impl Host {
    fn start(mut unshare: Command) -> Self {
        let mut holder = Dialog::start(unshare.args(["--net", "cat"]));
        holder.say("entered", "entered");
        let host = Self(holder);
        host.ip("link set lo up");
        host
    }

    fn command(&self, program: &str) -> Command {
        let mut command = Command::new("nsenter");
        command.env_clear().envs(std::env::var_os("PATH").map(|it| ("PATH", it)));
        command.arg(format!("--target={}", self.0.child.0.id()));
        command.args(["--user", "--net", "--preserve-credentials", program]);
        command
    }

    fn kontiki(&self) -> Command {
        self.command(env!("CARGO_BIN_EXE_kontiki"))
    }

    fn ip(&self, line: &str) {
        assert!(self.command("ip").args(words(line)).status().unwrap().success(), "{line}");
    }
}

#[test]
fn regions_on_two_hosts_share_a_world_and_survive_a_partition() {
    let probe = Command::new("unshare")
        .args(words("--map-root-user --net ip link add wan type veth"))
        .output();
    if !probe.is_ok_and(|it| it.status.success()) {
        return testkit::peers::skip("needs unshare, ip and unprivileged user namespaces");
    }
    let mut unshare = Command::new("unshare");
    unshare.arg("--map-root-user");
    let eu = Host::start(unshare);
    let us = Host::start(eu.command("unshare"));
    eu.ip(&format!("link add wan type veth peer name wan netns {}", us.0.child.0.id()));
    for (host, address) in [(&eu, "192.0.2.1"), (&us, "192.0.2.2")] {
        host.ip(&format!("addr add {address}/24 dev wan"));
        host.ip("link set wan up");
    }
    let dir = tempfile::tempdir().unwrap();
    let root = dir.path().display();
    for command in [
        format!("cert init --ca={root}/ca"),
        format!("cert node 192.0.2.1 --ca={root}/ca --out={root}/tls-eu"),
        format!("cert node 192.0.2.2 --ca={root}/ca --out={root}/tls-us"),
    ] {
        let output = kontiki().args(words(&command)).output().unwrap();
        assert!(output.status.success(), "{command}: {output:?}");
    }
    let both = format!("--geo-port=6000 --geo-tls-dir={root}/tls");
    let flags = format!("{both}-eu --region=eu --host=192.0.2.1");
    let eu_game = Game::start(eu.kontiki(), &dir.path().join("eu"), &flags);
    let flags = format!(
        "{both}-us --region=us --host=0.0.0.0 --advertise=192.0.2.2:6000 --geo=192.0.2.1:6000 --admin=bob"
    );
    let us_game = Game::start(us.kontiki(), &dir.path().join("us"), &flags);

    let mut ann = Dialog::play(eu.kontiki(), &eu_game);
    ann.sign_up("ann");
    let mut bob = Dialog::play(us.kontiki(), &us_game);
    bob.sign_up_as_admin("bob", &us_game);
    let meet = |player: &mut Dialog, name: &str| {
        wait_until(name, || player.say("who;stats", "steps are left").contains(name));
    };
    meet(&mut ann, "Bob, Under");
    meet(&mut bob, "Ann, Under");

    us.ip("link set wan down");
    let old = us_game.process.children();
    bob.say("restart", "The game is restarting.");
    wait_until("the game is replaced", || us_game.process.children() != old);
    bob.say("mail ann Greetings from the other side.", "is sent");
    let mut twins =
        [(&eu, &eu_game), (&us, &us_game)].map(|(host, game)| Dialog::play(host.kontiki(), game));
    twins.iter_mut().for_each(|twin| twin.sign_up("cid"));
    us.ip("link set wan up");
    ann.say("", "You have 1 letter");
    meet(&mut twins[0], "Cid@us");
}

#[test]
fn a_public_geo_port_needs_consent_and_an_address() {
    let dir = tempfile::tempdir().unwrap();
    let data = format!("--data-dir={}", dir.path().join("data").display());
    let port = free_ports(2);
    for (flags, hint) in [
        ("--host=0.0.0.0".to_owned(), "--advertise"),
        ("--advertise=localhost:1".to_owned(), "--geo-port"),
        (
            format!("--host=0.0.0.0 --geo-port={port} --advertise=localhost:{port}"),
            "--insecure-listen",
        ),
    ] {
        let words = words(&format!("mud serve --telnet=off --web=off {flags}"));
        let output = kontiki().args(words).arg(&data).output().unwrap();
        let said = String::from_utf8_lossy(&output.stderr);
        assert!(!output.status.success() && said.contains(hint), "{flags}: {said}");
    }
}

#[test]
fn check_accepts_the_bundled_worlds_and_names_an_unreachable_room() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("world.toml");
    let check = || run(&["mud", "world", "--check", path.to_str().unwrap()]);
    for words in [&["mud", "world"][..], &["mud", "world", "saltmarsh"]] {
        let text = String::from_utf8(run(words).stdout).unwrap();
        fs::write(&path, &text).unwrap();
        assert!(check().status.success());
        fs::write(&path, text + "[[room]]\nid = 'attic'\nname = ''\ntext = ''\n").unwrap();
        let output = check();
        let said = String::from_utf8_lossy(&output.stderr);
        assert!(
            !output.status.success() && said.contains("room `attic` cannot be reached"),
            "{said}"
        );
    }
}

#[test]
fn input_that_is_not_utf_8_does_not_end_a_game() {
    let dir = tempfile::tempdir().unwrap();
    let port = free_ports(2);
    let mut region = Process::start(
        &words(&format!("geo serve --in-memory --port={port}")),
        &dir.path().join("log"),
    );
    region.wait_for_line("ready").unwrap();
    let mut classic =
        Dialog::start(kontiki().args(["mud", "classic", &format!("127.0.0.1:{}", port + 1)]));
    classic.send(b"ann\n\xff\xfe\x00\x01\x7f\n");
    let seen = classic.say("stats", "ann, Undergraduate");
    assert!(seen.contains("What you can do"), "{seen}");

    let game = Game::start(kontiki(), &dir.path().join("game"), "");
    let mut ann = Dialog::play(kontiki(), &game);
    ann.sign_up("ann");
    ann.send(b"\xff\xfe\x00\x01\x7f\n");
    ann.say("west", "The Bridge");
}

#[test]
fn typing_in_a_browser_reaches_the_input_after_a_click_on_an_exit() {
    let dir = tempfile::tempdir().unwrap();
    let Some(mut browser) = Chromium::start(dir.path()) else {
        return;
    };
    let game = Game::start(kontiki(), &dir.path().join("game"), "");
    let tab = browser.person(&format!("{}/", game.web));
    browser.see(&tab, "Gates:");
    browser.ask(&tab, "['ann', 'yes', 'secret1', 'secret1', 'no'].forEach(send)");
    browser.see(&tab, "Exits:");
    for (exit, event) in [
        ("#log button", "new KeyboardEvent('keydown', { key: 'l', bubbles: true })"),
        ("#ways button", "new PointerEvent('click', { pointerType: 'mouse', bubbles: true })"),
    ] {
        let script = format!(
            "{{ const exit = document.querySelector('{exit}'); exit.focus(); \
             exit.dispatchEvent({event}); document.activeElement.id }}"
        );
        assert_eq!(browser.ask(&tab, &script), "line", "{exit}");
    }
}

#[test]
fn a_reconnecting_browser_does_not_reveal_an_unsent_password() {
    let dir = tempfile::tempdir().unwrap();
    let Some(mut browser) = Chromium::start(dir.path()) else {
        return;
    };
    let game = Game::start(kontiki(), &dir.path().join("game"), "");
    let tab = browser.person(&format!("{}/", game.web));
    browser.see(&tab, "Gates:");
    browser.ask(&tab, "['ann', 'yes'].forEach(send)");
    browser.expect(&tab, "line.type == 'password'");
    browser.ask(&tab, "line.value = 'secret1'; socket.close()");
    browser.expect(&tab, "line.type == 'text'");
    assert_eq!(browser.ask(&tab, "line.value"), "");
}

#[test]
fn both_clients_play_under_a_path_prefix() {
    let dir = tempfile::tempdir().unwrap();
    let game = Game::start(kontiki(), &dir.path().join("game"), "");
    let Some((_proxy, url)) = under_prefix(dir.path(), &game.web) else {
        return;
    };
    Dialog::start(kontiki().args(["mud", "play", &url])).sign_up("ann");
    let Some(mut browser) = Chromium::start(dir.path()) else {
        return;
    };
    let tab = browser.person(&url);
    browser.see(&tab, "Gates:");
}
