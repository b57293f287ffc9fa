//! The access control of the coordinator's and the workers' HTTP ports.

use kv::service::ServiceListener;
use monitor::{Refusal, Request};
use tonic::Code;

/// Admits the same clients as the process's gRPC port.
pub(crate) async fn authorize(access: &ServiceListener, request: &Request) -> Result<(), Refusal> {
    request.refuse_foreign_host(access.users.is_some())?;
    let admitted = access.admit(request.peer(), request.credentials()).await;
    admitted.map_err(|status| match status.code() {
        Code::Unauthenticated if access.users.is_some() => {
            Refusal::unauthenticated(status.message())
        }
        Code::Unauthenticated | Code::PermissionDenied => Refusal::forbidden(status.message()),
        _ => Refusal::unavailable(status.message()),
    })
}
