//! The choice of commands to insert directly. `tests/it/runs.rs` compares the results.

use std::sync::Arc;

use stdx::Prng;

use super::*;
use crate::allowance::Allowance;
use crate::collections::Call;
use crate::database::MAGIC;
use crate::rules::Rules;
use crate::{ClusterTime, MapTable};

/// Adds 2,000 elements to a collection, copies it to `key`, and adds 2,000 more there. Returns the
/// number of those that were buffered.
fn buffered(name: &str, key: &[u8], rules: Rules) -> usize {
    let mut execution = Execution {
        table: &mut MapTable::default(),
        time: ClusterTime::default(),
        versions: &mut None,
        locks: &mut Arc::default(),
        allowance: &mut Allowance::new(rules),
        wanted: false,
    };
    let (mut prng, words) = (Prng::from_seed(1), if name == "sadd" { 2 } else { 3 });
    let names = (0..4_000).map(|_| format!("{:024}", prng.below(1 << 40)));
    let names: Vec<_> = names.collect();
    let commands = names.iter().enumerate().map(|(nth, it)| {
        let args = [if nth < 2_000 { b"a" } else { key }, it.as_bytes(), it.as_bytes()];
        Command::Call(Call::new(Op::named(name), args.into_iter().take(words), 0))
    });
    let commands: Vec<_> = commands.collect();
    let ((first, mut rest), mut count) = (commands.split_at(2_000), 0);
    let Ok(()) = execution.apply_runs(first, None);
    let Ok(copied) = Call::new(Op::named("copy"), [b"a", key], 0).execute(&mut execution);
    assert_eq!(copied, Reply::Integer(1));
    loop {
        let Ok(done) = execution.insert_directly(rest, None);
        let [Command::Call(call), later @ ..] = &rest[done..] else {
            return count;
        };
        let Ok(reply) = call.execute(&mut execution);
        assert_eq!(reply, Reply::Integer(1));
        (rest, count) = (later, count + 1);
    }
}

#[test]
fn nearly_all_new_elements_are_inserted_directly() {
    for (name, database) in [("sadd", 0), ("hset", 0), ("zadd", 0), ("zadd", 5)] {
        let count = buffered(name, &qualify(database, b"k"), Rules::NEWEST);
        assert!((1..40).contains(&count), "{name}: {count}");
    }
}

#[test]
fn none_is_where_a_buffered_command_would_write_other_records() {
    assert_eq!(buffered("sadd", b"k", Rules::BoundedCleanup), 2_000);
    let forged = [&MAGIC[..], b"\x01{aa}k"].concat();
    assert_eq!(buffered("sadd", &forged, Rules::NEWEST), 2_000);
}
