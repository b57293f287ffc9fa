//! Runs a connection. A large request is processed on a blocking thread, where its copies stall no
//! other connection.

use std::io;
use std::sync::Arc;

use kv_core::Batch;

use super::{Connection, Exit, Next, Pending, observe};
use crate::limits;

impl Connection {
    /// Serves until the client disconnects, is closed, or violates the protocol.
    pub(crate) async fn run(mut self) -> io::Result<()> {
        let mut first = None;
        let served = loop {
            match self.serve(first).await {
                Ok(Exit::LargeInput) => {}
                served => break served.map(drop),
            }
            let (frontend, mut moved) = (Arc::clone(&self.frontend), Box::new(self));
            let work = async move { (process_large(&mut moved), moved) };
            let (next, moved) = Box::pin(frontend.handle.database().run_bulk_read(work)).await;
            (first, self) = (Some(next), *moved);
        };
        self.socket.stream().close().await;
        served
    }
}

/// The counters of the connection's own thread may lose an increment meanwhile.
fn process_large(connection: &mut Connection) -> Next {
    if connection.batch.is_empty() {
        // To grow it would copy it. Unused capacity is never touched.
        connection.batch = Batch::with_capacity(connection.input.len() + limits::READ_BYTES);
    }
    let next = connection.process();
    if connection.batch.is_empty() {
        connection.batch = Batch::new();
    } else if matches!((&next, &connection.pending[..]), (Next::Execute, [Pending::Reply(..)])) {
        observe::shorten_segment(connection);
    }
    next
}
