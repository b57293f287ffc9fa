//! Waiting in a blocking command.

use core::future::poll_fn;
use core::pin::Pin;
use std::io;
use std::sync::Arc;

use super::Connection;
use crate::limits;

impl Connection {
    /// Sends the earlier replies, and waits for a blocking command. `None` if the client
    /// disconnects first. Requests that arrive meanwhile are buffered, up to a limit.
    pub(super) async fn block_on<F: Future>(
        &mut self,
        mut command: Pin<&mut F>,
    ) -> io::Result<Option<F::Output>> {
        self.flush().await?;
        let client = Arc::clone(&self.client);
        loop {
            let may_read = self.input.len() < limits::READ_AHEAD_BYTES_MAX;
            tokio::select! {
                // A command must not proceed for a client that is known to have disconnected.
                biased;
                read = self.receive(), if may_read => {
                    if read? == 0 {
                        return Ok(None);
                    }
                }
                () = poll_fn(|cx| client.poll_stopped(cx.waker())), if !may_read => return Ok(None),
                output = &mut command => return Ok(Some(output)),
            }
        }
    }
}
