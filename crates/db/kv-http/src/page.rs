//! What the HTTP handlers share: their sources, and the authentication of a request.

use std::net::SocketAddr;
use std::sync::Arc;

use accounts::commands::Access;
use axum::http::{HeaderMap, HeaderValue, StatusCode, header};
use axum::response::{IntoResponse, Response};
use kv_node::accounts::{Applicant, Bounds, Denied, Known, Place};
use kv_node::exposition::Collector;
use kv_node::node::Handle;
use listen::Identity;
use metrics_exporter_prometheus::{BuildError, PrometheusBuilder, PrometheusHandle};

/// The recorder of the process's metrics.
#[derive(Clone, Debug)]
pub struct Recorder(pub(crate) PrometheusHandle);

impl Recorder {
    /// Installs the recorder. Do it before a node starts, once per process.
    ///
    /// # Errors
    ///
    /// When the process has a recorder already.
    pub fn install() -> Result<Self, BuildError> {
        PrometheusBuilder::new().install_recorder().map(Self)
    }
}

/// The sources of the HTTP frontend's pages.
#[derive(Debug)]
pub struct Sources {
    /// The node.
    pub handle: Handle,
    /// The process's metrics; `None` in tests that run several nodes in one process.
    pub recorder: Option<Recorder>,
    /// The metrics of the other frontends.
    pub frontends: Vec<Arc<dyn Collector>>,
    /// The address of the gRPC listener.
    pub grpc_address: SocketAddr,
    /// The address of the RESP listener, if there is one.
    pub resp_address: Option<SocketAddr>,
}

pub(crate) struct Page {
    pub(crate) sources: Sources,
    pub(crate) http: SocketAddr,
}

/// A request's client.
#[derive(Clone, Debug)]
pub(crate) struct Peer {
    pub(crate) address: SocketAddr,
    /// The address that it connected to.
    pub(crate) local: Option<SocketAddr>,
    pub(crate) identity: Option<Arc<Identity>>,
}

/// The host under which a client knows this node.
pub(crate) fn host_of(headers: &HeaderMap) -> Option<&str> {
    let host = headers.get(header::HOST)?.to_str().ok()?;
    let is_port = |port: &str| !port.is_empty() && port.bytes().all(|byte| byte.is_ascii_digit());
    let host = match host.rsplit_once(':') {
        Some((host, port)) if is_port(port) => host,
        _ => host,
    };
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b".-_:[]".contains(&byte);
    (!host.is_empty() && host.bytes().all(is_plain)).then_some(host)
}

impl Page {
    /// The user that sent a request; `None` for a trusted client of a cluster without users.
    pub(crate) async fn authenticate(
        &self,
        peer: &Peer,
        headers: &HeaderMap,
    ) -> Result<Option<Arc<Known>>, Response> {
        let admission = self.sources.handle.admission();
        let place = Place::of(peer.address, peer.local, admission.reach());
        if !admission.permissions().are_in_use() && place == Place::Near {
            return Ok(None);
        }
        let credentials = headers.get(header::AUTHORIZATION);
        let credentials = credentials.map(HeaderValue::as_bytes);
        let applicant = Applicant {
            place,
            address: Some(peer.address),
            identity: peer.identity.as_deref(),
        };
        match admission.authenticate(applicant, credentials).await {
            Ok(caller) => caller.who().cloned().map(Some).ok_or_else(sign_in_required),
            Err(denied @ (Denied::Behind | Denied::Starting | Denied::Busy(_))) => {
                Err((StatusCode::SERVICE_UNAVAILABLE, format!("{denied}\n")).into_response())
            }
            Err(_) => Err(sign_in_required()),
        }
    }

    /// Checks that the client may run `INFO`. The health checks need no authentication.
    pub(crate) async fn check_info(
        &self,
        peer: &Peer,
        headers: &HeaderMap,
    ) -> Result<(), Response> {
        let Some(known) = &self.authenticate(peer, headers).await? else {
            return Ok(());
        };
        let catalogue = &self.sources.handle.admission().permissions().catalogue;
        let allowed = Bounds { catalogue, known }.allow("info", &[], Access::NONE);
        let text = "this user has no permission to run 'info'\n";
        allowed.map_err(|_| (StatusCode::FORBIDDEN, text).into_response())
    }
}

pub(crate) fn sign_in_required() -> Response {
    let ask = (header::WWW_AUTHENTICATE, "Basic realm=\"kontiki\"");
    let text = "authentication required: use `curl -u NAME:PASSWORD`\n";
    (StatusCode::UNAUTHORIZED, [ask], text).into_response()
}
