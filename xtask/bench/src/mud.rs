//! The text game under load, and Evennia with its own bots in the same run.

use std::fs;
use std::io::Write as _;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, bail, ensure};
use xtask::sh;

use crate::process::{Server, resident_bytes};
use crate::report::{Row, Table, median};
use crate::{BenchArgs, build_kontiki, build_peer};

const PORT: u16 = 23_300;
/// The database with the accounts: its listeners for RESP, gRPC and HTTP.
const ACCOUNTS: [&str; 3] = ["23301", "23302", "23303"];

/// Evennia's bots have one thing to do a second, as our players.
const EVENNIA_PLAYERS: u64 = 100;

/// Evennia's bots take a while to come in.
const TIMEOUT: Duration = Duration::from_secs(240);

/// What Evennia's project gets besides its own settings. Its page for bots says to include the last line.
const SETTINGS: &str = "\nWEBSERVER_ENABLED = False\nAMP_PORT = 23311\nTELNET_PORTS = [23310]\n\
    DUMMYRUNNER_SETTINGS_MODULE = \"server.conf.bots\"\nfrom evennia.server.profiling.settings_mixin import *\n";
const BOTS: &str = "from evennia.server.profiling.dummyrunner_settings import *\n\
    CHANCE_OF_ACTION = 1.0\nCHANCE_OF_LOGIN = 0.1\n";

/// One game under load.
#[derive(Debug, Default)]
struct Measured {
    per_second: f64,
    p50_ms: f64,
    p99_ms: f64,
    megabytes: f64,
    /// CPU time of the game for each command, in microseconds.
    cpu_us: f64,
}

pub(crate) fn run(args: &BenchArgs) -> Result<Table> {
    let (program, load) = (build_kontiki()?, build_peer("mud-bench")?);
    let directory = crate::directory()?.join("mud");
    let players = args.players / if args.quick { 10 } else { 1 };
    let mut results: [Vec<f64>; 7] = Default::default();
    for round in 1..=args.rounds {
        eprintln!("round {round}");
        begin_in(&directory)?;
        let ours = kontiki(&program, &load, &directory, (players, args.seconds.unwrap_or(20)))?;
        eprintln!("  {ours:?}");
        let theirs = if args.alone { None } else { evennia(&directory)? };
        eprintln!("  Evennia: {theirs:?}");
        let values = [ours.per_second, ours.p50_ms, ours.p99_ms, ours.megabytes, ours.cpu_us];
        let theirs = theirs.map(|(rate, lag)| [rate, lag]).unwrap_or_default();
        for (results, value) in results.iter_mut().zip(values.into_iter().chain(theirs)) {
            results.push(value);
        }
    }
    let [rate, middle, late, memory, cpu, their_rate, their_lag] = results.map(median);
    let theirs = |value: Option<f64>| value.filter(|value| *value > 0.0);
    let mut answers = Row::at_most("p99 latency of a command", (late, None), "", "ms");
    "< 100".clone_into(&mut answers.aim);
    answers.met = late.map(|late| late < 100.0);
    let mut commands =
        Row::at_least("commands", (rate, theirs(their_rate)), "Evennia, 100 players", 1.0);
    format!(">= {}", players * 99 / 100).clone_into(&mut commands.aim);
    commands.met = rate.map(|rate| rate >= players as f64 * 0.99);
    Ok(Table {
        name: "mud",
        title: "The text game",
        method: method(players),
        rows: vec![
            commands,
            answers,
            Row::at_most(
                "median latency",
                (middle, theirs(their_lag)),
                "Evennia, 100 players, mean",
                "ms",
            )
            .reported(),
            Row::at_most("CPU time of the game per command", (cpu, None), "", "us").reported(),
            Row::at_most("memory of the game", (memory, None), "", "MB").reported(),
        ],
        command: format!(
            "cargo xtask bench mud --rounds {}{}",
            args.rounds,
            if args.alone { " --alone" } else { "" }
        ),
    })
}

fn method(players: u64) -> String {
    format!(
        "{players} telnet players each send one command per second: half look, a fifth\n\
             move to the next room, and the rest talk, read and check their inventory. The\n\
             world has 1,024 rooms and is fully persistent. The game, the players and the\n\
             account database share one machine. Evennia runs {EVENNIA_PLAYERS} of its own\n\
             bots (dummyrunner, profile `looker`), which look once per second; its latency\n\
             is the mean that they report."
    )
}

/// Makes an empty directory.
fn begin_in(directory: &Path) -> Result<()> {
    if directory.exists() {
        fs::remove_dir_all(directory)?;
    }
    Ok(fs::create_dir_all(directory)?)
}

fn kontiki(
    program: &Path,
    load: &Path,
    directory: &Path,
    (players, seconds): (u64, u64),
) -> Result<Measured> {
    let world = directory.join("world.toml");
    let printed = Command::new(load).arg("world").output()?;
    fs::write(&world, printed.stdout)?;
    let [resp, grpc, http] = ACCOUNTS;
    let mut database = Command::new(program);
    database.args(["up", "--nodes", "1", "--resp-port", resp]);
    database.args(["--grpc-port", grpc, "--http-port", http]);
    database.arg("--data-dir").arg(directory.join("accounts"));
    let _database = Server::start_until(&mut database, &directory.join("accounts.log"), "ready")?;
    let address = format!("127.0.0.1:{PORT}");
    let mut command = Command::new(program);
    command.args(["mud", "serve", "--web", "off", "--telnet", &address]);
    command.arg("--world").arg(&world);
    command.arg("--data-dir").arg(directory.join("data"));
    command.args(["--accounts", &format!("127.0.0.1:{grpc}")]);
    let server = Server::start_until(&mut command, &directory.join("game.log"), "ready")?;
    let mut play = Command::new(load);
    play.args(["play", "--at", &address, "--players", &players.to_string()]);
    play.args(["--seconds", &seconds.to_string()]);
    let pids: Vec<String> = server.pids().iter().map(u32::to_string).collect();
    play.args(["--pids", &pids.join(",")]);
    play.stderr(Stdio::inherit());
    let output = play.output()?;
    ensure!(output.status.success(), "the players have failed");
    let text = String::from_utf8_lossy(&output.stdout).into_owned();
    let json: serde_json::Value = serde_json::from_str(text.trim())?;
    let field = |name| {
        let value = json.get(name).and_then(serde_json::Value::as_f64);
        value.with_context(|| text.clone())
    };
    Ok(Measured {
        per_second: field("per_second")?,
        p50_ms: field("p50_ms")?,
        p99_ms: field("p99_ms")?,
        megabytes: resident_bytes(&server.pids()) as f64 / 1e6,
        cpu_us: field("user_us")? + field("system_us")?,
    })
}

/// What Evennia's bots report: actions a second, and milliseconds for one. Nothing without Evennia.
fn evennia(directory: &Path) -> Result<Option<(f64, f64)>> {
    if !sh::have("evennia", &["--version"]) {
        eprintln!("skip: Evennia is not installed (`pip install evennia`)");
        return Ok(None);
    }
    let run = |directory: &Path, args: &[&str]| -> Result<()> {
        let mut command = Command::new("evennia");
        command.args(args).current_dir(directory);
        for (name, value) in
            [("USERNAME", "admin"), ("PASSWORD", "of-a-test-game"), ("EMAIL", "a@example.org")]
        {
            command.env(format!("EVENNIA_SUPERUSER_{name}"), value);
        }
        let output = command.stdin(Stdio::null()).output()?;
        let said = String::from_utf8_lossy(&output.stdout);
        ensure!(output.status.success(), "evennia {args:?}: {said}");
        Ok(())
    };
    run(directory, &["--init", "evennia"])?;
    let game = directory.join("evennia");
    let conf = game.join("server/conf");
    fs::write(conf.join("bots.py"), BOTS)?;
    let mut settings = fs::OpenOptions::new().append(true).open(conf.join("settings.py"))?;
    settings.write_all(SETTINGS.as_bytes())?;
    run(&game, &["migrate"])?;
    run(&game, &["start"])?;
    let reported = bots(&game);
    run(&game, &["stop"])?;
    reported.map(Some)
}

/// Reads the second report: in the first 30 s some have only just come in.
fn bots(game: &Path) -> Result<(f64, f64)> {
    let mut command = Command::new("evennia");
    command.args(["--dummyrunner", &EVENNIA_PLAYERS.to_string()]);
    // Python buffers its output otherwise.
    command.env("PYTHONUNBUFFERED", "1").current_dir(game);
    let log = game.join("bots.log");
    let _bots = Server::start(&mut command, &log)?;
    let deadline = Instant::now() + TIMEOUT;
    while Instant::now() < deadline {
        let text = fs::read_to_string(&log)?;
        let reports = text.lines().filter(|line| line.contains("30s average"));
        if let Some(line) = reports.clone().nth(1) {
            return parse(line)
                .with_context(|| format!("Evennia's bots say something else: {line}"));
        }
        std::thread::sleep(Duration::from_millis(500));
    }
    bail!("Evennia's bots report nothing: see {}", log.display())
}

/// `.. running 30s average: ~97 actions/s lag: 0.0085s (in: ..`.
fn parse(line: &str) -> Option<(f64, f64)> {
    let (_, rest) = line.split_once('~')?;
    let (rate, rest) = rest.split_once(" actions/s lag: ")?;
    let (lag, _) = rest.split_once('s')?;
    let seconds: f64 = lag.parse().ok()?;
    Some((rate.parse().ok()?, seconds * 1e3))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_report_of_the_bots_is_read() {
        let line = ".. running 30s average: ~97 actions/s lag: 0.008s (in: 0.0056s, out: 0.0024s)";
        assert_eq!(parse(line), Some((97.0, 8.0)));
        assert_eq!(parse("== logged in"), None);
    }
}
