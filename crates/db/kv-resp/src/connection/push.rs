//! Waiting in a blocking command.

use core::future::poll_fn;
use core::pin::{Pin, pin};
use core::task::{Context, Poll, ready};
use std::io;

use tokio::time::{Sleep, sleep};

use super::{Connection, traffic};
use crate::limits;

impl Connection {
    /// Sends the earlier replies, and waits for a blocking command. `None` if the client
    /// disconnects first, or sends more requests meanwhile than can be buffered.
    pub(super) async fn block_on<F: Future>(
        &mut self,
        mut command: Pin<&mut F>,
    ) -> io::Result<Option<F::Output>> {
        self.flush().await?;
        while self.input.len() < limits::READ_AHEAD_BYTES_MAX {
            tokio::select! {
                // A command must not proceed for a client that is known to have disconnected.
                biased;
                read = self.receive() => {
                    if read? == 0 {
                        return Ok(None);
                    }
                }
                output = &mut command => return Ok(Some(output)),
            }
        }
        let mut delay = pin!(sleep(limits::BACKLOG_DELAY));
        tokio::select! {
            biased;
            () = poll_fn(|context| self.poll_closed(context, delay.as_mut())) => Ok(None),
            output = command => Ok(Some(output)),
        }
    }

    /// Ready once the connection ends. A disconnection arrives behind all requests, so those are
    /// read into the backlog. A pipeline of commands that wait only briefly keeps its backpressure.
    fn poll_closed(&mut self, context: &mut Context<'_>, delay: Pin<&mut Sleep>) -> Poll<()> {
        if self.client.poll_stopped(context.waker()).is_ready() {
            return Poll::Ready(());
        }
        ready!(delay.poll(context));
        let buffered = traffic::request_bytes(self) + self.output.bytes();
        match self.socket.poll_backlog(context, buffered) {
            Poll::Ready(reason) => {
                let peer = self.client.peer;
                tracing::warn!(
                    "closing Redis client {peer}, which keeps sending requests behind a blocking \
                     command: {reason}; send them on another connection"
                );
                // Unlike after a disconnection, a pop in flight then still gets its reply.
                self.client.stop();
                Poll::Ready(())
            }
            Poll::Pending if self.socket.backlog.has_ended() => Poll::Ready(()),
            Poll::Pending => Poll::Pending,
        }
    }
}
