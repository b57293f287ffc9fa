//! Runs a connection. A large request is processed on a blocking thread, where its copies stall no
//! other connection.

use std::io;
use std::sync::Arc;

use kv_core::Batch;

use super::{
    Connection, Next, Pending, has_large_request, notices, observe, run_transaction, send_dump,
    traffic,
};
use crate::limits;

/// Why a connection leaves its thread.
enum Exit {
    Closed,
    LargeInput,
}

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

    async fn serve(&mut self, mut first: Option<Next>) -> io::Result<Exit> {
        loop {
            if first.is_none() && has_large_request(self) {
                return Ok(Exit::LargeInput);
            }
            let next = first.take().unwrap_or_else(|| self.process());
            match next {
                Next::Read if traffic::is_paced(self) && traffic::is_receiving(self) => {
                    if !Box::pin(traffic::fill_with_reserve(self)).await? {
                        return Ok(Exit::Closed);
                    }
                }
                Next::Read => {
                    if !self.written.is_empty() && self.transaction.is_none() {
                        Box::pin(notices::add_invalidations(self)).await;
                    }
                    self.flush().await?;
                    self.client.idle_timer.start();
                    let received = self.receive().await?;
                    self.client.idle_timer.stop();
                    if received == 0 {
                        return Ok(Exit::Closed);
                    }
                }
                Next::Flush if traffic::is_paced(self) => {
                    Box::pin(traffic::flush_surplus(self)).await?;
                }
                Next::Flush => {
                    if self.transaction.is_none() && !self.written.is_empty() {
                        Box::pin(notices::add_invalidations(self)).await;
                    }
                    self.flush().await?;
                }
                Next::Yield => self.yield_thread().await,
                Next::Fetch(reads) => {
                    self.frontend.handle.database().reads(self.freshness()).fetch(&reads).await;
                }
                Next::Stream => Box::pin(self.send_streams()).await?,
                Next::Deferred => self.complete_deferred().await,
                Next::Block(command, blocking) => {
                    if !Box::pin(self.block(command, *blocking)).await? {
                        return Ok(Exit::Closed);
                    }
                }
                Next::Lock => {
                    if !self.take_lock().await? {
                        return Ok(Exit::Closed);
                    }
                }
                Next::Prove => self.auth.confirm_users(&self.frontend).await,
                Next::Users(command, control) => self.run_user_command(command, control).await,
                Next::Slots(control) => self.change_slots(control).await,
                Next::Sleep(pause) => {
                    tokio::time::sleep(pause).await;
                    self.took(pause);
                }
                Next::Dump => return Box::pin(send_dump(self)).await.map(|()| Exit::Closed),
                Next::Close => return self.flush().await.map(|()| Exit::Closed),
                step if traffic::has_heartbeats(self)
                    || matches!(step, Next::Transaction) && traffic::is_paced(self) =>
                {
                    let running = traffic::with_keepalive(self, |it| Box::pin(run_step(it, step)));
                    Box::pin(running).await;
                }
                step => run_step(self, step).await,
            }
        }
    }
}

/// Runs a step that waits for the node, and does not use the socket.
async fn run_step(connection: &mut Connection, step: Next) {
    match step {
        Next::Execute if connection.job.is_some() => Box::pin(connection.run_job()).await,
        Next::Execute => connection.execute().await,
        Next::Barrier => connection.wait_to_read().await,
        Next::Confirm => Box::pin(connection.read_and_confirm()).await,
        Next::Listing(command, parse) => connection.list(command, parse).await,
        Next::Transaction => run_transaction(connection).await,
        Next::Throttle => Box::pin(connection.frontend.eviction().wait()).await,
        Next::Watch => connection.watch().await,
        _ => unreachable!("`serve` runs the other steps"),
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
