//! `kontiki sim`: every system narrates and replays, every exhibit fails only without its
//! safeguard, histories are judged or rejected with a reason, and no server links a planted bug.
#![expect(clippy::unwrap_used, reason = "a test may panic")]

mod bugs;
mod gallery;
mod histories;
mod isolation;
mod jepsen;
mod pages;
mod scripts;
mod systems;

use clap::Parser;
use lab::cli::{Answer, SimArgs};

#[derive(Debug, Parser)]
struct Command {
    #[command(flatten)]
    args: SimArgs,
}

/// Runs `kontiki sim`, and returns its answer and output, or its error.
fn try_sim(words: &[&str]) -> Result<(Answer, String), String> {
    let command = Command::try_parse_from(["sim"].iter().chain(words));
    let args = command.map_err(|error| error.to_string())?.args;
    let mut out = Vec::new();
    let answer = lab::cli::run(args, &mut out).map_err(|error| error.to_string())?;
    Ok((answer, String::from_utf8(out).unwrap()))
}

fn run_sim(words: &[&str]) -> (Answer, String) {
    try_sim(words).unwrap()
}

fn manual() -> String {
    let directory = env!("CARGO_MANIFEST_DIR");
    std::fs::read_to_string(format!("{directory}/../../../docs/guide/laboratory.md")).unwrap()
}

/// Asserts that a text has all these parts in order, however its lines are wrapped.
#[track_caller]
fn assert_has(text: &str, parts: &[&str]) {
    let joined = text.split_whitespace().collect::<Vec<_>>().join(" ");
    let mut rest = &joined[..];
    for part in parts {
        let Some((_, after)) = rest.split_once(part) else {
            panic!("{part:?} is missing or out of order in:\n{text}");
        };
        rest = after;
    }
}
