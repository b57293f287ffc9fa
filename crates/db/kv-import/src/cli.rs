//! The command line of `kontiki import`, and the order of its steps.

mod server;

use std::env;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode};
use std::sync::Arc;
use std::time::{Duration, Instant};

use clap::Args;
use cli_base::process::{self, DUPLICATE_WINDOW};
use kv_core::database::DatabaseSet;
use percent_encoding::percent_decode_str;
use url::Url;

use crate::convert::Expiry;
use crate::deadlines::{Holds, now_ms};
use crate::dump::Dump;
use crate::endpoint::{Endpoint, Security, Side};
use crate::error::{Error, Result};
use crate::release::release;
use crate::report::{Report, counted};
use crate::selection::Selection;
use crate::settings::keep_standalone;
use crate::target::Target;
use crate::watchdog::{self, Watchdog};

const PARTIAL: &str = "the target has a part of the data: run the import again with --flush";

/// Copy data from Redis or Valkey: a dump file, or a running server.
///
/// From a server or a Redis Cluster, it copies all databases and then follows the writes. To cut
/// over, wait for the line `ready`, stop the writers and press Ctrl-C: it applies the last writes
/// and finishes comparing both sides. A source that forbids PSYNC is scanned instead, and needs
/// keyspace notifications. Exit codes: 0 if everything was imported, 1 if something was left out or
/// differs, 2 if the import failed.
#[derive(Args, Debug)]
#[expect(clippy::struct_excessive_bools, reason = "they are flags")]
pub struct ImportArgs {
    /// An RDB file, `-` for standard input, or a URL: `redis://[USER:PASSWORD@]HOST:PORT`, or
    /// `rediss://` for TLS. The password may be in `KONTIKI_SOURCE_PASSWORD` instead
    #[arg(required_unless_present = "enable_expiry")]
    source: Option<PathBuf>,
    /// Import nothing, but give the keys their true expiry times, after the machine of an import has
    /// failed
    #[arg(long, conflicts_with_all = ["source", "flush", "merge", "dry_run"])]
    enable_expiry: bool,
    /// Be the watchdog of the import with this marker
    #[arg(long, hide = true, requires = "enable_expiry", value_name = "MARKER")]
    watchdog: Option<String>,
    /// RESP addresses of one or more nodes of the cluster
    #[arg(
        long,
        env = "KONTIKI_TARGET",
        value_delimiter = ',',
        default_value = "127.0.0.1:6379",
        value_name = "ADDR,.."
    )]
    target: Vec<String>,
    /// Copy only one database, such as 0:3, into an empty one. The cluster's other databases serve
    /// meanwhile
    #[arg(long, value_name = "SOURCE:TARGET")]
    database: Option<Selection>,
    /// Add the server's users too, except `default`. With --database, add those that may use it,
    /// confined to its new number
    #[arg(long, conflicts_with = "enable_expiry")]
    users: bool,
    /// Delete all keys and functions of the cluster first, once the dump is verified. With
    /// --database, delete only the keys of that database
    #[arg(long, conflicts_with_all = ["merge", "dry_run"])]
    flush: bool,
    /// Add a file to existing data, replacing keys and libraries of the same name
    #[arg(long)]
    merge: bool,
    /// Only verify the dump and name what cannot be imported; needs no cluster
    #[arg(long)]
    dry_run: bool,
    /// Cut over as soon as the copy has caught up, without waiting for Ctrl-C
    #[arg(long)]
    no_follow: bool,
    /// Skip the comparison. The cut-over then scans all keys to enable expiry
    #[arg(long)]
    no_compare: bool,
    /// Enable expiry and compare all keys at the cut-over, instead of while following. The cut-over
    /// then takes longer with every key
    #[arg(long, conflicts_with = "no_compare")]
    compare_all: bool,
    /// Directory for the received dump and for pending writes [default: the system's temporary
    /// directory]
    #[arg(long, value_name = "DIR")]
    spool_dir: Option<PathBuf>,
    /// Give up when the source or the cluster has been unavailable for this long
    #[arg(long, default_value = "60s", value_name = "DURATION", value_parser = timeout)]
    timeout: Duration,
    /// The cluster's user; the password is in `KONTIKI_PASSWORD`, or is prompted for
    #[arg(long, env = "KONTIKI_USER", value_name = "NAME")]
    user: Option<String>,
    /// A file whose first line is that user's password
    #[arg(long, env = "KONTIKI_PASSWORD_FILE", value_name = "FILE")]
    password_file: Option<PathBuf>,
    /// Connect to the cluster with TLS: a directory with ca.crt, and optionally tls.crt and tls.key
    #[arg(long, env = "KONTIKI_TLS_DIR", value_name = "DIR")]
    tls_dir: Option<PathBuf>,
    /// The same for a `rediss://` source, in place of the system's trusted CAs
    #[arg(long, value_name = "DIR")]
    source_tls_dir: Option<PathBuf>,
}

impl ImportArgs {
    /// The source's URL as it was typed and without its password, and that password, if it has one.
    #[must_use]
    pub fn split_password(&self) -> Option<(&str, String, Vec<u8>)> {
        let typed = self.source.as_ref()?.to_str()?;
        let mut url = Url::parse(typed).ok()?;
        let password = percent_decode_str(url.password()?).collect();
        url.set_password(None).ok()?;
        Some((typed, url.into(), password))
    }

    /// The cluster's user and password file, if the import needs a password.
    #[must_use]
    pub fn login(&self) -> Option<(&str, Option<&PathBuf>)> {
        let user = self.user.as_deref().filter(|_| !self.dry_run)?;
        Some((user, self.password_file.as_ref()))
    }
}

/// Runs an import. `password` is that of [`ImportArgs::login`].
///
/// # Errors
///
/// When the import cannot go on. The hint says in which state it leaves the cluster.
pub async fn run(
    args: ImportArgs,
    password: Option<String>,
) -> std::result::Result<ExitCode, Error> {
    if args.target.iter().any(|it| it.contains("://")) {
        // The URL is not repeated, because it may contain a password.
        let error = Error::new("--target takes HOST:PORT, not a URL");
        return Err(error.with_hint(
            "write for example --target db1:6379; --user and --tls-dir give the user and TLS",
        ));
    }
    if args.watchdog.is_some() {
        watchdog::wait_for_importer()?;
    }
    let security = args.tls_dir.as_deref().map(Security::of_directory);
    let import = Import {
        target: Endpoint {
            side: Side::Target,
            addresses: args.target.clone(),
            security: security.transpose()?.unwrap_or(Security::Plain),
            user: args.user.clone().map(Into::into),
            password: password.clone().map(Into::into),
            timeout: args.timeout,
            selection: args.database.unwrap_or_default(),
            shared: Arc::default(),
        },
        spool_dir: args.spool_dir.clone().unwrap_or_else(env::temp_dir),
        report: Report::new(),
        marker: args.watchdog.clone().map_or_else(Target::new_marker, Ok)?,
        password,
        args,
    };
    let (report, mut signals) = (&import.report, Signals::new()?);
    let steps = async {
        let Some(source) = &import.args.source else {
            return signals.interrupt(import.enable_expiry()).await;
        };
        match source.to_str().filter(|it| it.contains("://")) {
            Some(url) => import.server(url, &mut signals).await,
            None => import.file(source, &mut signals).await,
        }
    };
    let outcome = tokio::select! {
        outcome = Box::pin(steps) => outcome,
        never = report.show() => match never {},
    };
    report.clear();
    outcome?;
    let progress = *report.progress();
    let mut problems = Vec::new();
    if progress.losses > 0 {
        problems.push(counted(progress.losses, "item") + " not imported");
    }
    if progress.differences > 0 {
        problems.push(counted(progress.differences, "difference") + " found");
        report.warn("hint: keys also differ if a client wrote to either side after the cut-over");
    }
    if problems.is_empty() {
        return Ok(ExitCode::SUCCESS);
    }
    report.warn(&format!("incomplete: {}", problems.join(", ")));
    Ok(ExitCode::from(1))
}

struct Import {
    args: ImportArgs,
    target: Endpoint,
    spool_dir: PathBuf,
    report: Report,
    marker: String,
    password: Option<String>,
}

impl Import {
    async fn enable_expiry(&self) -> Result {
        let mut target = Target::connect(&self.target, &self.marker, &self.report).await?;
        let owner = self.args.watchdog.as_deref();
        if owner.is_some() {
            if !target.has_left_holds().await? {
                return Ok(());
            }
            // The importer's last transaction watches its marker, so it can no longer commit.
            target.finish().await?;
        }
        let holds = Holds { has_keys: true, has_fields: true, ..Holds::default() };
        release(&self.target, holds, owner, &self.report).await?;
        if owner.is_none() || target.has_left_holds().await? {
            target.note_hold(false).await?;
        }
        self.report.say("all keys have their true expiry times");
        Ok(())
    }

    fn start_watchdog(&self) -> Result<Watchdog> {
        let program = env::current_exe()
            .map_err(|it| Error::new(format!("cannot start a watchdog: {it}")))?;
        let (mut command, args) = (Command::new(program), &self.args);
        command.args(["import", "--enable-expiry", "--watchdog", &self.marker]);
        command.args(["--target", &args.target.join(",")]);
        command.args(["--timeout", &format!("{}ms", args.timeout.as_millis().max(1))]);
        if let Some(Selection::One { target, .. }) = args.database {
            command.args(["--database", &target.to_string()]);
        }
        command.envs(args.user.iter().map(|it| ("KONTIKI_USER", it)));
        command.envs(args.tls_dir.iter().map(|it| ("KONTIKI_TLS_DIR", it)));
        command.envs(self.password.iter().map(|it| ("KONTIKI_PASSWORD", it)));
        command.env_remove("KONTIKI_PASSWORD_FILE");
        Watchdog::start(command)
    }

    async fn file(&self, path: &Path, signals: &mut Signals) -> Result {
        if self.args.users {
            return Err(Error::new("--users needs a running server, because a dump has no users"));
        }
        let prepare = async {
            let mut dump = Dump::open(path, &self.spool_dir, &self.report).await?;
            dump.verify().await?;
            Ok((dump, self.connect().await?))
        };
        let (dump, mut target) = signals.interrupt(prepare).await?;
        let load = async {
            if let Some(target) = &mut target {
                self.prepare(target).await?;
            }
            dump.load((Expiry::At(now_ms()), self.target.selection), target.as_mut()).await?;
            self.say_loaded();
            match &mut target {
                Some(target) => target.finish().await,
                None => Ok(()),
            }
        };
        signals.interrupt(load).await.map_err(|it| self.partial(it))?;
        let Some(DatabaseSet(written)) = target.as_ref().map(Target::written) else {
            return Ok(());
        };
        // A dump does not tell its origin. Those of a Redis Cluster are merged, into database 0.
        let standalone = DatabaseSet(written & !u16::from(self.args.merge));
        signals.interrupt(keep_standalone(&self.target, standalone, &self.report)).await
    }

    /// Connects to a target that may be written; `None` in a dry run.
    async fn connect(&self) -> Result<Option<Target>> {
        if self.args.dry_run {
            return Ok(None);
        }
        let mut target = Target::connect(&self.target, &self.marker, &self.report).await?;
        if !self.args.flush && !self.args.merge {
            target.require_empty().await?;
        }
        Ok(Some(target))
    }

    fn say_loaded(&self) {
        let progress = *self.report.progress();
        let verb = if self.args.dry_run { "would load" } else { "loaded" };
        let expired = match progress.expired {
            0 => String::new(),
            count => format!(", without {}", counted(count, "expired key")),
        };
        self.report.say(&format!("{verb} {}{expired}", counted(progress.keys, "key")));
        if let (Some(Selection::One { source, .. }), 0) = (self.args.database, progress.keys) {
            self.report.warn(&format!("warning: database {source} of the source has no keys"));
        }
    }

    fn partial(&self, error: Error) -> Error {
        match (self.args.dry_run, self.args.merge) {
            (true, _) => error,
            (_, true) => error.with_hint("the target has a part of the file: run the import again"),
            _ => error.with_hint(PARTIAL),
        }
    }
}

/// The stop signals, without duplicates.
struct Signals {
    all: process::Signals,
    last: Option<Instant>,
    has_hung_up: bool,
}

impl Signals {
    fn new() -> Result<Self> {
        Ok(Self {
            all: process::Signals::new().map_err(|it| Error::new(format!("{it:#}")))?,
            last: None,
            has_hung_up: false,
        })
    }

    async fn next(&mut self) {
        loop {
            let signal = self.all.next().await;
            self.has_hung_up = signal == rustix::process::Signal::HUP;
            if self.last.is_none_or(|it| it.elapsed() > DUPLICATE_WINDOW) {
                self.last = Some(Instant::now());
                return;
            }
        }
    }

    async fn stopped(&mut self) -> Result {
        self.next().await;
        Ok(())
    }

    /// Runs a step, which a signal abandons.
    async fn interrupt<T>(&mut self, step: impl Future<Output = Result<T>>) -> Result<T> {
        tokio::select! {
            outcome = Box::pin(step) => outcome,
            () = self.next() => Err(Error::new("interrupted")),
        }
    }

    /// As [`Self::interrupt`], for a step that must finish although the terminal is closed.
    async fn interrupt_unless_hung_up(&mut self, step: impl Future<Output = Result>) -> Result {
        let mut step = Box::pin(step);
        loop {
            tokio::select! {
                outcome = &mut step => return outcome,
                () = self.next() => {}
            }
            if !self.has_hung_up {
                return Err(Error::new("interrupted"));
            }
        }
    }
}

fn timeout(text: &str) -> std::result::Result<Duration, String> {
    let duration = Duration::try_from_secs_f64(stdx::duration::seconds(text)?).ok();
    let duration = duration.filter(|it| !it.is_zero());
    duration.ok_or_else(|| "the timeout must be positive".to_owned())
}
