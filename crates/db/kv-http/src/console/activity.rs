//! `/console/clients`, `/console/databases` and `/console/slow`: what this node's clients do.

use kv_node::api::Handle;
use kv_node::api::visitors::Frontend;
use serde_json::{Value, json};

use super::text::shown;

const CLIENTS_MAX: usize = 200;
const SLOW_COMMANDS_MAX: usize = 50;

/// The newest connections, except those of this frontend.
pub(super) fn clients(handle: &Handle) -> Value {
    let mut entries = handle.admission().connections().list();
    entries.retain(|entry| entry.frontend != Frontend::Http);
    let newest = &entries[entries.len().saturating_sub(CLIENTS_MAX)..];
    let ids: Vec<_> = newest.iter().map(|entry| entry.id).collect();
    let details = handle.admission().activity().clients(&ids);
    let clients = newest.iter().rev().map(|entry| {
        let details = details.get(&entry.id);
        json!({
            "id": entry.id,
            "protocol": entry.frontend.name(),
            "address": entry.peer.map(|it| it.to_string()),
            "age_seconds": entry.since.elapsed().as_secs(),
            "name": details.map(|it| shown(&it.name)),
            "user": details.and_then(|it| it.user.as_deref()).map(shown),
            "database": details.map(|it| it.database),
            "command": details.and_then(|it| it.command),
            "idle_seconds": details.map(|it| it.idle.as_secs()),
        })
    });
    json!({"count": entries.len(), "clients": Value::from_iter(clients)})
}

pub(super) fn databases(handle: &Handle) -> Value {
    let loads = crate::databases::loads(handle).into_iter().map(|it| {
        json!({"database": it.database, "keys": it.keys, "commands": it.commands, "errors": it.errors})
    });
    loads.collect()
}

pub(super) fn slow_commands(handle: &Handle) -> Value {
    let activity = handle.admission().activity();
    let commands = activity.slow_commands(SLOW_COMMANDS_MAX).into_iter();
    let commands = commands.map(|command| {
        json!({
            "at": command.at_seconds,
            "seconds": command.duration.as_secs_f64(),
            "arguments": Value::from_iter(command.arguments.iter().map(|it| shown(it))),
            "address": command.peer.to_string(),
        })
    });
    commands.collect()
}
