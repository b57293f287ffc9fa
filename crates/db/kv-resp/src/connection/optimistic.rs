//! Hands scripts, and transactions that cannot be split by group, to the [`crate::executor`].

use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;
use kv_commands::{Command, Control, Handler};
use resp::Decoder;

use super::observe::LargeReplies;
use super::redirect::admit_here;
use super::transaction::{Ending, NOT_IN_TRANSACTION, Queue};
use super::watched::Watched;
use super::{Connection, check};
use crate::error::CommandError;
use crate::executor::{Caller, Work};
use crate::limits;
use crate::session::Session;

/// Pipelined scripts that are submitted together, so that they share a commit.
const PIPELINED_SCRIPTS_MAX: usize = 256;

impl Connection {
    pub(super) fn caller(&self) -> Caller {
        Caller {
            client: Arc::clone(&self.client),
            user: self.auth.shared_user(),
            protocol: self.protocol,
            database: self.client.database(),
        }
    }

    /// Runs the scripting command that the input begins with, and any scripts that follow a script.
    pub(super) async fn run_scripts(&mut self, first: Command) {
        let Ok(Some(request)) = self.decoder.decode(&self.input[self.done..]) else {
            return;
        };
        let mut end = self.done + request.consumed();
        let mut ends = vec![(first, end)];
        // The connection's own decoder must not look ahead: it remembers a partial request.
        let mut decoder = Decoder::new(limits::REQUEST);
        while first.spec.runs_script()
            && ends.len() < PIPELINED_SCRIPTS_MAX
            && end - self.done < limits::BATCH_BYTES_AIM
            && let Ok(Some(request)) = decoder.decode(&self.input[end..])
            && !request.is_empty()
            && let Ok(command) = admit_here(&self.frontend, &self.client, &self.auth, &request)
            && command.spec.runs_script()
            // `CLIENT CACHING` and `CLIENT REPLY SKIP` apply to one request.
            && !(self.mode.is_tracking || self.output.is_skipping())
        {
            end += request.consumed();
            ends.push((command, end));
        }
        let requests = Bytes::copy_from_slice(&self.input[self.done..end]);
        let (work, began) = (Work::Pipeline(self.caller(), requests), Instant::now());
        let replies: Vec<_> = match self.frontend.run_optimistically(work).await {
            Ok(outcome) => outcome.encoded.into_iter().flatten().map(Ok).collect(),
            // If the outcome is unknown, any of them may have run.
            Err(error) => vec![Err(error); ends.len()],
        };
        let share = began.elapsed() / u32::try_from(replies.len().max(1)).unwrap_or(u32::MAX);
        let mut large = LargeReplies::default();
        for (position, ((command, end), reply)) in ends.into_iter().zip(replies).enumerate() {
            self.done = end;
            self.count(command);
            let stats = self.frontend.stats.thread(self.thread);
            stats.spend(command.index, share);
            match reply {
                Ok(reply) => {
                    self.frontend.count_if_error(self.thread, &reply);
                    self.doubt.see_reply(&reply);
                    large.add(&self.frontend, position, reply.len());
                    self.output.append(reply);
                }
                Err(error) => self.refuse(error),
            }
        }
        large.record(self);
        self.took(began.elapsed());
    }

    /// Runs a transaction in the executor. Its local commands run afterwards, as they always do.
    pub(super) async fn execute_optimistically(
        &mut self,
        queue: &Queue,
        watched: &Watched,
    ) -> Result<Ending, CommandError> {
        let requests = queue.segments.clone();
        let work = Work::Transaction(self.caller(), requests, watched.keys.clone());
        let outcome = self.frontend.run_optimistically(work).await?;
        if outcome.is_discarded {
            return Ok(Ending::Discarded);
        }
        let (frontend, output, protocol) = (&*self.frontend, &mut self.output, self.protocol);
        let mut session = Session { frontend, client: &self.client, protocol: &mut self.protocol };
        let mut replies = outcome.encoded.into_iter();
        let end = output.bytes() + kv_commands::REPLY_BYTES_MAX;
        output.encoder(protocol).array(replies.len());
        queue.for_each(|request| {
            let Some(reply) = replies.next() else { return };
            if let Some(reply) = reply {
                frontend.count_if_error(self.thread, &reply);
                return output.append(reply);
            }
            let (is_full, out) = (output.bytes() > end, &mut output.encoder(protocol));
            let result = match check(frontend, request).map(|it| (it, it.spec.handler)) {
                Ok((command, Handler::Local)) => session.run_queued(command, request, out, is_full),
                Ok((_, Handler::Control(Control::Unwatch))) => return out.ok(),
                _ => Err(NOT_IN_TRANSACTION),
            };
            match result {
                Ok(None) => {}
                Ok(Some(job)) => output.defer(protocol, *job),
                Err(error) => out.error(error.text()),
            }
        });
        Ok(Ending::Answered)
    }
}
