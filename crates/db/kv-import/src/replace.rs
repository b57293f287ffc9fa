//! Replaces one database of a cluster with that of a dump, in one atomic step.
//!
//! The keys are imported into a spare database, and `SWAPDB` then exchanges the two.

use std::fs::File;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use kv_core::database::{DATABASES, DatabaseSet};
use resp::Value;

use crate::client::Client;
use crate::convert::Expiry;
use crate::deadlines::now_ms;
use crate::dump::Dump;
use crate::endpoint::{Endpoint, Security, Side};
use crate::error::{Error, Result};
use crate::report::Report;
use crate::request::{Request, items, string};
use crate::selection::Selection;
use crate::settings::get;
use crate::target::Target;

/// Exists in the spare database while it is filled.
const MARKER_KEY: &str = "kontiki:restore:unfinished";

/// The database to replace, and the way to its cluster.
pub struct Replacement {
    /// Its number, in the dump and in the cluster.
    pub database: u8,
    /// An empty database for the work. By default it is the highest that no user's rules name.
    pub spare: Option<u8>,
    /// RESP addresses of the nodes; at least one.
    pub addresses: Vec<String>,
    /// A user's name and password.
    pub login: Option<(String, String)>,
    /// The directory with the certificates, for TLS.
    pub tls_dir: Option<PathBuf>,
    /// How long the cluster may be unavailable.
    pub timeout: Duration,
}

impl std::fmt::Debug for Replacement {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Replacement").field("database", &self.database).finish_non_exhaustive()
    }
}

impl Replacement {
    /// Returns the number of keys. `interrupted` abandons the work if it ends before the exchange.
    ///
    /// # Errors
    ///
    /// If a key cannot be imported or the cluster fails. The hint tells the state of the database.
    pub async fn run(
        self,
        dump: File,
        interrupted: impl Future<Output = ()>,
    ) -> std::result::Result<u64, Error> {
        let (database, report) = (self.database, Report::new());
        let unchanged =
            |error: Error| error.with_hint(&format!("database {database} is unchanged"));
        let security = self.tls_dir.as_deref().map(Security::of_directory).transpose()?;
        let (user, password) =
            self.login.map(|(user, password)| (user.into(), password.into())).unzip();
        let mut endpoint = Endpoint {
            side: Side::Target,
            addresses: self.addresses,
            security: security.unwrap_or(Security::Plain),
            user,
            password,
            timeout: self.timeout,
            selection: Selection::All,
            shared: Arc::default(),
        };
        let spare =
            choose_spare(&endpoint, (database, self.spare), &report).await.map_err(unchanged)?;
        endpoint.selection = Selection::One { source: database.into(), target: spare };
        let mut target = Target::connect(&endpoint, &Target::new_marker()?, &report).await?;
        let dump = Dump::new(dump, "the backup".to_owned(), &report);
        let load = async {
            let mut spare = Client::new(&endpoint);
            spare.call(0, Request::of("SET").arg(MARKER_KEY).number(database)).await?;
            dump.load((Expiry::At(now_ms()), endpoint.selection), Some(&mut target)).await?;
            target.finish().await?;
            spare.call(0, Request::of("DEL").arg(MARKER_KEY)).await.map(drop)
        };
        let mut loaded = tokio::select! {
            loaded = Box::pin(load) => loaded,
            () = interrupted => Err(Error::new("interrupted")),
            never = report.show() => match never {},
        };
        report.clear();
        if loaded.is_ok() && report.progress().losses > 0 {
            loaded = Err(Error::new("some keys cannot be restored"));
        }
        let leftover = format!("database {spare} may hold a copy: delete it with FLUSHDB");
        if let Err(error) = loaded {
            let is_clean = target.flush().await.is_ok();
            return Err(unchanged(if is_clean { error } else { error.with_hint(&leftover) }));
        }
        let swap = Request::of("SWAPDB").number(database).number(spare);
        let unknown = format!("database {database} is either unchanged or restored; {leftover}");
        target.run_once(&swap).await.map_err(|it| it.with_hint(&unknown))?;
        let restored = format!("database {database} is restored; {leftover}");
        target.flush().await.map_err(|it| it.with_hint(&restored))?;
        Ok(report.progress().keys)
    }
}

async fn choose_spare(
    endpoint: &Endpoint,
    (database, wanted): (u8, Option<u8>),
    report: &Report,
) -> Result<u8> {
    let mut client = Client::connect(endpoint).await?;
    let mut candidates = Vec::from_iter(wanted);
    if candidates.is_empty() {
        let named = named_by_users(&client.call(0, Request::of("ACL LIST")).await?);
        let evictable = get(&mut client, "maxmemory-databases").await?;
        let evictable = evictable.and_then(|it| DatabaseSet::parse(it.as_bytes()));
        candidates.extend((1..DATABASES).rev().filter(|it| !named.contains(it)));
        candidates.sort_by_key(|it| evictable.is_some_and(|set| set.has(*it)));
    }
    for spare in candidates.into_iter().filter(|it| *it != database) {
        if client.call(spare, Request::of("DBSIZE")).await? == Value::Integer(0) {
            return Ok(spare);
        }
        if client.call(spare, Request::of("EXISTS").arg(MARKER_KEY)).await? == Value::Integer(1) {
            report.warn(&format!("database {spare} has the keys of a restore that was killed: delete them with FLUSHDB"));
        }
    }
    let cause = match wanted {
        Some(spare) if spare == database => {
            "--spare names the database that is restored".to_owned()
        }
        Some(spare) => format!("the spare database {spare} is not empty"),
        None => "the restore needs another database that is empty".to_owned(),
    };
    Err(Error::new(cause).with_hint("name an empty one that no application uses in --spare"))
}

/// The databases to which users are confined, and which they may write at any moment.
fn named_by_users(list: &Value) -> Vec<u8> {
    let lines = Vec::from_iter(items(list).iter().map(string)).join(&b' ');
    let lines = String::from_utf8_lossy(&lines);
    let lists = lines.split([' ', '(']).filter_map(|word| word.strip_prefix("db="));
    lists.flat_map(|list| list.split(',')).filter_map(|it| it.parse().ok()).collect()
}
