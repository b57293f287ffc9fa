//! Tests of the shared tables and settings against the whole command line.

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::fs;

use anyhow::Result;
use clap::{ArgMatches, Command, Subcommand as _};
use cli_base::settings::{SERVICES, expand, key_of};

use crate::Service;

fn command() -> Command {
    kv_cli::command::<Service>()
}

/// Parses `kontiki LINE`, whose service has a file with this content.
fn parse(line: &str, content: impl AsRef<[u8]>) -> Result<ArgMatches> {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("kontiki.toml");
    fs::write(&path, content).unwrap();
    let line = format!("kontiki {line}").replace("FILE", path.to_str().unwrap());
    let expanded = expand(command, line.split(' ').map(OsString::from).collect())?;
    let mut matches = expanded.matches(command)?;
    while let Some((_, inner)) = matches.remove_subcommand() {
        matches = inner;
    }
    Ok(matches)
}

fn values(matches: &ArgMatches, id: &str) -> String {
    let values = matches.get_raw(id).into_iter().flatten();
    Vec::from_iter(values.map(|it| it.to_str().unwrap())).join(" ")
}

#[test]
fn every_setting_has_a_variable_of_its_own() {
    let root = command();
    root.clone().debug_assert();
    for service in SERVICES {
        let settings = service.settings(&root);
        let variables: BTreeSet<_> = settings.iter().filter_map(|it| it.get_env()).collect();
        assert_eq!(variables.len(), settings.len(), "{}", service.name);
        let keys: Vec<_> = settings.iter().map(|it| key_of(it)).collect();
        for key in ["http-listen", "log-level", "log-json"] {
            assert!(keys.contains(&key.to_owned()), "{}: {key}", service.name);
        }
    }
}

#[test]
fn the_file_supplies_what_no_flag_does() {
    #[rustfmt::skip]
    let cases = [
        ("geo serve --config FILE", "port = 7\njoin = ['a:1', 'b:2']", "join", "a:1 b:2"),
        ("geo serve --config FILE --join c:3", "join = ['a:1']", "join", "c:3"),
        ("geo serve --config FILE", "\u{feff}region = '-e u'\r\n", "region", "-e u"),
        ("geo serve --config FILE", "insecure-listen = true", "insecure_listen", "true"),
        ("geo serve --config FILE", "tls-optional = false", "tls_optional", "false"),
        ("geo serve --tls-optional --config=FILE", "tls-dir = 't'", "tls_dir", "t"),
        ("serve --config FILE --learner", "zone = 'a'", "learner", "true"),
        ("serve --config FILE", "learner = false\npeers = []", "learner", "false"),
        ("serve --config FILE", "log-level = 'info'", "log_level", "info"),
        ("--log-level debug serve --config FILE", "log-level = 'info'", "log_level", "debug"),
        ("market serve --config FILE --store a:1", "data-dir = 'd'", "store", "a:1"),
        ("market serve --config FILE --data-dir d", "store = 'a:1'", "store", ""),
        ("mr worker --config FILE", "coordinator = 'a:1,b:2'", "coordinator", "a:1 b:2"),
        ("miner worker --config FILE", "server = 'a:1'\nthreads = 2", "server", "a:1"),
        ("miner worker --config FILE -- b:2", "server = 'a:1'\nthreads = 2", "threads", "2"),
        ("miner server --config FILE", "difficulty = 0.5", "difficulty", "0.5"),
        ("mud serve --config FILE --as-game", "not TOML", "region", "home"),
    ];
    for (line, content, id, expected) in cases {
        let matches = parse(line, content).unwrap_or_else(|error| panic!("{line}: {error:#}"));
        assert_eq!(values(&matches, id), expected, "{line} with {content}");
    }
}

#[test]
fn a_positional_address_can_be_given_as_endpoint() {
    #[rustfmt::skip]
    let cases = [
        ("miner client --endpoint a:1 text 9", "server message max_nonce", "a:1 text 9"),
        ("miner client text 9 --endpoint=a:1", "server message max_nonce", "a:1 text 9"),
        ("miner client a:1 -- --endpoint 9", "server message", "a:1 --endpoint"),
        ("miner worker --endpoint a:1 --config FILE", "server threads", "a:1 2"),
        ("lsp send --endpoint a:1 data", "server file", "a:1 data"),
        ("lsp bench --endpoint a:1", "server", "a:1"),
        ("lsp trace --endpoint a:1", "server", "a:1"),
        ("mud play --endpoint a:1", "address", "a:1"),
        ("mud classic --endpoint a:1", "address", "a:1"),
    ];
    for (line, ids, expected) in cases {
        let matches = parse(line, "server = 'b:2'\nthreads = 2").unwrap();
        let found = Vec::from_iter(ids.split(' ').map(|id| values(&matches, id)));
        assert_eq!(found.join(" "), expected, "{line}");
    }
    assert!(parse("mud play a:1 --endpoint b:2", "").is_err());
}

#[test]
fn a_wrong_file_is_refused_with_the_line_and_the_reason() {
    let cases: [(&[u8], &str); 9] = [
        (b"port = 1\n\nhttp_listen = 'a'", "line 3: `http_listen` is not a setting"),
        (b"port = 70000", "line 1: invalid `port`"),
        (b"port = [1, 2]", "line 1: `port` takes one value"),
        (b"insecure-listen = 'no'", "must be true or false"),
        (b"[region]\nname = 'a'", "must be a string, a number"),
        (b"config = 'other.toml'", "is not a setting"),
        (b"port = 1\nregion = eu", "line 2"),
        (b"port = 1\nport = 2", "line 2"),
        (b"\xff\xfep\0", "is not UTF-8"),
    ];
    for (content, expected) in cases {
        let error = parse("geo serve --port 1 --config FILE", content).unwrap_err();
        assert!(format!("{error:#}").contains(expected), "{error:#}");
    }
}

#[test]
fn every_private_command_exists() {
    let root = command();
    for path in kv_cli::PRIVATE_COMMANDS {
        let mut names = path.iter();
        let found = names.try_fold(&root, |command, name| command.find_subcommand(name));
        assert!(found.is_some_and(|it| !it.has_subcommands()), "{path:?}");
    }
}

#[test]
fn the_database_binary_knows_every_command_that_it_lacks() {
    let services = Service::augment_subcommands(Command::new("kontiki"));
    let names: Vec<_> = services.get_subcommands().map(Command::get_name).collect();
    assert_eq!(names, kv_cli::Absent::NAMES);
}
