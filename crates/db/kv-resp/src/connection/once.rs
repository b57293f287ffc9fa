//! Command prefixes. `KONTIKI.ONCE token command ..` adds an idempotency token, and
//! `KONTIKI.FENCE lock token command ..` a fencing token. One command can have both.

use kv_commands::arguments::{lock_name, unsigned};
use kv_commands::{Command, Control, Handler};
use kv_core::{Batch, Fence, RequestName};
use kv_node::api::ANSWER_KEPT;
use kv_node::api::accounts::scope_tokens;
use resp::Request;

use super::auth::Auth;
use super::transaction::is_exec;
use super::{Connection, Next, Pending, Rejected, admit};
use crate::error::CommandError;
use crate::limits;
use crate::session::Frontend;

/// A command's optional idempotency token and fence.
#[derive(Clone, Copy, Debug, Default)]
struct Terms<'a> {
    token: Option<&'a [u8]>,
    fence: Option<Fence<'a>>,
}

/// The idempotency token and fence of an open transaction.
#[derive(Clone, Debug, Default)]
pub(super) struct KeptTerms {
    token: Option<Vec<u8>>,
    fence: Option<(Vec<u8>, u64)>,
}

impl<'a> Terms<'a> {
    /// Strips the prefixes from a request, and returns them with the command that follows.
    fn take(
        frontend: &Frontend,
        (auth, database): (&Auth, u8),
        request: &mut Request<'a>,
        first: Command,
    ) -> Result<(Self, Command), Rejected> {
        let (mut terms, mut command) = (Self::default(), first);
        loop {
            let arguments = match command.spec.handler {
                Handler::Control(Control::Once) if terms.token.is_none() => {
                    let token = request.get(1).unwrap_or_default();
                    if token.is_empty() || token.len() > kv_core::limits::REQUEST_NAME_BYTES_MAX {
                        return Err(CommandError::fixed("ERR a token has 1 to 256 bytes").into());
                    }
                    terms.token = Some(token);
                    2
                }
                Handler::Control(Control::Fence) if terms.fence.is_none() => {
                    let name = lock_name(request.get(1).unwrap_or_default())?;
                    let token = unsigned(request.get(2).unwrap_or_default())?;
                    terms.fence = Some(Fence { name, token });
                    3
                }
                _ => return Ok((terms, command)),
            };
            *request = request.skip(arguments);
            command = admit(frontend, auth, Some(database), request)?;
        }
    }

    /// Adds the only command of `request` to a batch. The idempotency token is the outer wrapper,
    /// so a retry gets the saved reply even if the lock is lost.
    fn push(self, request: &Batch, sequence: u64, batch: &mut Batch) {
        let mut fenced = Batch::new();
        match self.fence {
            Some(fence) => fenced.push_fenced(fence, request),
            None => fenced.append(request),
        }
        match self.token {
            Some(token) => batch.push_once(RequestName { sequence, ..name(token) }, &fenced),
            None => batch.append(&fenced),
        }
    }

    fn keep(self) -> KeptTerms {
        KeptTerms {
            token: self.token.map(<[u8]>::to_vec),
            fence: self.fence.map(|fence| (fence.name.to_vec(), fence.token)),
        }
    }
}

impl KeptTerms {
    /// Whether a lock must be held, also to read.
    pub(super) const fn has_fence(&self) -> bool {
        self.fence.is_some()
    }

    /// Returns true if there is neither a token nor a lock.
    pub(super) const fn is_empty(&self) -> bool {
        self.token.is_none() && self.fence.is_none()
    }

    /// The transaction on these terms. The fingerprint is that of all its commands, of which a staged
    /// one has only the first here.
    pub(super) fn wrap(&self, transaction: &Batch, fingerprint: u64) -> Batch {
        let fence = self.fence.as_ref();
        let terms = Terms {
            token: self.token.as_deref(),
            fence: fence.map(|(name, token)| Fence { name, token: *token }),
        };
        let mut batch = Batch::new();
        terms.push(transaction, fingerprint, &mut batch);
        batch
    }
}

/// The idempotency key for a token.
fn name(token: &[u8]) -> RequestName<'_> {
    RequestName {
        bytes: token,
        sequence: 0,
        previous: None,
        keep_ms: u64::try_from(ANSWER_KEPT.as_millis()).unwrap_or(u64::MAX),
    }
}

impl Connection {
    /// Runs the `KONTIKI.ONCE` or `KONTIKI.FENCE` that the input begins with.
    pub(super) fn run_on_terms(&mut self, first: Command) -> Option<Next> {
        let Ok(Some(mut request)) = self.decoder.decode(&self.input[self.done..]) else {
            return Some(Next::Read);
        };
        let bytes = request.consumed();
        let in_transaction = self.transaction.is_some();
        if !self.pending.is_empty() && (in_transaction || self.job.is_some()) {
            return Some(Next::Execute);
        }
        let is_exec = in_transaction && is_exec(&self.frontend.commands, &request);
        let refused = |text| Err(CommandError::fixed(text));
        let mut batch = Batch::new();
        let result = match Terms::take(
            &self.frontend,
            (&self.auth, self.client.database()),
            &mut request,
            first,
        ) {
            Err(rejected) => {
                self.done += bytes;
                self.reject(rejected, is_exec);
                return None;
            }
            Ok((terms, command)) => match command.spec.handler {
                Handler::Control(Control::Exec) if in_transaction => {
                    self.terms = terms.keep();
                    self.done += bytes;
                    self.count(command);
                    return Some(Next::Transaction);
                }
                _ if in_transaction => refused(
                    "ERR inside MULTI only EXEC can have a token: KONTIKI.ONCE token EXEC, \
                     KONTIKI.FENCE lock token EXEC",
                ),
                Handler::Write(write) => {
                    let is_waiting = !self.pending.is_empty();
                    if !self.budget.admits(&self.frontend, command, &request, is_waiting) {
                        return Some(Next::Execute);
                    }
                    let mut one = Batch::new();
                    write(&request, &mut one).map(|shape| {
                        terms.push(&one, 0, &mut batch);
                        (command, shape)
                    })
                }
                Handler::Control(Control::Script) => refused("ERR a script cannot have a token"),
                _ => refused("ERR only commands that write need a token"),
            },
        };
        if !batch.is_empty()
            && !self.pending.is_empty()
            && (self.pending.len() >= limits::BATCH_COMMANDS_MAX
                || self.batch.bytes().len() + batch.bytes().len() > limits::BATCH_BYTES_AIM)
        {
            return Some(Next::Execute);
        }
        self.done += bytes;
        match result {
            Ok((command, shape)) => {
                let batch = scope_tokens(self.frontend.handle.database(), self.auth.user(), batch);
                self.batch.append(&batch);
                self.budget.add_write();
                self.count(command);
                self.pending.push(Pending::Reply(command, shape));
            }
            Err(error) if is_exec => self.refuse_exec(error),
            Err(error) => self.refuse(error),
        }
        None
    }
}
