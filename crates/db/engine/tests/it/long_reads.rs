//! A long read of collections is finished without its view, and still shows that view's state.

use std::sync::Arc;

use engine::{DeferredReplies, Engine, FjallEngine, Options};
use kv_core::collections::{Call, Op};
use kv_core::{Batch, Command, Reply, Transaction};

use crate::expiry::apply;
use crate::sweep::batch_of;
use crate::workload::temporary;

fn call<'a>(name: &str, arguments: &'a str) -> Command<'a> {
    Command::Call(Call::new(Op::named(name), arguments.split(' ').map(str::as_bytes), 0))
}

/// Begins ever more reads of the set, alone and in a transaction, until some are left for later.
/// Returns them, and the replies that a view gives.
fn begin_long_reads(engine: &Arc<dyn Engine>) -> (DeferredReplies, Vec<Reply>) {
    let (mut batch, view) = (Batch::new(), engine.view());
    let reads = vec![call("sintercard", "2 set set"), call("scard", "set"), call("sort_ro", "set")];
    loop {
        let transaction = Transaction { then: reads.clone(), ..Transaction::default() };
        batch.append(&batch.clone());
        batch.append(&batch_of(&[Command::Transaction(Box::new(transaction)), reads[0].clone()]));
        let replies = view.answer_batch_briefly(engine, &batch).unwrap();
        if !replies.is_finished() {
            return (replies, view.answer_batch(&batch).unwrap().finish().unwrap());
        }
    }
}

#[test]
fn a_long_read_sees_no_later_write_or_flush() {
    let dir = temporary();
    let engine: Arc<dyn Engine> =
        Arc::new(FjallEngine::open(dir.path(), Options::default()).unwrap());
    let members: Vec<_> = (0..5_000).map(|it| it.to_string()).collect();
    apply(&*engine, 1, &batch_of(&[call("sadd", &format!("set {}", members.join(" ")))]));

    let (replies, expected) = begin_long_reads(&engine);
    let removal = format!("set {}", members[..1_000].join(" "));
    apply(&*engine, 1, &batch_of(&[call("srem", &removal), call("sadd", "set -1")]));
    assert!(replies.finish().unwrap() == expected);

    let (replies, expected) = begin_long_reads(&engine);
    apply(&*engine, 1, &batch_of(&[Command::Clear]));
    assert!(replies.finish().unwrap() == expected);
}
