//! The flags for connecting to a cluster, and the error messages of failed calls.

use std::path::{PathBuf, absolute};
use std::process::Command;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;
use std::{env, fmt};

use anyhow::{Context as _, Result, anyhow};
use clap::Args;
use kv::client::{Client, Credentials, Failed, Options, Outcome};
use listen::{Demand, Tls};
use tonic::Code;

use crate::error::Hint;
use crate::fence::FENCE;
use crate::secret;

/// Connection flags: endpoints, timeout, credentials and TLS.
#[derive(Args, Clone, Debug)]
pub(crate) struct ClientArgs {
    /// gRPC addresses of one or more nodes of the cluster
    #[arg(
        long,
        env = "KONTIKI_ENDPOINT",
        value_delimiter = ',',
        default_value = "127.0.0.1:7379,127.0.0.1:7380,127.0.0.1:7381",
        value_name = "ADDR,.."
    )]
    pub(crate) endpoint: Vec<String>,
    /// Give up after this long; until then, requests are retried where that is safe
    #[arg(long, default_value = "10s", value_name = "DURATION", value_parser = stdx::duration::seconds)]
    pub(crate) timeout: f64,
    /// The user, if the cluster has users; the password is in `KONTIKI_PASSWORD`, or prompted for
    #[arg(long, env = "KONTIKI_USER", value_name = "NAME")]
    pub(crate) user: Option<String>,
    /// A file whose first line is the password
    #[arg(long, env = "KONTIKI_PASSWORD_FILE", value_name = "FILE")]
    pub(crate) password_file: Option<PathBuf>,
    /// Use TLS: ca.crt in this directory is the trusted CA, tls.crt and tls.key the client's
    /// identity
    #[arg(long, env = "KONTIKI_TLS_DIR", value_name = "DIR")]
    pub(crate) tls_dir: Option<PathBuf>,
}

impl ClientArgs {
    pub(crate) fn connect(&self) -> Result<Client> {
        self.connect_with(|options| options)
    }

    /// A client of this address instead of `--endpoint`.
    pub(crate) fn connect_to(&self, address: &str) -> Result<Client> {
        let endpoint = vec![address.to_owned()];
        Self { endpoint, ..self.clone() }.connect()
    }

    /// Connects with modified options.
    pub(crate) fn connect_with(&self, change: impl FnOnce(Options) -> Options) -> Result<Client> {
        let timeout = Duration::try_from_secs_f64(self.timeout).with_context(|| {
            Hint::new(format!("--timeout {}", self.timeout), "write seconds, such as 2.5")
        })?;
        let options = Options {
            timeout,
            credentials: self.credentials()?,
            tls: self.tls()?,
            ..Options::new(&self.endpoint)
        };
        Client::new(&change(options))
            .with_context(|| Hint::new("invalid --endpoint", "write host:port,host:port"))
    }
}

impl ClientArgs {
    /// Lets a child process reach the same cluster as the same user.
    pub(crate) fn export(&self, command: &mut Command) -> Result<()> {
        command.env("KONTIKI_ENDPOINT", self.endpoint.join(","));
        command.envs(self.user.iter().map(|user| ("KONTIKI_USER", user)));
        // A pipe can be read only once.
        if let Some(file) = self.password_file.as_ref().filter(|it| it.is_file()) {
            command.env("KONTIKI_PASSWORD_FILE", absolute(file)?);
            command.env_remove("KONTIKI_PASSWORD");
        }
        if let Some(dir) = &self.tls_dir {
            command.env("KONTIKI_TLS_DIR", absolute(dir)?);
        }
        Ok(())
    }

    fn tls(&self) -> Result<Option<Tls>> {
        let tls = self.tls_dir.as_ref();
        let tls = tls.map(|dir| Tls::open(dir, Demand::Always));
        Ok(tls.transpose()?)
    }

    pub(crate) fn credentials(&self) -> Result<Option<Credentials>> {
        // Cached, because `kontiki status` connects to each node and must prompt only once.
        static KNOWN: Mutex<Option<Credentials>> = Mutex::new(None);
        let Some(user) = &self.user else {
            return Ok(None);
        };
        let mut known = KNOWN.lock().unwrap_or_else(PoisonError::into_inner);
        if known.is_none() {
            let (file, question) = (self.password_file.as_ref(), format!("password of {user}"));
            let password = secret::password("KONTIKI_PASSWORD", file, &question)?;
            *known = Some(Credentials::new(user, password));
        }
        Ok(known.clone())
    }
}

/// The prefix that nodes themselves use to report an unknown outcome.
const UNKNOWN: &str = "the outcome is unknown";

/// The answer of a write, or an error that says whether it was executed.
pub(crate) fn committed<T>(outcome: Outcome<T>) -> Result<T> {
    match outcome {
        Outcome::Committed(answer) => Ok(answer),
        Outcome::Rejected(failed) => Err(refused(&failed)),
        Outcome::Unknown(failed) => {
            let what = failed.to_string();
            let said = what.starts_with(UNKNOWN);
            let what = if said { what } else { format!("{UNKNOWN}: {what}") };
            let hint = "check whether it took effect: read the key, or run `kontiki status`";
            Err(anyhow!(Hint::new(what, hint)))
        }
    }
}

/// A write was refused because its fencing token is stale. It counts as "no", not as an error.
#[derive(Debug)]
pub(crate) struct Fenced;

impl fmt::Display for Fenced {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("nothing was written: the lock is no longer held")
    }
}

impl std::error::Error for Fenced {}

/// An error about a write that was certainly not executed.
fn refused(failed: &Failed) -> anyhow::Error {
    if failed.is_fenced() {
        let why = failed.to_string();
        let why = match env::var(FENCE) {
            Ok(fence) => anyhow!(Hint::new(
                why,
                format!("{FENCE} is {fence}, as `kontiki lock` sets it for its command")
            )),
            Err(_) => anyhow!(why),
        };
        return why.context(Fenced);
    }
    let hint = format!("nothing was executed; {}", advice(failed));
    anyhow!(Hint::new(failed.to_string(), hint))
}

/// The error for a request that got no answer.
pub(crate) fn unanswered(failed: &Failed) -> anyhow::Error {
    anyhow!(Hint::new(failed.to_string(), advice(failed)))
}

fn advice(failed: &Failed) -> &'static str {
    if failed.is_distrust() {
        return "--tls-dir and KONTIKI_TLS_DIR are for nodes that use TLS, and hold their CA's ca.crt; \
                --endpoint names hosts as the certificates do";
    }
    if &*failed.reason == "LAST_ADMINISTRATOR" {
        return "make another administrator first, with `kontiki user add NAME --admin`";
    }
    if &*failed.reason == "RESTORING" {
        return "try again when the restore has finished";
    }
    if &*failed.reason == "WRONG_TYPE" {
        return "use a Redis client: `redis-cli TYPE KEY` names the type, and HGETALL, LRANGE, \
                SMEMBERS, ZRANGE or XRANGE reads it";
    }
    if failed.to_string().contains("h2 protocol error") {
        return "--endpoint names a node's gRPC port; a node that uses TLS needs --tls-dir or KONTIKI_TLS_DIR";
    }
    match failed.code {
        Code::Unavailable | Code::DeadlineExceeded | Code::Cancelled => {
            "are the nodes running, and does `kontiki status` show a leader? \
             `kontiki up` starts a cluster, --endpoint names another"
        }
        Code::ResourceExhausted => "try again later; `kontiki status` names full disks",
        Code::InvalidArgument | Code::FailedPrecondition => "change the request",
        Code::Unauthenticated => {
            "name a user with --user; the password is in KONTIKI_PASSWORD, or prompted for"
        }
        Code::PermissionDenied => "`kontiki user allow` grants permissions",
        Code::Unimplemented => {
            "name a node's gRPC port with --endpoint, such as 127.0.0.1:7379; with --tls-dir if it uses TLS"
        }
        _ => "the node's log may say more",
    }
}
