//! Lets a large read run again behind the later writes of its batch, to stream its reply. Where only
//! commands that share a key keep their order, it may pass the writes of other keys.

use std::collections::BTreeSet;

use kv_commands::{CommandTable, Handler, Lookup, Spec};
use kv_node::api::Pipeline;
use resp::{Decoder, Request};

use crate::limits;
use crate::session::Frontend;

/// The keys of the reads of one batch that run again behind its writes.
#[derive(Default)]
pub(in crate::connection) struct MovedReads(BTreeSet<Vec<u8>>);

impl MovedReads {
    /// Whether a read must move too, or it could return an earlier state than one before it.
    pub(in crate::connection) fn affect(&self, spec: &Spec, request: &Request<'_>) -> bool {
        spec.keys_of(request).any(|key| self.0.contains(key))
    }

    /// Adds a read, unless it must precede a write among the `requests` that begin with it.
    pub(in crate::connection) fn add(
        &mut self,
        frontend: &Frontend,
        spec: &Spec,
        read: &Request<'_>,
        requests: &[u8],
    ) -> bool {
        let database = frontend.handle.database();
        let may_move = super::is_needed(database)
            && Pipeline(database).may_reorder_keys(frontend.order)
            && may_pass_writes(&frontend.commands, requests);
        if may_move {
            self.0.extend(spec.keys_of(read).map(<[u8]>::to_vec));
        }
        may_move
    }
}

/// Whether the first of some requests, a read, shares no key with the writes among them. Nor may
/// the reads that would run again with it.
fn may_pass_writes(table: &CommandTable, mut input: &[u8]) -> bool {
    let (mut decoder, mut moved) = (Decoder::new(limits::REQUEST), BTreeSet::<Vec<u8>>::new());
    while let Ok(Some(request)) = decoder.decode(input) {
        input = &input[request.consumed()..];
        let spec = match (!request.is_empty()).then(|| table.lookup(&request)) {
            Some(Lookup::Known(command)) if command.spec.accepts(request.len()) => command.spec,
            _ => continue,
        };
        let keys: BTreeSet<_> = spec.keys_of(&request).map(<[u8]>::to_vec).collect();
        // Such a command may read keys that it does not name.
        if keys.is_empty() || spec.op.is_some() && spec.spans_slots(&request) {
            return false;
        }
        if moved.is_empty() || !moved.is_disjoint(&keys) {
            if !matches!(spec.handler, Handler::Read(_)) {
                return false;
            }
            moved.extend(keys);
        }
    }
    input.is_empty()
}
