//! The client's call that asks for the causes of an incident.

use kv_proto::admin::v1::diagnostics_client::DiagnosticsClient;
use kv_proto::admin::v1::{DiagnoseRequest, DiagnoseResponse};

use super::{Client, Failed, Repeat};

impl Client {
    /// The hot and large keys, slow commands, errors and events of the cluster. Internal.
    #[doc(hidden)]
    pub async fn diagnose(&self) -> Result<DiagnoseResponse, Failed> {
        let call = |channel, request| async move {
            DiagnosticsClient::new(channel).diagnose(request).await
        };
        self.attempt_write(DiagnoseRequest {}, Repeat::Always, call).await.committed()
    }
}
