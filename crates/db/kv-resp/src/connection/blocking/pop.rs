//! Takes an element for a blocked client, exactly once.
//!
//! A pop carries an idempotency key. If its outcome is unknown, a second request under that key
//! returns its reply.

use core::sync::atomic::Ordering;
use std::sync::Arc;

use kv_core::{Batch, Reply, ReplyError};
use kv_node::api::PinnedReplies;
use kv_node::api::push::{Invitation, Round};
use push_core::{PopSession, cancellation, is_cancelled};
use tokio::time::{Instant, sleep};

use super::{BACKOFF_MAX, Outcome, Wait};
use crate::error::CommandError;
use crate::executor::Work;
use crate::session::Frontend;
use crate::{limits, query, random};

/// How a client takes an element. An index is that of a key, and `None` stands for any.
pub(super) enum Take {
    /// In a request of its own.
    Alone(Option<usize>),
    /// Together with the clients behind it.
    Leading(usize, Round),
    /// In the round of a client ahead of it.
    Invited(usize, Invitation),
    /// It learns the outcome of its last pop.
    InDoubt,
}

/// A pop with its idempotency key.
pub(super) struct Pop {
    batch: Batch,
    /// The index of its key; `None` for any.
    chosen: Option<usize>,
    /// Its session, once the connection has begun another.
    session: Option<PopSession>,
}

impl Wait {
    /// How the client takes from the key with this index, which has this many elements. `None` if
    /// it declines its invitation, and waits for its own turn.
    pub(super) fn take_from(
        &self,
        nth: usize,
        available: u64,
        invitation: Option<Invitation>,
    ) -> Option<Take> {
        let (database, key) = (self.frontend.handle.database(), &self.blocking.keys()[nth]);
        // A move between groups is a transaction of its own.
        let is_in_one_group = (self.blocking.destination())
            .is_none_or(|destination| database.group_of(destination) == database.group_of(key));
        let has_blocked = self.unblocked.is_some();
        Some(match invitation {
            Some(invitation) if is_in_one_group => Take::Invited(nth, invitation),
            Some(_) => return None,
            None if is_in_one_group && has_blocked && available > 1 => {
                let round = self.waiting.round(nth, available);
                round.map_or(Take::Alone(Some(nth)), |round| Take::Leading(nth, round))
            }
            None => Take::Alone(Some(nth)),
        })
    }

    /// Completes an attempt. If the caller stops waiting, the pop stays in doubt.
    pub(super) async fn take(&mut self, take: Take) -> Outcome {
        self.waiting.decline_invitations();
        let (frontend, client) = (Arc::clone(&self.frontend), Arc::clone(&self.client));
        let chosen = match &take {
            Take::Alone(chosen) => *chosen,
            Take::Leading(nth, _) | Take::Invited(nth, _) => Some(*nth),
            Take::InDoubt => None,
        };
        let is_repeat = matches!(take, Take::InDoubt);
        if !is_repeat {
            let command = self.blocking.take(chosen);
            if command.is_read() {
                let reply = read(&frontend, &command).await?;
                return Ok(self.served(Some(reply)));
            }
            let batch = self.session.wrap(command, || random::hex(32));
            self.in_doubt = Some(Pop { batch, chosen, session: None });
        }
        let pop = &self.in_doubt.as_ref().expect("it was sent now, or is in doubt").batch;
        // By now the client may be hanging up, so no element is removed for it.
        let cancels = is_repeat && self.blocking.removes_elements();
        let batch = if cancels { cancellation(pop) } else { pop.clone() };
        let popping = client.popping.lock().await;
        let replies = match take {
            Take::Alone(_) | Take::InDoubt => frontend.execute_alone(batch).await,
            Take::Leading(_, round) => {
                Ok(vec![frontend.handle.database().lead_round(round, batch).await])
            }
            Take::Invited(_, invitation) => Ok(vec![invitation.accept(batch).await]),
        };
        let reply = reply_of(&frontend, replies).await;
        drop(popping);
        let mut pop = self.in_doubt.take().expect("it was in flight");
        match reply {
            Ok(reply) if cancels && is_cancelled(&reply) => {
                self.waiting.wake();
                Ok(self.served(None))
            }
            Ok(reply) => {
                self.release(pop, &reply);
                Ok(self.served(Some(reply)))
            }
            Err(error) if !is_repeat && error != CommandError::UNKNOWN => Err(error),
            Err(_) => {
                pop.session = pop.session.take().or_else(|| self.session.restart());
                self.in_doubt = Some(pop);
                Err(CommandError::UNKNOWN)
            }
        }
    }

    /// Whether a reply holds elements that exist nowhere else.
    pub(super) fn has_removed(&self, reply: &Reply) -> bool {
        self.blocking.removes_elements() && matches!(reply, Reply::Output(_))
    }

    /// Cancels, in the background, the pop in doubt of a client that will get no element. If that
    /// pop has already run, its elements are lost.
    pub(super) fn abandon_pop(&mut self) {
        let Some(pop) = self.in_doubt.take().filter(|_| self.blocking.removes_elements()) else {
            return;
        };
        let (frontend, blocking) = (Arc::clone(&self.frontend), self.blocking.clone());
        let (batch, began) = (cancellation(&pop.batch), Instant::now());
        tokio::spawn(async move {
            while began.elapsed() < limits::BLOCKED_OUTAGE_MAX {
                let replies = frontend.execute_alone(batch.clone()).await;
                match reply_of(&frontend, replies).await {
                    Ok(reply @ Reply::Output(_)) if blocking.is_served(&reply) => {
                        return count_lost(&frontend);
                    }
                    Ok(_) => return,
                    Err(_) => sleep(BACKOFF_MAX).await,
                }
            }
        });
    }

    /// Frees the saved copy of a large reply in the background.
    fn release(&mut self, mut pop: Pop, reply: &Reply) {
        let session = pop.session.as_mut().unwrap_or(&mut self.session);
        let key = self.blocking.take(pop.chosen).first_key();
        let Some(batch) = key.and_then(|key| session.release(key, reply.payload_bytes())) else {
            return;
        };
        let frontend = Arc::clone(&self.frontend);
        tokio::spawn(async move {
            if let Err(error) = frontend.handle.database().execute(batch).await {
                tracing::debug!("the saved reply of a pop stays until it expires: {error}");
            }
        });
    }
}

/// Counts a pop whose client has left before it got the elements.
pub(super) fn count_lost(frontend: &Frontend) {
    frontend.lost_pops.fetch_add(1, Ordering::Relaxed);
}

/// Runs a blocking command that only reads.
async fn read(
    frontend: &Arc<Frontend>,
    command: &kv_core::Command<'_>,
) -> Result<Reply, CommandError> {
    let reply = query::read(frontend.handle.database(), command).await?;
    let mut plain = Batch::new();
    plain.push(command);
    let replies = match reply {
        Reply::Error(ReplyError::AcrossGroups) => frontend.execute_alone(plain).await,
        // The executor builds the reply on this node, where it may be as long as a string.
        Reply::Error(ReplyError::AnswerTooLarge) => {
            frontend.run_optimistically(Work::Commands(plain)).await.map(|it| it.replies)
        }
        reply => return settled(reply),
    };
    reply_of(frontend, replies).await
}

/// The reply to one command. A pinned reply is fetched whole before any of it is sent: if its node
/// fails meanwhile, the pop is in doubt, and another replica has the pin too.
async fn reply_of(
    frontend: &Frontend,
    replies: Result<Vec<Reply>, CommandError>,
) -> Result<Reply, CommandError> {
    match PinnedReplies::collect(frontend.handle.database(), replies?).await.pop() {
        None | Some(Reply::Error(ReplyError::Undecided)) => Err(CommandError::UNKNOWN),
        Some(reply) => settled(reply),
    }
}

/// Turns a retryable error reply into a failure.
pub(super) fn settled(reply: Reply) -> Result<Reply, CommandError> {
    use ReplyError::{DiskFull, Elsewhere, Held, NotReached, TooManyAnswers};
    match reply {
        Reply::Error(error @ (DiskFull | Elsewhere | Held | NotReached | TooManyAnswers)) => {
            Err(CommandError::of_reply(error, ""))
        }
        reply => Ok(reply),
    }
}
