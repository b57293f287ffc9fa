//! The commands on keys: get, put, append, del, list, cas.

use std::io::{self, Read as _, Write as _};
use std::process::ExitCode;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result};
use clap::Args;
use cli_base::note;
use kv::client::{Consistency, Expected, Expiry, Failed, Listing, Options, Swap, ValueType};
use tonic::Code;

use crate::client::{ClientArgs, committed, unanswered};
use crate::error::Hint;
use crate::fence::WriterArgs;
use crate::span::Span;

/// The exit code of a failed comparison or an absent key.
const NO: u8 = 1;
/// The page size of a listing.
const PAGE: u32 = 1000;
/// How long a page is waited for while the cluster works.
const KEY_INDEX_WAIT_MAX: Duration = Duration::from_hours(1);

/// Read a key.
#[derive(Args, Clone, Debug)]
pub(crate) struct GetArgs {
    key: String,
    /// Print the value without a trailing newline
    #[arg(long)]
    raw: bool,
    /// Print the version and the expiry too, on stderr
    #[arg(short, long)]
    verbose: bool,
    /// Read from the node's local state without contacting the leader. May return stale data
    #[arg(long)]
    stale: bool,
    /// Accept data that is at most this stale, such as 500ms. The first node of --endpoint answers
    /// locally if it can prove the bound
    #[arg(long, value_name = "DURATION", conflicts_with = "stale")]
    max_staleness: Option<Span>,
    #[command(flatten)]
    client: ClientArgs,
}

pub(crate) async fn get(args: GetArgs) -> Result<ExitCode> {
    let client = args.client.connect()?;
    let key = args.key.clone();
    let found = match args.max_staleness {
        Some(Span(bound)) => client.get_within(key, bound).await,
        None => client.get(key, consistency(args.stale)).await,
    };
    let Some(value) = found.map_err(|failed| unanswered(&failed))? else {
        note!("{:?} does not exist", args.key);
        return Ok(ExitCode::from(NO));
    };
    if args.verbose {
        let expiry = match value.expires_at_ms {
            0 => "never expires".to_owned(),
            at => format!("expires at {at} ms since 1970"),
        };
        note!("version {}, {expiry}", value.version);
    }
    let mut out = io::stdout().lock();
    out.write_all(&value.value)?;
    if !args.raw {
        out.write_all(b"\n")?;
    }
    out.flush()?;
    Ok(ExitCode::SUCCESS)
}

/// Store a value.
#[derive(Args, Clone, Debug)]
pub(crate) struct PutArgs {
    key: String,
    /// The value; `-` reads it from standard input
    #[arg(allow_hyphen_values = true)]
    value: String,
    /// Expire the key after this long
    #[arg(long, value_name = "DURATION", value_parser = stdx::duration::seconds)]
    expire: Option<f64>,
    #[command(flatten)]
    client: WriterArgs,
}

pub(crate) async fn put(args: PutArgs) -> Result<ExitCode> {
    let expiry = args.expire.map_or(Ok(Expiry::Never), expire_after)?;
    let (client, value) = (args.client.connect()?, value_bytes(args.value)?);
    committed(client.put(args.key, value, expiry).await)?;
    Ok(ExitCode::SUCCESS)
}

fn expire_after(seconds: f64) -> Result<Expiry> {
    let time = Duration::try_from_secs_f64(seconds).ok().filter(|time| time.as_millis() > 0);
    time.map(Expiry::After).with_context(|| {
        Hint::new(format!("--expire {seconds}"), "write seconds above 0, such as 2.5")
    })
}

/// Add to the end of a value.
#[derive(Args, Clone, Debug)]
pub(crate) struct AppendArgs {
    key: String,
    /// The bytes to append; `-` reads them from standard input
    #[arg(allow_hyphen_values = true)]
    value: String,
    #[command(flatten)]
    client: WriterArgs,
}

pub(crate) async fn append(args: AppendArgs) -> Result<ExitCode> {
    let (client, value) = (args.client.connect()?, value_bytes(args.value)?);
    let length = committed(client.append(args.key, value).await)?;
    writeln!(io::stdout(), "{length}")?;
    Ok(ExitCode::SUCCESS)
}

/// Delete keys.
#[derive(Args, Clone, Debug)]
pub(crate) struct DelArgs {
    #[arg(required = true)]
    keys: Vec<String>,
    #[command(flatten)]
    client: WriterArgs,
}

pub(crate) async fn del(args: DelArgs) -> Result<ExitCode> {
    let keys = args.keys.into_iter().map(Into::into).collect();
    let deleted = committed(args.client.connect()?.delete(keys).await)?;
    writeln!(io::stdout(), "{deleted}")?;
    Ok(if deleted > 0 { ExitCode::SUCCESS } else { ExitCode::from(NO) })
}

/// List keys and values by prefix.
#[derive(Args, Clone, Debug)]
pub(crate) struct ListArgs {
    /// Key prefix; empty lists all keys
    #[arg(default_value = "")]
    prefix: String,
    /// Maximum number of keys
    #[arg(long, value_name = "N")]
    limit: Option<u64>,
    /// Start after this key, as `--raw` prints it
    #[arg(long, value_name = "KEY")]
    after: Option<String>,
    /// Print keys without values
    #[arg(long)]
    keys_only: bool,
    /// Do not escape quotation marks, backslashes and bytes outside printable ASCII
    #[arg(long)]
    raw: bool,
    /// Read from the node's local state without contacting the leader. May return stale data
    #[arg(long)]
    stale: bool,
    #[command(flatten)]
    client: ClientArgs,
}

/// Prints one key per line; its value follows after a tab.
pub(crate) async fn list(args: ListArgs) -> Result<ExitCode> {
    // The first listing builds the node's key index. A retry at another node would start over.
    let client = args.client.connect_with(|it| Options { attempt_timeout: it.timeout, ..it })?;
    let mut left = args.limit.unwrap_or(u64::MAX);
    let mut listing = Listing {
        prefix: args.prefix.into(),
        after: args.after.map(Into::into),
        limit: None,
        keys_only: args.keys_only,
        consistency: consistency(args.stale),
    };
    let mut out = io::BufWriter::new(io::stdout().lock());
    let print = |out: &mut dyn io::Write, bytes: &[u8]| match args.raw {
        true => out.write_all(bytes),
        false => write!(out, "{}", bytes.escape_ascii()),
    };
    let has_leader = || async {
        let statuses = client.status_of_all().await;
        statuses.iter().any(|(_, status)| status.as_ref().is_ok_and(|it| it.leader != 0))
    };
    while left > 0 {
        listing.limit = Some(u32::try_from(left).unwrap_or(PAGE).min(PAGE));
        let page = wait_for_key_index(|| client.list(&listing), has_leader).await;
        let page = page.map_err(|failed| unanswered(&failed))?;
        for (key, value) in &page.entries {
            print(&mut out, key)?;
            if let Some(value) = value {
                write!(out, "\t")?;
                match omitted_type(value.value_type()) {
                    Some(name) => write!(out, "\t{name}")?,
                    None => print(&mut out, &value.value)?,
                }
            }
            writeln!(out)?;
        }
        out.flush()?;
        left = left.saturating_sub(page.entries.len() as u64);
        if page.next.is_none() {
            break;
        }
        listing.after = page.next;
    }
    Ok(ExitCode::SUCCESS)
}

/// The name of a type whose content gRPC does not return. It is printed in a column of its own, so
/// that no string can pass for it.
pub(crate) const fn omitted_type(kind: ValueType) -> Option<&'static str> {
    Some(match kind {
        ValueType::String => return None,
        ValueType::LargeString => "large-string",
        ValueType::Hash => "hash",
        ValueType::List => "list",
        ValueType::Set => "set",
        ValueType::SortedSet => "zset",
        ValueType::Stream => "stream",
    })
}

/// Repeats a listing that has timed out although the cluster works. A node's first listing reads all
/// of its keys, and that continues after a timeout.
async fn wait_for_key_index<T, L: Future<Output = Result<T, Failed>>, H: Future<Output = bool>>(
    list: impl Fn() -> L,
    has_leader: impl Fn() -> H,
) -> Result<T, Failed> {
    let began = Instant::now();
    loop {
        let page = list().await;
        let is_late = page.as_ref().is_err_and(|it| it.code == Code::DeadlineExceeded);
        if !is_late || began.elapsed() >= KEY_INDEX_WAIT_MAX || !has_leader().await {
            return page;
        }
        note!("still waiting: a node's first listing builds its key index");
    }
}

/// Compare and set: store a value only if the key is as expected.
#[derive(Args, Clone, Debug)]
#[group(id = "expectation", required = true, multiple = false)]
pub(crate) struct Expectation {
    /// The key must hold this value
    #[arg(long, value_name = "VALUE", allow_hyphen_values = true)]
    expect: Option<String>,
    /// The key must have this version, as `get --verbose` shows it
    #[arg(long, value_name = "VERSION")]
    expect_version: Option<u64>,
    /// The key must not exist
    #[arg(long)]
    expect_absent: bool,
}

#[derive(Args, Clone, Debug)]
pub(crate) struct CasArgs {
    key: String,
    /// The value to store; `-` reads it from standard input
    #[arg(allow_hyphen_values = true)]
    value: String,
    #[command(flatten)]
    expectation: Expectation,
    #[command(flatten)]
    client: WriterArgs,
}

pub(crate) async fn cas(args: CasArgs) -> Result<ExitCode> {
    let Expectation { expect, expect_version, expect_absent: _ } = args.expectation;
    let expected = match (expect, expect_version) {
        (Some(value), _) => Expected::Value(value.into()),
        (None, Some(version)) => Expected::Version(version),
        (None, None) => Expected::Absent,
    };
    let (client, value) = (args.client.connect()?, value_bytes(args.value)?);
    let swap = client.compare_and_set(args.key.clone(), expected, value);
    if let Swap::Refused(_) = committed(swap.await)? {
        note!("{:?} does not match the condition: nothing was stored", args.key);
        return Ok(ExitCode::from(NO));
    }
    Ok(ExitCode::SUCCESS)
}

fn value_bytes(argument: String) -> Result<Vec<u8>> {
    if argument != "-" {
        return Ok(argument.into_bytes());
    }
    let mut value = Vec::new();
    io::stdin().lock().read_to_end(&mut value).context("cannot read standard input")?;
    Ok(value)
}

fn consistency(stale: bool) -> Consistency {
    if stale { Consistency::Stale } else { Consistency::Linearizable }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;
    use std::future::ready;

    use super::*;

    #[tokio::test]
    async fn a_listing_is_repeated_only_after_a_timeout_of_a_working_cluster() {
        for (code, has_leader, expected) in [
            (Code::DeadlineExceeded, true, Some(3)),
            (Code::DeadlineExceeded, false, None),
            (Code::Unavailable, true, None),
        ] {
            let (calls, failed) =
                (Cell::new(0), Failed { code, message: "".into(), reason: "".into() });
            let list = || {
                calls.set(calls.get() + 1);
                ready(if calls.get() < 3 { Err(failed.clone()) } else { Ok(calls.get()) })
            };
            assert_eq!(wait_for_key_index(list, || ready(has_leader)).await.ok(), expected);
        }
    }
}
