//! `/console/causes`: the hot and large keys, slow commands, errors and events of the whole cluster.

use kv_core::database::split;
use kv_node::api::Handle;
use kv_node::api::diagnosis::Viewer;
use serde_json::{Value, json};

use super::text::shown;

const ROWS_MAX: usize = 10;

const PRIVATE: &str =
    "Keys and commands are shown only at localhost, or after you have signed in on the view Keys.";

pub(super) async fn get(handle: &Handle, viewer: Viewer<'_>) -> Value {
    let found = handle.monitor().diagnose(viewer).await;
    let nodes = found.nodes.iter().map(|it| {
        json!({
            "id": it.id,
            "cpu_percent": it.cpu_percent,
            "disk_free_bytes": it.disk_free_bytes,
            "trouble": it.trouble,
        })
    });
    let hot_keys = found.hot_keys.iter().take(ROWS_MAX).map(|it| {
        let (database, key) = split(&it.key);
        json!({"database": database, "key": shown(key), "per_minute": it.per_minute})
    });
    let large_keys = found.large_keys.iter().take(ROWS_MAX).map(|it| {
        let (database, key) = split(&it.key);
        json!({"database": database, "key": shown(key), "type": it.kind, "bytes": it.bytes})
    });
    let slow_commands = found.slow_commands.iter().take(ROWS_MAX).map(|it| {
        let arguments = Value::from_iter(it.arguments.iter().map(|it| shown(it)));
        json!({"node": it.node, "at_ms": it.at_ms, "micros": it.micros, "arguments": arguments, "user": it.user})
    });
    json!({
        "nodes": Value::from_iter(nodes),
        "hot_keys": Value::from_iter(hot_keys),
        "large_keys": Value::from_iter(large_keys),
        "is_search_complete": found.is_search_complete,
        "slow_commands": Value::from_iter(slow_commands),
        "errors": found.errors,
        "events": found.events,
        "notes": if matches!(viewer, Viewer::Public) { vec![PRIVATE] } else { found.notes },
    })
}
