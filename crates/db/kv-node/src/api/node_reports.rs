//! Fetches the nodes' [reports](crate::reports) over the push bus, in a large cluster.

use std::sync::Arc;

use push_core::wire::Request;

use crate::api::Monitor;
use crate::clock;
use crate::reports::take_report;

impl Monitor {
    /// Asks all peers for their reports, unless that was just done. Each is kept when it arrives.
    pub(crate) fn fetch_reports(&self) {
        let node = &self.node;
        if !self.reports.begin_fetch(clock::now()) {
            return;
        }
        let members = node.home.replica.published.snapshot().membership.members();
        for peer in members.into_iter().filter(|it| *it != node.id()) {
            let (response, reports) =
                (self.database.bus.hub.send(peer, &Request::Report), Arc::clone(&self.reports));
            node.transport().spawn(async move {
                let Some(body) = response.await.unwrap_or_default().names.pop() else { return };
                match take_report(body) {
                    Ok(report) => reports.store(clock::now(), peer, report),
                    Err(error) => tracing::warn!("the report of {peer} is malformed: {error}"),
                }
            });
        }
    }
}
