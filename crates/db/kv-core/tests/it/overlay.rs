//! Commands on an overlay give the replies and the state that the log gives.

use std::collections::BTreeSet;
use std::iter::once;

use bytes::{Bytes, BytesMut};
use kv_core::batch::{PayloadHeader, Rules, begin_payload_with_calendar};
use kv_core::collections::{Call, Op};
use kv_core::overlay::{Interrupt, OptimisticCommand, Overlay, Source, Stored};
use kv_core::shards::{Decision, PartStep, StagedStep, staged_id};
use kv_core::{
    Batch, Command, Compare, Deadline, EventFilter, ExpireCondition, Kind, MapTable, Part, Put,
    Reply, SlotSet, Stamp, StateMachine, Transaction,
};
use stdx::Prng;

const DATE_MS: u64 = 1_000_000;

/// One group, whose cluster time is `behind_ms` behind the date.
#[derive(Clone, Default)]
struct Group {
    machine: StateMachine,
    table: MapTable,
    behind_ms: u64,
}

impl Group {
    fn apply(&mut self, date_ms: u64, batch: &Batch) -> Vec<Reply> {
        let (mut payload, mut replies) = (BytesMut::new(), Vec::new());
        let ahead_ms = i64::try_from(self.behind_ms).unwrap();
        begin_payload_with_calendar(&mut payload, date_ms - self.behind_ms, ahead_ms);
        payload.extend_from_slice(batch.bytes());
        let (machine, table) = (&mut self.machine, &mut self.table);
        machine.apply_entry(table, &payload, Some(&mut replies)).unwrap();
        replies
    }

    fn run(&mut self, command: &Command<'_>) -> Reply {
        let mut batch = Batch::new();
        batch.push(command);
        self.apply(DATE_MS, &batch).remove(0)
    }

    fn run_at_level_12(&mut self, command: &Command<'_>) -> Reply {
        let (mut payload, mut replies) = (BytesMut::new(), Vec::new());
        let stamp = Stamp { now_ms: DATE_MS, calendar_ahead_ms: None };
        PayloadHeader { rules: Rules::Level12, stamp }.encode(&mut payload);
        command.encode(&mut payload);
        self.machine.apply_entry(&mut self.table, &payload, Some(&mut replies)).unwrap();
        replies.remove(0)
    }

    /// Commits an overlay, and returns the units of each transaction with whether it succeeded.
    fn commit(&mut self, date_ms: u64, overlay: &Overlay) -> Vec<(Vec<usize>, bool)> {
        let commits = overlay.commits(&mut BTreeSet::new()).into_iter();
        let results = commits.map(|commit| {
            let replies = self.apply(date_ms, &commit.batch);
            let is_conflict = matches!(&replies[..], [Reply::Transaction(it)] if !it.succeeded);
            (commit.units, !is_conflict)
        });
        results.collect()
    }

    /// The number of pages once all garbage is freed.
    fn pages(&self) -> usize {
        let mut later = self.clone();
        for step in 1..10 {
            later.apply(DATE_MS + step * 1_000, &Batch::new());
        }
        let records = later.table.0.values();
        records.filter(|it| it.0.kind == Kind::Page).count()
    }
}

impl Source for Group {
    fn read(&mut self, command: &Command<'_>) -> Option<Reply> {
        Some(self.run(command))
    }
}

fn call<'a>(name: &str, args: &[&'a [u8]]) -> Command<'a> {
    Command::Call(Call::new(Op::named(name), args.iter().copied(), 0))
}

fn increment(key: &[u8]) -> Command<'_> {
    Command::Increment { key, by: 1 }
}

/// A group with the sorted set `ranking`, whose members are named as `valkey-benchmark` does.
fn with_ranking(members: u64, random: &mut Prng) -> Group {
    let mut group = Group::default();
    let pair = |nth| [random.below(members).to_string(), format!("member:{nth:012}")];
    let words: Vec<_> = once("ranking".to_owned()).chain((0..members).flat_map(pair)).collect();
    group.run(&call("zadd", &Vec::from_iter(words.iter().map(String::as_bytes))));
    group
}

/// The commit of a script that adds to the score of a member.
fn add_score(group: &mut Group, mut overlay: Overlay, nth: u64, by: u64) -> Batch {
    let (by, member) = (by.to_string(), format!("member:{nth:012}"));
    overlay.begin_unit();
    let command = call("zincrby", &[b"ranking", by.as_bytes(), member.as_bytes()]);
    overlay.execute(group, &command).unwrap();
    overlay.commits(&mut BTreeSet::new()).remove(0).batch
}

#[test]
fn a_script_logs_the_changes_to_a_large_sorted_set_instead_of_its_pages() {
    let (members, scripts, mut random) = (100_000, 40, Prng::from_seed(3));
    let mut group = with_ranking(members, &mut random);
    for by_max in [2, members] {
        let mut bytes = 0;
        for seed in 0..scripts {
            let (nth, by) = (random.below(members), random.range(1..by_max));
            let commit = add_score(&mut group, Overlay::new(DATE_MS, seed), nth, by);
            bytes += commit.bytes().len() as u64;
            let mut direct = group.clone();
            group.apply(DATE_MS, &commit);
            let (member, by) = (format!("member:{nth:012}"), by.to_string());
            let change = call("zincrby", &[b"ranking", by.as_bytes(), member.as_bytes()]);
            direct.run(&change);
            let all = call("zrange", &[b"ranking", b"0", b"-1", b"WITHSCORES"]);
            assert!(group.run(&all) == direct.run(&all));
        }
        assert!(bytes / scripts <= 400, "{} bytes", bytes / scripts);
    }
}

/// A healthy replica, a commit with deltas, the replica after it, and the records that it edits.
fn edited_ranking() -> (Group, Batch, Group, Vec<Vec<u8>>) {
    let mut before = with_ranking(200, &mut Prng::from_seed(4));
    let (commit, mut after) =
        (add_score(&mut before, Overlay::new(DATE_MS, 1), 7, 100), before.clone());
    after.apply(DATE_MS, &commit);
    let edited = before.table.0.iter().filter(|(key, old)| after.table.0[*key] != **old);
    let edited: Vec<_> = edited.map(|(key, _)| key.clone()).collect();
    assert!(edited.len() >= 3, "the key's record and its pages");
    (before, commit, after, edited)
}

fn damaged(group: &Group, key: &[u8], damage: impl FnOnce(&mut Vec<u8>)) -> Group {
    let mut group = group.clone();
    damage(&mut group.table.0.get_mut(key).unwrap().1);
    group
}

#[test]
fn a_replica_with_a_damaged_record_takes_the_same_branch_and_gives_the_same_versions() {
    let (before, commit, after, edited) = edited_ranking();
    let metas = |group: &Group| Vec::from_iter(group.table.0.values().map(|it| it.0));
    for key in &edited {
        let mut flipped = damaged(&before, key, |value| *value.last_mut().unwrap() ^= 1);
        assert_eq!(flipped.apply(DATE_MS, &commit), before.clone().apply(DATE_MS, &commit));
        assert_eq!(metas(&flipped), metas(&after));
        assert!(flipped.table.0.iter().all(|it| **it.0 == **key || after.table.0[it.0] == *it.1));

        // No hunk can be placed in a value of another length, which the reply shows.
        let mut longer = damaged(&before, key, |value| value.push(0));
        let replies = longer.apply(DATE_MS, &commit);
        let [Reply::Transaction(done)] = &replies[..] else { panic!("{replies:?}") };
        assert!(done.succeeded && done.replies.contains(&Reply::Nil));
        assert_eq!(metas(&longer), metas(&after));
        assert!(longer.machine == after.machine);
    }
}

/// Only a bit that has misled the script, or that it has moved, affects the other replicas.
#[test]
fn a_script_that_has_read_a_page_with_a_flipped_bit_mostly_leaves_the_healthy_replicas_right() {
    let (before, _, after, edited) = edited_ranking();
    let (mut right, mut unchanged, mut wrong) = (0, 0, 0);
    for key in edited.iter().filter(|it| **it != b"ranking") {
        for at in 0..before.table.0[key].1.len() {
            let mut proposer = damaged(&before, key, |value| value[at] ^= 1 << (at % 8));
            let commit = add_score(&mut proposer, Overlay::new(DATE_MS, 1), 7, 100);
            let mut healthy = before.clone();
            healthy.apply(DATE_MS, &commit);
            match &healthy.table {
                table if *table == after.table => right += 1,
                table if *table == before.table => unchanged += 1,
                _ => wrong += 1,
            }
        }
    }
    assert!(right > 3 * wrong, "{right} right, {unchanged} unchanged, {wrong} wrong");
}

#[test]
fn a_participant_votes_against_a_delta_that_does_not_fit_but_follows_the_decision() {
    let (before, commit, after, edited) = edited_ranking();
    let Some((Command::Transaction(part), _)) = commit.each().next() else { panic!() };
    let (slots, decision) = (SlotSet::all(), Decision::Then);
    let open = StagedStep::Open { decider: 0, slots, locks_slots: false, request: b"" };
    let chunk = Box::new(Transaction { then: part.then.clone(), ..Transaction::default() });
    let staged = [open, StagedStep::Add { number: 0, chunk }].map(PartStep::Staged).to_vec();
    let prepared = vec![PartStep::Hold { decider: 0, part }];
    let page = edited.iter().find(|it| **it != b"ranking").unwrap();
    for (id, steps) in [(staged_id([7; 16]), staged), (vec![7; 16], prepared)] {
        let run = |group: &mut Group, step: &PartStep<'_>| {
            group.run_at_level_12(&Command::Part(Box::new(Part { id: &id, step: step.clone() })))
        };
        let flipped = damaged(&before, page, |value| *value.last_mut().unwrap() ^= 1);
        for (mut group, vote) in [(before.clone(), 1), (flipped, 0)] {
            let replies = Vec::from_iter(steps.iter().map(|it| run(&mut group, it)));
            assert_eq!(replies.last(), Some(&Reply::Integer(vote)));
            run(&mut group, &PartStep::Finish { slot: 0, decision, keep_ms: 1 });
            for key in edited.iter().filter(|it| vote == 1 || *it != page) {
                assert!(group.table.0[&key[..]] == after.table.0[&key[..]]);
            }
        }
    }
}

#[test]
fn random_units_behave_as_in_the_log_and_leak_no_page() {
    let keys: [&[u8]; 4] = [b"a", b"{a}1", b"b", b"c"];
    let mut random = Prng::from_seed(1);
    let (mut direct, mut optimistic) = (Group::default(), Group::default());
    let mut pages_max = 0;
    for round in 0..150 {
        let mut overlay = Overlay::new(DATE_MS, round);
        for _ in 0..3 {
            overlay.begin_unit();
            let mut attempt = direct.clone();
            for _ in 0..random.below(12) {
                let [key, other] = [(); 2].map(|()| keys[random.index(keys.len())]);
                let (field, value) = (random.below(60).to_string(), vec![b'v'; 600]);
                let command = match random.below(100) {
                    0 => Command::Delete { keys: vec![key] },
                    1 if random.chance(1, 4) => Command::Put(Put::new(key, b"1")),
                    2 => Command::Rename { source: key, target: other, only_if_absent: false },
                    3..15 => call("hdel", &[key, field.as_bytes()]),
                    15..40 => call("hget", &[key, field.as_bytes()]),
                    _ => call("hset", &[key, field.as_bytes(), &value]),
                };
                let reply = overlay.execute(&mut optimistic, &command);
                assert_eq!(reply, Ok(attempt.run(&command)), "round {round}");
            }
            if random.chance(1, 4) {
                overlay.roll_back();
            } else {
                direct = attempt;
            }
        }
        assert!(optimistic.commit(DATE_MS, &overlay).iter().all(|it| it.1));
        assert_eq!(optimistic.pages(), direct.pages(), "round {round}");
        pages_max = pages_max.max(direct.pages());
    }
    assert!(pages_max > 10, "only {pages_max} pages");
}

#[test]
fn commits_have_the_bytes_of_their_commands_also_on_a_reused_overlay() {
    let store = |key, value| {
        let record =
            Stored { kind: Kind::String, expires_ms: 0, counted_from_ms: 0, clock: None, value };
        OptimisticCommand::Store { key, page: b"", record: Some(Box::new(record)) }
    };
    let notify = |key| OptimisticCommand::Notify { key, class: b'$', name: "incrby" };
    let mut expected = Batch::new();
    let release = OptimisticCommand::Release { key: b"b" };
    for (keys, then) in [
        ("ab", vec![release, store(b"a", b"1"), store(b"b", b"1"), notify(b"a"), notify(b"b")]),
        ("x", vec![store(b"x", b"1"), notify(b"x")]),
    ] {
        expected.push(&Command::Transaction(Box::new(Transaction {
            compares: keys.as_bytes().chunks(1).map(|key| Compare::version(key, 0)).collect(),
            then: then.into_iter().map(Command::Optimistic).collect(),
            otherwise: Vec::new(),
        })));
    }
    let (mut group, mut overlay) = (Group::default(), Overlay::new(0, 0));
    for seed in 0..2 {
        overlay.reset(DATE_MS, seed);
        overlay.select_events(EventFilter::parse(b"K$").unwrap());
        for commands in [
            &[increment(b"a")][..],
            &[increment(b"x")],
            &[Command::Get { key: b"a" }, increment(b"b")],
        ] {
            overlay.begin_unit();
            commands.iter().for_each(|it| drop(overlay.execute(&mut group, it).unwrap()));
        }
        let mut reserved = BTreeSet::from([Bytes::from("b"), Bytes::from("unused")]);
        let (commits, mut batch) = (overlay.encode_commits(&mut reserved), Batch::new());
        commits.iter().for_each(|it| it.append_to(&mut batch));
        assert_eq!(batch, expected);
        assert_eq!(Vec::from_iter(commits.iter().map(|it| it.units)), [&[0, 2][..], &[1]]);
        assert_eq!(Vec::from_iter(reserved), ["unused"]);
        assert!(batch.is_checked());
        batch.put(&vec![0; kv_core::limits::KEY_BYTES_MAX + 1], b"");
        assert!(!batch.is_checked() && batch.validate().is_err());
    }
}

#[test]
fn a_conflict_fails_exactly_the_units_that_share_keys() {
    let (mut group, mut overlay) = (Group::default(), Overlay::new(DATE_MS, 1));
    for keys in ["a", "x", "b", "ba"] {
        overlay.begin_unit();
        for key in keys.as_bytes().chunks(1) {
            overlay.execute(&mut group, &increment(key)).unwrap();
        }
    }
    group.run(&increment(b"b"));
    let expected = [(vec![0, 2, 3], false), (vec![1], true)];
    assert_eq!(group.commit(DATE_MS, &overlay), expected);
    let counts = [b"a", b"b", b"x"].map(|key| group.run(&increment(key)));
    assert_eq!(counts, [1, 2, 2].map(Reply::Integer));
}

#[test]
fn a_transaction_creates_no_more_than_a_log_entry_may() {
    let (mut group, mut overlay) = (Group::default(), Overlay::new(DATE_MS, 1));
    let (key, offset, value) = (&b"k"[..], 1 << 20, &b"x"[..]);
    let steps = [Command::SetRange { key, offset, value }, Command::Delete { keys: vec![key] }];
    let transaction = Transaction {
        then: steps.into_iter().cycle().take(2 * 1_025).collect(),
        ..Default::default()
    };
    overlay.begin_unit();
    let reply = overlay.execute(&mut group, &Command::Transaction(transaction.into()));
    assert!(format!("{reply:?}").contains("more than 1 GiB"));
}

#[test]
fn a_unit_that_lists_keys_fails_with_the_writes_that_it_saw() {
    let (mut group, mut overlay) = (Group::default(), Overlay::new(DATE_MS, 1));
    for command in [increment(b"written"), Command::Get { key: b"read" }] {
        overlay.begin_unit();
        overlay.execute(&mut group, &command).unwrap();
    }
    overlay.begin_unit();
    overlay.depend_on_writes();
    group.run(&increment(b"written"));
    let expected = [(vec![0, 2], false), (vec![1], true)];
    assert_eq!(group.commit(DATE_MS, &overlay), expected);
}

#[test]
fn a_page_of_a_changed_collection_is_a_conflict() {
    let (mut group, mut overlay) = (Group::default(), Overlay::new(DATE_MS, 1));
    let fields: Vec<_> = (0..200).map(|it| it.to_string()).collect();
    for field in &fields {
        group.run(&call("hset", &[b"h", field.as_bytes(), &[0; 200]]));
    }
    overlay.begin_unit();
    let (key, with_value) = (&b"h"[..], false);
    let look = Command::Look { key, with_value };
    overlay.execute(&mut group, &look).unwrap();
    group.run(&Command::Delete { keys: vec![key] });
    let reply = overlay.execute(&mut group, &call("hget", &[key, b"99"]));
    assert_eq!(reply, Err(Interrupt::Conflict));
}

#[test]
fn durations_count_from_the_commit_and_dates_stay() {
    let mut group = Group { behind_ms: 5_000, ..Group::default() };
    let mut overlay = Overlay::new(DATE_MS, 1);
    overlay.begin_unit();
    let date = Deadline::At(i64::try_from(DATE_MS + 100).unwrap());
    for (key, deadline) in [(b"after", Deadline::After(100)), (b"at_it", date)] {
        let condition = ExpireCondition::Always;
        let expire = Command::Expire { key, deadline, condition };
        for command in [increment(key), expire, increment(key)] {
            overlay.execute(&mut group, &command).unwrap();
        }
    }
    group.commit(DATE_MS + 30, &overlay);
    let date_of = |key: &[u8]| group.machine.time().expiry_date_ms(group.table.0[key].0);
    assert_eq!(date_of(b"after"), DATE_MS + 130);
    assert_eq!(date_of(b"at_it"), DATE_MS + 100);
}

#[test]
fn a_deadline_survives_a_migration_or_a_calendar_correction_before_the_commit() {
    let date = Deadline::At(i64::try_from(DATE_MS + 100).unwrap());
    for (deadline, left_ms) in [(Deadline::After(100), 100), (date, 70)] {
        let mut group = Group { behind_ms: 50_000, ..Group::default() };
        let mut overlay = Overlay::new(DATE_MS, 1);
        overlay.begin_unit();
        let put =
            Command::Put(Put { expiry: kv_core::Expiry::Set(deadline), ..Put::new(b"k", b"v") });
        overlay.execute(&mut group, &put).unwrap();
        // Groups with an earlier and a later cluster time; the same group after a clock step back
        // and forward.
        for (behind_ms, date_ms) in [
            (90_000, DATE_MS),
            (0, DATE_MS),
            (40_000, DATE_MS - 10_000),
            (60_000, DATE_MS + 10_000),
        ] {
            let mut target = Group { behind_ms, ..Group::default() };
            target.commit(date_ms + 30, &overlay);
            let expires_ms = target.table.0[&b"k"[..]].0.expires_ms;
            assert_eq!(expires_ms - target.machine.now_ms(), left_ms, "{behind_ms}");
        }
    }
}

#[test]
fn a_deadline_survives_a_migration_between_two_reads_of_its_slot() {
    for (source_ms, target_ms) in [(50_000, 0), (0, 50_000)] {
        let [mut source, mut target] =
            [source_ms, target_ms].map(|behind_ms| Group { behind_ms, ..Group::default() });
        target.run(&Command::Put(Put {
            expiry: kv_core::Expiry::Set(Deadline::After(100)),
            ..Put::new(b"{a}second", b"1")
        }));
        let mut overlay = Overlay::new(DATE_MS, 1);
        overlay.begin_unit();
        for (group, key) in [(&mut source, "{a}first"), (&mut target, "{a}second")] {
            overlay.execute(group, &increment(key.as_bytes())).unwrap();
        }
        assert_eq!(target.commit(DATE_MS + 30, &overlay), [(vec![0], true)]);
        let expires_ms = target.table.0[&b"{a}second"[..]].0.expires_ms;
        assert_eq!(expires_ms - target.machine.now_ms(), 70);
    }
}

#[test]
fn a_deadline_keeps_its_date_between_groups() {
    /// Keys that begin with `b` are in the second group.
    struct Two([Group; 2]);
    impl Source for Two {
        fn read(&mut self, command: &Command<'_>) -> Option<Reply> {
            self.0[usize::from(command.first_key()?[0] == b'b')].read(command)
        }
    }
    let mut groups = Two([5_000, 70_000].map(|behind_ms| Group { behind_ms, ..Group::default() }));
    groups.0[0].run(&Command::Put(Put {
        expiry: kv_core::Expiry::Set(Deadline::After(100)),
        ..Put::new(b"a", b"v")
    }));
    let mut overlay = Overlay::new(DATE_MS, 1);
    overlay.begin_unit();
    let rename = Command::Rename { source: b"a", target: b"b", only_if_absent: false };
    assert_eq!(overlay.execute(&mut groups, &rename), Ok(Reply::Ok));
    let (key, with_value) = (&b"b"[..], false);
    let look = overlay.execute(&mut groups, &Command::Look { key, with_value });
    let Ok(Reply::Seen(seen)) = look else {
        panic!("{look:?}");
    };
    assert_eq!(seen.time.now_ms(), DATE_MS - 70_000);
    let date_ms = seen.time.expiry_date_ms(seen.record.unwrap().0);
    assert_eq!(date_ms, DATE_MS + 100);
}

#[test]
fn a_commit_that_exceeds_an_entry_compares_every_absent_key() {
    let names: Vec<_> = (0..66_000).map(|it| it.to_string()).collect();
    let many = Command::Delete { keys: names.iter().map(String::as_bytes).collect() };
    let (mut group, mut overlay) = (Group::default(), Overlay::new(DATE_MS, 1));
    overlay.begin_unit();
    assert_eq!(overlay.execute(&mut group, &many), Ok(Reply::Integer(0)));
    overlay.roll_back();
    for key in [&b"contended"[..], b"created"] {
        overlay.begin_unit();
        assert_eq!(overlay.execute(&mut group, &Command::Get { key }), Ok(Reply::Value(None)));
    }
    overlay.execute(&mut group, &increment(b"created")).unwrap();
    for key in [&b"contended"[..], b"65999"] {
        group.run(&increment(key));
    }
    let verdicts: Vec<_> = group.commit(DATE_MS, &overlay).into_iter().map(|it| it.1).collect();
    assert_eq!(verdicts, [true, false, true]);
    assert_eq!(group.run(&increment(b"created")), Reply::Integer(2));
}

#[test]
fn patches_of_a_long_string_survive_rollbacks_and_commit_only_their_bytes() {
    let (key, long, mut random) = (&b"k"[..], vec![1; 20_000], Prng::from_seed(2));
    let mut direct = Group::default();
    direct.run(&Command::Put(Put::new(key, &long)));
    let mut optimistic = direct.clone();
    for round in 0..200 {
        let (mut overlay, is_replaced) = (Overlay::new(DATE_MS, round), round % 4 == 0);
        for _ in 0..3 {
            overlay.begin_unit();
            let mut attempt = direct.clone();
            for _ in 0..random.below(5) {
                let (offset, value) = (19_990 + random.below(40), &random.next_u64().to_le_bytes());
                let (bit, deadline) = ((offset * 8).to_string(), Deadline::After(9_000));
                let command = match random.below(6) {
                    0 if is_replaced => Command::Put(Put::new(key, &long)),
                    1 => Command::Expire { key, deadline, condition: ExpireCondition::Always },
                    2 => Command::Persist { key },
                    3 => call("setbit", &[key, bit.as_bytes(), b"1"]),
                    _ => Command::SetRange { key, offset, value },
                };
                for command in [command, Command::Get { key }] {
                    assert!(
                        overlay.execute(&mut optimistic, &command) == Ok(attempt.run(&command))
                    );
                }
            }
            match random.below(3) {
                0 => overlay.roll_back(),
                _ => direct = attempt,
            }
        }
        let commits = overlay.commits(&mut BTreeSet::new());
        let bytes: usize = commits.iter().map(|it| it.batch.bytes().len()).sum();
        assert!(bytes <= overlay.commit_bytes() && (is_replaced || bytes < 300), "{bytes}");
        assert!(optimistic.commit(DATE_MS, &overlay).iter().all(|it| it.1));
        let [a, b] = [&direct, &optimistic].map(|it| &it.table.0[key]);
        assert!(a.1 == b.1 && a.0.expires_ms == b.0.expires_ms, "round {round}");
    }
}

#[test]
fn a_large_string_is_read_without_keeping_its_pages() {
    let (key, value, mut group) = (&b"k"[..], b"0123456".repeat(400_000), Group::default());
    let [mut writer, mut reader] = [1, 2].map(|seed| {
        let mut overlay = Overlay::new(DATE_MS, seed);
        overlay.begin_unit();
        overlay
    });
    let write = Command::SetRange { key, offset: 17_000_000, value: &value };
    assert_eq!(writer.execute(&mut group, &write), Ok(Reply::Integer(19_800_000)));
    assert_eq!(group.commit(DATE_MS, &writer), [(vec![0], true)]);
    let (get, change) =
        (Command::Get { key }, Command::SetRange { key, offset: 19_000_000, value: b"x" });
    for command in [&get, &change, &get] {
        let expected = writer.execute(&mut Group::default(), command).unwrap();
        assert!(reader.execute(&mut group, command) == Ok(expected), "the replies differ");
    }
    assert!(reader.memory_bytes() < value.len() / 2, "{}", reader.memory_bytes());
    group.run(&Command::Delete { keys: vec![key] });
    assert_eq!(reader.execute(&mut group, &get).err(), Some(Interrupt::Conflict));
}

#[test]
fn a_large_overlay_rolls_back_unsaved_writes_and_its_pieces_are_its_commit() {
    let names: Vec<_> = (0..66_000).map(|it| it.to_string()).collect();
    let many = Command::Delete { keys: names.iter().map(String::as_bytes).collect() };
    let (mut group, mut overlay) = (Group::default(), Overlay::new(DATE_MS, 1));
    group.run(&increment(b"old"));
    overlay.begin_unit();
    overlay.execute(&mut group, &many).unwrap();
    overlay.save();
    for _ in 0..2 {
        overlay.roll_back();
        assert_eq!(overlay.execute(&mut group, &increment(b"old")), Ok(Reply::Integer(2)));
        assert_eq!(overlay.execute(&mut group, &increment(b"new")), Ok(Reply::Integer(1)));
    }
    let pieces: Vec<_> = kv_core::staging::Tail::pieces(&overlay).collect();
    let mut joined = Box::<Transaction<'_>>::default();
    for (command, _) in pieces.iter().flat_map(Batch::each) {
        match command {
            Command::Transaction(it) => joined.compares.extend(it.compares),
            write => joined.then.push(write),
        }
    }
    assert_eq!((joined.compares.len(), joined.then.len()), (66_002, 2));
    let commit = overlay.commits(&mut BTreeSet::new()).remove(0);
    assert!(commit.batch.each().next().unwrap().0 == Command::Transaction(joined));
    assert!(!commit.batch.is_checked());
}

#[test]
fn a_long_unit_learns_of_a_conflict_before_its_commit() {
    let (mut group, mut overlay) = (Group::default(), Overlay::new(DATE_MS, 1));
    overlay.begin_unit();
    for expected in [None, Some(Interrupt::Conflict)] {
        let stop = (0..20_000).find_map(|_| overlay.execute(&mut group, &increment(b"a")).err());
        assert_eq!(stop, expected);
        group.run(&increment(b"a"));
    }
}
