//! How clients and other nodes get in, the same way at every door.

use listen::Stream;
use parking_lot::Mutex;
use tokio::sync::mpsc;

/// Connections of gRPC clients that are more than a socket: encrypted or limited. On their way from the port to the door.
#[derive(Debug)]
pub(crate) struct OtherGrpc {
    pub(crate) sender: mpsc::Sender<Stream>,
    receiver: Mutex<Option<mpsc::Receiver<Stream>>>,
}

impl OtherGrpc {
    /// A way on which so many wait at most.
    pub(crate) fn new(backlog: usize) -> Self {
        let (sender, receiver) = mpsc::channel(backlog);
        Self {
            sender,
            receiver: Mutex::new(Some(receiver)),
        }
    }

    /// The other end, once.
    pub(crate) fn take(&self) -> Option<mpsc::Receiver<Stream>> {
        self.receiver.lock().take()
    }
}
