//! Flags, environment variables and a TOML file for every long-running command.
//!
//! A command declares only its flags. This module gives each flag a variable, and turns the keys of
//! the file into flags before the command line is parsed. So a value means the same wherever it
//! comes from. A flag overrides the variable, which overrides the file.

pub mod check;
pub mod endpoint;
mod file;

use std::env;
use std::ffi::OsString;
use std::path::PathBuf;
use std::sync::OnceLock;

use anyhow::{Context as _, Result};
use clap::builder::BoolishValueParser;
use clap::parser::ValueSource;
use clap::{Arg, ArgAction, ArgMatches, Command, value_parser};

/// The argument id and flag name of the configuration file.
const CONFIG: &str = "config";

/// The hidden flag of the game's child process. It gets its parent's settings as flags, so that a
/// restart is unaffected by later changes to the file.
const AS_GAME: &str = "as_game";

/// Builds a program's command line, including what [`extend`] adds. It is a function because most
/// runs need the result only once.
pub type MakeCommand = fn() -> Command;

/// A long-running command.
#[derive(Clone, Copy, Debug)]
pub struct Service {
    /// Its name for `kontiki config check`.
    pub name: &'static str,
    /// Its subcommand path.
    path: &'static [&'static str],
    /// The prefix of its environment variables.
    prefix: &'static str,
}

/// All long-running commands. A program may lack some of them.
#[rustfmt::skip]
pub const SERVICES: [Service; 8] = [
    Service { name: "serve", path: &["serve"], prefix: "KONTIKI" },
    Service { name: "geo", path: &["geo", "serve"], prefix: "KONTIKI_GEO" },
    Service { name: "mr-coordinator", path: &["mr", "coordinator"], prefix: "KONTIKI_MR_COORDINATOR" },
    Service { name: "mr-worker", path: &["mr", "worker"], prefix: "KONTIKI_MR_WORKER" },
    Service { name: "market", path: &["market", "serve"], prefix: "KONTIKI_MARKET" },
    Service { name: "mud", path: &["mud", "serve"], prefix: "KONTIKI_MUD" },
    Service { name: "miner", path: &["miner", "server"], prefix: "KONTIKI_MINER" },
    Service { name: "miner-worker", path: &["miner", "worker"], prefix: "KONTIKI_MINER_WORKER" },
];

/// The two ways for a node to enter a cluster. They may be combined, but either one overrides both
/// in the file.
const BOOTSTRAP_FLAGS: [&str; 2] = ["peers", "join"];

static WORDS: OnceLock<Vec<OsString>> = OnceLock::new();

/// A command line with the settings of its file added.
#[derive(Debug)]
pub struct Expanded {
    /// The arguments, starting with the name of the program.
    pub words: Vec<OsString>,
    /// The keys that came from the file.
    from_file: Vec<String>,
}

/// Adds `--config` and the missing variables to each service among a program's commands.
#[must_use]
pub fn extend(root: Command) -> Command {
    let extend = |root, service: &Service| service.extend(root, service.path);
    SERVICES.iter().fold(root, extend)
}

/// Parses this process's arguments and its configuration file. Prints the help or a usage error,
/// and exits, as clap does. A service's log stops waiting for a stalled reader.
///
/// # Errors
///
/// As [`expand`].
pub fn parse(command: MakeCommand) -> Result<ArgMatches> {
    let expanded = expand(command, env::args_os().collect())?;
    let words = WORDS.get_or_init(|| expanded.words);
    let matches = endpoint::for_words(command(), words).get_matches_from(words);
    if SERVICES.iter().any(|it| it.matches(&matches).is_some()) {
        crate::log::drop_when_stalled();
    }
    Ok(matches)
}

/// This process's command line, with the settings that [`parse`] read from its file.
///
/// # Errors
///
/// If [`parse`] has not run.
pub fn words() -> Result<&'static [OsString]> {
    Ok(WORDS.get().context("the command line is not parsed yet")?)
}

/// Adds the file's settings that neither a flag nor a variable overrides. An invalid command line
/// is returned unchanged, for the parser to report.
///
/// # Errors
///
/// If the file cannot be read, or has an unknown key or an invalid value.
pub fn expand(command: MakeCommand, words: Vec<OsString>) -> Result<Expanded> {
    let mut expanded = Expanded { words, from_file: Vec::new() };
    // Most commands have no file, and need not be parsed twice.
    let names_file = |word: &OsString| word.as_encoded_bytes().starts_with(b"--config");
    let has_variable = |service: &Service| env::var_os(service.variable(CONFIG)).is_some();
    if !expanded.words.iter().any(names_file) && !SERVICES.iter().any(has_variable) {
        return Ok(expanded);
    }
    let root = command();
    // Parse leniently, because the file may supply required arguments.
    let lenient = endpoint::for_words(root.clone(), &expanded.words).ignore_errors(true);
    let Ok(typed) = lenient.try_get_matches_from(&expanded.words) else {
        return Ok(expanded);
    };
    let mut services = SERVICES.iter();
    let Some((service, typed)) = services.find_map(|it| Some((it, it.matches(&typed)?))) else {
        return Ok(expanded);
    };
    let is_game = matches!(typed.try_get_one(AS_GAME), Ok(Some(true)));
    let Some(path) = typed.get_one::<PathBuf>(CONFIG).filter(|_| !is_game) else {
        return Ok(expanded);
    };
    for (arg, values) in file::read(path, service, &service.settings(&root))? {
        if !is_overridden(arg, service.command(&root), typed) {
            expanded.add(arg, values);
        }
    }
    Ok(expanded)
}

impl Expanded {
    /// Parses the expanded arguments.
    ///
    /// # Errors
    ///
    /// If they are not a valid command line.
    pub fn matches(&self, command: MakeCommand) -> Result<ArgMatches, clap::Error> {
        endpoint::for_words(command(), &self.words).try_get_matches_from(&self.words)
    }

    fn add(&mut self, arg: &Arg, values: Vec<String>) {
        let separator = self.words.iter().position(|word| word == "--");
        self.from_file.push(key_of(arg));
        let Some(long) = arg.get_long() else {
            self.words.extend(separator.is_none().then(|| "--".into()));
            self.words.extend(values.into_iter().map(OsString::from));
            return;
        };
        let flags = values.iter().filter_map(|value| match is_switch(arg) {
            true => (value == "true").then(|| format!("--{long}").into()),
            false => Some(format!("--{long}={value}").into()),
        });
        let end = separator.unwrap_or(self.words.len());
        self.words.splice(end..end, flags);
    }
}

impl Service {
    /// Adds `--config` and the missing variables to the subcommand at `path`.
    fn extend(&self, command: Command, path: &[&str]) -> Command {
        if let [name, rest @ ..] = path {
            return command.mut_subcommands(|it| match it.get_name() == *name {
                true => self.extend(it, rest),
                false => it,
            });
        }
        let config = Arg::new(CONFIG)
            .long(CONFIG)
            .value_name("FILE")
            .value_parser(value_parser!(PathBuf))
            .display_order(0)
            .help("A TOML file whose keys are the long flags. Flags and variables override it");
        command.arg(config).mut_args(|arg| self.with_variable(arg))
    }

    fn with_variable(&self, arg: Arg) -> Arg {
        let variable = self.variable(&key_of(&arg));
        // For a Service named kontiki-geo, Kubernetes sets KONTIKI_GEO_PORT=tcp://10.0.0.1:6000.
        let is_service_link = variable.ends_with("_PORT")
            && env::var(&variable).is_ok_and(|value| value.contains("://"));
        if arg.is_hide_set() || arg.get_env().is_some() || is_service_link {
            return arg;
        }
        // clap needs `'static` names.
        let arg = arg.env(&*variable.leak());
        match is_switch(&arg) {
            true => arg.value_parser(BoolishValueParser::new()),
            false => arg,
        }
    }

    fn variable(&self, key: &str) -> String {
        format!("{}_{}", self.prefix, key.to_uppercase().replace('-', "_"))
    }

    fn command<'a>(&self, root: &'a Command) -> &'a Command {
        let mut path = self.path.iter();
        let found = path.try_fold(root, |command, name| command.find_subcommand(name));
        found.expect("a test finds every service")
    }

    /// The service's part of a parsed command line, if it selects this service.
    fn matches<'a>(&self, root: &'a ArgMatches) -> Option<&'a ArgMatches> {
        let mut path = self.path.iter();
        path.try_fold(root, |matches, name| matches.subcommand_matches(name))
    }

    /// The arguments that the service's configuration file may set.
    #[must_use]
    pub fn settings<'a>(&self, root: &'a Command) -> Vec<&'a Arg> {
        let global = root.get_arguments().filter(|arg| arg.is_global_set());
        let all = self.command(root).get_arguments().chain(global);
        all.filter(|arg| !arg.is_hide_set() && arg.get_id() != CONFIG).collect()
    }
}

/// An argument's key in the file: its long flag, or else its name.
#[must_use]
pub fn key_of(arg: &Arg) -> String {
    let name = arg.get_long().unwrap_or_else(|| arg.get_id().as_str());
    name.replace('_', "-")
}

/// Whether it is a flag without a value.
fn is_switch(arg: &Arg) -> bool {
    matches!(arg.get_action(), ArgAction::SetTrue)
}

fn is_list(arg: &Arg) -> bool {
    matches!(arg.get_action(), ArgAction::Append)
}

/// Whether a flag or a variable sets this argument, or one that excludes it.
fn is_overridden(arg: &Arg, command: &Command, typed: &ArgMatches) -> bool {
    let is_set = |arg: &Arg| {
        let source = typed.value_source(arg.get_id().as_str());
        source.is_some_and(|source| source != ValueSource::DefaultValue)
    };
    let is_bootstrap = |arg: &Arg| BOOTSTRAP_FLAGS.contains(&arg.get_id().as_str());
    let excludes = |one: &Arg, other: &Arg| command.get_arg_conflicts_with(one).contains(&other);
    let are_rivals = |other: &Arg| {
        excludes(arg, other) || excludes(other, arg) || is_bootstrap(arg) && is_bootstrap(other)
    };
    is_set(arg) || command.get_arguments().any(|other| is_set(other) && are_rivals(other))
}
