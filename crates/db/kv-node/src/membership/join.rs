//! Finding the member that can admit this node to a cluster, and confirming the membership.

use core::time::Duration;

use raft::Membership;
use tokio::time::sleep;

use crate::membership::Members;
use crate::transport::{FrameError, Joined, Recipient, Welcome};

/// The pause between rounds of join requests, and between checks whether a learner can be promoted.
pub(crate) const JOIN_PAUSE: Duration = Duration::from_millis(250);

impl Members {
    /// Whether a condition holds for the cluster's current membership. While a node that was added
    /// again catches up, its log shows memberships from before its removal.
    pub(crate) async fn membership_is(&self, condition: impl Fn(&Membership) -> bool) -> bool {
        let published = &self.home.replica.published;
        if !condition(&published.snapshot().membership) || self.home.read_barrier().await.is_err() {
            return false;
        }
        // The snapshot is published periodically.
        let applied = self.home.replica.engine.applied();
        while published.snapshot().last_index < applied {
            sleep(JOIN_PAUSE).await;
        }
        condition(&published.snapshot().membership)
    }
}

/// Asks the members in turn, following redirects, until one succeeds. The error is the last
/// refusal.
pub(crate) async fn ask_in_turn<A: Future<Output = Result<Joined, FrameError>>>(
    members: &[String],
    rounds: usize,
    ask: impl Fn(Recipient) -> A,
) -> Result<Welcome, String> {
    let mut reason = String::new();
    for _ in 0..rounds {
        for member in members {
            let mut answer = ask(Recipient::At(member.clone())).await;
            if let Ok(Joined::NotLeader { address: Some(leader) }) = &answer {
                answer = ask(Recipient::At(leader.clone())).await;
                // Only this link may be broken.
                if answer.as_ref().is_err_and(|error| !error.is_refusal()) {
                    answer = ask(Recipient::LeaderBehind(member.clone())).await.or(answer);
                }
            }
            match answer {
                Ok(Joined::Done(welcome)) => return Ok(welcome),
                Ok(Joined::NotLeader { .. }) => {
                    reason = format!("{member} knows no leader at the moment");
                }
                Ok(Joined::Refused { reason: text }) => reason = format!("{member}: {text}"),
                Err(error) => reason = format!("{member} is unreachable: {error}"),
            }
        }
        sleep(JOIN_PAUSE).await;
    }
    Err(reason)
}
