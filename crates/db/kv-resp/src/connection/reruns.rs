//! Selects the reads of an executed batch that run again, to stream their replies.
//!
//! A read that runs again moves behind the batch's writes. Where only commands that share a key
//! keep their order, it may pass the writes of other keys.

use std::collections::BTreeSet;

use bytes::{Bytes, BytesMut};
use kv_commands::{CommandTable, Handler, Lookup, Spec};
use resp::{Decoder, Request};

use super::owed::Owed;
use crate::limits;

/// The reads of one batch that run again.
#[derive(Default)]
pub(super) struct Reruns {
    /// Each request, after the offset in the output at which its reply belongs.
    reads: Vec<(usize, Bytes)>,
    keys: BTreeSet<Vec<u8>>,
}

impl Reruns {
    /// Whether a read must run again too, or it could return an earlier state than one before it.
    #[inline]
    pub(super) fn affect(&self, spec: &Spec, request: &Request<'_>, precedes_write: bool) -> bool {
        !self.reads.is_empty()
            && (!precedes_write || spec.keys_of(request).any(|key| self.keys.contains(key)))
    }

    /// Adds the request that `input` begins with.
    pub(super) fn push(&mut self, spec: &Spec, request: &Request<'_>, input: &[u8], offset: usize) {
        self.keys.extend(spec.keys_of(request).map(<[u8]>::to_vec));
        self.reads.push((offset, Bytes::copy_from_slice(&input[..request.consumed()])));
    }

    /// Takes the replies after the first of these reads from the output.
    #[inline]
    pub(super) fn finish(self, output: &mut BytesMut, owed: &mut Vec<Owed>) {
        let first = owed.len();
        for (offset, request) in self.reads.into_iter().rev() {
            owed.extend([Owed::Encoded(output.split_off(offset)), Owed::Read(request)]);
        }
        owed[first..].reverse();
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
