//! The web console: a static page, and the JSON that it polls.
//!
//! The console only reads. Its state never waits for a peer, so it works without a quorum.

mod activity;
mod keys;
mod problems;
mod state;
mod text;
mod values;

use accounts::commands::ADMINISTRATION;
use kv_node::node::Handle;
use monitor::{Console, Refusal, Request};
use serde_json::Value;

use crate::access::Access;

pub(crate) const CONSOLE: Console = Console::new(
    &["Cluster", "Activity", "Keys"],
    include_str!("../web/main.html"),
    include_str!("../web/console.js"),
);

/// Answers `/console/NAME`.
pub(crate) async fn query(
    handle: &Handle,
    name: &str,
    request: &Request,
) -> Result<Value, Refusal> {
    let access = match name {
        "state" | "log" | "clients" => Access::for_status(handle, request).await?,
        _ => Access::confirmed(handle, request).await?,
    };
    if name != "state" {
        access.require_private()?;
    }
    match name {
        "state" => access.allow("info").map(|()| state::get(handle)),
        "log" => access.allow(ADMINISTRATION).map(|()| monitor::log::recent()),
        "clients" => access.allow("client|list").map(|()| activity::clients(handle)),
        "slow" => access.allow("slowlog|get").map(|()| activity::slow_commands(handle)),
        "keys" => keys::list(handle, &access, request).await,
        "key" => values::show(handle, &access, request).await,
        _ => Err(Refusal::not_found("there is no such page")),
    }
}
