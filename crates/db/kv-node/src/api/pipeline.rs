//! Runs a client's pipeline. On a full disk its commands are admitted one by one, as in Redis.

use kv_core::{Batch, Reply, ReplyError};
use listen::Boxed;
use shard_core::{Order, safe_to_retry};

use super::Database;
use crate::error::ExecuteError;
use crate::shards::router::Router;

type Outcome = Result<Vec<Reply>, ExecuteError>;

const REFUSED: Reply = Reply::Error(ReplyError::DiskFull);

/// Runs a client's pipelined commands.
#[derive(Clone, Copy, Debug)]
pub struct Pipeline<'a>(pub &'a Database);

impl<'a> Pipeline<'a> {
    /// As [`Database::execute_ordered`], but a full disk refuses only the commands that add data,
    /// and a large reply may be the handle of a [pinned one](super::PinnedReplies).
    ///
    /// # Errors
    ///
    /// As [`Database::execute`].
    pub async fn execute(self, batch: Batch, order: Order) -> Outcome {
        let may_be_refused = batch.len() > 1 && self.0.node.shared().full_disk.is_any_full();
        let kept = may_be_refused.then(|| batch.clone());
        let outcome = self.0.execute_pinned(self.router_for(&batch), batch, order).await;
        match kept {
            Some(batch) => self.retry_without_additions(batch, outcome, order).await,
            None => outcome,
        }
    }

    /// Whether a command that computes its result from several slots may get
    /// [`ReplyError::AcrossGroups`], and must then run optimistically.
    #[inline]
    #[must_use]
    pub fn may_refuse_cross_slot(self) -> bool {
        self.0.is_sharded()
    }

    #[inline]
    fn router_for(self, batch: &Batch) -> &'a Router {
        let is_mixed = batch.len() > 1 && !batch.is_read_only();
        if is_mixed { &self.0.pipeline_router } else { &self.0.router }
    }

    fn retry_without_additions(
        self,
        batch: Batch,
        outcome: Outcome,
        order: Order,
    ) -> Boxed<'a, Outcome> {
        Box::pin(async move {
            let mut replies = match &outcome {
                Ok(replies) if replies.contains(&REFUSED) => replies.clone(),
                Err(ExecuteError::DiskFull) => vec![REFUSED; batch.len()],
                _ => return outcome,
            };
            let (again, positions) = admissible(&batch, &replies, order);
            if again.is_empty() {
                return outcome;
            }
            let answers = match self.0.execute_pinned(self.router_for(&again), again, order).await {
                Ok(answers) => answers,
                Err(ExecuteError::Unknown) => {
                    vec![Reply::Error(ReplyError::Undecided); positions.len()]
                }
                Err(_) => return outcome,
            };
            for (position, answer) in positions.into_iter().zip(answers) {
                replies[position] = answer;
            }
            Ok(replies)
        })
    }
}

/// The refused commands that add nothing and that no later command has overtaken, with their
/// positions.
fn admissible(batch: &Batch, replies: &[Reply], order: Order) -> (Batch, Vec<usize>) {
    // Without the refused additions, which never run.
    let (mut rest, mut outcomes, mut commands) = (Batch::new(), Vec::new(), Vec::new());
    for (position, ((command, bytes), reply)) in batch.each().zip(replies).enumerate() {
        let is_refused = *reply == REFUSED;
        if !is_refused || command.adds_nothing() {
            rest.push_encoded(bytes);
            outcomes.push(if is_refused { Reply::Error(ReplyError::Held) } else { Reply::Ok });
            commands.push((position, bytes));
        }
    }
    let (mut again, mut positions) = (Batch::new(), Vec::new());
    for nth in safe_to_retry(&rest, &outcomes, order) {
        again.push_encoded(commands[nth].1);
        positions.push(commands[nth].0);
    }
    (again, positions)
}
