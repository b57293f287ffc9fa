//! `/console/clients`, `/console/databases` and `/console/slow`: what this node's clients do.

use core::time::Duration;

use kv_node::api::Handle;
use kv_node::api::visitors::Frontend;
use serde_json::{Value, json};

use super::text::shown;

const CLIENTS_MAX: usize = 200;
const SLOW_COMMANDS_MAX: usize = 50;

/// A blocking command waits too long once its timeout has passed by this much.
const OVERDUE_MIN: Duration = Duration::from_secs(1);

/// The clients that wait too long, and then the newest, except those of this frontend.
pub(super) fn clients(handle: &Handle) -> Value {
    let mut entries = handle.admission().connections().list();
    entries.retain(|entry| entry.frontend != Frontend::Http);
    let ids: Vec<_> = entries.iter().map(|entry| entry.id).collect();
    let details = handle.admission().activity().clients(&ids);
    let overdue = |id| details.get(&id)?.overdue.filter(|it| *it >= OVERDUE_MIN);
    entries.sort_by_key(|entry| overdue(entry.id));
    let clients = entries.iter().rev().take(CLIENTS_MAX).map(|entry| {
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
            "blocked_seconds": details.and_then(|it| it.blocked).map(|it| it.as_secs()),
            "overdue_seconds": overdue(entry.id).map(|it| it.as_secs()),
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
            "user": shown(&command.user),
            "address": command.peer.to_string(),
        })
    });
    commands.collect()
}
