//! Has the evicted records of a pipeline's reads fetched, concurrently, before any of them runs.

use kv_commands::{Handler, Placement};
use kv_core::Batch;
use kv_node::api::Freshness;
use resp::Decoder;

use super::Connection;
use super::auth::admit;
use crate::limits;

/// The input that one call examines. An incomplete request is decoded again after every receive.
const LOOKAHEAD_BYTES_MAX: usize = 256 << 10;

/// Waits for the records of the next reads, and marks their requests as prefetched.
pub(super) async fn fetch_upcoming(connection: &mut Connection) {
    let (reads, end) = upcoming_reads(connection);
    connection.prefetched = end.max(connection.done + 1);
    let database = connection.frontend.handle.database();
    database.reads(Freshness::Any).fetch(&reads).await;
}

/// Whether the next request has its final keys, and was not examined yet.
pub(super) fn is_due(connection: &Connection) -> bool {
    (connection.prefetched..qualified_end(connection)).contains(&connection.done)
}

fn qualified_end(connection: &Connection) -> usize {
    match connection.database() {
        0 => connection.input.len(),
        _ => connection.qualified.min(connection.input.len()),
    }
}

/// The reads among the next requests, and where those end. Writes fetch their own records.
fn upcoming_reads(connection: &Connection) -> (Batch, usize) {
    let (mut reads, mut at) = (Batch::new(), connection.done);
    let input = &connection.input[..qualified_end(connection).min(at + LOOKAHEAD_BYTES_MAX)];
    let mut decoder = Decoder::new(limits::REQUEST);
    for _ in 0..limits::READS_PER_VIEW_MAX {
        let request = decoder.decode(&input[at..]).ok().flatten();
        let Some(request) = request.filter(|it| !it.is_empty()) else { break };
        at += request.consumed();
        let Ok(command) = admit(&connection.frontend, &connection.auth, &request) else { break };
        match command.spec.handler {
            Handler::Read(read) => {
                // Invalid arguments are reported when the read runs.
                let commands = read.commands(command.spec, &request, Placement::AtData);
                commands.iter().flatten().for_each(|it| reads.push(it));
            }
            Handler::Write(_) => {}
            // It may change the database or the user.
            _ => break,
        }
    }
    (reads, at)
}
