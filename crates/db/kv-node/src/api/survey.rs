//! Collects the reports of all nodes for an operator, and tells all nodes of a flush.

use core::time::Duration;
use std::collections::BTreeSet;

use bytes::{Bytes, BytesMut};
use push_core::wire::Request;
use serde::Serialize;
use tokio::time::{Instant, timeout, timeout_at};

use crate::accounts::bounds::Bounds;
use crate::accounts::permissions::Known;
use crate::api::Monitor;
use crate::clock;
use crate::diagnosis::report::{Diagnosis, Flush, NodeLoad, ROWS_MAX, SlowCommand};
use crate::diagnosis::state::Recorder;
use crate::push::bus::Inspector;
use crate::reports::put_report;

/// The longest wait for the other nodes, and for the search for large keys.
const WAIT_MAX: Duration = Duration::from_millis(500);

/// The operator who asks.
#[derive(Clone, Copy, Debug)]
pub enum Viewer<'a> {
    /// A trusted client of a cluster without users.
    Trusted,
    /// A user, who sees what its permissions allow.
    User(&'a Known),
    /// A client that may see no keys, commands or clients.
    Public,
}

impl Monitor {
    /// This node's samples and counts of errors.
    #[inline]
    #[must_use]
    pub fn recorder(&self) -> &Recorder {
        &self.recorder
    }

    /// The cluster's date, in milliseconds since 1970.
    #[must_use]
    pub fn date_ms(&self) -> u64 {
        self.node.home.replica.date_ms()
    }

    /// Logs a flush that a client of this node has run, and tells all nodes of it.
    pub fn record_flush(&self, flush: Flush) {
        let Flush { command, user, client, .. } = &flush;
        tracing::warn!(target: "kontiki::flush", "{command} by {user} from {client}");
        // The flush has run, so its reply does not wait for a node that is frozen.
        drop(self.database.bus.hub.broadcast(&Request::Flushed(encode(&flush))));
        self.recorder.add_flush(flush);
    }

    /// The causes of an incident in the whole cluster. Nodes that are slow are left out.
    pub async fn diagnose(&self, viewer: Viewer<'_>) -> Diagnosis {
        let permissions = &self.node.permissions;
        let may_run = |command| match viewer {
            Viewer::Trusted => true,
            Viewer::User(known) => Bounds { catalogue: &permissions.catalogue, known }
                .allow(command, &[], accounts::commands::Access::NONE)
                .is_ok(),
            Viewer::Public => false,
        };
        let reports = self.collect_reports().await;
        let mut all = Diagnosis::merge(reports, self.date_ms(), may_run("client|list"));
        if may_run("scan") {
            self.add_large_keys(&mut all).await;
        } else {
            all.notes.push("Keys are shown only with the permission `scan`.");
        }
        if !may_run("slowlog|get") {
            all.slow_commands.clear();
            all.notes.push("Slow commands are shown only with the permission `slowlog|get`.");
        }
        let user = if let Viewer::User(known) = viewer { Some(known) } else { None };
        let may_list = permissions.listable(user, "scan");
        let is_visible = |key: &[u8]| matches!(viewer, Viewer::Trusted) || may_list(key);
        all.hot_keys.retain(|it| is_visible(&it.key));
        all.large_keys.retain(|it| is_visible(&it.key));
        all.hot_keys.truncate(ROWS_MAX);
        all.slow_commands.truncate(ROWS_MAX);
        all
    }

    async fn collect_reports(&self) -> Vec<Diagnosis> {
        let deadline = Instant::now() + WAIT_MAX;
        let responses = self.database.bus.hub.broadcast(&Request::Diagnose);
        let mut reports = vec![self.own_diagnosis()];
        for response in responses {
            if let Ok(Ok(response)) = timeout_at(deadline, response).await {
                reports.extend(response.names.first().and_then(|it| decode(it)));
            }
        }
        reports
    }

    async fn add_large_keys(&self, all: &mut Diagnosis) {
        let hot = all.hot_keys.iter().map(|it| it.key.clone());
        let likely = hot.chain(core::mem::take(&mut all.used_keys)).collect();
        // Whichever request has the lock gives it up within the limit.
        let mut keys = self.large_keys.lock().await;
        match timeout(WAIT_MAX, keys.search(&self.database, likely)).await {
            Ok(Ok(())) => {}
            Ok(Err(error)) => tracing::debug!("cannot search for large keys: {error}"),
            Err(_) => tracing::debug!("the search for large keys has timed out"),
        }
        (all.large_keys, all.is_search_complete) = (keys.found.clone(), keys.is_complete);
    }

    fn own_diagnosis(&self) -> Diagnosis {
        let (node, recorder, status) = (&self.node, self.recorder(), self.status());
        let disk = rustix::fs::statvfs(&node.config().data_dir).ok();
        let millis = |time: Duration| u64::try_from(time.as_millis()).unwrap_or(u64::MAX);
        let id = status.node_id.get();
        // The commands that have waited for a slow one must not crowd it out.
        let (mut slowest, mut names) =
            (self.clients.activity.slow_commands(usize::MAX), BTreeSet::new());
        slowest.sort_by_key(|it| core::cmp::Reverse(it.duration));
        slowest.retain(|it| names.insert(it.arguments.first().map(|it| it.to_ascii_lowercase())));
        let slow_commands = slowest.into_iter().take(ROWS_MAX).map(|it| SlowCommand {
            user: it.user.escape_ascii().to_string(),
            node: id,
            at_ms: it.at_seconds * 1_000,
            micros: u64::try_from(it.duration.as_micros()).unwrap_or(u64::MAX),
            arguments: it.arguments,
            client: it.peer.to_string(),
        });
        let (hot_keys, used_keys) = {
            let sampled = recorder.hot_keys.lock();
            (sampled.hottest(), sampled.used_keys.iter().cloned().collect())
        };
        let flushes = recorder.flushes_from(0).into_iter().rev().take(ROWS_MAX);
        let (cpu_percent, events) =
            (*recorder.cpu_percent.lock(), recorder.timeline.lock().events());
        let absences = recorder.timeline.lock().absences.clone().into();
        Diagnosis {
            absences,
            nodes: vec![NodeLoad {
                id,
                cpu_percent,
                disk_free_bytes: disk.map(|it| it.f_bavail.saturating_mul(it.f_frsize)),
                trouble: status.trouble().map(String::from),
                uptime_ms: millis(clock::now().since(self.started)),
            }],
            hot_keys,
            used_keys,
            slow_commands: slow_commands.collect(),
            errors: recorder.errors(),
            events,
            flushes: flushes.map(|it| it.1).collect(),
            executions: recorder.executions.lock().clone().into(),
            ..Diagnosis::default()
        }
    }
}

impl Inspector for Monitor {
    fn report(&self) -> Bytes {
        let mut body = BytesMut::new();
        put_report(&mut body, &self.own_report());
        body.freeze()
    }

    fn diagnosis(&self) -> Bytes {
        encode(&self.own_diagnosis())
    }

    fn note_flush(&self, flush: &[u8]) {
        if let Some(flush) = decode(flush) {
            self.recorder.add_flush(flush);
        }
    }

    fn select_clients(&self, request: &Bytes) -> Vec<(u64, String)> {
        let reporters = self.clients.activity.reporters();
        reporters.iter().map(|it| it.select_clients(request)).collect()
    }
}

fn encode(value: &impl Serialize) -> Bytes {
    serde_json::to_vec(value).expect("a report has no map").into()
}

fn decode<T: serde::de::DeserializeOwned>(json: &[u8]) -> Option<T> {
    let decoded = serde_json::from_slice(json);
    decoded.inspect_err(|error| tracing::warn!("a peer's report is malformed: {error}")).ok()
}
