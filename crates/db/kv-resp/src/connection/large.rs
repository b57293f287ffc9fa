//! Keeps a large request from stalling the other connections of its thread, and from staying in
//! memory twice.

use std::sync::Arc;

use bytes::BytesMut;
use kv_core::Batch;

use super::{Connection, Next, Pending, observe};
use crate::limits::{self, LARGE_INPUT_BYTES};

/// The state of a connection's visit to a blocking thread.
#[derive(Default)]
pub(super) enum Offload {
    #[default]
    Idle,
    Wanted,
    Done(Box<Next>),
}

/// Runs requests until one must wait. `None` if [`process_elsewhere`] must do that.
#[inline]
pub(super) fn process(connection: &mut Connection) -> Option<Next> {
    if let Offload::Done(next) = core::mem::take(&mut connection.offload) {
        return Some(*next);
    }
    let input = connection.input.get(connection.done..).unwrap_or_default();
    if input.len() > LARGE_INPUT_BYTES && connection.decoder.bytes_missing(input) == 0 {
        connection.offload = Offload::Wanted;
        return None;
    }
    Some(connection.process())
}

/// Runs requests on a blocking thread, because each step may copy the input. The counters of the
/// connection's own thread may lose an increment meanwhile.
pub(super) async fn process_elsewhere(mut connection: Box<Connection>) -> Box<Connection> {
    let frontend = Arc::clone(&connection.frontend);
    let work = async move {
        if connection.batch.is_empty() {
            // To grow it would copy it. Unused capacity is never touched.
            connection.batch = Batch::with_capacity(connection.input.len() + limits::READ_BYTES);
        }
        let next = connection.process();
        if connection.batch.is_empty() {
            connection.batch = Batch::new();
        } else if matches!((&next, &connection.pending[..]), (Next::Execute, [Pending::Reply(..)]))
            && connection.budget.repeatable.is_none()
        {
            observe::shorten_segment(&mut connection);
        }
        connection.offload = Offload::Done(Box::new(next));
        connection
    };
    frontend.handle.database().run_bulk_read(work).await
}

/// Makes room for the next read. A large input gets room for any request at once, which takes only
/// address space. Doubling would copy hundreds of megabytes.
#[inline]
pub(super) fn reserve(input: &mut BytesMut, bytes: usize) {
    if input.len() > LARGE_INPUT_BYTES && input.capacity() - input.len() < bytes {
        input.reserve(limits::REQUEST.request_bytes_max);
    }
    input.reserve(bytes);
}
