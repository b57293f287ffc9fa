//! A temporary directory in which commands are typed as in a shell.

use std::fs;
use std::path::PathBuf;
use std::process::{Command, Output, Stdio};

use tempfile::TempDir;

use crate::cluster::{Process, kontiki};

pub(crate) struct Workdir(TempDir);

impl Workdir {
    pub(crate) fn new() -> Self {
        Self(tempfile::tempdir().unwrap())
    }

    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    pub(crate) fn write(&self, name: &str, text: &str) {
        let path = self.path(name);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, text).unwrap();
    }

    /// A file's text; empty if it does not exist.
    pub(crate) fn read(&self, name: &str) -> String {
        fs::read_to_string(self.path(name)).unwrap_or_default()
    }

    /// The names in a subdirectory, sorted.
    pub(crate) fn list(&self, name: &str) -> Vec<String> {
        let entries = fs::read_dir(self.path(name)).unwrap();
        let mut names: Vec<String> =
            entries.map(|it| it.unwrap().file_name().into_string().unwrap()).collect();
        names.sort();
        names
    }

    /// `kontiki` with these arguments. `$HERE` stands for the directory, and its `bin` is first on
    /// `PATH`.
    pub(crate) fn command(&self, line: &str) -> Command {
        let here = self.0.path().to_str().unwrap();
        let words = mapreduce_data::split_command(&line.replace("$HERE", here)).unwrap();
        let path = format!("{here}/bin:{}", std::env::var("PATH").unwrap());
        let mut command = kontiki();
        command.args(words).current_dir(here).env("PATH", path).stdin(Stdio::null());
        command
    }

    /// Starts it, with its standard error in the file `log`.
    pub(crate) fn start(&self, line: &str, log: &str) -> Process {
        Process::spawn(self.command(line), &[], &self.path(log))
    }

    /// Runs it; returns its standard output and error.
    #[track_caller]
    pub(crate) fn succeeds(&self, line: &str) -> String {
        expect_code(&mut self.command(line), 0)
    }

    #[track_caller]
    pub(crate) fn fails(&self, line: &str, words: &str) {
        let text = expect_code(&mut self.command(line), 2);
        assert!(text.contains(words), "{line}: {text}");
    }
}

/// Runs a command that must exit with this code; returns its standard output and error.
#[track_caller]
pub(crate) fn expect_code(command: &mut Command, code: i32) -> String {
    let Output { status, stdout, stderr } = command.output().unwrap();
    let text = String::from_utf8_lossy(&[stdout, stderr].concat()).into_owned();
    assert_eq!(status.code(), Some(code), "{command:?}: {text}");
    text
}
