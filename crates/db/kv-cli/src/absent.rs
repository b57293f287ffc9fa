//! The other services' commands in a binary that has only the database.

use std::process::ExitCode;

use anyhow::Result;
use clap::error::ErrorKind;
use clap::{Arg, ArgMatches, Command, FromArgMatches, Subcommand, value_parser};

use crate::error::Hint;
use crate::log::{self, LogArgs};
use crate::program::Services;

/// A command that is not built in. It is hidden from the help, accepts any arguments, and fails
/// with an explanation.
#[derive(Debug)]
pub struct Absent(String);

impl Absent {
    /// The commands that only the full binary has.
    pub const NAMES: [&str; 9] =
        ["lsp", "geo", "kmeans", "miner", "market", "mud", "mr", "sim", "demo"];

    fn error(&self) -> anyhow::Error {
        let message = format!(
            "`kontiki {}` is not built in: this program has only the database's commands",
            self.0
        );
        let hint = "use the full program, which `cargo build --release` builds as `kontiki`";
        Hint::new(message, hint).into()
    }
}

impl Services for Absent {
    fn run(self, log: &LogArgs) -> Result<ExitCode> {
        // For `--log-json`, which also applies to the error.
        log::start(log, None)?;
        Err(self.error())
    }

    async fn check(self) -> Result<()> {
        Err(self.error())
    }
}

impl FromArgMatches for Absent {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let command = matches.subcommand_name().map(|name| Self(name.to_owned()));
        command.ok_or_else(|| clap::Error::new(ErrorKind::MissingSubcommand))
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        *self = Self::from_arg_matches(matches)?;
        Ok(())
    }
}

impl Subcommand for Absent {
    fn augment_subcommands(root: Command) -> Command {
        root.subcommands(Self::NAMES.map(|name| {
            let arguments = Arg::new("arguments")
                .value_parser(value_parser!(std::ffi::OsString))
                .num_args(1..)
                .allow_hyphen_values(true)
                .trailing_var_arg(true);
            Command::new(name)
                .about("Not built in: this program has only the database's commands")
                .hide(true)
                .arg(arguments)
        }))
    }

    fn augment_subcommands_for_update(root: Command) -> Command {
        Self::augment_subcommands(root)
    }

    fn has_subcommand(name: &str) -> bool {
        Self::NAMES.contains(&name)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::program::command;

    #[test]
    fn an_absent_command_is_explained_whatever_its_arguments() {
        command::<Absent>().debug_assert();
        for (line, name) in [
            ("kontiki sim", "sim"),
            ("kontiki geo serve --port 6000", "geo"),
            ("kontiki mr --unknown run -x", "mr"),
        ] {
            let matches = command::<Absent>().try_get_matches_from(line.split(' '));
            let absent = Absent::from_arg_matches(&matches.unwrap()).unwrap();
            let error = absent.error().to_string();
            let expected = format!("`kontiki {name}` is not built in");
            assert!(error.starts_with(&expected), "{error}");
        }
    }
}
