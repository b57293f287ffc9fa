//! The supervision of a node's lasting tasks, which its transport starts.

use super::Transport;
use crate::supervision::supervised;

impl Transport {
    /// Wraps a task that the node needs for as long as it runs. A panic in it is fatal to the node.
    pub(crate) fn supervise<F: Future>(
        &self,
        name: &'static str,
        task: F,
    ) -> impl Future<Output = Option<F::Output>> + use<F> {
        let transport = self.downgrade();
        supervised(name, Box::pin(task), move |reason| {
            // Without a transport, the node has stopped already.
            if let Some(transport) = transport.upgrade() {
                transport.owner().fail(reason);
            }
        })
    }
}
