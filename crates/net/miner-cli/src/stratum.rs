//! The pool's Stratum listener: fetches block templates, and saves and submits solved blocks.

mod delivery;

use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use clap::{ArgGroup, Args};
use cli_base::say;
use cli_base::secret::random;
use listen::{Listener, Reach};
use miner::stratum::Config;
use miner::template::Template;
use miner_core::stratum::DIFFICULTY_MIN;
use rustix::process::{Pid, Signal, kill_process_group};
use tokio::io::AsyncWriteExt as _;
use tokio::process::Command;
use tokio::sync::{mpsc, watch};

use self::delivery::Delivery;
use crate::block::{Script, script};

/// The name of this module in log lines and in `--log-level` filters.
const LOG_TARGET: &str = "kontiki::miner::stratum";

/// How long a template or submit command may take.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(30);
/// The least time between jobs on one parent. A session keeps its last eight jobs, and cpuminer works
/// on one for up to a minute.
const SAME_PARENT_INTERVAL: Duration = Duration::from_secs(10);
/// The limit on blocks queued for saving, and for submitting.
const BLOCKS_MAX: usize = 16;
const HEADING: &str = "Stratum";

#[derive(Args, Debug)]
#[command(group = ArgGroup::new("source").args(["template", "template_command"]))]
pub(super) struct StratumArgs {
    /// Also serve Stratum v1 miners on this TCP address: host:port, or a port on loopback
    #[arg(long, value_name = "ADDR", requires_all = ["source", "pay_to"], help_heading = HEADING)]
    stratum: Option<String>,
    /// A file with a `getblocktemplate` reply
    #[arg(long, value_name = "FILE", requires = "stratum", help_heading = HEADING)]
    template: Option<PathBuf>,
    /// A shell command that prints a `getblocktemplate` reply
    #[arg(long, value_name = "COMMAND", requires = "stratum", help_heading = HEADING)]
    template_command: Option<String>,
    /// Read the template again after this long
    #[arg(long, default_value = "5s", value_name = "DURATION", value_parser = cli_base::span::positive_seconds, help_heading = HEADING)]
    template_interval: u32,
    /// Recipient of the rewards: a Bitcoin address, a standard output script in hex, or raw(HEX)
    #[arg(long, value_name = "ADDRESS", value_parser = script, requires = "stratum", help_heading = HEADING)]
    pay_to: Option<Script>,
    /// The first and lowest share difficulty; 1 is about 2^32 hashes
    #[arg(long, default_value_t = 0.001, value_name = "D", help_heading = HEADING)]
    difficulty: f64,
    /// Directory for the blocks that miners find
    #[arg(long, default_value = "./kontiki-blocks", value_name = "DIR", help_heading = HEADING)]
    blocks: PathBuf,
    /// A shell command that reads a found block in hex and prints nothing if the node accepts it
    #[arg(long, value_name = "COMMAND", requires = "stratum", help_heading = HEADING)]
    submit_command: Option<String>,
}

/// A bound listener and its first template.
pub(super) struct Pool {
    args: StratumArgs,
    listener: Listener,
    first: (Vec<u8>, Template),
    extranonce: u32,
}

impl Pool {
    /// `None` without `--stratum`.
    pub(super) async fn open(args: StratumArgs, reach: Reach) -> Result<Option<Self>> {
        let (Some(address), Some(_)) = (&args.stratum, &args.pay_to) else {
            return Ok(None);
        };
        args.check_difficulty()?;

        let json = args.read_template().await?;
        let template = args.parse(&json)?;
        let listener = listen::bind(&super::resolve(address)?[0].to_string(), reach)?.listener()?;
        files::make_dir(&args.blocks)
            .with_context(|| format!("cannot create {}", args.blocks.display()))?;
        if let Err(error) = files::Staged::new(&args.blocks.join("probe"), b"\n") {
            tracing::warn!(target: LOG_TARGET, %error, "cannot save blocks in {}", args.blocks.display());
        }
        Ok(Some(Self {
            args,
            listener,
            first: (json, template),
            extranonce: u32::from_ne_bytes(random()?),
        }))
    }

    /// Serves miners until `stop`, then saves the blocks that they have already submitted.
    pub(super) async fn run_until(self, stop: impl Future<Output = ()>) {
        let Self { args, listener, first: (json, template), extranonce } = self;
        say!("Stratum listening on {}", listener.local_addr());
        let delivery = Delivery::new(&args, &template);
        let (publish, templates) = watch::channel(Arc::new(template));
        let (blocks, found) = mpsc::channel(BLOCKS_MAX);
        let config = Config { templates, blocks, difficulty: args.difficulty, extranonce };
        let serve = async {
            tokio::select! {
                () = stop => {}
                () = miner::stratum::serve(listener, config) => {}
                () = args.follow_templates(json, &publish, &delivery) => {}
            }
        };
        tokio::join!(serve, delivery.run(found));
    }
}

impl StratumArgs {
    /// Runs the start-up checks, without running any command.
    pub(super) fn check(&self, reach: Reach) -> Result<()> {
        let Some(address) = &self.stratum else {
            return Ok(());
        };
        listen::allowed(&super::resolve(address)?[0].to_string(), reach)?;
        if let Some(path) = &self.template {
            self.parse(&read(path)?)?;
        }
        self.check_difficulty()
    }

    fn check_difficulty(&self) -> Result<()> {
        ensure!(
            self.difficulty.is_finite() && self.difficulty >= DIFFICULTY_MIN,
            "--difficulty must be at least {DIFFICULTY_MIN:.1e}"
        );
        Ok(())
    }

    async fn read_template(&self) -> Result<Vec<u8>> {
        match (&self.template, &self.template_command) {
            (Some(path), _) => read(path),
            (None, command) => shell(command.as_deref().unwrap_or_default(), "")
                .await
                .context("--template-command failed"),
        }
    }

    fn parse(&self, json: &[u8]) -> Result<Template> {
        let pay_to = self.pay_to.as_ref().map_or(&[][..], |script| &script.0);
        Template::parse(json, pay_to).context("the template cannot be used")
    }

    /// Publishes every new template. After a failure, miners keep the last one.
    async fn follow_templates(
        &self,
        mut known: Vec<u8>,
        publish: &watch::Sender<Arc<Template>>,
        delivery: &Delivery<'_>,
    ) {
        let mut published_at = Instant::now();
        loop {
            tokio::select! {
                () = tokio::time::sleep(Duration::from_secs(self.template_interval.into())) => {}
                () = delivery.outdated.notified() => {}
            }
            let refreshed = self.read_template().await.and_then(|json| {
                if json != known {
                    let template = self.parse(&json)?;
                    let is_early = published_at.elapsed() < SAME_PARENT_INTERVAL;
                    if is_early && template.competes_with(&publish.borrow()) {
                        return Ok(());
                    }
                    delivery.on_template(&template);
                    publish.send_replace(Arc::new(template));
                    (known, published_at) = (json, Instant::now());
                }
                Ok(())
            });
            if let Err(error) = refreshed {
                tracing::warn!(target: LOG_TARGET, "keeping the last template: {error:#}");
            }
        }
    }
}

fn read(path: &Path) -> Result<Vec<u8>> {
    std::fs::read(path).with_context(|| format!("cannot read {}", path.display()))
}

/// The process group of a command that has not finished. The shell alone would leave its children.
struct KillOnDrop(Option<Pid>);

impl Drop for KillOnDrop {
    fn drop(&mut self) {
        if let Some(Err(error)) = self.0.map(|it| kill_process_group(it, Signal::KILL)) {
            tracing::debug!(target: LOG_TARGET, %error, "cannot kill a command's process group");
        }
    }
}

/// Runs a shell command with this input, and returns its output. It inherits stderr.
async fn shell(command: &str, input: &str) -> Result<Vec<u8>> {
    let mut shell = Command::new("sh");
    shell.args(["-c", command]).stdin(Stdio::piped()).stdout(Stdio::piped()).process_group(0);
    let mut child = shell.kill_on_drop(true).spawn()?;
    let mut group = KillOnDrop(child.id().and_then(|id| Pid::from_raw(id.cast_signed())));
    let mut stdin = child.stdin.take().expect("it is piped");
    let write = async move { stdin.write_all(input.as_bytes()).await };
    let both = async { tokio::join!(write, child.wait_with_output()) };
    let ended = tokio::time::timeout(COMMAND_TIMEOUT, both).await.ok();
    let (written, output) = ended.with_context(|| format!("it took over {COMMAND_TIMEOUT:?}"))?;
    let output = output?;
    group.0 = None;
    ensure!(output.status.success(), "{}", output.status);
    written?;
    Ok(output.stdout)
}
