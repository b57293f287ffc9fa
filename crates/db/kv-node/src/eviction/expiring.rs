//! A leader's report of a page of its group's expiry index.

use kv_core::eviction::{ExpiringKeys, ExpiryCursor};
use push_core::wire::Response;
use stdx::GroupId;
use tokio::task::spawn_blocking;

use crate::shards::handle::NodeHandle;

/// The response is empty unless the node leads the group, and can read it now.
pub(crate) async fn report(node: &NodeHandle, group: GroupId, from: ExpiryCursor) -> Response {
    let replica = node.shared().replicas.get(group);
    let Some(replica) =
        replica.filter(|it| it.published.is_leading() && !it.data.is_applying_long())
    else {
        return Response::default();
    };
    // Each peer has one request in progress at most.
    let read =
        spawn_blocking(move || replica.engine.expiring_keys(from).map_err(|it| it.to_string()));
    let page = read.await.unwrap_or_else(|error| Err(error.to_string()));
    let ExpiringKeys { mut keys, next } = page.unwrap_or_else(|error| {
        tracing::debug!("cannot read the expiry index of {group}: {error}");
        ExpiringKeys::default()
    });
    let (deadline_ms, key) = next.unzip();
    keys.extend(key);
    Response { counts: deadline_ms.into_iter().collect(), names: keys }
}

/// Reads a report.
pub(crate) fn parse(Response { counts, mut names }: Response) -> ExpiringKeys {
    let next = counts.first().and_then(|deadline_ms| Some((*deadline_ms, names.pop()?)));
    ExpiringKeys { keys: names, next }
}
