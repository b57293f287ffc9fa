//! The client's calls that read and change the shard configuration.

use kv_proto::shard::v1 as pb;
use kv_proto::shard::v1::Configuration;
use kv_proto::shard::v1::shards_client::ShardsClient;

use super::{Client, Outcome, Repeat};

impl Client {
    /// The shard configuration with this number, or the latest.
    pub async fn shards(&self, number: Option<u64>) -> Outcome<Configuration> {
        let request = pb::QueryRequest { number: number.unwrap_or(0) };
        self.attempt_write(request, Repeat::Always, |channel, request| async move {
            ShardsClient::new(channel).query(request).await
        })
        .await
    }

    /// Creates the next shard configuration; with `dry_run`, only returns it.
    pub async fn change_shards(
        &self,
        change: pb::change_request::Change,
        dry_run: bool,
    ) -> Outcome<Configuration> {
        let request = pb::ChangeRequest { change: Some(change), dry_run };
        let repeat = Repeat::IfNotExecuted;
        self.attempt_write(request, repeat, |channel, request| async move {
            ShardsClient::new(channel).change(request).await
        })
        .await
    }

    /// Begins the recovery of the groups that have lost their majority, as `kontiki recover` does.
    #[doc(hidden)]
    pub async fn recover(&self, request: pb::RecoverRequest) -> Outcome<pb::RecoverResponse> {
        self.attempt_write(request, Repeat::Always, |channel, request| async move {
            ShardsClient::new(channel).recover(request).await
        })
        .await
    }
}
