//! The shards of a source: their discovery, their failovers, and the refusal of a resharding.
//!
//! While a slot migrates, one shard replicates a key's deletion and another its arrival. The two
//! streams have no common order, so replaying them could delete the key.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use kv_core::{SlotSet, hash_slot};
use parking_lot::Mutex;

use crate::client::{Backoff, Client};
use crate::endpoint::{Endpoint, Security, Shared};
use crate::error::{Error, Result};
use crate::request::{Request, info, string};

const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// A frozen primary must not delay the news of its successor for long.
const POLL_TIMEOUT: Duration = Duration::from_secs(2);

/// A server, or one primary of a Redis Cluster and its successors.
#[derive(Clone)]
pub(crate) struct Shard {
    pub(crate) endpoint: Endpoint,
    /// `None` if it is the only one.
    pub(crate) slots: Option<Arc<SlotSet>>,
}

/// A node with slots, in a reply of `CLUSTER NODES`.
#[derive(Debug, Eq, PartialEq)]
struct Primary {
    address: String,
    epoch: u64,
    slots: SlotSet,
}

impl Shard {
    pub(crate) fn owns(&self, key: &[u8]) -> bool {
        self.slots.as_ref().is_none_or(|it| it.contains(hash_slot(key)))
    }
}

/// Whether the source's clients see a Redis Cluster, even one of a single shard.
pub(crate) async fn is_cluster(seed: &Endpoint) -> Result<bool> {
    Ok(cluster_size(&mut Client::new(seed)).await?.is_some())
}

/// The shards of the source that `seed` belongs to.
pub(crate) async fn discover(seed: &Endpoint) -> Result<Vec<Shard>> {
    let mut client = Client::connect(seed).await?;
    if cluster_size(&mut client).await?.is_none_or(|it| it == "1") {
        return Ok(vec![Shard { endpoint: seed.clone(), slots: None }]);
    }
    let nodes = client.call(0, Request::of("CLUSTER NODES")).await;
    let nodes = nodes.map_err(|it| it.with_hint("the user needs +cluster|nodes"))?;
    let shard = |Primary { address, epoch, slots }| {
        let shared = Shared { primary: Some((address, epoch)), ..Shared::default() };
        let endpoint = Endpoint { shared: Arc::new(Mutex::new(shared)), ..seed.clone() };
        Shard { endpoint, slots: Some(Arc::new(slots)) }
    };
    let shards: Vec<_> = primaries(&string(&nodes), seed)?.into_iter().map(shard).collect();
    if shards.is_empty() {
        return Err(Error::new("the source is a Redis Cluster without slots"));
    }
    confirm(&shards).await?;
    Ok(shards)
}

/// Keeps the address of each shard's primary up to date. Returns when the import cannot go on.
pub(crate) async fn watch(shards: &[Shard]) -> Error {
    if shards[0].slots.is_none() {
        return std::future::pending().await;
    }
    loop {
        match survey(shards).await {
            Err(error) if !error.is_transient() => return error,
            // The connections that need an unreachable node report it.
            _ => tokio::time::sleep(POLL_INTERVAL).await,
        }
    }
}

/// Waits until every primary has confirmed that no slot has moved.
pub(crate) async fn confirm(shards: &[Shard]) -> Result {
    let (first, mut backoff) = (&shards[0], Backoff::default());
    if first.slots.is_none() {
        return confirm_single(&first.endpoint).await;
    }
    while let Err(error) = survey(shards).await {
        backoff.after(error, first.endpoint.timeout).await?;
    }
    Ok(())
}

pub(crate) fn resharded() -> Error {
    Error::new("the source is being resharded, or was resharded during the import")
        .with_hint("let the resharding finish, and move no slot until the cut-over")
}

/// A Redis Cluster of one shard may have gained another.
async fn confirm_single(endpoint: &Endpoint) -> Result {
    let mut client = Client::new(endpoint);
    match cluster_size(&mut client).await? {
        None => Ok(()),
        Some(size) if size != "1" => Err(resharded()),
        Some(_) => match client.call(0, Request::of("CLUSTER NODES")).await {
            Ok(nodes) => primaries(&string(&nodes), endpoint).map(drop),
            Err(error) if error.is_transient() => Err(error),
            // The user of a single shard needs no permission for this command.
            Err(_) => Ok(()),
        },
    }
}

/// The number of shards, if the server is in cluster mode.
async fn cluster_size(client: &mut Client) -> Result<Option<String>> {
    let mode = client.call(0, Request::of("INFO cluster")).await?;
    if info(&mode, "cluster_enabled").is_none_or(|it| it != "1") {
        return Ok(None);
    }
    let cluster = client.call(0, Request::of("CLUSTER INFO")).await?;
    Ok(Some(info(&cluster, "cluster_size").unwrap_or_default()))
}

/// Asks every primary for its view, because only a migration's own nodes show it. The error is
/// transient only if the views that did arrive are in order.
async fn survey(shards: &[Shard]) -> Result {
    let ask = async |shard: &Shard| {
        let endpoint = Endpoint {
            addresses: vec![shard.endpoint.address(0)],
            timeout: POLL_TIMEOUT,
            shared: Arc::default(),
            ..shard.endpoint.clone()
        };
        let nodes = Request::of("CLUSTER NODES");
        let replies = Client::new(&endpoint).attempt(0, &[&nodes]).await?;
        for primary in primaries(&string(&replies[0]), &endpoint)? {
            let shard = shards.iter().find(|it| it.slots.as_deref() == Some(&primary.slots));
            let mut shared = shard.ok_or_else(resharded)?.endpoint.shared.lock();
            if shared.primary.as_ref().is_some_and(|(_, epoch)| *epoch < primary.epoch) {
                shared.primary = Some((primary.address, primary.epoch));
            }
        }
        Ok(())
    };
    let outcomes: Vec<Result> = join_all(shards.iter().map(ask)).await;
    outcomes.into_iter().filter_map(Result::err).min_by_key(Error::is_transient).map_or(Ok(()), Err)
}

/// Parses lines of `id ip:port@bus[,hostname] flags primary ping pong epoch link slots..`.
fn primaries(nodes: &[u8], endpoint: &Endpoint) -> Result<Vec<Primary>> {
    let (text, mut found) = (String::from_utf8_lossy(nodes), Vec::new());
    for line in text.lines() {
        let words: Vec<_> = line.split_whitespace().collect();
        let [_, location, _, _, _, _, epoch, _, slots @ ..] = &words[..] else { continue };
        if slots.iter().any(|it| it.starts_with('[')) {
            return Err(resharded());
        }
        if slots.is_empty() {
            continue;
        }
        let parse = || {
            let mut parts = location.split(',');
            let (ip, port) = parts.next()?.split('@').next()?.rsplit_once(':')?;
            // A certificate usually names the host.
            let is_plain = matches!(endpoint.security, Security::Plain);
            let address = match parts.next().filter(|it| !it.is_empty() && !is_plain) {
                Some(host) => format!("{host}:{port}"),
                None if ip.contains(':') => format!("[{ip}]:{port}"),
                None => format!("{ip}:{port}"),
            };
            let (epoch, slots) = (epoch.parse().ok()?, slots.join(",").parse().ok()?);
            Some(Primary { address, epoch, slots })
        };
        let invalid = || Error::new(format!("the source's CLUSTER NODES is invalid: {line:?}"));
        found.push(parse().ok_or_else(invalid)?);
    }
    Ok(found)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nodes_with_slots_are_primaries_and_a_migration_is_refused() {
        let endpoint = Endpoint::of_url("redis://host", None, Duration::ZERO).unwrap();
        let nodes = "a ::1:7000@17000,name myself,master - 0 0 5 connected 0-9 11\n\
            b 10.0.0.2:7000@17000 master,fail - 0 0 1 disconnected\n";
        let slots = "0-9,11".parse().unwrap();
        let expected = Primary { address: "[::1]:7000".to_owned(), epoch: 5, slots };
        assert_eq!(primaries(nodes.as_bytes(), &endpoint).unwrap(), [expected]);
        let migrating = nodes.replace(" 11", " 11 [11->-b]");
        let error = primaries(migrating.as_bytes(), &endpoint).unwrap_err();
        assert!(error.to_string().contains("resharded"));
    }
}
