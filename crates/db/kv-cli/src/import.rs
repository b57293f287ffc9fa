//! `kontiki import`: the password prompt and error output around the crate `kv-import`.

use std::ffi::OsString;
use std::os::unix::ffi::OsStringExt as _;
use std::os::unix::process::CommandExt as _;
use std::process::{Command, ExitCode};
use std::{env, io};

use anyhow::{Context as _, Result, anyhow};
pub(crate) use kv_import::cli::ImportArgs;

use crate::error::Hint;
use crate::secret;

pub(crate) async fn run(args: ImportArgs) -> Result<ExitCode> {
    if let Some((typed, bare, password)) = args.split_password() {
        let error = restart(typed, &bare, password)?;
        return Err(error)
            .context("cannot hide the source's password: use KONTIKI_SOURCE_PASSWORD");
    }
    let password = args.login().map(|(user, file)| {
        secret::password("KONTIKI_PASSWORD", file, &format!("password of {user}"))
    });
    let outcome = kv_import::cli::run(args, password.transpose()?).await;
    outcome.map_err(|error| match error.hint() {
        Some(hint) => anyhow!(Hint::new(error.to_string(), hint)),
        None => error.into(),
    })
}

/// Replaces this process with one whose command line, which every user of the machine can read, has
/// the bare URL. Returns only if that fails.
fn restart(typed: &str, bare: &str, password: Vec<u8>) -> io::Result<io::Error> {
    let mut words = env::args_os().map(|word| if word == typed { bare.into() } else { word });
    let mut command = Command::new(env::current_exe()?);
    command.arg0(words.next().unwrap_or_default()).args(words);
    Ok(command.env("KONTIKI_SOURCE_PASSWORD", OsString::from_vec(password)).exec())
}
