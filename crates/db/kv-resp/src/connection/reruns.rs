//! Selects the reads of an executed batch that run again, to stream their replies.
//!
//! A read that runs again moves behind the batch's writes. Where only commands that share a key
//! keep their order, it may pass the writes of other keys.

use std::collections::BTreeSet;

use kv_commands::{CommandTable, Handler, Lookup, Spec};
use resp::{Decoder, Request};

use crate::limits;

/// The reads of one batch that run again.
#[derive(Default)]
pub(super) struct Reruns {
    has_any: bool,
    keys: BTreeSet<Vec<u8>>,
}

impl Reruns {
    /// Whether a read must run again too, or it could return an earlier state than one before it.
    #[inline]
    pub(super) fn affect(&self, spec: &Spec, request: &Request<'_>, precedes_write: bool) -> bool {
        self.has_any
            && (!precedes_write || spec.keys_of(request).any(|key| self.keys.contains(key)))
    }

    pub(super) fn add(&mut self, spec: &Spec, request: &Request<'_>) {
        self.keys.extend(spec.keys_of(request).map(<[u8]>::to_vec));
        self.has_any = true;
    }
}

/// Whether the first of some requests, a read, shares no key with the writes among them. Nor may
/// the reads that would run again with it.
pub(super) fn may_pass_writes(table: &CommandTable, mut input: &[u8]) -> bool {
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
