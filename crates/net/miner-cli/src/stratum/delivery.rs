//! Saves solved blocks at once, and submits them from a queue, so that a slow node loses none.

use std::collections::VecDeque;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use cli_base::say;
use miner::stratum::Solved;
use miner::template::{self, Template};
use miner_kernels::Header;
use tokio::sync::{Notify, mpsc};
use tokio::time::{MissedTickBehavior, interval, sleep};

use super::{BLOCKS_MAX, LOG_TARGET, StratumArgs, shell};

/// The pauses between the attempts of a submit command that fails.
const RETRY_SECONDS: [u64; 5] = [1, 2, 4, 8, 16];
/// The pause between attempts to save a block.
const SAVE_RETRY: Duration = Duration::from_secs(1);
/// How long a server that is stopping keeps submitting.
const SHUTDOWN_GRACE: Duration = Duration::from_secs(5);

pub(super) struct Delivery<'a> {
    args: &'a StratumArgs,
    tip: Mutex<Tip>,
    /// Notified after a delivery, which outdates the template.
    pub(super) outdated: Notify,
}

/// The block that the current template builds on.
struct Tip {
    hash: Vec<u8>,
    /// A child was delivered, so further children would be stale.
    is_extended: bool,
}

impl Tip {
    fn of(template: &Template) -> Self {
        Self { hash: parent(template.header(0)), is_extended: false }
    }
}

impl<'a> Delivery<'a> {
    pub(super) fn new(args: &'a StratumArgs, template: &Template) -> Self {
        Self { args, tip: Mutex::new(Tip::of(template)), outdated: Notify::new() }
    }

    /// Forgets a parent that the chain has left: after a reorganization it may be the tip again.
    pub(super) fn on_template(&self, template: &Template) {
        let (mut tip, new) = (self.tip(), Tip::of(template));
        if tip.hash != new.hash {
            *tip = new;
        }
    }

    /// Delivers blocks until the channel closes.
    pub(super) async fn run(&self, found: mpsc::Receiver<Solved>) {
        let (queue, mut queued) = mpsc::channel(BLOCKS_MAX);
        let saving = async {
            self.save_all(found, queue).await;
            sleep(SHUTDOWN_GRACE).await;
            let blocks = self.args.blocks.display();
            tracing::error!(target: LOG_TARGET, "stopping with unsubmitted blocks in {blocks}");
        };
        let submitting = async {
            while let Some((header, text)) = queued.recv().await {
                if let Some(command) = &self.args.submit_command
                    && !self.is_stale(header)
                    && submit(command, header, &text).await
                {
                    self.delivered(header);
                }
            }
        };
        tokio::select! {
            () = saving => {}
            () = submitting => {}
        }
    }

    async fn save_all(
        &self,
        mut found: mpsc::Receiver<Solved>,
        queue: mpsc::Sender<(Header, String)>,
    ) {
        let (mut unsaved, mut retry) =
            (VecDeque::<(u32, Header, String)>::new(), interval(SAVE_RETRY));
        retry.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            let solved = tokio::select! {
                solved = found.recv() => solved,
                _ = retry.tick(), if !unsaved.is_empty() => {
                    unsaved.retain(|(height, header, text)| self.save(*height, *header, text).is_err());
                    continue;
                }
            };
            let Some(solved) = solved else { return };
            let (header, template) = (solved.header, &solved.template);
            if self.is_stale(header) {
                continue;
            }
            let mut text = template::hex(&template.block(header, solved.extra_nonce)) + "\n";
            text.extend(template.submission().map(|argument| argument + "\n"));
            if let Err(error) = self.save(template.height(), header, &text) {
                // The server may stop before a retry succeeds.
                let (hash, blocks, block) =
                    (header.hash(), self.args.blocks.display(), text.trim_end());
                tracing::error!(target: LOG_TARGET, %error, block, "cannot save block {hash} in {blocks}; retrying");
                unsaved.truncate(BLOCKS_MAX - 1);
                unsaved.push_front((template.height(), header, text.clone()));
            }
            if self.args.submit_command.is_some() && queue.try_send((header, text)).is_err() {
                let hash = header.hash();
                tracing::error!(target: LOG_TARGET, "block {hash} is not submitted: the queue is full");
            }
        }
    }

    fn save(&self, height: u32, header: Header, text: &str) -> std::io::Result<()> {
        let (directory, hash) = (&self.args.blocks, header.hash());
        let path = directory.join(format!("{height}-{hash}.hex"));
        files::make_dir(directory)?;
        files::replace(&path, text.as_bytes())?;
        say!("block {height}: {}", path.display());
        if self.args.submit_command.is_none() {
            self.delivered(header);
        }
        Ok(())
    }

    fn is_stale(&self, header: Header) -> bool {
        let tip = self.tip();
        let is_stale = tip.is_extended && tip.hash == parent(header);
        if is_stale {
            let hash = header.hash();
            tracing::info!(target: LOG_TARGET, "dropping block {hash}: a sibling was delivered");
        }
        is_stale
    }

    fn delivered(&self, header: Header) {
        let mut tip = self.tip();
        tip.is_extended |= tip.hash == parent(header);
        self.outdated.notify_one();
    }

    fn tip(&self) -> MutexGuard<'_, Tip> {
        self.tip.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn parent(header: Header) -> Vec<u8> {
    header.as_bytes()[4..36].to_vec()
}

/// Returns whether the node accepted the block. A failed command is repeated; a rejection is final.
async fn submit(command: &str, header: Header, text: &str) -> bool {
    let (hash, mut pauses) = (header.hash(), RETRY_SECONDS.into_iter());
    let refusal = loop {
        match (shell(command, text).await, pauses.next()) {
            (Ok(reply), _) if reply.trim_ascii().is_empty() => return true,
            (Ok(reply), _) => break String::from_utf8_lossy(reply.trim_ascii()).into_owned(),
            (Err(error), None) => break format!("{error:#}"),
            (Err(error), Some(seconds)) => {
                tracing::warn!(target: LOG_TARGET, "--submit-command failed; retrying in {seconds} s: {error:#}");
                sleep(Duration::from_secs(seconds)).await;
            }
        }
    };
    tracing::error!(target: LOG_TARGET, "--submit-command did not accept block {hash}: {refusal}");
    false
}
