//! Carries over the source's settings that applications depend on. No dump has them.

use kv_core::database::DatabaseSet;

use crate::client::Client;
use crate::cluster::Shard;
use crate::endpoint::Endpoint;
use crate::error::Result;
use crate::report::Report;
use crate::request::{Request, info, items, string};
use crate::selection::Selection;

const EVENTS: &str = "notify-keyspace-events";

/// Each setting with its default. A policy precedes its limit, so that no write is refused between them.
const DEFAULTS: [(&str, &str); 3] =
    [(EVENTS, ""), ("maxmemory-policy", "noeviction"), ("maxmemory", "0")];

/// The source's values, in the order of [`DEFAULTS`]; `None` where it hides one.
pub(crate) struct Settings([Option<String>; 3]);

/// `None` if the server or its user's permissions forbid `CONFIG GET`.
pub(crate) async fn get(client: &mut Client, name: &'static str) -> Result<Option<String>> {
    match client.call(0, Request::of("CONFIG GET").arg(name)).await {
        Ok(reply) => Ok(items(&reply).get(1).map(|it| String::from_utf8_lossy(&string(it)).into())),
        Err(error) if error.is_transient() => Err(error),
        Err(_) => Ok(None),
    }
}

/// Hides the cluster from the clients of databases that come from a standalone server. Some
/// applications, such as `JuiceFS`, would otherwise look for their keys under other names.
pub(crate) async fn keep_standalone(
    target: &Endpoint,
    databases: DatabaseSet,
    report: &Report,
) -> Result {
    const NAME: &str = "standalone-databases";
    let mut client = Client::new(target);
    let before = get(&mut client, NAME).await?.and_then(|it| DatabaseSet::parse(it.as_bytes()));
    let before = before.unwrap_or(DatabaseSet::NONE);
    let after = DatabaseSet(before.0 | databases.0);
    if after == before {
        return Ok(());
    }
    match client.call(0, Request::of("CONFIG SET").arg(NAME).arg(after.to_string())).await {
        Err(error) => report.lose(&format!(
            "the setting {NAME} {after}, which needs an administrator of all databases: {error}"
        )),
        Ok(_) => report.say(&format!(
            "set {NAME} to {after}, so that their clients see a standalone server as before"
        )),
    }
    Ok(())
}

impl Settings {
    /// The limits of a Redis Cluster's shards add up. `INFO` has them also where `CONFIG` is forbidden.
    pub(crate) async fn read(shards: &[Shard]) -> Result<Self> {
        let (mut events, mut policy, mut limits) = (None, None, Vec::new());
        for shard in shards {
            let mut client = Client::new(&shard.endpoint);
            let memory = client.pipeline(0, &[&Request::of("INFO memory")]).await?.swap_remove(0);
            limits.push(info(&memory, "maxmemory").and_then(|it| it.parse::<u64>().ok()));
            policy = policy.or_else(|| info(&memory, "maxmemory_policy"));
            events = events.or(get(&mut client, EVENTS).await?);
        }
        let limit = match limits.contains(&Some(0)) {
            true => Some(0),
            false => limits.into_iter().sum::<Option<u64>>(),
        };
        Ok(Self([events, policy, limit.map(|it| it.to_string())]))
    }

    /// The settings that differ from their defaults, with those.
    fn changed(&self) -> impl Iterator<Item = (&'static str, &str, &'static str)> {
        let all = DEFAULTS.into_iter().zip(&self.0);
        all.filter_map(|((name, default), value)| {
            Some((name, value.as_deref().filter(|it| *it != default)?, default))
        })
    }

    /// Says what the import will not be able to copy, and in a dry run what it would.
    pub(crate) fn announce(&self, is_dry_run: bool, report: &Report) {
        for ((name, _), _) in DEFAULTS.into_iter().zip(&self.0).filter(|it| it.1.is_none()) {
            report.say(&format!(
                "the source hides its {name}: if it has set that, set it in the cluster too"
            ));
        }
        for (name, value, _) in self.changed().filter(|_| is_dry_run) {
            report.say(&format!("would set {name} to {value}"));
        }
    }

    /// Runs last, so that the cluster evicts nothing before it is compared. A setting that the cluster's
    /// operator has chosen stays.
    pub(crate) async fn apply(&self, target: &Endpoint, report: &Report) -> Result {
        let mut client = Client::new(target);
        for (name, value, default) in self.changed() {
            if target.selection != Selection::All {
                report.say(&format!(
                    "left {name}, which all databases share; the source has {value}"
                ));
                continue;
            }
            if let Some(own) = get(&mut client, name).await?.filter(|it| it != default) {
                report.say(&format!("kept the cluster's {name}, {own}; the source has {value}"));
                continue;
            }
            let request = Request::of("CONFIG SET").arg(name).arg(value.to_owned());
            match client.call(0, request).await {
                Err(error) => report.lose(&format!("the setting {name} {value}: {error}")),
                Ok(_) => report.say(&format!("set {name} to {value}, as at the source")),
            }
        }
        Ok(())
    }
}
