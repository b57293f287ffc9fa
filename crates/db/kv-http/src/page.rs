//! The node as a [`Service`], and the sources of its pages.

use std::net::SocketAddr;
use std::sync::Arc;

use kv_node::api::Handle;
use kv_node::api::exposition::{Collector, Exposition};
use listen::Demand;
use metrics_exporter_prometheus::{BuildError, PrometheusBuilder, PrometheusHandle};
use monitor::{Console, Refusal, Reply, Request, Service, reply};
use serde_json::Value;

use crate::access::Access;
use crate::{console, help, metrics};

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
        let recorder = PrometheusBuilder::new().install_recorder()?;
        help::describe();
        Ok(Self(recorder))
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
    pub(crate) console: console::Backend,
}

impl Service for Page {
    fn check_ready(&self) -> Reply<'_, ()> {
        let monitor = self.sources.handle.monitor();
        reply(monitor.check_ready().map_err(Refusal::unavailable))
    }

    fn check_partly_ready(&self) -> Reply<'_, ()> {
        let monitor = self.sources.handle.monitor();
        Box::pin(async move {
            monitor.check_partly_ready().map_err(Refusal::unavailable)?;
            monitor.check_caught_up().await.map_err(|behind| Refusal::unavailable(behind.text))
        })
    }

    fn metrics(&self) -> Reply<'_, Exposition> {
        let mut text = metrics::render(&self.sources);
        if let Some(Recorder(recorder)) = &self.sources.recorder {
            recorder.render().lines().for_each(|line| text.line(line));
        }
        reply(Ok(text))
    }

    fn authorize<'a>(&'a self, request: &'a Request) -> Reply<'a, ()> {
        Box::pin(async move {
            let access = Access::for_metrics(&self.sources.handle, request).await?;
            access.allow("info")
        })
    }

    fn authorize_console<'a>(&'a self, request: &'a Request) -> Reply<'a, ()> {
        Box::pin(async move {
            let access = Access::for_status(&self.sources.handle, request).await?;
            access.allow("info")
        })
    }

    fn console(&self) -> Option<Console> {
        Some(console::CONSOLE)
    }

    fn query<'a>(&'a self, name: &'a str, request: &'a Request) -> Reply<'a, Value> {
        Box::pin(console::query(&self.sources.handle, &self.console, name, request))
    }

    /// The node's addresses.
    fn index(&self, request: &Request) -> String {
        let status = self.sources.handle.monitor().status();
        let tls = self.sources.handle.admission().tls();
        let encrypts = tls.is_some_and(|tls| tls.demand() == Demand::Always);
        let (scheme, redis, line) = if encrypts {
            let line = "openssl s_client -quiet -CAfile ca.crt ";
            ("https", "redis-cli --tls --cacert ca.crt", line)
        } else {
            ("http", "redis-cli", "nc ")
        };
        let host = request.host();
        let at = |address: SocketAddr| {
            let host = host.map_or_else(|| address.ip().to_string(), str::to_owned);
            (host, address.port())
        };
        let resp = self.sources.resp_address.map_or_else(String::new, |address| {
            let (host, port) = at(address);
            format!("Redis     {redis} -h {host} -p {port}\n")
        });
        let line = status.line.address.map_or_else(String::new, |address| {
            let ((host, port), between) = (at(address), if encrypts { ':' } else { ' ' });
            format!("lines     {line}{host}{between}{port}\n")
        });
        let ((grpc, grpc_port), (http, http_port)) = (at(self.sources.grpc_address), at(self.http));
        let leader =
            status.leader.map_or_else(|| "no node".to_owned(), |leader| leader.to_string());
        format!(
            "Kontiki {}: node {} of cluster {}, {}, led by {leader}.\n\n\
             {resp}\
             {line}\
             gRPC      {grpc}:{grpc_port}, services kontiki.kv.v1.Kv and kontiki.admin.v1.Admin, with reflection\n\
             metrics   {scheme}://{http}:{http_port}/metrics for Prometheus\n\
             health    {scheme}://{http}:{http_port}/healthz while the process lives, /readyz while it can serve\n",
            env!("CARGO_PKG_VERSION"),
            status.node_id,
            status.cluster_id,
            status.role.name(),
        )
    }
}
