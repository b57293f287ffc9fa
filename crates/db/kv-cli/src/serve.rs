//! `kontiki serve`: one node, until it is asked to stop.

use std::future::pending;
use std::io::Read as _;
use std::net::IpAddr;
use std::process::ExitCode;
use std::thread;
use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use clap::Args;
pub(crate) use cli_base::process::{READY, Signals};
use cli_base::say;
use kv_http::Recorder;
use kv_node::api::ArchiveSource;
use kv_node::config::{Cluster, Config, Demand, Reach};
use kv_node::node::Node;
use stdx::{ByteSize, NodeId};
use tokio::sync::oneshot;

use crate::backup::archiver::{self, settings::ArchiveSettings};
use crate::config::scripts::ScriptSettings;
use crate::config::{self, Settings};
use crate::error::Hint;
use crate::span::Span;
use crate::up::SHAPE_FILE;

mod frontends;
mod memory;
mod quorum;

use frontends::Frontends;

/// The name of this module in log lines and in `--log-level` filters.
const LOG_TARGET: &str = "kontiki::serve";

const INVALID: &str = "the configuration is invalid";

/// Run one node: alone, or as a member of a cluster
///
/// A cluster of three, each on its own machine:
///
///   kontiki serve --node-id 1 --peers 1=a:7379,2=b:7379,3=c:7379 \
///     --grpc-listen a:7379 --insecure-listen
///
/// and the same with --node-id 2 on b and 3 on c. A fourth joins with --join a:7379.
#[derive(Args, Clone, Debug)]
#[command(verbatim_doc_comment)]
pub(crate) struct ServeArgs {
    #[command(flatten)]
    settings: Settings,
    #[command(flatten)]
    archive: ArchiveSettings,
    #[command(flatten)]
    scripts: ScriptSettings,
    /// On SIGTERM, keep serving for up to this time while a group would lose its majority without
    /// this node [default: 0s]
    #[arg(long, env = "KONTIKI_STOP_WAIT", value_name = "DURATION")]
    stop_wait: Option<Span>,
    /// Stop when standard input closes; log with the node's name
    #[arg(long, hide = true)]
    as_child: bool,
}

/// A node that is about to start.
#[derive(Clone, Debug)]
pub(crate) struct ServeConfig {
    node: config::Node,
    archive: ArchiveSettings,
    scripts: ScriptSettings,
    stop_wait: Duration,
    as_child: bool,
}

impl ServeArgs {
    /// Runs the startup checks without starting.
    pub(crate) fn check(self) -> Result<()> {
        let config = self.into_config()?.node.config;
        let config = config.validate().context(INVALID)?;
        warn_of_mistakes(&config);
        check_trace_file(&config)?;
        check_security(&config)
    }

    pub(crate) fn into_config(self) -> Result<ServeConfig> {
        let node = self.settings.into_node()?;
        let shape = node.config.data_dir.join(SHAPE_FILE);
        ensure!(
            !shape.exists(),
            Hint::new(
                format!("{} belongs to a cluster of `kontiki up`", node.config.data_dir.display()),
                "start that cluster with `kontiki up`, or choose another --data-dir"
            )
        );
        self.archive.check()?;
        Ok(ServeConfig {
            node,
            archive: self.archive,
            scripts: self.scripts,
            stop_wait: self.stop_wait.map_or(Duration::ZERO, |Span(span)| span),
            as_child: self.as_child,
        })
    }
}

impl ServeConfig {
    /// The node that log lines name, where several processes share a terminal.
    pub(crate) fn logged_node(&self) -> Option<NodeId> {
        self.as_child.then_some(self.node.config.node_id)
    }
}

pub(crate) async fn run(serve: ServeConfig) -> Result<ExitCode> {
    let mut signals = Signals::new()?;
    let config::Node { config, resp, resp_advertise, sentinel_listen, sentinel_names, line, http } =
        serve.node;
    let id = config.node_id;
    let data_dir = config.data_dir.clone();
    let config = config.validate().context(INVALID)?;
    warn_of_mistakes(&config);
    check_security(&config)?;
    cli_base::process::allow_many_files();
    // Installed before the node, which records metrics from its start.
    let recorder = Recorder::install().context("metrics cannot be collected")?;
    // A node that joins or resyncs may wait for its peers for minutes.
    let mut node = tokio::select! {
        biased;
        started = memory::start_small(Node::start(config)) => {
            started.with_context(|| format!("cannot start node {id}"))?
        }
        () = signals.asked() => return Ok(ExitCode::SUCCESS),
    };
    let archive = archiver::start(&node.handle(), serve.archive)?;
    if let Some(address) = &resp_advertise {
        node.handle().admission().advertise_resp(address);
    }
    let mut frontends = Frontends::open(&mut node, recorder, &resp, line.as_ref(), &http)?;
    if let Some(listen) = sentinel_listen {
        frontends.open_sentinel(&node, &kv_resp::Options { listen, ..resp })?;
    }
    for server in frontends.resp_servers() {
        serve.scripts.apply(server);
        server.name_master(&sentinel_names);
    }
    say!("listening: {}", frontends.addresses());
    let mut failed = node.failed();
    let handle = node.handle();
    let parent = parent_gone(serve.as_child);
    let watching = async {
        handle.monitor().wait_ready().await;
        let status = handle.monitor().status();
        let leader = status.leader.map_or(0, NodeId::get);
        say!("{READY}: node {leader} leads cluster {}", status.cluster_id);
        if !serve.as_child {
            say!("Data in {}. Ctrl-C stops the node; the data stays.", data_dir.display());
        }
        memory::manage(&handle).await;
    };
    let mut together = false;
    let failure = tokio::select! {
        () = until_stopping(&mut signals, &handle, serve.stop_wait) => None,
        () = parent => {
            together = true;
            None
        }
        () = watching => None,
        reason = failed.wait_for(Option::is_some) => Some(reason.ok().and_then(|r| r.clone())),
    };
    if let Some(reason) = failure {
        let reason = reason.as_deref().unwrap_or("no reason was given").to_owned();
        bail!(Hint::new(
            format!("node {id} cannot continue: {reason}"),
            "nothing in its data directory was deleted"
        ));
    }
    // Leadership is transferred while the frontends still answer.
    tokio::select! {
        () = stop(handle, frontends, archive, together) => Ok(ExitCode::SUCCESS),
        () = signals.insisted() => {
            bail!(Hint::new("received a second signal: exiting immediately", "nothing is lost, as after a crash"));
        }
    }
}

/// Returns when a signal has come, and the node need not wait for others or gets a second one.
async fn until_stopping(signals: &mut Signals, handle: &kv_node::node::Handle, wait: Duration) {
    signals.asked().await;
    if !wait.is_zero() {
        tokio::select! {
            () = quorum::until_dispensable(handle, wait) => {}
            () = signals.insisted() => {}
        }
    }
}

/// Warns about settings that are valid, but probably not what was meant.
fn warn_of_mistakes(config: &Config) {
    let advertised = config.advertise.as_deref().map(listen::host_of);
    if advertised.is_some_and(|host| host.parse().is_ok_and(|ip: IpAddr| ip.is_unspecified())) {
        tracing::warn!(
            target: LOG_TARGET,
            "--advertise is a wildcard address, which other machines cannot connect to"
        );
    }
    if config.learner && !matches!(config.cluster, Cluster::Join { .. }) {
        tracing::warn!(target: LOG_TARGET, "--learner has no effect without --join");
    }
    if config.engine_memory < ByteSize::mib(1) {
        tracing::warn!(
            target: LOG_TARGET,
            "--engine-memory is only {}: is its unit missing?", config.engine_memory
        );
    }
}

/// A node creates its data directory, but no other directory for its trace.
fn check_trace_file(config: &Config) -> Result<()> {
    let path = config.trace_file.as_ref().map(|it| config.data_dir.join(it));
    if let Some(dir) = path.as_ref().and_then(|it| it.parent()) {
        // `..` cannot be resolved before the data directory exists.
        let is_unknown = !config.data_dir.exists() && dir.starts_with(config.data_dir.join(".."));
        ensure!(
            is_unknown || config.data_dir.starts_with(dir) || dir.is_dir(),
            Hint::new(
                format!("the directory {} does not exist", dir.display()),
                "create it, or choose another --trace-file"
            )
        );
    }
    Ok(())
}

/// Refuses a certificate that the node's peers would reject, and warns if TLS authenticates no
/// client.
fn check_security(config: &Config) -> Result<()> {
    let Some(tls) = &config.tls else {
        return Ok(());
    };
    if config.reach == Reach::Anybody && tls.demand() == Demand::Always {
        tracing::warn!(
            target: LOG_TARGET,
            "--insecure-listen is set together with --tls-dir: clients on other machines need no \
             credentials while the user `default` has no password, and can create administrators. \
             Remove --insecure-listen"
        );
    }
    let has_peers = match &config.cluster {
        Cluster::Static { peers, .. } => peers.len() > 1,
        Cluster::Join { .. } => true,
        Cluster::Single | Cluster::Embedded => false,
    };
    if has_peers && let Some(&listen) = listen::resolve(&config.listen)?.first() {
        tls.require_node(&config.advertised(listen))?;
    }
    Ok(())
}

/// Stops the node. `together`: the parent is stopping the whole cluster.
async fn stop(
    handle: kv_node::node::Handle,
    frontends: Frontends,
    archive: Option<ArchiveSource>,
    together: bool,
) {
    if let Some(archive) = archive {
        archive.close().await;
    }
    if together {
        frontends.close_redis_clients().await;
        handle.admin().shutdown_together().await;
    } else {
        // A client that reconnects at once must find another leader.
        handle.admin().transfer_leaderships().await;
        frontends.close_redis_clients().await;
        handle.admin().shutdown().await;
    }
    frontends.close().await;
}

/// Returns when the parent closes this process's standard input, or exits.
async fn parent_gone(as_child: bool) {
    if !as_child {
        return pending().await;
    }
    let (sender, receiver) = oneshot::channel::<()>();
    // A dedicated thread: a read of standard input cannot be cancelled, and must not block the
    // runtime's shutdown.
    let reader = thread::Builder::new().name("parent".to_owned()).spawn(move || {
        let mut byte = [0];
        while std::io::stdin().read(&mut byte).is_ok_and(|count| count > 0) {}
        drop(sender);
    });
    if let Err(error) = reader {
        tracing::error!(target: LOG_TARGET, %error, "cannot watch the parent: this node outlives it");
        return pending().await;
    }
    // The sender never sends: dropping it is the signal.
    let _closed = receiver.await;
}
