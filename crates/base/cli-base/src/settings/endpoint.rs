//! `--endpoint` for the clients whose first positional argument is the server's address.
//!
//! clap cannot shift the remaining positional arguments when a flag replaces the first. So that
//! argument becomes the flag if the command line uses it.

use std::ffi::OsString;

use clap::Command;

/// The subcommand paths of these clients.
const CLIENTS: [[&str; 2]; 7] = [
    ["lsp", "send"],
    ["lsp", "bench"],
    ["lsp", "trace"],
    ["miner", "client"],
    ["miner", "worker"],
    ["mud", "play"],
    ["mud", "classic"],
];

/// The command that parses these words.
pub(super) fn for_words(root: Command, words: &[OsString]) -> Command {
    let is_flag = |word: &OsString| {
        word == "--endpoint" || word.as_encoded_bytes().starts_with(b"--endpoint=")
    };
    if !words.iter().take_while(|word| *word != "--").any(is_flag) {
        return root;
    }
    with_flag(root)
}

/// Replaces the positional address of these clients with `--endpoint`. Shell completions are
/// generated from the result.
#[must_use]
pub fn with_flag(root: Command) -> Command {
    root.mut_subcommands(|service| {
        let name = service.get_name().to_owned();
        service.mut_subcommands(|command| {
            let is_client = CLIENTS.contains(&[&name, command.get_name()]);
            let address = command.get_positionals().next().filter(|_| is_client);
            match address.map(|arg| arg.get_id().clone()) {
                Some(id) => command.mut_arg(id, |arg| arg.long("endpoint")),
                None => command,
            }
        })
    })
}
