//! Finds a pipeline's next reads, so that their evicted records can be fetched concurrently.

use kv_commands::{Command, Handler};
use kv_core::Batch;
use resp::{Decoder, Request};

use crate::limits;

/// The input that one call examines. An incomplete request is decoded again after every receive.
const LOOKAHEAD_BYTES_MAX: usize = 256 << 10;

/// The reads among the first requests of `input`, and the bytes to skip before the next call. Writes
/// fetch their own records.
pub(super) fn upcoming_reads(
    input: &[u8],
    admit: impl Fn(&Request<'_>) -> Option<Command>,
) -> (Batch, usize) {
    let (mut reads, mut at) = (Batch::new(), 0);
    let input = &input[..input.len().min(LOOKAHEAD_BYTES_MAX)];
    let mut decoder = Decoder::new(limits::REQUEST);
    for _ in 0..limits::READS_PER_VIEW_MAX {
        let request = decoder.decode(&input[at..]).ok().flatten();
        let Some(request) = request.filter(|it| !it.is_empty()) else { break };
        at += request.consumed();
        let Some(command) = admit(&request) else { break };
        match command.spec.handler {
            Handler::Read(read) => {
                // Invalid arguments are reported when the read runs.
                let commands = read.commands(command.spec, &request);
                commands.iter().flatten().for_each(|it| reads.push(it));
            }
            Handler::Write(_) => {}
            // It may change the database or the user.
            _ => break,
        }
    }
    (reads, at.max(1))
}
