//! Measures replies at a local replica, without building them or holding a view for long.
//!
//! Only a cluster below feature level 12 needs this, because it cannot pin a logged reply.

use std::sync::Arc;
use std::time::{Duration, Instant};

use engine::PinnedView;
use kv_core::limits::VALUE_BYTES_MAX;
use kv_core::view::reply_bytes;
use kv_core::{Batch, Command};

use crate::api::database::Database;
use crate::node::replica::Replica;

/// The time after which the other tasks of the thread get a turn.
const TURN_TIME: Duration = Duration::from_millis(1);

/// What the replies to some commands leave of `room` bytes; `None` if they exceed it. Nothing is
/// counted while the replica applies a long command.
pub(super) async fn room_after(
    database: &Database,
    replica: &Arc<Replica>,
    mut encoded: &[u8],
    mut room: usize,
) -> Option<usize> {
    let mut began = Instant::now();
    while let Ok(command) = Command::decode(&mut encoded) {
        let measure = |view| reply_bytes(&view, &command, room.min(VALUE_BYTES_MAX));
        // A storage error is reported by the command itself.
        let Some(mut bytes) = replica.data.try_view().map(|it| measure(it).unwrap_or(0)) else {
            break;
        };
        if bytes == usize::MAX && room > VALUE_BYTES_MAX {
            let (replica, mut batch) = (Arc::clone(replica), Batch::new());
            batch.push(&command);
            let measuring = async move { pinned_bytes(&replica, &batch, room) };
            bytes = Box::pin(database.run_bulk_read(measuring)).await.unwrap_or(VALUE_BYTES_MAX);
        }
        room = room.checked_sub(bytes)?;
        if began.elapsed() >= TURN_TIME {
            tokio::task::yield_now().await;
            began = Instant::now();
        }
    }
    Some(room)
}

/// The size of the reply to a batch of one collection command; `None` if its keys cannot be read.
fn pinned_bytes(replica: &Replica, batch: &Batch, bytes_max: usize) -> Option<usize> {
    let Some((Command::Call(call), _)) = batch.each().next() else { return None };
    let pinned =
        PinnedView::new(Arc::clone(&replica.engine), &replica.data.blocking_view(), call.keys());
    call.reply_bytes(&mut pinned.ok()?, bytes_max).ok()
}
