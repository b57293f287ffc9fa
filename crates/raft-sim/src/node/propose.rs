//! What clients ask a node to write.

use bytes::Bytes;
use kv_core::Batch;
use raft::{ProposeError, Proposed};

use super::room::check_room;
use super::{NodeContext, RaftNode};
use crate::database;
use crate::machine::Command;

impl RaftNode {
    /// Proposes a client's write; the answer comes in [`super::Outputs::writes`].
    ///
    /// # Errors
    ///
    /// When the core refuses: the write certainly never happens.
    pub fn propose(
        &mut self,
        context: &mut NodeContext<'_>,
        command: &Command,
    ) -> Result<Proposed, ProposeError> {
        self.propose_numbered(context, command.number, command.encode())
    }

    /// Proposes commands of the database; the answer comes in [`super::Outputs::writes`], too.
    ///
    /// # Errors
    ///
    /// When the core refuses.
    pub fn propose_commands(
        &mut self,
        context: &mut NodeContext<'_>,
        number: u64,
        batch: &Batch,
    ) -> Result<Proposed, ProposeError> {
        let payload = database::payload(number, context.reference(), batch);
        self.propose_numbered(context, number, payload)
    }

    /// Proposes bytes that mean nothing to the state machine.
    ///
    /// # Errors
    ///
    /// When the core refuses.
    pub fn propose_bytes(
        &mut self,
        context: &mut NodeContext<'_>,
        bytes: Bytes,
    ) -> Result<Proposed, ProposeError> {
        self.watch_clock(context);
        check_room(context)?;
        let proposed = self.raft.propose(context.now, bytes)?;
        self.pump(context);
        Ok(proposed)
    }

    fn propose_numbered(
        &mut self,
        context: &mut NodeContext<'_>,
        number: u64,
        payload: Bytes,
    ) -> Result<Proposed, ProposeError> {
        self.watch_clock(context);
        check_room(context)?;
        let proposed = self.raft.propose(context.now, payload)?;
        self.waiting.push(proposed, number);
        self.pump(context);
        Ok(proposed)
    }
}
