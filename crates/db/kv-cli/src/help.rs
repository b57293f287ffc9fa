//! The groups in which `--help` lists the commands, and the flags of `kontiki serve`.

use std::fmt::Write as _;

use clap::Command;

/// Headings, each with its commands. A binary shows those that it has.
const COMMANDS: [(&str, &str); 7] = [
    ("Commands for a first look", "demo"),
    ("Commands that run a database", "up serve config"),
    ("Commands for data", "get put append del list cas txn watch lock"),
    ("Commands for operators", "status top member shard cluster user cert verify wal"),
    ("Commands that back up and migrate", "backup restore recover import export"),
    ("Commands of the other systems", "geo mr kmeans market mud lsp miner sim"),
    ("Commands for the shell", "completions"),
];

/// Headings, each with its flags. The flags that are not named here are the common ones, and come
/// first.
const SERVE_FLAGS: [(&str, &str); 6] = [
    (
        "Cluster",
        "bootstrap-timeout learner max-feature-level cluster-name advertise zone \
         election-timeout load-period stop-wait",
    ),
    (
        "Clients",
        "resp-advertise sentinel-listen sentinel-name read-mode cluster-view pipeline-order \
         max-staleness idle-timeout line-listen watch-history script-time-limit",
    ),
    (
        "Security",
        "tls-optional client-connections client-rate client-memory insecure-listen \
         insecure-console",
    ),
    (
        "Storage",
        "log-format trace-file disk-hang-timeout engine-compression checkpoint-log \
         checkpoint-dirty log-keep",
    ),
    ("Threads", "resp-threads apply-threads io-threads script-threads"),
    ("Archive", "archive archive-retention archive-interval archive-full-interval archive-backlog"),
];

/// Adds the groups to the whole command line interface.
pub(crate) fn with_groups(root: Command) -> Command {
    let template = template(&root);
    root.help_template(template).mut_subcommands(|command| match command.get_name() {
        "serve" => command.mut_args(|arg| match arg.get_long().and_then(heading_of_flag) {
            Some(heading) => arg.help_heading(heading),
            None => arg,
        }),
        _ => command,
    })
}

fn heading_of_flag(flag: &str) -> Option<&'static str> {
    let group = SERVE_FLAGS.iter().find(|(_, flags)| flags.split(' ').any(|it| it == flag));
    group.map(|(heading, _)| *heading)
}

/// The layout of the top-level help. clap itself has only one heading for all commands.
fn template(root: &Command) -> String {
    let (header, literal) = (root.get_styles().get_header(), root.get_styles().get_literal());
    let mut text = "{about-with-newline}\n{usage-heading} {usage}\n\n".to_owned();
    for (heading, names) in COMMANDS {
        let commands = names.split(' ').filter_map(|name| root.find_subcommand(name));
        let mut rows = String::new();
        for command in commands.filter(|it| !it.is_hide_set()) {
            let about = command.get_about().map(ToString::to_string).unwrap_or_default();
            writeln!(rows, "  {literal}{:12}{literal:#} {about}", command.get_name())
                .expect("writing to a string cannot fail");
        }
        if !rows.is_empty() {
            writeln!(text, "{header}{heading}:{header:#}\n{rows}")
                .expect("writing to a string cannot fail");
        }
    }
    format!("{text}{header}Options:{header:#}\n{{options}}\n")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Absent, command};

    #[test]
    fn every_command_is_in_one_group() {
        let root = command::<Absent>();
        let mut all = Vec::from_iter(root.get_subcommands().map(Command::get_name));
        let mut grouped = Vec::from_iter(COMMANDS.iter().flat_map(|(_, names)| names.split(' ')));
        all.sort_unstable();
        grouped.sort_unstable();
        assert_eq!(grouped, all);
    }

    #[test]
    fn the_help_lists_the_commands_that_are_built_in() {
        let help = command::<Absent>().render_help().to_string();
        assert!(help.contains("Commands for data:\n  get          Read a key\n"), "{help}");
        assert!(help.contains("Options:\n      --log-level"), "{help}");
        assert!(!help.contains("other systems"), "{help}");
    }

    #[test]
    fn every_grouped_flag_exists() {
        let root = command::<Absent>();
        let serve = root.find_subcommand("serve").unwrap();
        for (heading, flags) in SERVE_FLAGS {
            for flag in flags.split(' ') {
                let arg = serve.get_arguments().find(|it| it.get_long() == Some(flag));
                assert_eq!(arg.and_then(clap::Arg::get_help_heading), Some(heading), "{flag}");
            }
        }
    }
}
