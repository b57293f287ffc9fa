//! Reads what the keys of a blocking command hold, and chooses one.

use kv_core::{Command, Reply};
use kv_node::api::Freshness;
use tokio::time::Instant;

use super::pop::settled;
use super::{CLAIM_INTERVAL_MIN, Wait};
use crate::error::CommandError;
use crate::query;

/// How many of a command's first keys are probed on their own if its keys cannot all be read.
const FALLBACK_KEYS_MAX: usize = 16;

/// The result of a probe.
pub(super) enum Probed {
    /// The client may take from the key with this index, which has this many elements.
    Key(usize, u64),
    /// The command finds out itself what its keys have.
    AnyKey,
    /// The keys have nothing for this client.
    Nothing,
    /// The probe has found an error, such as a key of another type.
    Reply(Reply),
}

impl Wait {
    /// With `takes_surplus`, the client need not head a queue if those ahead of it leave an element.
    pub(super) async fn probe(&mut self, takes_surplus: bool) -> Result<Probed, CommandError> {
        let keys = self.blocking.keys().len();
        let probed = self.probe_first(keys, takes_surplus).await;
        if probed.is_err()
            && self.frontend.handle.database().reads(Freshness::Linearizable).may_fail_by_key()
            && self.blocking.wanted().is_counted()
        {
            // An unavailable group does not matter to the keys that take priority over its own.
            for count in (1..keys).take(FALLBACK_KEYS_MAX) {
                match self.probe_first(count, takes_surplus).await {
                    Ok(Probed::Nothing) => {}
                    Ok(found) => return Ok(found),
                    Err(_) => break,
                }
            }
        }
        match probed {
            Ok(Probed::Nothing) => self.probe_claims().await,
            probed => probed,
        }
    }

    /// Finds out whether a pending entry can be claimed, and when to look again.
    async fn probe_claims(&mut self) -> Result<Probed, CommandError> {
        let Some(reads) = self.blocking.probe_claims() else {
            return Ok(Probed::Nothing);
        };
        let (replies, _) = self.read(reads).await?;
        let now = self.frontend.handle.database().time_of_day();
        let wait = self.blocking.time_to_claim(&replies, now);
        self.claim_at = wait.and_then(|it| Instant::now().checked_add(it.max(CLAIM_INTERVAL_MIN)));
        Ok(if wait.is_some_and(|it| it.is_zero()) { Probed::AnyKey } else { Probed::Nothing })
    }

    /// The same for only this many of the keys.
    async fn probe_first(
        &mut self,
        count: usize,
        takes_surplus: bool,
    ) -> Result<Probed, CommandError> {
        let Some(mut reads) = self.blocking.probe() else {
            return Ok(Probed::AnyKey);
        };
        reads.truncate(count);
        let (replies, is_atomic) = self.read(reads).await?;
        let available = match self.blocking.probed(replies) {
            Ok(available) => available,
            Err(reply) => return Ok(Probed::Reply(reply)),
        };
        self.waiting.survey(&available).await;
        self.overtime.probed(&available);
        let choice = |nth: usize, available: &[u64]| (nth, available[nth]);
        let Some(nth) = self.waiting.choose(&available, takes_surplus) else {
            return Ok(Probed::Nothing);
        };
        let mut chosen = choice(nth, &available);
        while !is_atomic && let Some(reads) = self.blocking.recheck(chosen.0) {
            let (replies, _) = self.read(reads).await?;
            let available = match self.blocking.probed(replies) {
                Ok(available) => available,
                Err(reply) => return Ok(Probed::Reply(reply)),
            };
            if available.iter().any(|count| *count > 0) {
                self.waiting.survey(&available).await;
            }
            let Some(earlier) = self.waiting.choose(&available, takes_surplus) else { break };
            chosen = choice(earlier, &available);
        }
        Ok(Probed::Key(chosen.0, chosen.1))
    }

    /// Returns the replies, and whether they are from one instant.
    async fn read(&self, reads: Vec<Command<'_>>) -> Result<(Vec<Reply>, bool), CommandError> {
        let database = self.frontend.handle.database();
        let (replies, is_atomic) =
            query::read_all(database, &reads, Freshness::Linearizable).await?;
        let replies = replies.into_iter().map(settled).collect::<Result<_, _>>()?;
        Ok((replies, is_atomic))
    }
}
