//! Finds the `KONTIKI_` variables that no command reads.
//!
//! One that resembles a known variable is a mistake, and is refused. Others may belong to a script
//! or an image, as `KONTIKI_VERSION` does.

use std::collections::BTreeSet;

use anyhow::{Result, bail};
use clap::Command;
use strsim::damerau_levenshtein;

use crate::error::Hint;

const PREFIX: &str = "KONTIKI_";

/// The variables that belong to no flag.
const WITHOUT_FLAG: [&str; 7] = [
    "FENCE",
    "LOCK_TOKEN",
    "NEW_PASSWORD",
    "PASSWORD",
    "PASSWORD_FILE",
    "PROGRAM",
    "SOURCE_PASSWORD",
];

/// A shorter name may differ by one letter from the one that was meant, and others by two.
const SHORT_LETTERS_MAX: usize = 6;

/// Fails if a variable is a misspelling of a known one.
pub(crate) fn refuse_misspelt(root: fn() -> Command) -> Result<()> {
    let names = names();
    if names.is_empty() {
        return Ok(());
    }
    for (name, meant) in unknown(&root(), names) {
        if let Some(meant) = meant {
            bail!(Hint::new(
                format!("{name} is no variable of any command"),
                format!("write {meant}, or unset it")
            ));
        }
    }
    Ok(())
}

/// Logs a warning for each unknown variable.
pub(crate) fn warn_of_unknown(root: &Command) {
    for (name, _) in unknown(root, names()) {
        tracing::warn!("{name} is ignored: no command has this variable");
    }
}

/// This process's variables with the prefix, except those that Kubernetes sets for a Service.
fn names() -> Vec<String> {
    let own = std::env::vars_os().filter(|it| !it.1.as_encoded_bytes().starts_with(b"tcp://"));
    let names = own.map(|(name, _)| name.to_string_lossy().into_owned());
    names.filter(|name| name.to_uppercase().starts_with(PREFIX)).collect()
}

/// The names that no command reads, each with the one that was probably meant.
fn unknown(root: &Command, mut names: Vec<String>) -> Vec<(String, Option<String>)> {
    let mut known = BTreeSet::from(WITHOUT_FLAG);
    collect(root, &mut known);
    names.retain(|name| name.strip_prefix(PREFIX).is_none_or(|rest| !known.contains(rest)));
    let letters = |name: &str| name.to_uppercase().replace(['_', '-'], "");
    let meant = |name: &str| {
        let typed = letters(name.get(PREFIX.len()..)?);
        let distances = known.iter().map(|it| (damerau_levenshtein(&typed, &letters(it)), it));
        let (distance, nearest) = distances.min()?;
        let distance_max = if typed.len().max(nearest.len()) > SHORT_LETTERS_MAX { 2 } else { 1 };
        // As in `USERNAME`, the last word may go on.
        let rest = |it: &str| name.strip_prefix(PREFIX)?.strip_prefix(it);
        let begun = known.iter().find(|it| rest(it).is_some_and(|rest| !rest.contains('_')));
        let path =
            known.iter().find(|it| it.strip_suffix("_DIR").is_some_and(|it| letters(it) == typed));
        let meant = Some(nearest).filter(|_| distance <= distance_max).or(begun).or(path)?;
        Some(format!("{PREFIX}{meant}"))
    };
    names.iter().map(|name| (name.clone(), meant(name))).collect()
}

/// Adds the variables of a command and its subcommands, without their prefix.
fn collect<'a>(command: &'a Command, known: &mut BTreeSet<&'a str>) {
    let names = command.get_arguments().filter_map(|arg| arg.get_env()?.to_str());
    known.extend(names.filter_map(|name| name.strip_prefix(PREFIX)));
    for subcommand in command.get_subcommands() {
        collect(subcommand, known);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::absent::Absent;
    use crate::program::command;

    #[test]
    fn a_misspelt_variable_is_named_with_the_one_that_was_meant() {
        let find = |name: &str| unknown(&command::<Absent>(), vec![name.to_owned()]).pop();
        for (name, meant) in [
            ("KONTIKI_PEER", Some("KONTIKI_PEERS")),
            ("KONTIKI_DATADIR", Some("KONTIKI_DATA_DIR")),
            ("kontiki_data_dir", Some("KONTIKI_DATA_DIR")),
            ("KONTIKI_ENGINE_MEMROY", Some("KONTIKI_ENGINE_MEMORY")),
            ("KONTIKI_DATA_DIRECTORY", Some("KONTIKI_DATA_DIR")),
            ("KONTIKI_USERNAME", Some("KONTIKI_USER")),
            ("KONTIKI_DATA", Some("KONTIKI_DATA_DIR")),
            ("KONTIKI_PASSWD", Some("KONTIKI_PASSWORD")),
            ("KONTIKI_VERSION", None),
            ("KONTIKI_SERVICE_HOST", None),
        ] {
            assert_eq!(find(name).unwrap().1.as_deref(), meant, "{name}");
        }
        for name in ["KONTIKI_PEERS", "KONTIKI_CONFIG", "KONTIKI_PASSWORD", "KONTIKI_LOG_LEVEL"] {
            assert_eq!(find(name), None);
        }
    }
}
