//! Parallel commits: their latency in commits, and their atomicity under faults.

use std::collections::BTreeSet;

use kv_core::{Batch, Command, Once, Reply, RequestName, Transaction};
use shard_sim::{Planted, Settings, ShardScenario, Summary, run_bank, run_multi_puts};
use stdx::GroupId;

use crate::{Checked, check, keys, ms, tell};

/// Seeds within which a planted bug must be found.
const SEEDS: u64 = 60;

fn once(sequence: u64, command: Command<'_>) -> Command<'_> {
    let name = RequestName {
        bytes: if sequence == 0 { b"token" } else { b"session" },
        sequence,
        previous: None,
        keep_ms: 60_000,
    };
    Command::Once(Box::new(Once { name, command }))
}

fn takes(story: &mut ShardScenario, commands: &[Command<'_>], expected: u32) -> Checked {
    let mut batch = Batch::new();
    commands.iter().for_each(|command| batch.push(command));
    let (replies, commits) = story.route(batch)?.ok_or("there is no reply")?;
    let has_failed = replies.iter().any(|it| matches!(it, Reply::Error(_)));
    check(commits == expected && !has_failed, || {
        format!("{commits} commits for {commands:?}: {replies:?}")
    })
}

#[test]
fn a_cross_shard_command_waits_for_two_commits_whatever_the_number_of_groups() {
    let keys = keys(60);
    let keys: Vec<_> = keys.iter().map(String::as_bytes).collect();
    let multi_put = |only_if_none_exists| Command::MultiPut {
        pairs: keys.iter().map(|key| (*key, &b"1"[..])).collect(),
        only_if_none_exists,
    };
    let increments = Command::Transaction(Box::new(Transaction {
        then: keys.iter().map(|key| Command::Increment { key, by: 1 }).collect(),
        ..Transaction::default()
    }));
    for groups in [2, 3, 8] {
        let settings = Settings { groups, ..Settings::QUIET };
        tell(1, settings, |story| {
            story.join(2..=groups)?;
            // Every server learns of the last migration.
            story.run(ms(500))?;
            takes(story, &[multi_put(true)], 2)?;
            takes(story, &[multi_put(false)], 2)?;
            takes(story, &vec![multi_put(false); 16], 2)?;
            takes(story, core::slice::from_ref(&increments), 2)?;
            takes(story, &[once(1, increments.clone())], 2)?;
            // A token's reply is saved before it is sent, unless it is known beforehand.
            takes(story, &[once(0, increments.clone())], 3)?;
            takes(story, &[Command::Delete { keys: keys.clone() }], 2)?;
            takes(story, &[Command::Clear], 2)
        });
    }
}

#[test]
fn transactions_that_contend_for_the_same_keys_take_turns_and_none_times_out() {
    tell(2, Settings::QUIET, |story| {
        story.join(2..=3)?;
        story.run(ms(500))?;
        contend(story, 0).map(drop)
    });
}

#[test]
fn a_migration_of_contended_keys_leaves_no_reservation_behind() {
    tell(2, Settings::QUIET, |story| {
        story.join(2..=3)?;
        story.run(ms(500))?;
        let usual_ms = contend(story, 0)?;
        let leader = story.leader(GroupId::new(1)).ok_or("there is no leader")?;
        story.begin_change(leader, |it| it.leave(GroupId::new(2)).ok());
        let migrating_ms = contend(story, 240)?;
        check(story.served_by(GroupId::new(2)).is_empty(), || {
            "the slots have not migrated".to_owned()
        })?;
        // A reservation that is left behind stalls all clients for a second.
        check(migrating_ms < usual_ms + 500, || format!("{migrating_ms} ms instead of {usual_ms}"))
    });
}

/// Has 24 clients increment the same keys, whose value is `before`, ten times each. Returns the
/// virtual milliseconds that this took.
fn contend(story: &mut ShardScenario, before: i64) -> Result<u64, String> {
    let keys = keys(10);
    let increments = keys.iter().map(|key| Command::Increment { key: key.as_bytes(), by: 1 });
    let mut batch = Batch::new();
    batch.push(&Command::Transaction(Box::new(Transaction {
        then: increments.collect(),
        ..Transaction::default()
    })));
    let began_ms = story.now_ms();
    let replies = story.contend(&batch, (24, 10), ms(60_000))?;
    let mut counts = BTreeSet::new();
    for reply in replies.ok_or("a client did not finish")? {
        match &reply {
            Reply::Transaction(done) if let Reply::Integer(count) = done.replies[0] => {
                let is_atomic = done.replies.iter().all(|it| *it == done.replies[0]);
                check(is_atomic, || format!("{reply:?}"))?;
                counts.insert(count);
            }
            _ => return Err(format!("{reply:?}")),
        }
    }
    let expected = (before + 1..=before + 240).collect();
    check(counts == expected, || format!("{counts:?}"))?;
    Ok(story.now_ms() - began_ms)
}

#[test]
fn multi_puts_that_share_a_transaction_are_atomic_and_errors_keep_their_promise() {
    let mut sum = Summary::default();
    for seed in 0..6 {
        sum += run_multi_puts(seed, None).unwrap_or_else(|why| panic!("seed {seed}: {why}"));
    }
    assert!(sum.across >= 300 && sum.handovers >= 30, "{sum:?}");
}

#[test]
fn each_planted_bug_of_parallel_commits_is_found() {
    for planted in [Planted::OneRecordAsked, Planted::CommitUnrecorded] {
        for run in [run_bank, run_multi_puts] {
            let found = (0..SEEDS).find_map(|seed| run(seed, Some(planted)).err());
            let why = found.unwrap_or_else(|| panic!("{planted:?} is not found in {SEEDS} seeds"));
            println!("{planted:?}: {why}");
            // A client's check must be what fails, not a timeout of the simulator.
            assert!(!why.contains("did not converge"), "{planted:?}: {why}");
        }
    }
}
