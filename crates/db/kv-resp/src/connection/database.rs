//! The database chosen with `SELECT`. Requests are rewritten in the input buffer to qualify their
//! keys with it, so that no other part of a connection needs to know it.

use bytes::BytesMut;
use kv_commands::databases::qualify;
use kv_commands::{Command, Control, Handler, Role};
use resp::{Decoder, encode_request};

use super::{Connection, Next};
use crate::limits;

impl Connection {
    /// The database in which the next request runs.
    #[inline]
    pub(super) fn database(&self) -> u8 {
        let queued = self.transaction.as_ref().and_then(|queue| queue.selected);
        queued.unwrap_or_else(|| self.client.database())
    }

    /// Qualifies the complete requests of the input, up to one that may select another database.
    /// The input must begin with a complete request that is not empty.
    pub(super) fn qualify_input(&mut self) -> Option<Next> {
        let (database, mut decoder) = (self.database(), Decoder::new(limits::REQUEST));
        // The end of a transaction may undo its `SELECT`.
        let is_tentative = database != self.client.database();
        let may_select = |Command { spec, .. }| match spec.handler {
            Handler::Control(Control::Exec | Control::Discard | Control::Once | Control::Fence) => {
                is_tentative
            }
            _ => matches!(spec.role, Role::Select | Role::Reset),
        };
        let (mut end, mut qualified) = (self.done, BytesMut::new());
        while let Ok(Some(request)) = decoder.decode(&self.input[end..])
            && !request.is_empty()
        {
            let bytes = &self.input[end..end + request.consumed()];
            end += bytes.len();
            match qualify(database, &self.frontend.commands, &request) {
                Some(arguments) => encode_request(&mut qualified, &arguments),
                None => qualified.extend_from_slice(bytes),
            }
            if self.frontend.commands.find(&request[0]).is_some_and(may_select) {
                break;
            }
        }
        self.qualified = self.done + qualified.len();
        qualified.extend_from_slice(&self.input[end..]);
        self.input.truncate(self.done);
        self.input.extend_from_slice(&qualified);
        self.decoder.restart();
        None
    }
}
