//! Each service's files are private to its system user, whatever the umask.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::process::Command;

use rustix::process::Signal;

use crate::cluster::{Process, free_ports};

/// Starts the binary in `directory` with a umask that restricts nothing.
fn start(directory: &Path, words: &str) -> Process {
    let mut shell = Command::new("sh");
    shell.args(["-c", r#"umask 0 && exec "$0" "$@""#]);
    shell.arg(env!("CARGO_BIN_EXE_kontiki"));
    shell.current_dir(directory).env_clear();
    let words: Vec<_> = words.split(' ').map(str::to_owned).collect();
    Process::spawn(shell, &words, &directory.join("log"))
}

fn stop(mut process: Process) {
    process.signal(Signal::TERM);
    assert_eq!(process.wait(), Some(0));
}

fn mode(path: &Path) -> u32 {
    fs::metadata(path).unwrap().permissions().mode() & 0o777
}

/// Asserts that a tree is private, and returns the number of its files.
fn assert_private(path: &Path) -> usize {
    let expected = if path.is_dir() { 0o700 } else { 0o600 };
    assert_eq!(mode(path), expected, "{}", path.display());
    if !path.is_dir() {
        return 1;
    }
    let entries = fs::read_dir(path).unwrap();
    entries.map(|it| assert_private(&it.unwrap().path())).sum()
}

#[test]
fn data_and_backups_are_private_and_an_open_directory_is_reported() {
    let directory = tempfile::tempdir().unwrap();
    let (root, port) = (directory.path(), free_ports(1));
    let serve = format!(
        "serve --data-dir=data --grpc-listen=127.0.0.1:{port} --resp-listen=127.0.0.1:0 \
         --http-listen=127.0.0.1:0"
    );
    let log = || fs::read_to_string(root.join("log")).unwrap();
    let mut node = start(root, &serve);
    node.wait_for_line("ready").unwrap();
    for command in ["put k v", "backup data.bak"] {
        let words = format!("{command} --endpoint=127.0.0.1:{port}");
        assert_eq!(start(root, &words).wait(), Some(0), "{}", log());
    }
    stop(node);
    let recover = "recover data --into=new --force";
    assert_eq!(start(root, recover).wait(), Some(0), "{}", log());
    for name in ["data", "data.bak", "new"] {
        assert!(assert_private(&root.join(name)) > 0, "{name}");
    }
    assert!(!log().contains("chmod"), "{}", log());

    fs::set_permissions(root.join("data"), Permissions::from_mode(0o755)).unwrap();
    start(root, &serve).wait_for_line("ready").unwrap();
    assert!(log().contains("chmod 700 data"), "{}", log());
}

#[test]
fn the_game_keeps_its_secret_and_its_region_private() {
    let directory = tempfile::tempdir().unwrap();
    let serve = "mud serve --data-dir=data --telnet=127.0.0.1:0 --web=127.0.0.1:0";
    let mut game = start(directory.path(), serve);
    game.wait_for_line("ready").unwrap();
    stop(game);
    assert!(assert_private(&directory.path().join("data")) > 1);
}

#[test]
fn certificates_and_job_outputs_follow_the_umask() {
    let directory = tempfile::tempdir().unwrap();
    let root = directory.path();
    fs::write(root.join("input.txt"), "a b a\n").unwrap();
    for words in ["cert init", "mr run wordcount --input=input.txt --output=out"] {
        let code = start(root, words).wait();
        assert_eq!(code, Some(0), "{:?}", fs::read_to_string(root.join("log")));
    }
    assert_eq!(mode(&root.join("kontiki-ca/ca.key")), 0o600);
    assert_eq!(mode(&root.join("kontiki-ca/ca.crt")), 0o666);
    assert_eq!(mode(&root.join("out")), 0o777);
    assert_eq!(mode(&root.join("out/_SUCCESS")), 0o666);
}
