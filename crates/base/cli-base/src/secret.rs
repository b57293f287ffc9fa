//! Reading passwords from the environment, a file or the terminal. Never from the command line,
//! which every user of the machine can read.

use std::env;
use std::path::PathBuf;

use anyhow::{Context as _, Result, ensure};
use kv_client::client::Credentials;

use crate::error::Hint;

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
    rpassword::prompt_password(format!("{question}: ")).with_context(|| {
        Hint::new(
            format!("cannot ask for the {question} at a terminal"),
            format!("set {variable}, or name a file that has it"),
        )
    })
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
        let again = rpassword::prompt_password("repeat the password: ")?;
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
