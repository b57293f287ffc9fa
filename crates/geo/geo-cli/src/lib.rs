//! Internal: `kontiki geo`: the multi-region store.

mod backup;
mod commands;
mod serve;
mod status;

use std::path::PathBuf;
use std::process::ExitCode;

use anyhow::{Context as _, Result};
use bytes::Bytes;
use clap::{Args, Subcommand};
use cli_base::error::Hint;
use cli_base::process::runtime;
use cli_base::secret;
use geo::{Always, Client, Signature, SignedStub};
use listen::{Demand, Tls};
use tonic::Code;

/// Arguments of `kontiki geo`.
#[derive(Args, Debug)]
pub struct GeoArgs {
    #[command(subcommand)]
    command: GeoCommand,
}

impl GeoArgs {
    /// Checks the settings of `serve`.
    ///
    /// # Errors
    ///
    /// If the server would not start.
    pub fn check(self) -> Result<()> {
        match self.command {
            GeoCommand::Serve(args) => serve::check(args),
            _ => Ok(()),
        }
    }
}

#[derive(Debug, Subcommand)]
enum GeoCommand {
    Serve(serve::ServeArgs),
    /// Read a key.
    Get(commands::GetArgs),
    /// Store a value.
    Put(commands::PutArgs),
    /// Delete a key.
    Del(commands::DelArgs),
    /// List keys and values by prefix.
    List(commands::ListArgs),
    /// Print the keys with a prefix, then every change to them.
    Watch(commands::WatchArgs),
    /// Add to a counter, or read it by adding 0. Increments from all regions add up.
    Incr(commands::IncrArgs),
    /// Read or change a set.
    Set(commands::SetArgs),
    /// Read or change an escrow account, whose coins cannot be spent twice.
    Account(commands::AccountArgs),
    /// List the names of all counters, sets or accounts.
    Names(commands::NamesArgs),
    /// List concurrent writes to the same key, with winner and loser.
    Conflicts(commands::ConflictsArgs),
    /// Show each region's replication lag and clock offset. Exits with 1 if there is a warning.
    Status(status::StatusArgs),
    /// Remove a stopped region that will never return. Its coins pass to a remaining region.
    Forget(commands::ForgetArgs),
    /// Let a restored region spend, if the store has no other region.
    ConfirmAlone(At),
    /// Count new deadlines from this region's system clock again, after it was set back.
    ConfirmClock(At),
    /// Save a consistent backup of a running region.
    Backup(backup::BackupArgs),
    /// Create a region's data directory from a backup.
    Restore(backup::RestoreArgs),
}

/// The connection flags of client commands.
#[derive(Args, Clone, Debug)]
struct At {
    /// The host:port of an actor: one of the ports after the region's --port
    #[arg(
        long = "endpoint",
        visible_alias = "at",
        env = "KONTIKI_GEO",
        default_value = "127.0.0.1:6001",
        value_name = "ADDR",
        value_parser = cli_base::address::single
    )]
    address: String,
    #[command(flatten)]
    login: Login,
}

/// The TLS and authentication flags of a geo store's clients.
#[derive(Args, Clone, Debug)]
pub struct Login {
    /// The user, if the store has users; the password is in `KONTIKI_PASSWORD`, or prompted for
    #[arg(long, env = "KONTIKI_USER", value_name = "NAME")]
    user: Option<String>,
    /// A file whose first line is the password
    #[arg(long, env = "KONTIKI_PASSWORD_FILE", value_name = "FILE")]
    password_file: Option<PathBuf>,
    /// Use TLS: ca.crt in this directory is the trusted CA, tls.crt and tls.key the client's identity
    #[arg(long, env = "KONTIKI_GEO_TLS_DIR", value_name = "DIR")]
    tls_dir: Option<PathBuf>,
}

impl Login {
    /// A client of the actor at `address`.
    ///
    /// # Errors
    ///
    /// If the certificates or the password cannot be read.
    pub fn client(&self, address: &str) -> Result<Client> {
        let mut client = Client::new(Always::new(address)).with_system_user();
        if let Some(dir) = &self.tls_dir {
            client = client.with_tls(Tls::open(dir, Demand::Always)?);
        }
        if let Some(user) = &self.user {
            let (file, question) = (self.password_file.as_ref(), format!("password of {user}"));
            let password = secret::password("KONTIKI_PASSWORD", file, &question)?;
            client = client.with_credentials(Signature::new(user, &password));
        }
        Ok(client)
    }
}

impl At {
    fn client(&self) -> Result<Client> {
        self.login.client(&self.address)
    }

    fn stub(&self) -> Result<SignedStub> {
        self.answer(self.client()?.signed_stub())
    }

    /// Returns the response, or its error with a hint.
    fn answer<T>(&self, outcome: Result<T, tonic::Status>) -> Result<T> {
        outcome.map_err(|status| {
            // A port that lacks the service sends only a code.
            let cause = match (status.message(), status.code()) {
                ("", Code::Unimplemented) => "this port does not serve the request",
                ("", code) => code.description(),
                // All that hyper says about a reset connection or an unanswered keepalive.
                ("http2 error", _) => "the connection broke, or the region stopped responding",
                (message, _) => message,
            };
            let hint = match status.code() {
                // Only transport errors have a source; the region's own errors are already
                // actionable.
                _ if std::error::Error::source(&status).is_some() => {
                    "check that `kontiki geo serve` is running, that this is the port of one of its \
                     actors, and that both sides agree on --tls-dir"
                }
                Code::Unimplemented => {
                    "this is not an actor's port: the actors are on the ports after the one for other regions"
                }
                Code::Unauthenticated => {
                    "pass --user; the password is in KONTIKI_PASSWORD, or prompted for"
                }
                Code::Aborted => "check the outcome before retrying, or retry with the same --idempotency-key",
                _ => return anyhow::anyhow!("{cause}"),
            };
            let message = format!("{}: {cause}", self.address);
            Hint::new(message, hint).into()
        })
    }
}

/// Runs `kontiki geo` on a runtime of its own.
///
/// # Errors
///
/// If the command fails. The error is meant for [`cli_base::error::print`].
pub fn run(args: GeoArgs) -> Result<ExitCode> {
    runtime()?.block_on(dispatch(args))
}

async fn dispatch(args: GeoArgs) -> Result<ExitCode> {
    match args.command {
        GeoCommand::Serve(args) => serve::run(args).await,
        GeoCommand::Get(args) => commands::get(args).await,
        GeoCommand::Put(args) => commands::put(args).await,
        GeoCommand::Del(args) => commands::del(args).await,
        GeoCommand::List(args) => commands::list(args).await,
        GeoCommand::Watch(args) => commands::watch(args).await,
        GeoCommand::Incr(args) => commands::incr(args).await,
        GeoCommand::Set(args) => commands::set(args).await,
        GeoCommand::Account(args) => commands::account(args).await,
        GeoCommand::Names(args) => commands::names(args).await,
        GeoCommand::Conflicts(args) => commands::conflicts(args).await,
        GeoCommand::Status(args) => status::run(args).await,
        GeoCommand::Forget(args) => commands::forget(args).await,
        GeoCommand::ConfirmAlone(at) => commands::confirm_alone(at).await,
        GeoCommand::ConfirmClock(at) => commands::confirm_clock(at).await,
        GeoCommand::Backup(args) => backup::backup(args).await,
        GeoCommand::Restore(args) => backup::restore(&args),
    }
}

/// Reads a value argument; `-` is standard input.
fn value(text: String) -> Result<Bytes> {
    if text != "-" {
        return Ok(text.into());
    }
    let mut bytes = Vec::new();
    std::io::Read::read_to_end(&mut std::io::stdin().lock(), &mut bytes)
        .context("cannot read standard input")?;
    Ok(bytes.into())
}
