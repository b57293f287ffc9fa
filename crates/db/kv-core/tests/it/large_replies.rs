//! A reply beyond the usual limit is complete, and the replicas that do not build it agree.

use bytes::{Bytes, BytesMut};
use kv_core::batch::{PayloadHeader, Rules};
use kv_core::limits::COMMAND_KEYS_MAX;
use kv_core::machine::Sweep;
use kv_core::shards::{Decision, PartStep};
use kv_core::view::key_only;
use kv_core::{
    Command, ListPage, Once, Part, Put, Reply, ReplyError, RequestName, Returning, Stamp,
    Transaction,
};
use stdx::Prng;

use crate::calls::{Replica, call};

fn entry(rules: Rules, commands: &[Command<'_>]) -> BytesMut {
    let (mut entry, stamp) = (BytesMut::new(), Stamp { now_ms: 1, calendar_ahead_ms: None });
    PayloadHeader { rules, stamp }.encode(&mut entry);
    commands.iter().for_each(|it| it.encode(&mut entry));
    entry
}

/// The commands as they are, or in one of the forms whose reply is limited or saved as a whole.
fn wrapped<'a>(mut then: Vec<Command<'a>>, id: &'a [u8], form: usize) -> Vec<Command<'a>> {
    let once = |sequence, command| {
        let name = RequestName { bytes: id, sequence, previous: None, keep_ms: 1_000 };
        vec![Command::Once(Box::new(Once { name, command }))]
    };
    let part = Box::new(Transaction { then: then.clone(), ..Transaction::default() });
    match form {
        0 => then,
        1 => once(1, then.remove(0)),
        2 => vec![Command::Transaction(part)],
        3 => once(0, Command::Transaction(part)),
        _ => {
            let finish = PartStep::Finish { slot: 0, decision: Decision::Then, keep_ms: 1_000 };
            let steps = [PartStep::Hold { decider: 0, part }, finish];
            steps.map(|step| Command::Part(Box::new(Part { id, step }))).into()
        }
    }
}

#[test]
fn a_scaled_down_limit_changes_no_reply_and_splits_no_replicas() {
    let push = format!("rpush a{}", format!(" {}", "v".repeat(3_000)).repeat(4));
    let lines: [&str; 7] =
        [&push, &push, "lrange a 0 -1", "lrange b 0 3", "lpop a 7", "rpop b 6", "dump b"];
    let mut choices: Vec<_> = lines.into_iter().map(call).collect();
    choices.push(Command::Rename { source: b"a", target: b"b", only_if_absent: false });
    choices.push(Command::Delete { keys: vec![b"b"] });
    let [mut model, mut leader, mut follower] = <[Replica; 3]>::default();
    let (mut prng, mut large) = (Prng::from_seed(1), [0; 5]);
    for number in 0..1_000_usize {
        let commands = (0..=prng.below(6)).map(|_| prng.choose(&choices).unwrap().clone());
        let id = number.to_string();
        let entry = entry(Rules::NEWEST, &wrapped(commands.collect(), id.as_bytes(), number % 5));
        let (mut expected, mut found) = (Vec::new(), Vec::new());
        let sweep = Sweep::of(&entry).scaled_down();
        model.0.apply_entry(&mut model.1, &entry, Some(&mut expected)).unwrap();
        leader.0.apply_entry_with(&mut leader.1, &entry, sweep, Some(&mut found)).unwrap();
        follower.0.apply_entry_with(&mut follower.1, &entry, sweep, None).unwrap();
        assert!(found == expected, "entry {number}");
        large[number % 5] += found.iter().filter(|it| it.payload_bytes() > 16 << 10).count();
    }
    assert!(leader == follower && !large.contains(&0), "{large:?}");
}

#[test]
fn a_large_pop_in_a_run_follows_the_rules_of_its_entry() {
    let push = format!("rpush a {}", "v".repeat(11 << 20));
    let (push, pops) = (call(&push), ["rpush a x", "lpop a 3", "rpush a y"].map(call));
    for (rules, left) in [(Rules::LazyIndex, 5), (Rules::NEWEST, 2)] {
        let (mut replica, mut replies) = (Replica::default(), Vec::new());
        for _ in 0..3 {
            let entry = entry(rules, core::slice::from_ref(&push));
            replica.0.apply_entry(&mut replica.1, &entry, None).unwrap();
        }
        assert_eq!(replica.0.execute_run(&mut replica.1, &pops, Some(&mut replies)), Ok(3));
        assert_eq!(replies[1] == Reply::Error(ReplyError::AnswerTooLarge), left == 5);
        assert_eq!(replies[1].payload_bytes() > 33 << 20, left == 2);
        assert_eq!(replies[2], Reply::Integer(left));
    }
}

#[test]
fn a_peer_decodes_more_matches_than_a_command_has_keys() {
    let items = vec![key_only(Bytes::from_static(b"k")); COMMAND_KEYS_MAX + 1];
    let reply = Reply::Listing(Box::new(ListPage { items, ..ListPage::default() }));
    assert_eq!(Reply::decode(&mut reply.encoded()).unwrap().payload_bytes(), COMMAND_KEYS_MAX + 1);
}

/// Applies an entry that is scaled down, with the longest possible runs.
fn apply_in_runs(replica: &mut Replica, commands: &[Command<'_>]) -> Vec<Reply> {
    let (header, mut replies) = (entry(Rules::NEWEST, &[]), Vec::new());
    let sweep = Sweep::of(&entry(Rules::NEWEST, commands)).scaled_down();
    replica.0.apply_entry_with(&mut replica.1, &header, sweep, None).unwrap();
    while let rest @ [first, ..] = &commands[replies.len()..] {
        if replica.0.execute_run(&mut replica.1, rest, Some(&mut replies)) == Ok(0) {
            replies.extend(replica.0.execute(&mut replica.1, first, true));
        }
    }
    replies
}

#[test]
fn a_full_entry_refuses_the_same_commands_on_every_replica_and_their_retry_loses_nothing() {
    let value = "v".repeat(30_000);
    let push = format!("rpush a {value} {value}");
    let lines: [&str; 7] =
        [&push, &push, "lpop a", "rpop a 3", "rpush a x", "lset a 99 x", "lrange a 0 1"];
    let mut choices: Vec<_> = lines.into_iter().map(call).collect();
    let put = Put { returning: Returning::Old, ..Put::new(b"s", value.as_bytes()) };
    choices.extend([Command::Put(put), Command::GetDelete { key: b"s" }]);
    let [mut model, mut leader, mut follower] = <[Replica; 3]>::default();
    let (mut prng, mut entries) = (Prng::from_seed(2), 0);
    for round in 0..20 {
        let drawn = (0..80).map(|_| prng.choose(&choices).unwrap().clone());
        // A flush names no key, but must not overtake the refused commands either.
        let commands: Vec<_> = drawn.chain((round >= 15).then_some(Command::Clear)).collect();
        let (mut expected, mut found) = (Vec::new(), Vec::<Reply>::new());
        let whole = entry(Rules::NEWEST, &commands);
        model.0.apply_entry(&mut model.1, &whole, Some(&mut expected)).unwrap();
        while let rest @ [_, ..] = &commands[found.len()..] {
            let replies = apply_in_runs(&mut leader, rest).into_iter();
            found.extend(replies.take_while(|it| *it != Reply::Error(ReplyError::Held)));
            let payload = entry(Rules::NEWEST, rest);
            let sweep = Sweep::of(&payload).scaled_down();
            follower.0.apply_entry_with(&mut follower.1, &payload, sweep, None).unwrap();
            entries += 1;
        }
        assert!(found == expected && leader == follower, "round {round}");
    }
    assert!(entries > 40, "{entries}");
}
