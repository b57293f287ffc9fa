//! The requests of a job, and the keys that they declare.

use bytes::Bytes;
use kv_commands::Lookup;
use kv_core::database::qualify;
use resp::{Decoder, Request};
use script_core::KEYS_MAX;

use super::job::{Requests, Step, Work};
use crate::databases::selected_by;
use crate::limits;
use crate::session::Frontend;

/// Visits the first declared keys of some work.
pub(super) fn for_each_key(frontend: &Frontend, work: &Work, visit: &mut dyn FnMut(&[u8])) {
    let mut left = KEYS_MAX;
    let Requests { caller, steps, .. } = match work {
        Work::Commands(batch) => {
            let mut keys = Vec::new();
            batch.each().for_each(|it| it.0.for_each_key(&mut |key| keys.push(key)));
            return keys.into_iter().take(left).for_each(visit);
        }
        Work::Requests(requests) => requests,
    };
    let (mut database, mut decoder) = (caller.database, Decoder::new(limits::REQUEST));
    let segments = steps.iter().flat_map(Step::segments);
    for_each_request(frontend, segments, &mut decoder, |command, request| {
        database = selected_by(command.spec, request).unwrap_or(database);
        for key in command.spec.keys_of(request).take(left) {
            visit(&qualify(database, key));
            left -= 1;
        }
        left > 0
    });
}

/// Visits encoded requests until `visit` returns false. Each segment has whole requests, so the
/// decoder can be used again.
pub(super) fn for_each_request<'s>(
    frontend: &Frontend,
    segments: impl IntoIterator<Item = &'s Bytes>,
    decoder: &mut Decoder,
    mut visit: impl FnMut(kv_commands::Command, &Request<'_>) -> bool,
) {
    for segment in segments {
        let mut requests = &segment[..];
        while let Ok(Some(request)) = decoder.decode(requests)
            && let Lookup::Known(command) = frontend.commands.lookup(&request)
        {
            if !visit(command, &request) {
                return;
            }
            requests = &requests[request.consumed()..];
        }
    }
}
