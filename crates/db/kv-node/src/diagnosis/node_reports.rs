//! Fetches the nodes' [reports](crate::node::reports) over the push bus, in a large cluster.

use bytes::{Bytes, BytesMut};
use push_core::wire::Request;

use crate::api::Monitor;
use crate::clock;
use crate::node::handle::ReplicaHandle;
use crate::node::reports::{put_report, take_report};

impl Monitor {
    /// Asks all peers for their reports, unless that was just done. Each is kept when it arrives.
    pub(crate) fn fetch_reports(&self) {
        let (home, node) = (&self.home, self.home.node());
        if !node.reports.begin_fetch(clock::now()) {
            return;
        }
        let members = home.replica.published.snapshot().membership.members();
        for peer in members.into_iter().filter(|it| *it != node.identity.node) {
            let (response, own) = (node.push.send(peer, &Request::Report), home.clone());
            home.transport.spawn(async move {
                let Some(body) = response.await.unwrap_or_default().names.pop() else { return };
                match take_report(body) {
                    Ok(report) => own.node().reports.store(clock::now(), peer, report),
                    Err(error) => tracing::warn!("the report of {peer} is malformed: {error}"),
                }
            });
        }
    }
}

/// Answers [`Request::Report`].
pub(crate) fn answer(home: &ReplicaHandle) -> Bytes {
    let mut body = BytesMut::new();
    put_report(&mut body, &Monitor { home: home.clone() }.own_report());
    body.freeze()
}
