//! `kontiki restore --database`: brings one database back, while the others serve.

use std::env;
use std::fs::File;
use std::io::{BufReader, BufWriter, Write as _};
use std::time::Duration;

use anyhow::{Context as _, Result, anyhow, bail, ensure};
use backup::Reader;
use backup::export::{Destination, ListpackLayout, export};
use clap::{Args, value_parser};
use cli_base::note;
use kv::client::{Client, Listing, Value, ValueType};
use kv::lock::{Lock, LockOptions};
use kv::store::Service;
use kv_import::replace::Replacement;
use tokio::task::spawn_blocking;

use super::place::Place;
use super::unreadable;
use crate::client::ClientArgs;
use crate::error::Hint;
use crate::serve::Signals;

/// How long the cluster may be unavailable, as in an import.
const TIMEOUT_MIN: Duration = Duration::from_secs(60);

/// The lock that a restore holds while it uses a spare database.
const TURN: &str = "kontiki:restore:database";

#[derive(Args, Clone, Debug)]
pub(super) struct DatabaseArgs {
    /// Replace only this database, in one atomic step, while the others serve. Its keys pass
    /// through TMPDIR
    #[arg(
        long,
        value_name = "N",
        value_parser = value_parser!(u8).range(..16),
        conflicts_with_all = ["add_users", "output", "replace_services"]
    )]
    pub(super) database: Option<u8>,
    /// With --database: an empty database that holds the keys until that step [default: the
    /// highest that is empty, and that no user's rules name]
    #[arg(long, value_name = "N", requires = "database", value_parser = value_parser!(u8).range(..16))]
    spare: Option<u8>,
    /// With --database: RESP addresses of the nodes [default: those that --endpoint's nodes announce]
    #[arg(long, requires = "database", value_delimiter = ',', value_name = "ADDR,..")]
    target: Vec<String>,
}

/// Returns the number of keys that the database has afterwards.
pub(super) async fn restore(
    (args, database): (&DatabaseArgs, u8),
    place: Place,
    client: &ClientArgs,
    signals: &mut Signals,
) -> Result<u64> {
    let (cluster, mut addresses) = (client.connect()?, args.target.clone());
    if database == 0 {
        require_moved_services(&cluster).await?;
    }
    if addresses.is_empty() {
        let statuses = cluster.status_of_all().await;
        let announced = statuses.into_iter().filter_map(|(_, it)| Some(it.ok()?.resp_address));
        addresses.extend(announced.filter(|it| !it.is_empty()));
    }
    let hint = "check --endpoint with `kontiki status`, or name a Redis port in --target";
    ensure!(!addresses.is_empty(), Hint::new("no node announces a Redis port", hint));
    let dump = spawn_blocking(move || dump(&place, database)).await??;
    let replacement = Replacement {
        database,
        spare: args.spare,
        addresses,
        login: client.credentials()?.map(kv::client::Credentials::into_parts),
        tls_dir: client.tls_dir.clone(),
        timeout: Duration::from_secs_f64(client.timeout).max(TIMEOUT_MIN),
    };
    let mut turn = tokio::select! {
        turn = take_turn(&cluster) => turn?,
        () = signals.asked() => bail!("interrupted: database {database} is unchanged"),
    };
    let interrupted = async {
        tokio::select! {
            () = signals.asked() => {}
            reason = turn.lost() => note!("another restore may have begun: {reason}"),
        }
    };
    let restored = replacement.run(dump, interrupted).await;
    if let Err(failed) = turn.release().await {
        note!("the next restore may have to wait: {failed}");
    }
    restored.map_err(|error| match error.hint() {
        Some(hint) => anyhow!(Hint::new(error.to_string(), hint)),
        None => error.into(),
    })
}

/// Restores run one at a time, because two would choose the same spare database.
async fn take_turn(cluster: &Client) -> Result<Lock> {
    let mut options = LockOptions { wait: Duration::ZERO, ..LockOptions::default() };
    loop {
        if let Some(lock) = cluster.lock(TURN, &options).await? {
            return Ok(lock);
        }
        note!("waiting for the restore of another database");
        options = LockOptions::default();
    }
}

fn is_of_service(key: &[u8]) -> bool {
    Service::ALL.iter().any(|service| service.has(key))
}

/// The restore would delete the state of a service that is still in database 0.
async fn require_moved_services(cluster: &Client) -> Result<()> {
    for prefix in Service::ALL.iter().flat_map(Service::prefixes) {
        let listing = Listing { prefix: prefix.into(), ..Listing::default() };
        let page = cluster.list(&listing).await?;
        let is_string = |value: &Value| value.value_type() == ValueType::String;
        let mut strings = page.entries.iter().filter(|(_, it)| it.as_ref().is_some_and(is_string));
        if let Some((key, _)) = strings.find(|(key, _)| is_of_service(key)) {
            bail!(Hint::new(
                format!("database 0 has the state of a service, such as {}", key.escape_ascii()),
                "finish the upgrade to feature level 13 and start that service, which moves its \
                 state; or delete its keys"
            ));
        }
    }
    Ok(())
}

fn dump(place: &Place, database: u8) -> Result<File> {
    let source = BufReader::with_capacity(1 << 20, place.open()?.0);
    let mut snapshot = Reader::open(source).map_err(unreadable)?;
    let layout = Some(ListpackLayout::New);
    // A backup from below level 13 has the services' state in database 0.
    let omits = Some(is_of_service as fn(&[u8]) -> bool);
    let destination = Destination { is_valkey: true, layout, database: Some(database), omits };
    let mut write = || {
        let mut dump = BufWriter::new(tempfile::tempfile()?);
        export(&mut snapshot, &mut dump, &env::temp_dir(), destination)?;
        dump.flush().map(|()| dump.into_parts().0)
    };
    write().context(Hint::new("cannot extract the database", "TMPDIR needs room for its keys"))
}
