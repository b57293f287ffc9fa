//! Runs the steps of a client's job: scripts, plain commands and transactions.

use std::cell::RefCell;

use bytes::{Bytes, BytesMut};
use kv_commands::{Command, Control, Handler, Hits, Role};
use kv_core::Operand;
use resp::{Decoder, Encoder, Request};

use super::declared::for_each_request;
use super::host::{Host, Stop};
use super::scripts::Scripts;
use super::{Caller, Outcome, RequestReply, Requests, Step, StepReply, functions};
use crate::databases::selected_by;
use crate::error::CommandError;
use crate::limits;
use crate::session::Frontend;

/// The initial capacity of a reply.
const REPLY_BYTES: usize = 64;

/// One attempt at a job, which is the overlay's unit of this number.
pub(super) struct Runner<'a> {
    pub(super) frontend: &'a Frontend,
    pub(super) host: &'a RefCell<Host>,
    pub(super) scripts: &'a mut Scripts,
    pub(super) unit: usize,
    pub(super) outcome: &'a mut Outcome,
}

impl Runner<'_> {
    /// Runs the first step, and further ones while the round `has_room` after so many. The step that
    /// is stopped must be rolled back to the overlay's savepoint.
    pub(super) fn run(
        &mut self,
        requests: &Requests,
        decoder: &mut Decoder,
        has_room: impl Fn(usize) -> bool,
    ) -> Result<(), Stop> {
        let mut bytes = 0;
        for step in &requests.steps {
            self.host.borrow_mut().begin_step();
            let reply = match step {
                Step::Request(request) => self.lone(requests, request, decoder)?,
                Step::Transaction(segments, watched) => {
                    self.transaction(requests, (segments, watched), decoder)?
                }
            };
            let mut host = self.host.borrow_mut();
            host.validate_listings(self.unit)?;
            self.outcome.messages.append(&mut host.messages);
            drop(host);
            bytes += match &reply {
                StepReply::Request(reply) => encoded_bytes(reply),
                StepReply::Transaction(replies) => replies.iter().map(encoded_bytes).sum(),
                StepReply::Discarded | StepReply::Failed(_) => 0,
            };
            self.outcome.steps.push(reply);
            if bytes >= limits::OUTPUT_BYTES_MAX || !has_room(self.outcome.steps.len()) {
                break;
            }
        }
        Ok(())
    }

    fn lone(
        &mut self,
        Requests { caller, is_window, .. }: &Requests,
        request: &Bytes,
        decoder: &mut Decoder,
    ) -> Result<StepReply, Stop> {
        let mut reply = Err(CommandError::NO_REPLY.into());
        for_each_request(self.frontend, [request], decoder, |command, request| {
            reply = self.request(caller, *is_window, command, request);
            false
        });
        reply.map(StepReply::Request)
    }

    fn transaction(
        &mut self,
        Requests { caller, is_window, .. }: &Requests,
        (segments, watched): (&[Bytes], &[(Vec<u8>, Operand<'_>)]),
        decoder: &mut Decoder,
    ) -> Result<StepReply, Stop> {
        for (key, state) in watched {
            if !self.host.borrow_mut().is_unchanged(key, *state)? {
                return Ok(StepReply::Discarded);
            }
        }
        let (mut replies, mut result) = (Vec::new(), Ok(()));
        let (mut bytes, caller) = (0, &mut caller.clone());
        for_each_request(self.frontend, segments, decoder, |command, request| {
            caller.database = selected_by(command.spec, request).unwrap_or(caller.database);
            let reply = match command.spec.handler {
                // Libraries are not changed by the commit, and a retry would change them twice.
                Handler::Control(control)
                    if control != Control::Script || functions::changes(command) =>
                {
                    Ok(RequestReply::Local)
                }
                _ => self.request(caller, *is_window, command, request),
            };
            result = reply.and_then(|reply| {
                bytes += encoded_bytes(&reply);
                replies.push(reply);
                // There is room for the framing of the longest string.
                if bytes > kv_commands::REPLY_BYTES_MAX + REPLY_BYTES {
                    let text = "ERR the replies exceed 512 MiB; nothing was written";
                    return Err(CommandError::fixed(text).into());
                }
                Ok(())
            });
            result.is_ok()
        });
        result.map(|()| StepReply::Transaction(replies))
    }

    /// Runs a request that was admitted by its connection.
    fn request(
        &mut self,
        caller: &Caller,
        is_window: bool,
        command: Command,
        request: &Request<'_>,
    ) -> Result<RequestReply, Stop> {
        let is_script = matches!(command.spec.handler, Handler::Control(_));
        let mut host = self.host.borrow_mut();
        host.set_caller(caller);
        host.overlay.begin_request(false);
        host.overlay.report_changes(is_window && !is_script);
        let (mut reply, mut large) = (BytesMut::with_capacity(REPLY_BYTES), BytesMut::new());
        let out = &mut Encoder::new(&mut reply, caller.protocol);
        let result = match (command.spec.handler, command.spec.role) {
            (Handler::Control(_), _) => {
                drop(host);
                self.scripts.run(command, request, out)?
            }
            (Handler::Local, Role::Publish { is_sharded }) if is_window => {
                let position = self.outcome.messages.len() + host.messages.len();
                match host.queue_message(is_sharded, request)? {
                    Ok(()) => return Ok(RequestReply::Published(position)),
                    refused => refused,
                }
            }
            (Handler::Local | Handler::Container(_), _) => return Ok(RequestReply::Local),
            _ => {
                host.hits = Hits::default();
                let ran = host.run(command, request, out, Some(&mut large))?;
                let hits = host.hits;
                self.outcome.hits.hits += hits.hits;
                self.outcome.hits.misses += hits.misses;
                ran
            }
        };
        result.unwrap_or_else(|error| out.error(error.text()));
        Ok(RequestReply::Encoded(if large.is_empty() { reply } else { large }))
    }
}

fn encoded_bytes(reply: &RequestReply) -> usize {
    match reply {
        RequestReply::Encoded(reply) => reply.len(),
        RequestReply::Local | RequestReply::Published(_) => 0,
    }
}
