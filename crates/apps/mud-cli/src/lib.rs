//! Internal: `kontiki mud`: the multiplayer text game, its clients, and the CMU 15-440 coin-mining
//! game.

mod classic;
mod play;
mod serve;

use std::io::{BufRead as _, Write as _};
use std::path::PathBuf;
use std::process::ExitCode;

use anyhow::{Context as _, Result, ensure};
use clap::{Args, Subcommand, ValueEnum};
use cli_base::process::runtime;
use cli_base::{note, say};
use mud_core::World;

/// Arguments of `kontiki mud`.
#[derive(Args, Debug)]
pub struct MudArgs {
    #[command(subcommand)]
    command: MudCommand,
}

impl MudArgs {
    /// Checks the settings of `serve`.
    ///
    /// # Errors
    ///
    /// If the server would not start.
    pub async fn check(self) -> Result<()> {
        match self.command {
            MudCommand::Serve(args) => serve::check_settings(*args).await,
            _ => Ok(()),
        }
    }
}

#[derive(Debug, Subcommand)]
enum MudCommand {
    Serve(Box<serve::ServeArgs>),
    Play(play::PlayArgs),
    Classic(classic::ClassicArgs),
    /// Print a bundled world file as a starting point for your own, or check a world file.
    World {
        /// The bundled world to print
        #[arg(value_enum, default_value_t = Bundled::Gates, conflicts_with = "check")]
        name: Bundled,
        /// Check this file instead: syntax, references, unreachable rooms and impossible quests
        #[arg(long, value_name = "FILE")]
        check: Option<PathBuf>,
    },
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Bundled {
    /// The default world: a university campus
    Gates,
    /// A small example with its own rules: a haunted fishing village
    Saltmarsh,
}

/// Runs `kontiki mud` on a runtime of its own.
///
/// # Errors
///
/// If the command fails. The error is meant for [`cli_base::error::print`].
pub fn run(args: MudArgs) -> Result<ExitCode> {
    runtime()?.block_on(dispatch(args))
}

async fn dispatch(args: MudArgs) -> Result<ExitCode> {
    match args.command {
        MudCommand::Serve(args) => serve::run(*args).await,
        MudCommand::Play(args) => play::run(args).await,
        MudCommand::Classic(args) => classic::run(args).await,
        MudCommand::World { name, check } => world(name, check),
    }
}

fn world(name: Bundled, check: Option<PathBuf>) -> Result<ExitCode> {
    let Some(path) = check else {
        let text = match name {
            Bundled::Gates => World::GATES,
            Bundled::Saltmarsh => World::SALTMARSH,
        };
        std::io::stdout().write_all(text.as_bytes())?;
        return Ok(ExitCode::SUCCESS);
    };
    let world = read_world(&path)?;
    let problems = world.problems();
    ensure!(
        problems.is_empty(),
        "{} loads, but has problems:\n  {}",
        path.display(),
        problems.join("\n  ")
    );
    say!("{}: {world}", path.display());
    Ok(ExitCode::SUCCESS)
}

/// The lines of standard input. Bytes that are not UTF-8 become replacement characters.
fn input_lines() -> impl Iterator<Item = String> {
    std::io::stdin().lock().split(b'\n').map_while(|line| {
        let line = line.inspect_err(|error| note!("cannot read standard input: {error}"));
        let line = line.ok()?;
        let line = line.strip_suffix(b"\r").unwrap_or(&line);
        Some(String::from_utf8_lossy(line).into_owned())
    })
}

fn read_world(path: &std::path::Path) -> Result<World> {
    let text = std::fs::read_to_string(path)
        .with_context(|| format!("cannot read the world {}", path.display()))?;
    World::parse(&text).with_context(|| format!("{} is not a valid world file", path.display()))
}
