//! A node as a child process.

use std::env;
use std::fmt;
use std::process::{ExitStatus, Stdio};

use anyhow::{Context as _, Result};
use tokio::io::{AsyncBufReadExt as _, BufReader};
use tokio::process::{ChildStdin, Command};
use tokio::sync::{mpsc, oneshot};

use crate::log::LogArgs;
use crate::up::plan::{NODE_TLS_DIR, NodePlan, Plan};

/// The name of this module in log lines and in `--log-level` filters.
const LOG_TARGET: &str = "kontiki::up::child";

/// An event of a child. `node` counts from 0.
#[derive(Debug)]
pub(crate) enum Event {
    /// It printed a line.
    Line { node: usize, text: String },
    /// It exited.
    Ended { node: usize, how: End },
}

/// How a child exited.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(crate) enum End {
    InOrder,
    /// Any other exit, described for the user.
    Otherwise(String),
}

impl fmt::Display for End {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::InOrder => "it shut down cleanly",
            Self::Otherwise(how) => how,
        })
    }
}

/// A running child. Dropping it asks it to stop.
#[derive(Debug)]
pub(crate) struct Child {
    /// Closing it asks the child to stop.
    input: Option<ChildStdin>,
    kill: Option<oneshot::Sender<()>>,
    /// Its process id.
    pub(crate) id: u32,
}

impl Child {
    /// Starts a node, whose events are sent to `events`.
    pub(crate) fn start(
        node: &NodePlan,
        plan: &Plan,
        log: &LogArgs,
        events: &mpsc::Sender<Event>,
    ) -> Result<Self> {
        let id = (node.at + 1).to_string();
        let mut command = Command::new(env::current_exe().context("cannot find this program")?);
        command
            .args(["serve", "--as-child", "--node-id", &id, "--data-dir"])
            .arg(&node.data_dir)
            .args(["--resp-listen", &node.resp.to_string()])
            .args(["--grpc-listen", &node.grpc.to_string()])
            .args(["--http-listen", &node.http.to_string()])
            .args(node.line.map(|line| format!("--line-listen={line}")))
            .args(["--cluster-name", plan.cluster_name(), "--peers", &plan.peers()])
            .args(plan.join(node).map(|founders| format!("--join={founders}")))
            .args(plan.zone(node).map(|zone| ["--zone", zone]).into_iter().flatten())
            .args(
                plan.tls_dir().map(|dir| format!("--tls-dir={}", dir.join(NODE_TLS_DIR).display())),
            )
            .args(&plan.serve_args)
            // Not passed as a flag, which the user's `serve` arguments may already contain.
            .env("KONTIKI_LOG_LEVEL", &log.log_level)
            .envs(log.log_json.then_some(("KONTIKI_LOG_JSON", "true")))
            // The console then suggests `kontiki up` for a node that is down.
            .env("KONTIKI_STARTED_BY_UP", "true")
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            // Only the parent gets Ctrl-C, so the children receive a single shutdown request.
            .process_group(0);
        for name in [
            "KONTIKI_PEERS",
            "KONTIKI_JOIN",
            "KONTIKI_ADVERTISE",
            "KONTIKI_NODE_ID",
            "KONTIKI_ZONE",
            "KONTIKI_LINE_LISTEN",
            "KONTIKI_TLS_DIR",
        ] {
            command.env_remove(name);
        }
        let mut child = command.spawn().with_context(|| format!("cannot start node {id}"))?;
        let input = child.stdin.take();
        let process = child.id().context("it exited immediately")?;
        let (kill, killed) = oneshot::channel();
        tokio::spawn(watch(usize::from(node.at), child, killed, events.clone()));
        Ok(Self { input, kill: Some(kill), id: process })
    }

    pub(crate) fn ask_to_stop(&mut self) {
        self.input = None;
    }

    pub(crate) fn kill(&mut self) {
        if let Some(kill) = self.kill.take() {
            // The receiver is gone only if the child is.
            let _gone = kill.send(());
        }
    }
}

/// Forwards a child's output, then its exit status.
async fn watch(
    node: usize,
    mut child: tokio::process::Child,
    mut killed: oneshot::Receiver<()>,
    events: mpsc::Sender<Event>,
) {
    let Some(output) = child.stdout.take() else {
        return;
    };
    let mut lines = BufReader::new(output).lines();
    let mut asked = true;
    loop {
        tokio::select! {
            line = lines.next_line() => match line {
                Ok(Some(text)) => {
                    if events.send(Event::Line { node, text }).await.is_err() {
                        return;
                    }
                }
                Ok(None) | Err(_) => break,
            },
            result = &mut killed, if asked => {
                asked = false;
                if result.is_ok() && let Err(error) = child.start_kill() {
                    tracing::warn!(target: LOG_TARGET, node, %error, "cannot kill the process");
                }
            }
        }
    }
    let how = match child.wait().await {
        Ok(status) => describe(status),
        Err(error) => End::Otherwise(format!("its exit status is unknown ({error})")),
    };
    // The receiver is gone when the parent itself is exiting.
    let _ended = events.send(Event::Ended { node, how }).await;
}

fn describe(status: ExitStatus) -> End {
    use std::os::unix::process::ExitStatusExt as _;
    End::Otherwise(match (status.code(), status.signal()) {
        (Some(0), _) => return End::InOrder,
        (Some(code), _) => format!("exit code {code}, its message is above"),
        (None, Some(9)) => "killed by SIGKILL".to_owned(),
        (None, Some(6)) => "aborted, its message is above".to_owned(),
        (None, Some(signal)) => format!("killed by signal {signal}"),
        (None, None) => status.to_string(),
    })
}
