//! Finds the `KONTIKI_` variables that no command reads, for `kontiki config check`.

use std::collections::BTreeSet;

use clap::Command;
use clap::error::{ContextKind, ContextValue};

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

/// Logs a warning for each of them. It is no error, because the service would start.
pub(crate) fn warn_of_unknown(root: &Command) {
    let names = std::env::vars_os().map(|(name, _)| name.to_string_lossy().into_owned());
    for warning in warnings(root, names) {
        tracing::warn!("{warning}");
    }
}

fn warnings(root: &Command, names: impl Iterator<Item = String>) -> Vec<String> {
    let mut known = BTreeSet::from(WITHOUT_FLAG);
    collect(root, &mut known);
    // The check itself reports a name that differs only in case or separators.
    let letters = |name: &str| name.to_uppercase().replace(['_', '-'], "");
    let spellings: BTreeSet<_> = known.iter().copied().map(letters).collect();
    let warnings = names.filter_map(|name| {
        let rest = name.strip_prefix(PREFIX).filter(|it| !spellings.contains(&letters(it)))?;
        Some(match most_similar(rest, &known) {
            Some(meant) => format!("{name} is ignored: did you mean {PREFIX}{meant}?"),
            None => format!("{name} is ignored: no command has this variable"),
        })
    });
    warnings.collect()
}

/// Adds the variables of a command and its subcommands, without their prefix.
fn collect<'a>(command: &'a Command, known: &mut BTreeSet<&'a str>) {
    let names = command.get_arguments().filter_map(|arg| arg.get_env()?.to_str());
    known.extend(names.filter_map(|name| name.strip_prefix(PREFIX)));
    for subcommand in command.get_subcommands() {
        collect(subcommand, known);
    }
}

/// clap offers its search for similar words only for the names in a command.
fn most_similar(name: &str, known: &BTreeSet<&str>) -> Option<String> {
    // clap needs `'static` names.
    let subcommands = known.iter().map(|it| Command::new(&*(*it).to_owned().leak()));
    let error = Command::new("").subcommands(subcommands).try_get_matches_from(["", name]).err()?;
    match error.get(ContextKind::SuggestedSubcommand)? {
        // The most similar one comes last.
        ContextValue::Strings(names) => names.last().cloned(),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::absent::Absent;
    use crate::program::command;

    #[test]
    fn a_misspelt_variable_is_named_with_the_one_that_was_meant() {
        let names = [
            "KONTIKI_PEER",
            "KONTIKI_ENGINE_MEMROY",
            "KONTIKI_QQQ",
            "KONTIKI_PEERS",
            "KONTIKI_CONFIG",
            "KONTIKI_ENDPOINT",
            "KONTIKI_PASSWORD",
            "KONTIKI_LOG_LEVEL",
            "PATH",
        ];
        assert_eq!(
            warnings(&command::<Absent>(), names.into_iter().map(str::to_owned)),
            [
                "KONTIKI_PEER is ignored: did you mean KONTIKI_PEERS?",
                "KONTIKI_ENGINE_MEMROY is ignored: did you mean KONTIKI_ENGINE_MEMORY?",
                "KONTIKI_QQQ is ignored: no command has this variable",
            ]
        );
    }
}
