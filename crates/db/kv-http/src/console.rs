//! The web console: a static page, and the JSON that it polls.
//!
//! The console only reads. Its state never waits for a peer, so it works without a quorum.

mod activity;
mod causes;
mod charts;
mod history;
mod keys;
mod problems;
mod state;
mod text;
mod values;

use accounts::commands::ADMINISTRATION;
use kv_node::api::Handle;
use monitor::{Console, Refusal, Request};
use serde_json::Value;

use self::charts::Charts;
use crate::access::Access;

pub(crate) const CONSOLE: Console = Console::new(
    &["Cluster", "Activity", "Keys"],
    include_str!("../web/main.html"),
    include_str!("../web/console.js"),
);

/// What the console has besides the node.
#[derive(Default)]
pub(crate) struct Backend {
    pub(crate) charts: Charts,
    /// See [`crate::HttpServer::with_insecure_console`].
    pub(crate) is_insecure: bool,
}

/// Answers `/console/NAME`.
pub(crate) async fn query(
    handle: &Handle,
    backend: &Backend,
    name: &str,
    request: &Request,
) -> Result<Value, Refusal> {
    if name == "causes" {
        // The first screen must neither open a password dialog, nor wait for a majority.
        let access = Access::for_status(handle, request).await?;
        access.allow("info")?;
        return Ok(causes::get(handle, access.viewer(backend.is_insecure).await).await);
    }
    let access = match name {
        "state" | "charts" | "log" | "clients" | "databases" => {
            Access::for_status(handle, request).await?
        }
        _ => Access::confirmed(handle, request).await?,
    };
    if !matches!(name, "state" | "charts") {
        access.require_private(backend.is_insecure)?;
    }
    match name {
        "state" => access.allow("info").map(|()| state::get(handle)),
        "charts" => access.allow("info").and_then(|()| backend.charts.get(request)),
        "log" => access.allow(ADMINISTRATION).map(|()| monitor::log::recent()),
        "clients" => access.allow("client|list").map(|()| activity::clients(handle)),
        "databases" => access.allow("info").map(|()| activity::databases(handle)),
        "slow" => access.allow("slowlog|get").map(|()| activity::slow_commands(handle)),
        "keys" => keys::list(handle, &access, request).await,
        "key" => values::show(handle, &access, request).await,
        "consumer-groups" => values::consumer_groups(handle, &access, request).await,
        _ => Err(Refusal::not_found("there is no such page")),
    }
}
