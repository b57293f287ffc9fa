//! The queue that passes gRPC connections from the shared port to the gRPC frontend.

use listen::Stream;
use parking_lot::Mutex;
use tokio::sync::mpsc;

/// The backlog of gRPC connections.
pub(crate) const GRPC_BACKLOG: usize = 128;

/// Accepted gRPC connections that are encrypted or metered, and so are more than a plain socket.
#[derive(Debug)]
pub(crate) struct OtherGrpc {
    pub(crate) sender: mpsc::Sender<Stream>,
    receiver: Mutex<Option<mpsc::Receiver<Stream>>>,
}

impl OtherGrpc {
    /// A queue of at most `backlog` connections.
    pub(crate) fn new(backlog: usize) -> Self {
        let (sender, receiver) = mpsc::channel(backlog);
        Self { sender, receiver: Mutex::new(Some(receiver)) }
    }

    /// Takes the receiver. `Some` only once.
    pub(crate) fn take(&self) -> Option<mpsc::Receiver<Stream>> {
        self.receiver.lock().take()
    }
}
