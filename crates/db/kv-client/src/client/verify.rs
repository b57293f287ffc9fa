//! The client's call that compares replicas.

use kv_proto::admin::v1::replicas_client::ReplicasClient;
use kv_proto::admin::v1::{VerifyRequest, VerifyResponse};

use super::{Client, Failed, Repeat};

impl Client {
    /// Compares the replicas of these groups, or of all, and reports each group's result. The
    /// timeout covers only the start. Internal.
    #[doc(hidden)]
    pub async fn verify(
        &self,
        groups: Vec<u64>,
        mut report: impl FnMut(VerifyResponse),
    ) -> Result<(), Failed> {
        let call =
            |channel, request| async move { ReplicasClient::new(channel).verify(request).await };
        let begun = self.attempt_write(VerifyRequest { groups }, Repeat::Always, call).await;
        let mut responses = begun.committed()?;
        while let Some(response) = responses.message().await.map_err(|it| Failed::new(&it))? {
            report(response);
        }
        Ok(())
    }
}
