//! The frontends of a node, started and stopped together.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result};
use kv_grpc::GrpcMetrics;
use kv_http::{HttpServer, Recorder, Sources};
use kv_line::LineServer;
use kv_node::node::Node;
use kv_resp::RespServer;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::{Instant, timeout_at};

/// The name of this module in log lines and in `--log-level` filters.
const LOG_TARGET: &str = "kontiki::serve::frontends";

/// The time that clients get to read their last replies at shutdown.
const GRACE_PERIOD: Duration = Duration::from_secs(2);

/// A node's client listeners.
#[derive(Debug)]
pub(crate) struct Frontends {
    resp: RespServer,
    sentinel: Option<RespServer>,
    line: Option<LineServer>,
    grpc: SocketAddr,
    http: SocketAddr,
    stop: watch::Sender<bool>,
    serving: Vec<JoinHandle<Result<()>>>,
}

impl Frontends {
    pub(crate) fn open(
        node: &mut Node,
        recorder: Recorder,
        resp: &kv_resp::Options,
        line: Option<&kv_line::Options>,
        http: &crate::config::Http,
    ) -> Result<Self> {
        let http = HttpServer::bind(&http.listen, resp.reach)?
            .with_insecure_console(http.is_console_insecure);
        let resp = RespServer::start(node.handle(), resp)?;
        let line = line.map(|options| LineServer::start(node.handle(), options)).transpose()?;
        let incoming =
            node.grpc_incoming().context("a gRPC listener is missing or was already taken")?;
        let (handle, metrics) = (node.handle(), GrpcMetrics::default());
        let grpc_address =
            node.listen_address().context("a listen address is required to serve clients")?;
        let http_address = http.local_addr();
        let (stop, stopping) = watch::channel(false);
        let sources = Sources {
            handle: handle.clone(),
            recorder: Some(recorder),
            frontends: vec![resp.metrics(), Arc::new(metrics.clone())],
            grpc_address,
            resp_address: Some(resp.local_addr()),
        };
        let until = stopped(stopping.clone());
        let grpc = tokio::spawn(async move {
            kv_grpc::serve(handle, incoming, metrics, until).await.context("gRPC")
        });
        let until = stopped(stopping);
        let http = tokio::spawn(async move { http.serve(sources, until).await.context("HTTP") });
        Ok(Self {
            resp,
            sentinel: None,
            line,
            grpc: grpc_address,
            http: http_address,
            stop,
            serving: vec![grpc, http],
        })
    }

    pub(crate) fn open_sentinel(&mut self, node: &Node, options: &kv_resp::Options) -> Result<()> {
        let sentinel = RespServer::start_sentinel(node.handle(), options);
        self.sentinel = Some(sentinel.context("cannot open --sentinel-listen")?);
        Ok(())
    }

    pub(crate) fn resp_servers(&self) -> impl Iterator<Item = &RespServer> {
        core::iter::once(&self.resp).chain(&self.sentinel)
    }

    pub(crate) fn addresses(&self) -> String {
        let line = self
            .line
            .as_ref()
            .map_or_else(String::new, |line| format!(" line={}", line.local_addr()));
        format!("resp={} grpc={} http={}{line}", self.resp.local_addr(), self.grpc, self.http)
    }

    /// Answers what the Redis clients have sent, and closes their connections, while the node still
    /// runs. Clients retry after a closed connection, but pass an error reply on to the application.
    pub(crate) async fn close_redis_clients(&self) {
        let until = Instant::now() + GRACE_PERIOD;
        for server in self.resp_servers() {
            if timeout_at(until, server.close_clients()).await.is_err() {
                tracing::info!(target: LOG_TARGET, "stopping the node before all commands have ended");
            }
        }
    }

    /// Finishes the requests in flight and closes. Idle connections are not waited for, because the
    /// node has stopped.
    pub(crate) async fn close(self) {
        self.stop.send_replace(true);
        if let Some(sentinel) = self.sentinel {
            sentinel.shutdown().await;
        }
        self.resp.shutdown().await;
        if let Some(line) = self.line {
            line.shutdown().await;
        }
        let until = Instant::now() + GRACE_PERIOD;
        for mut frontend in self.serving {
            match timeout_at(until, &mut frontend).await {
                Ok(Ok(Ok(()))) => {}
                Ok(Ok(Err(error))) => {
                    tracing::warn!(target: LOG_TARGET, error = format!("{error:#}"), "a frontend failed");
                }
                Ok(Err(error)) => {
                    tracing::error!(target: LOG_TARGET, %error, "a frontend panicked");
                }
                Err(_) => {
                    tracing::info!(target: LOG_TARGET, "closed the remaining client connections");
                    frontend.abort();
                }
            }
        }
    }
}

async fn stopped(mut stopping: watch::Receiver<bool>) {
    // An error means that the frontends were dropped, which also means stop.
    let _gone = stopping.wait_for(|stop| *stop).await;
}
