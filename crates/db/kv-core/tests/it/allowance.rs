//! The bound on the data that one log entry creates.

use bytes::BytesMut;
use kv_core::batch::{PayloadHeader, Rules};
use kv_core::limits::CREATED_BYTES_MAX;
use kv_core::time::Stamp;
use kv_core::{Command, Put, Reply, Transaction};

use crate::calls::{Replica, call, filled};

/// Each of these creates more than `LEFT` bytes.
const LARGE: &str = "copy h t|copy text t|sunionstore t s|zunionstore t 1 z|zrangestore t z 0 -1|\
    sort l ALPHA STORE t|bitop NOT t text|setbit t 80000 1|setbit text 160000 1|\
    bitfield t SET u8 80000 1|xreadgroup GROUP g c STREAMS x >";

const SMALL: &str = "sadd s new|rpush fresh a|lmove l other LEFT LEFT|setbit text 8 1|\
    setbit small 8 1|pfadd sketch a|bitop NOT text text|move text moved";

const LEFT: usize = 500;
const PADDING_BYTES: usize = 1 << 20;

const fn pad(bytes: usize) -> Command<'static> {
    Command::SetRange { key: b"padded", offset: bytes as u64, value: b"x" }
}

fn is_refused(reply: &Reply) -> bool {
    format!("{reply:?}").contains("more than 1 GiB")
}

/// Begins an entry, and spends all but `LEFT` bytes in a transaction.
fn nearly_spent(rules: Rules) -> Replica {
    let mut replica = filled(200);
    replica.apply(&Command::Put(Put::new(b"text", &[1; 5_000])), false);
    replica.apply(&call("xgroup|create CREATE x g 0"), false);
    let (mut entry, mut then) = (BytesMut::new(), Vec::new());
    let stamp = Stamp { now_ms: replica.0.now_ms(), calendar_ahead_ms: None };
    PayloadHeader { rules, stamp }.encode(&mut entry);
    for nth in 0..CREATED_BYTES_MAX / PADDING_BYTES {
        let keys = vec![&b"padded"[..]];
        let bytes = PADDING_BYTES - if nth == 0 { LEFT } else { 0 };
        then.extend([pad(bytes), Command::Delete { keys }]);
    }
    let transaction = Transaction { then, ..Transaction::default() };
    Command::Transaction(transaction.into()).encode(&mut entry);
    replica.0.apply_entry(&mut replica.1, &entry, None).unwrap();
    replica
}

fn execute(Replica(machine, table): &mut Replica, command: &Command<'_>) -> Reply {
    let Ok(reply) = machine.execute(table, command, true);
    reply
}

#[test]
fn a_command_that_exceeds_the_allowance_fails_alone() {
    let mut replica = nearly_spent(Rules::BoundedGrowth);
    let before = replica.1.clone();
    for command in LARGE.split('|').map(call).chain([pad(LEFT + 1)]) {
        assert!(is_refused(&execute(&mut replica, &command)), "{command:?}");
    }
    // A replica that applies them as a run agrees.
    let run = [call("setbit t 80000 1"), call("setbit t 90000 1")];
    let (Replica(machine, table), mut replies) = (&mut replica, Vec::new());
    let Ok(count) = machine.execute_run(table, &run, Some(&mut replies));
    assert!(count == 2 && replies.iter().all(is_refused));
    assert!(replica.1 == before);
    for command in SMALL.split('|').map(call).chain([pad(LEFT / 2)]) {
        assert!(!is_refused(&execute(&mut replica, &command)), "{command:?}");
    }
    assert!(is_refused(&execute(&mut replica, &pad(LEFT + 1))));
    // The next entry has its own allowance.
    let reply = replica.apply(&call("copy h t"), true).unwrap();
    assert!(!is_refused(&reply));
}

#[test]
fn the_backlog_of_a_sorted_set_counts() {
    let refusals = [Rules::BoundedGrowth, Rules::BoundedCleanup].map(|rules| {
        let mut replica = nearly_spent(rules);
        for nth in 0..200 {
            execute(&mut replica, &call(&format!("zadd z 0 more{nth}")));
        }
        is_refused(&execute(&mut replica, &call("zremrangebyrank z 0 300")))
    });
    assert_eq!(refusals, [false, true]);
}

#[test]
fn a_run_is_refused_where_its_commands_would_be() {
    let run = vec![call("xreadgroup GROUP g c COUNT 2 STREAMS x >"); 4];
    let mut alone = nearly_spent(Rules::BoundedGrowth);
    let (mut together, mut replies) = (Replica(alone.0.clone(), alone.1.clone()), Vec::new());
    let expected: Vec<_> = run.iter().map(|it| execute(&mut alone, it)).collect();
    assert!(expected.iter().map(is_refused).eq([false, false, true, true]));
    let Ok(_) = together.0.execute_run(&mut together.1, &run, Some(&mut replies));
    assert!(replies == expected && together == alone);
}

#[test]
fn entries_of_earlier_rules_have_no_allowance() {
    let mut replica = nearly_spent(Rules::BoundedExpiry);
    for command in LARGE.split('|').map(call).chain([pad(LEFT + 1)]) {
        assert!(!is_refused(&execute(&mut replica, &command)), "{command:?}");
    }
}
