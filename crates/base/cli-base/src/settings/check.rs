//! `kontiki config check`: validates a service's settings without starting it.

use std::ffi::OsString;
use std::io::{self, Write as _};
use std::path::PathBuf;
use std::process::ExitCode;

use anyhow::{Result, anyhow};
use clap::builder::PossibleValue;
use clap::parser::ValueSource;
use clap::{Arg, ArgMatches, Args, Subcommand, ValueEnum};
use toml::Value;

use super::{CONFIG, MakeCommand, SERVICES, Service, expand, is_list, is_switch, key_of};

/// Arguments of `kontiki config`.
#[derive(Args, Debug)]
pub struct ConfigArgs {
    #[command(subcommand)]
    command: ConfigCommand,
}

#[derive(Debug, Subcommand)]
enum ConfigCommand {
    Check(CheckArgs),
}

/// Check a service's file, variables and flags, and print the settings that result.
///
///   kontiki config check /etc/kontiki/kontiki.toml
///   kontiki config check --service geo eu.toml -- --actors 4
///
/// It reads the certificates and other files that the settings name. It binds no port and writes
/// nothing, so the service may be running. Exit code 2: the service would not start.
#[derive(Args, Debug)]
#[command(verbatim_doc_comment)]
struct CheckArgs {
    /// The TOML file [default: the one in the service's variable, such as `KONTIKI_CONFIG`]
    file: Option<PathBuf>,
    /// The service whose settings these are
    #[arg(long, value_enum, default_value = "serve", value_name = "NAME")]
    service: Service,
    /// The service's flags, after `--`
    #[arg(last = true)]
    flags: Vec<OsString>,
}

impl ValueEnum for Service {
    fn value_variants<'a>() -> &'a [Self] {
        &SERVICES
    }

    fn to_possible_value(&self) -> Option<PossibleValue> {
        Some(PossibleValue::new(self.name))
    }
}

/// Runs `kontiki config`. `check` gets the service's command line, and makes the checks that the
/// service makes before it starts.
///
/// # Errors
///
/// If the service would not start, or the output cannot be written.
///
/// # Panics
///
/// If `check` accepts a service that `command` lacks.
pub async fn run(
    args: ConfigArgs,
    command: MakeCommand,
    check: impl AsyncFnOnce(&ArgMatches) -> Result<()>,
) -> Result<ExitCode> {
    let ConfigCommand::Check(CheckArgs { file, service, flags }) = args.command;
    let words = ["kontiki"].iter().chain(service.path);
    let mut words: Vec<_> = words.map(OsString::from).collect();
    words.extend(file.into_iter().flat_map(|file| [format!("--{CONFIG}").into(), file.into()]));
    words.extend(flags);
    let expanded = expand(command, words)?;
    let all = expanded.matches(command).map_err(|error| of_clap(&error))?;
    check(&all).await?;
    let matches = service.matches(&all).expect("the words name the service");
    let (root, mut out) = (command(), io::stdout().lock());
    let name = service.path.join(" ");
    writeln!(out, "# Valid for `kontiki {name}`. Other settings have their defaults.")?;
    for arg in service.settings(&root) {
        let key = key_of(arg);
        let source = match matches.value_source(arg.get_id().as_str()) {
            Some(ValueSource::CommandLine) if expanded.from_file.contains(&key) => "file".into(),
            Some(ValueSource::CommandLine) => "flag".into(),
            Some(ValueSource::EnvVariable) => arg.get_env().unwrap_or_default().to_string_lossy(),
            _ => continue,
        };
        writeln!(out, "{key} = {}  # {source}", value_of(arg, matches))?;
    }
    Ok(ExitCode::SUCCESS)
}

/// The parser's message, without the usage of a command that was not typed.
fn of_clap(error: &clap::Error) -> anyhow::Error {
    let text = error.to_string();
    let message = text.split("\n\n").next().unwrap_or_default();
    anyhow!(message.trim_start_matches("error: ").to_owned())
}

fn value_of(arg: &Arg, matches: &ArgMatches) -> Value {
    let id = arg.get_id().as_str();
    if is_switch(arg) {
        return matches.get_flag(id).into();
    }
    let mut values = matches.get_raw(id).into_iter().flatten().map(|text| {
        let text = text.to_string_lossy();
        let number = text.parse::<i64>().ok().filter(|it| it.to_string() == text);
        let plain = number.map(Value::from).or_else(|| text.parse().ok().map(Value::Boolean));
        plain.unwrap_or_else(|| Value::String(text.into_owned()))
    });
    match is_list(arg) {
        true => Value::Array(values.collect()),
        false => values.next().unwrap_or_else(|| "".into()),
    }
}
