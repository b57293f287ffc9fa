//! The region's console: its peers, their lag, and problems.

use std::sync::atomic::Ordering;

use geo_core::Warning;
use monitor::{Console, Problem};
use serde_json::{Value, json};

use super::Monitor;
use crate::actors::Health;

pub(super) const CONSOLE: Console = Console::new(
    &["Region"],
    include_str!("../../web/main.html"),
    include_str!("../../web/console.js"),
);

/// `/console/state`.
pub(super) fn state(health: &Health, monitor: &Monitor) -> Value {
    let status = &health.status;
    let peers = status.peers.iter().map(|peer| {
        json!({
            "region": peer.region,
            "address": peer.address,
            "is_heard": peer.is_heard,
            "heard_ms": peer.heard_ms,
            "outgoing": peer.lacks,
            "incoming": peer.has,
            "clock_ahead_ms": peer.ahead_ms,
        })
    });
    let disk = monitor.disk.is_recent().then(|| Problem {
        is_severe: true,
        text: "Writes to the disk fail. Free some space in --data-dir.".to_owned(),
        command: "df -h".to_owned(),
    });
    let problems = disk.into_iter().chain(health.warnings.iter().map(problem));
    json!({
        "region": status.region,
        "address": status.address,
        "version": env!("CARGO_PKG_VERSION"),
        "keys": status.keys,
        "tombstones": status.deleted,
        "conflicts": status.conflicts,
        "sent_bytes": status.told_bytes.1,
        "resp_clients": monitor.redis.clients.load(Ordering::Relaxed),
        "resp_commands": monitor.redis.commands.load(Ordering::Relaxed),
        "peers": Value::from_iter(peers),
        "problems": Value::from_iter(problems),
    })
}

fn problem(warning: &Warning) -> Problem {
    let (advice, command) = match warning {
        Warning::Away(name) => (
            " Start it, or check the network. Only if it is lost for good, remove it:",
            // A name is any text, and the command is meant to be pasted into a shell.
            format!("kontiki geo forget -- '{}'", name.replace('\'', "'\\''")),
        ),
        Warning::ClockOff(_) => ("", "chronyc tracking".to_owned()),
        _ => ("", "kontiki geo status".to_owned()),
    };
    let mut text = warning.to_string();
    if let Some(first) = text.get_mut(..1) {
        first.make_ascii_uppercase();
    }
    let stop = if text.ends_with('?') { "" } else { "." };
    Problem {
        is_severe: matches!(warning, Warning::Loading | Warning::NameTaken),
        text: format!("{text}{stop}{advice}"),
        command,
    }
}
