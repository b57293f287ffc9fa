//! Which refused commands of an unrouted batch may be retried.

use kv_core::{Batch, Command, Put, Reply, ReplyError};
use shard_core::{Order, safe_to_retry};

#[test]
fn a_refused_command_is_retried_unless_a_later_one_has_overtaken_it() {
    let mut batch = Batch::new();
    let keys: Vec<&[u8]> = vec![b"a", b"moved"];
    batch.push(&Command::Delete { keys });
    for key in [&b"moved"[..], b"a", b"moved"] {
        batch.push(&Command::Put(Put::new(key, b"new")));
    }
    let moved = Reply::Error(ReplyError::Elsewhere);
    let replies = [moved.clone(), moved.clone(), Reply::Ok, moved];
    assert_eq!(safe_to_retry(&batch, &replies, Order::PerKey), [1, 3]);
    assert_eq!(safe_to_retry(&batch, &replies, Order::Strict), [3]);
}
