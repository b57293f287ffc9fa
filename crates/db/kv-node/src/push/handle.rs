//! The handle that the tasks of pub/sub and blocked clients share.

use std::sync::Arc;

use crate::push::hub::Hub;
use crate::shards::handle::NodeHandle;

/// This node's end of the message bus.
#[derive(Clone, Debug)]
pub(crate) struct Bus {
    pub(crate) hub: Arc<Hub>,
    pub(crate) node: NodeHandle,
}
