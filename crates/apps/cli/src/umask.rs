//! The umask of commands that store a service's data.
//!
//! Storage libraries create files with mode 0666, so only the umask can make all of them private.
//! Other commands keep the user's umask: job outputs and exports are meant to follow it.

use clap::ArgMatches;
use rustix::fs::Mode;
use rustix::process::umask;

/// Commands whose files only their owner may access.
const PRIVATE: [&[&str]; 8] = [
    &["up"],
    &["serve"],
    &["recover"],
    &["geo", "serve"],
    &["market", "demo"],
    &["market", "serve"],
    &["miner", "server"],
    &["mud", "serve"],
];

/// Sets the umask to 077 if the command is one of those.
pub(crate) fn restrict(matches: &ArgMatches) {
    let path = std::iter::successors(matches.subcommand(), |(_, it)| it.subcommand());
    let path: Vec<&str> = path.map(|(name, _)| name).collect();
    if PRIVATE.contains(&path.as_slice()) {
        umask(Mode::RWXG | Mode::RWXO);
    }
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory as _;

    use super::*;

    #[test]
    fn every_private_command_exists() {
        let root = crate::Args::command();
        for path in PRIVATE {
            let mut names = path.iter();
            let found = names.try_fold(&root, |command, name| command.find_subcommand(name));
            assert!(found.is_some_and(|it| !it.has_subcommands()), "{path:?}");
        }
    }
}
