//! One attempt of a call: its request, its timeout, and what follows its failure.

use core::time::Duration;

use kv_proto::admin::v1::StatusRequest;
use kv_proto::admin::v1::admin_client::AdminClient;
use listen::Boxed;
use stdx::Backoff;
use tokio::time::{sleep, timeout};
use tonic::{Request, Status};

use super::channels::Target;
use super::diagnosis::Search;
use super::{Failed, Rpc};

impl Rpc {
    /// The timeout of an attempt doubles whenever two nodes have timed out: the request or its
    /// reply may need longer for the transfer.
    pub(super) fn attempt_timeout_after(&self, timeouts: usize) -> Duration {
        let rounds = timeouts / self.channels.count().clamp(1, 2);
        self.attempt_timeout.saturating_mul(1 << rounds.min(16))
    }

    /// Passes over the nodes that do not answer, if none has answered yet. A request that cannot be
    /// retried would spend its whole timeout at a frozen node, and so would every new client.
    pub(super) async fn skip_silent_nodes(&self) {
        if !self.channels.has_response() {
            self.probe_nodes(2).await;
        }
    }

    /// The same for the first node, if a call that can be retried has time for only one attempt.
    pub(super) async fn skip_silent_node_if_hurried(&self) {
        if self.attempt_timeout >= self.timeout && !self.channels.has_response() {
            self.probe_nodes(1).await;
        }
    }

    /// Passes over up to `count` silent nodes, each after at most a quarter of the timeout.
    pub(super) fn probe_nodes(&self, count: usize) -> Boxed<'_, ()> {
        Box::pin(async move {
            let span = self.attempt_timeout.min(self.timeout / 4);
            for _ in 1..self.channels.count().min(count + 1) {
                let target = self.channels.preferred();
                let mut admin = AdminClient::new(target.channel.clone());
                // Any outcome but silence leaves the diagnosis to the request itself.
                if timeout(span, admin.status(StatusRequest {})).await.is_ok() {
                    return;
                }
                self.channels.avoid(&target);
            }
        })
    }

    /// A request with the credentials and a timeout.
    pub(super) fn request<Q: Clone>(&self, request: &Q, timeout: Duration) -> Request<Q> {
        let mut request = self.sign(request.clone());
        request.set_timeout(timeout);
        request
    }

    /// A request with the credentials.
    pub(super) fn sign<Q>(&self, request: Q) -> Request<Q> {
        let mut request = Request::new(request);
        if let Some(authorization) = &self.authorization {
            let metadata = request.metadata_mut();
            metadata.insert("authorization", authorization.clone());
        }
        if self.has_old_names {
            let value = tonic::metadata::MetadataValue::from_static("1");
            request.metadata_mut().insert(kv_proto::reason::OLD_NAMES_KEY, value);
        }
        request
    }

    /// The final error after a failed attempt, or `None` to retry. A `hopeless` status ends the
    /// call, unless it came from a server that is not a node.
    pub(super) async fn give_up(
        &self,
        search: &mut Search,
        target: &Target,
        status: &Status,
        hopeless: bool,
        is_late: bool,
    ) -> Option<Failed> {
        let diagnosis = search.explain(target, status).await;
        let end = search.end(self.channels.count());
        if end.is_some() || is_late || hopeless && diagnosis.is_none() {
            let failed = diagnosis.or_else(|| end.cloned());
            return Some(failed.unwrap_or_else(|| Failed::at(&target.address, status)));
        }
        None
    }

    /// After a failed attempt, chooses another node and backs off.
    pub(super) async fn move_on(&self, target: &Target, status: &Status, backoff: &mut Backoff) {
        if !self.channels.learn(status.metadata()) {
            self.channels.avoid(target);
        }
        sleep(backoff.advance()).await;
    }
}
