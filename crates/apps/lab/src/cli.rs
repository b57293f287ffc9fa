//! The command line of `kontiki sim`.

use std::fs::{self, File};
use std::io::{self, Read as _, Write};
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use clap::builder::{PossibleValue, PossibleValuesParser};
use clap::{ArgAction, Args, Subcommand};
use sim::scenario::{parse_seed, report};
use sim::{Run, Seeds};

use crate::exercises::{EXERCISES, Exercise};
use crate::gallery::{EXHIBITS, Exhibit};
use crate::history::{self, FILE_BYTES_MAX, Malformed, STATES_DEFAULT, Verdict};
use crate::narration::{narrate, wrap};
use crate::page::{self, Chapter};
use crate::player::play;
use crate::script::Script;
use crate::server::serve;
use crate::systems::{SYSTEMS, System};

const PORT_DEFAULT: u16 = 8390;

/// Watch the protocols run in a deterministic simulator.
///
/// The production state machines run on one thread in virtual time, under injected faults, while
/// checkers test their invariants. The seed determines the cluster, the workload and the faults:
/// the same seed gives the same run. With --serve, you choose the faults and requests in a browser.
/// Nothing else opens a port, and no data directory is touched.
///
/// Exit codes: 0 the invariants hold, 1 one is violated, 2 an error or an undecided check.
#[derive(Args, Debug)]
#[command(
    args_conflicts_with_subcommands = true,
    subcommand_negates_reqs = true,
    arg_required_else_help = true,
    after_help = "Examples:
  kontiki sim raft --seed 2 --html raft.html
  kontiki sim raft --nodes 5 --serve
  kontiki sim exercise stale-read --serve
  kontiki sim gallery
  kontiki sim gallery figure-8
  kontiki sim check history.jsonl"
)]
pub struct SimArgs {
    #[command(subcommand)]
    command: Option<Command>,
    /// The system to simulate.
    #[arg(required = true, value_parser = systems())]
    system: Option<String>,
    /// The seed, in decimal or as 0x hexadecimal.
    #[arg(long, default_value = "2", value_parser = parse_seed)]
    seed: u64,
    /// The number of voters, shards, workers, regions or endpoints [default: drawn from the seed;
    /// 3 with --serve]
    #[arg(long, value_name = "N")]
    nodes: Option<u32>,
    /// Check this many seeds, counted up from --seed, and print only statistics.
    #[arg(
        long,
        value_name = "N",
        conflicts_with_all = ["html", "verbose", "nodes", "serve"],
        value_parser = clap::value_parser!(u64).range(1..)
    )]
    seeds: Option<u64>,
    #[command(flatten)]
    output: PlayArgs,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Replay a saved run: a seed and a list of actions.
    ///
    /// For an exercise, exits with 0 if the run solves it.
    #[command(after_help = "A run, with times in seconds:
  system raft
  seed 2
  nodes 3
  2.5 request n1 put k1 a
  2.6 crash n1")]
    Replay {
        /// The run, or - for standard input.
        #[arg(value_name = "RUN")]
        path: PathBuf,
        #[command(flatten)]
        output: PlayArgs,
    },
    /// List the exercises, or work on one.
    Exercise {
        /// Without other flags, prints its task as a run to which you add actions.
        #[arg(value_parser = exercises())]
        name: Option<String>,
        /// Include the actions of a solution.
        #[arg(long, requires = "name")]
        solution: bool,
        /// Serve a page on which you work on it.
        #[arg(long, requires = "name")]
        serve: bool,
        /// The page's port on 127.0.0.1; 0 picks a free one.
        #[arg(long, requires = "serve", default_value_t = PORT_DEFAULT)]
        port: u16,
    },
    /// Run classic failures, each without and with its safeguard.
    ///
    /// Without a name, runs all of them and prints a summary. Exits with 0 if every invariant is
    /// violated without its safeguard and holds with it.
    Gallery {
        /// Narrate this failure.
        #[arg(value_parser = exhibits())]
        name: Option<String>,
        #[command(flatten)]
        output: OutputArgs,
    },
    /// Check a history of key/value operations for linearizability.
    ///
    /// The file has one JSON object per operation and line, or Jepsen's invocations and completions
    /// as EDN, as log lines or as JSON lines. Exit codes: 0 linearizable, 1 not linearizable, 2
    /// undecided or malformed.
    #[command(after_help = r#"One line per operation:
  {"process":"a","op":"put","key":"x","value":"1","start_ns":0,"end_ns":9,"outcome":"ok"}
  op: get, put, append, delete, compare-and-set (with "expected")
  outcome: ok, refused (a compare-and-set saw another value), failed, unknown

Or Jepsen's events, in real-time order:
  {:process 0, :type :invoke, :f :write, :value 1}
  {:process 0, :type :ok, :f :write, :value 1}"#)]
    Check {
        /// The history, or - for standard input.
        #[arg(value_name = "HISTORY")]
        history: PathBuf,
        /// The value of a missing key: before its first write, and after a delete. Without this
        /// flag, such a key reads as null.
        #[arg(long, value_name = "VALUE", allow_negative_numbers = true)]
        initial: Option<String>,
        /// Also write the result as an HTML page.
        #[arg(long, value_name = "FILE")]
        html: Option<PathBuf>,
        /// Report "undecided" after this many search states for one key.
        #[arg(
            long,
            value_name = "N",
            default_value_t = STATES_DEFAULT,
            value_parser = clap::value_parser!(u64).range(1..)
        )]
        max_states: u64,
    },
}

#[derive(Args, Debug)]
struct OutputArgs {
    /// Also write a self-contained page that replays the run.
    #[arg(long, value_name = "FILE")]
    html: Option<PathBuf>,
    /// Narrate every client operation and protocol step; -vv adds every message.
    #[arg(short, long, action = ArgAction::Count)]
    verbose: u8,
}

#[derive(Args, Debug)]
struct PlayArgs {
    #[command(flatten)]
    recording: OutputArgs,
    /// Serve a page on which you crash nodes, cut links, drop messages and send requests.
    #[arg(long, conflicts_with_all = ["html", "verbose"])]
    serve: bool,
    /// The page's port on 127.0.0.1; 0 picks a free one.
    #[arg(long, requires = "serve", default_value_t = PORT_DEFAULT)]
    port: u16,
}

/// The result of a command that ran.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Answer {
    /// The invariants hold, or the gallery shows what it should.
    Yes = 0,
    /// An invariant is violated.
    No = 1,
    /// The search reached its limit.
    Undecided = 2,
}

impl From<Answer> for ExitCode {
    fn from(answer: Answer) -> Self {
        Self::from(answer as u8)
    }
}

/// The failure of a command.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The history cannot be read.
    #[error("cannot read {}", .0.display())]
    Read(PathBuf, #[source] io::Error),
    /// The history is invalid.
    #[error("{path}: {reason}", path = .0.display(), reason = .1)]
    Malformed(PathBuf, String),
    /// The page would replace the history.
    #[error("--html {} would overwrite the history: choose another file", .0.display())]
    SameFile(PathBuf),
    /// The page cannot be written.
    #[error("cannot write {}", .0.display())]
    Write(PathBuf, #[source] io::Error),
    /// The text cannot be written.
    #[error("cannot write the output")]
    Output(#[from] io::Error),
    /// A flag's value cannot be used.
    #[error("cannot use {0}")]
    Flag(String, #[source] Box<dyn std::error::Error + Send + Sync>),
}

/// Runs the command, and writes its text to `out`.
///
/// # Errors
///
/// When a file cannot be read or written, or a history is malformed.
///
/// # Panics
///
/// Never: the parser admits only names from the registry.
pub fn run(args: SimArgs, out: &mut dyn Write) -> Result<Answer, Error> {
    let (report, html) = match args.command {
        Some(Command::Gallery { name, output }) => (gallery(name.as_deref(), &output), output.html),
        Some(Command::Check { history, initial, html, max_states }) => {
            (check(&history, initial.as_deref(), html.as_deref(), max_states)?, html)
        }
        Some(Command::Replay { path, output }) => {
            if let Some(html) = overwritten(&path, output.recording.html.as_deref()) {
                let flag = format!("--html {}", html.display());
                return Err(Error::Flag(flag, "it would overwrite the run".into()));
            }
            let bytes = read(&path).map_err(|error| Error::Read(path.clone(), error))?;
            let malformed = |error: Malformed| Error::Malformed(path.clone(), error.to_string());
            let script = Script::parse(&bytes).map_err(malformed)?;
            let run = play(&script).map_err(malformed)?;
            if output.serve {
                return open(&script, output.port, out);
            }
            (replay(&script, &run, &output.recording), output.recording.html)
        }
        Some(Command::Exercise { name, solution, serve, port }) => {
            let text = exercise(name.as_deref(), solution);
            if serve {
                return open(&Script::parse(text.as_bytes()).expect("it is valid"), port, out);
            }
            (Report { answer: Answer::Yes, text, page: None }, None)
        }
        None => {
            let system = args.system.as_deref().and_then(System::find);
            let system = system.expect("the parser requires a known system");
            let nodes = args.nodes.map(|it| system.check_size(it)).transpose();
            let nodes = nodes.map_err(|reason| Error::Flag("--nodes".to_owned(), reason.into()))?;
            if args.output.serve {
                let mut script = Script::new(system);
                (script.seed, script.nodes) = (args.seed, nodes.unwrap_or(script.nodes));
                return open(&script, args.output.port, out);
            }
            let report = match args.seeds {
                Some(count) => sweep(system, args.seed, count),
                None => simulate(system, args.seed, nodes, &args.output.recording),
            };
            (report, args.output.recording.html)
        }
    };
    let mut text = report.text;
    // The page comes first, so that it is written even if the reader of the text closes its pipe.
    if let Some((path, page)) = html.zip(report.page) {
        replace(&path, &page).map_err(|error| Error::Write(path.clone(), error))?;
        text += &format!("\nWrote {}. Open it in a browser.\n", path.display());
    }
    match out.write_all(text.as_bytes()).and_then(|()| out.flush()) {
        Err(error) if error.kind() != io::ErrorKind::BrokenPipe => Err(error.into()),
        // The exit code is the verdict, also if standard output is closed.
        _ => Ok(report.answer),
    }
}

/// The output of a command.
struct Report {
    answer: Answer,
    text: String,
    page: Option<String>,
}

const fn answer(is_yes: bool) -> Answer {
    if is_yes { Answer::Yes } else { Answer::No }
}

fn systems() -> PossibleValuesParser {
    let value = |it: &System| PossibleValue::new(it.name).aliases(it.aliases).help(it.about);
    PossibleValuesParser::new(SYSTEMS.iter().map(value))
}

fn exhibits() -> PossibleValuesParser {
    let value = |it: &Exhibit| PossibleValue::new(it.name).help(it.title);
    PossibleValuesParser::new(EXHIBITS.iter().map(value))
}

fn exercises() -> PossibleValuesParser {
    let value = |it: &Exercise| PossibleValue::new(it.name).help(it.title);
    PossibleValuesParser::new(EXERCISES.iter().map(value))
}

/// An exercise as a script, or the list of all.
fn exercise(name: Option<&str>, with_solution: bool) -> String {
    let Some(exercise) = EXERCISES.iter().find(|it| Some(it.name) == name) else {
        let rows = EXERCISES.each_ref().map(|it| format!("{:<20}{}\n", it.name, it.title));
        return rows.concat() + "\n`kontiki sim exercise NAME --serve` opens one.\n";
    };
    let Exercise { name, title, task, solution, .. } = exercise;
    let task = wrap(task).replace('\n', "\n# ");
    let actions = if with_solution { solution } else { "" };
    format!(
        "# {title}.\n# {task}\n# Use --serve, or add actions and run `kontiki sim replay FILE`.\n\
         exercise {name}\n{actions}"
    )
}

/// Serves the page of a valid script.
fn open(script: &Script, port: u16, out: &mut dyn Write) -> Result<Answer, Error> {
    let page = page::script(script, &play(script).expect("it is valid"), true);
    serve(page, port, out).map_err(|error| Error::Flag(format!("--port {port}"), error))?;
    Ok(Answer::Yes)
}

fn replay(script: &Script, run: &Run, output: &OutputArgs) -> Report {
    // The user's own requests are never left out.
    let mut text = narrate(run, output.verbose.max(1));
    let is_yes = script.exercise.map_or_else(|| run.verdict.is_ok(), |it| (it.is_solved)(run));
    if let Some(Exercise { lesson, task, missing, .. }) = script.exercise {
        let result = if is_yes {
            format!("Solved. {lesson}")
        } else {
            format!("Not solved. {}\nThe task: {task}", missing(run))
        };
        text += &format!("\n{}\n", wrap(&result));
    }
    let page = output.html.as_ref().map(|_| page::script(script, run, false));
    Report { answer: answer(is_yes), text, page }
}

fn simulate(system: &System, seed: u64, nodes: Option<u32>, output: &OutputArgs) -> Report {
    let (run, size) = match nodes {
        Some(size) => (system.interactive().record_sized(seed, size), format!(" --nodes {size}")),
        None => (system.scenario.record(seed), String::new()),
    };
    let title = format!("kontiki sim {} --seed {seed}{size}", system.name);
    let text = narrate(&run, output.verbose);
    let text = format!("{}, seed {seed}.\n{text}", system.about);
    let answer = answer(run.verdict.is_ok());
    let chapter = Chapter {
        name: system.name,
        title: &title,
        about: system.about,
        safeguard: "",
        runs: vec![run],
    };
    let page = output.html.as_ref().map(|_| page::replay(&[chapter]));
    Report { answer, text, page }
}

fn sweep(system: &System, first: u64, count: u64) -> Report {
    let swept = system.scenario.sweep(Seeds { first, count, steps_max: None });
    let answer = answer(swept.is_ok());
    let text = swept.unwrap_or_else(|failures| {
        let seed = failures.first().map_or(first, |failure| failure.seed);
        let (report, name) = (report(&failures), system.name);
        format!("{report}\nnarrate: kontiki sim {name} --seed {seed}")
    });
    Report { answer, text: text + "\n", page: None }
}

fn gallery(name: Option<&str>, output: &OutputArgs) -> Report {
    let is_narrated = name.is_some() || output.verbose > 0;
    let (mut text, mut chapters, mut is_as_expected) = (String::new(), Vec::new(), true);
    if !is_narrated {
        text += &format!("{:<20}{:<46}WITH IT\n", "FAILURE", "WITHOUT THE SAFEGUARD");
    }
    let is_chosen = |exhibit: &&Exhibit| name.is_none_or(|name| name == exhibit.name);
    for exhibit in EXHIBITS.iter().filter(is_chosen) {
        let [without, with] = exhibit.run();
        is_as_expected &= without.verdict.is_err() && with.verdict.is_ok();
        if is_narrated {
            text += if text.is_empty() { "" } else { "\n\n" };
            text += &format!(
                "{}\n\n{}\n\n{}\n\n== Without the safeguard ==\n\n{}\n== With the safeguard ==\n\n{}",
                exhibit.title,
                wrap(exhibit.about),
                wrap(&format!("Safeguard: {}", exhibit.safeguard)),
                narrate(&without, output.verbose),
                narrate(&with, output.verbose)
            );
        } else {
            let [without, with] = [&without, &with].map(|run| match &run.verdict {
                Ok(_) => "holds".to_owned(),
                Err(violation) => format!("violates: {}", violation.property),
            });
            text += &format!("{:<20}{without:<46}{with}\n", exhibit.name);
        }
        chapters.push(Chapter {
            name: exhibit.name,
            title: exhibit.title,
            about: exhibit.about,
            safeguard: exhibit.safeguard,
            runs: vec![without, with],
        });
    }
    if !is_narrated {
        text += "\n`kontiki sim gallery FAILURE` narrates one; `--html FILE` writes a replay.\n";
    }
    Report {
        answer: answer(is_as_expected),
        text,
        page: output.html.as_ref().map(|_| page::replay(&chapters)),
    }
}

fn check(
    path: &Path,
    initial: Option<&str>,
    html: Option<&Path>,
    states_max: u64,
) -> Result<Report, Error> {
    if let Some(html) = overwritten(path, html) {
        return Err(Error::SameFile(html.to_owned()));
    }
    let bytes = read(path).map_err(|error| Error::Read(path.to_owned(), error))?;
    let history = history::parse(&bytes);
    let mut history =
        history.map_err(|error| Error::Malformed(path.to_owned(), error.to_string()))?;
    if let Some(value) = initial {
        history.set_initial(value);
    }
    let verdict = history.check(states_max);
    Ok(Report {
        answer: match verdict {
            Verdict::Linearizable { .. } => Answer::Yes,
            Verdict::Violated(_) => Answer::No,
            Verdict::Undecided { .. } => Answer::Undecided,
        },
        text: verdict.text(),
        page: html.map(|_| page::verdict(&verdict)),
    })
}

/// The page's path, if it names the input.
fn overwritten<'a>(input: &Path, html: Option<&'a Path>) -> Option<&'a Path> {
    let input = if input == "-" { Path::new("/dev/stdin") } else { input };
    html.filter(|it| matches!((it.canonicalize(), input.canonicalize()), (Ok(a), Ok(b)) if a == b))
}

fn read(path: &Path) -> io::Result<Vec<u8>> {
    let too_large = || {
        let mebibytes = FILE_BYTES_MAX >> 20;
        let text = format!("it exceeds the limit of {mebibytes} MiB: split it by key");
        io::Error::new(io::ErrorKind::FileTooLarge, text)
    };
    let source: Box<dyn io::Read> = if path == Path::new("-") {
        Box::new(io::stdin())
    } else {
        let file = File::open(path)?;
        if file.metadata()?.len() > FILE_BYTES_MAX {
            return Err(too_large());
        }
        Box::new(file)
    };
    let mut bytes = Vec::new();
    if source.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes)? as u64 > FILE_BYTES_MAX {
        return Err(too_large());
    }
    Ok(bytes)
}

/// Writes a page so that a failure leaves an earlier one intact.
fn replace(path: &Path, page: &str) -> io::Result<()> {
    // A rename would replace a device, pipe or symbolic link instead of writing through it.
    if fs::symlink_metadata(path).is_ok_and(|found| !found.is_file()) {
        return fs::write(path, page);
    }
    let staged = path.with_added_extension(format!("{}.tmp", std::process::id()));
    let written = fs::write(&staged, page).and_then(|()| fs::rename(&staged, path));
    if written.is_err() {
        // The file may not exist, and the first error is the one to report.
        let _is_removed = fs::remove_file(&staged);
    }
    written
}
