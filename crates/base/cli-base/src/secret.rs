//! Reading passwords from the environment, a file or the terminal. Never from the command line,
//! which every user of the machine can read.
//!
//! `rpassword` would drop a tab from a password, which clients then could not send.

use std::env;
use std::fs::File;
use std::io::{BufRead as _, BufReader, Write as _};
use std::path::PathBuf;

use anyhow::{Context as _, Result, anyhow, ensure};
use kv_client::client::Credentials;
use rustix::termios::{LocalModes, OptionalActions, Termios, tcgetattr, tcsetattr};

use crate::error::Hint;

/// The name of this module in log lines and in `--log-level` filters.
const LOG_TARGET: &str = "kontiki::secret";

/// The password from a variable, a file's first line, or a prompt.
///
/// # Errors
///
/// If the file cannot be read, there is no terminal, or the user types nothing.
pub fn password(variable: &str, file: Option<&PathBuf>, question: &str) -> Result<String> {
    if let Some(file) = file {
        return Ok(Credentials::read(file.clone())?);
    }
    if let Ok(password) = env::var(variable) {
        return Ok(password);
    }
    let mut terminal = Terminal::open().with_context(|| {
        Hint::new(
            format!("there is no terminal to ask for the {question}"),
            format!("set {variable}, or name a file that has it"),
        )
    })?;
    terminal.ask(question)
}

/// Reads a new password. An interactive prompt asks for it twice.
///
/// # Errors
///
/// As [`password`], and if it is empty or the two entries differ.
pub fn new_password(file: Option<&PathBuf>, user: &str) -> Result<String> {
    const VARIABLE: &str = "KONTIKI_NEW_PASSWORD";
    let question = format!("new password of {user}");
    let password = password(VARIABLE, file, &question)?;
    ensure!(!password.is_empty(), Hint::new("the password is empty", "choose another one"));
    if file.is_none() && env::var_os(VARIABLE).is_none() {
        let again = Terminal::open()?.ask("repeat the password")?;
        ensure!(
            again == password,
            Hint::new("the passwords do not match", "nothing was changed; try again")
        );
    }
    Ok(password)
}

/// Random bytes from the operating system, for keys and seeds.
///
/// # Errors
///
/// If the system cannot supply them.
pub fn random<const BYTES: usize>() -> Result<[u8; BYTES]> {
    let mut bytes = [0; BYTES];
    let filled = rustix::rand::getrandom(&mut bytes[..], rustix::rand::GetRandomFlags::empty())?;
    ensure!(filled == BYTES, "getrandom returned too few bytes");
    Ok(bytes)
}

/// A terminal with echo disabled until it is dropped.
struct Terminal {
    file: File,
    before: Termios,
}

impl Terminal {
    fn open() -> Result<Self> {
        let file = File::options().read(true).write(true).open("/dev/tty")?;
        let before = tcgetattr(&file)?;
        let mut silent = before.clone();
        // Disable signals too, or Ctrl-C would exit with echo still off.
        silent.local_modes -= LocalModes::ECHO | LocalModes::ISIG;
        tcsetattr(&file, OptionalActions::Flush, &silent)?;
        Ok(Self { file, before })
    }

    fn ask(&mut self, question: &str) -> Result<String> {
        write!(self.file, "{question}: ")?;
        let mut line = String::new();
        BufReader::new(&self.file).read_line(&mut line)?;
        writeln!(self.file)?;
        if line.is_empty() || line.contains('\x03') {
            return Err(anyhow!("nothing was typed"));
        }
        Ok(line.trim_end_matches(['\r', '\n']).to_owned())
    }
}

impl Drop for Terminal {
    fn drop(&mut self) {
        if let Err(error) = tcsetattr(&self.file, OptionalActions::Flush, &self.before) {
            tracing::warn!(target: LOG_TARGET, "cannot restore terminal echo ({error}): run `stty sane`");
        }
    }
}
