//! MIT 6.5840, lab 5A: groups join, leave, or are down.

use kv_core::{Command, Put, Reply, ReplyError, hash_slot};
use shard_sim::{Network, Reach, Settings, ShardScenario};

use crate::{Checked, SOON, check, divide, found, group, join, keys, leave, ms, read, tell, write};

const SEEDS: u64 = 5;

/// `TestInitQuery5A`.
#[test]
fn test_init_query_5a() {
    tell(1, Settings::default(), |story| {
        let first = story.configuration();
        let slots = first.held_by(group(1)).len();
        check((first.number, slots) == (1, 16_384), || format!("{first:?}"))
    });
}

/// `TestStaticOneShardGroup5A`.
#[test]
fn test_static_one_shard_group_5a() {
    tell(SEEDS, Settings::default(), |story| {
        let keys = keys(60);
        write(story, &keys, "1")?;
        let leader = story.leader(group(1)).ok_or("there is no leader")?;
        story.set_reach(leader, Reach::Down);
        let found = story.read(&keys, "1", SOON)?;
        check(found == 60, || format!("{found} reads"))?;
        write(story, &keys, "2")?;
        story.set_reach(leader, Reach::All);
        read(story, &keys, "2")
    });
}

/// `TestStaticShards5A`.
#[test]
fn test_static_shards_5a() {
    tell(SEEDS, Settings::default(), |story| {
        let keys = keys(60);
        found(story, [2, 3])?;
        write(story, &keys, "here")?;
        let (alive, dead) = divide(story, &keys, 2);
        story.set_groups([3], Reach::Down);
        let ten = [&alive[..5], &dead[..5]].concat();
        let found = story.read(&ten, "here", SOON)?;
        check(found == 5, || format!("{found} of 10 reads"))?;
        story.set_groups([3], Reach::All);
        read(story, &keys, "here")
    });
}

/// `TestRejection5A`.
#[test]
fn test_rejection_5a() {
    tell(SEEDS, Settings::default(), |story| {
        let keys = keys(20);
        found(story, [2, 3])?;
        write(story, &keys, "right")?;
        for key in &keys {
            let key = key.as_bytes();
            let holder = story.configuration().holder(hash_slot(key));
            for id in [1, 2, 3].map(group).into_iter().filter(|id| *id != holder) {
                for command in [Command::Get { key }, Command::Put(Put::new(key, b"wrong"))] {
                    let reply = story.ask(id, &command)?;
                    let expected = Some(Reply::Error(ReplyError::Elsewhere));
                    check(reply == expected, || format!("{id}: {reply:?}"))?;
                }
            }
        }
        read(story, &keys, "right")
    });
}

/// `TestJoinBasic5A`.
#[test]
fn test_join_basic_5a() {
    tell(SEEDS, Settings::default(), |story| {
        let keys = keys(60);
        write(story, &keys, "here")?;
        let before = story.configuration().number;
        story.join([2])?;
        let (number, share) = (story.configuration().number, story.served_by(group(2)));
        check((number, share.len()) == (before + 1, 8_192), || {
            format!("number {number}, slots {share}")
        })?;
        // The keys have really moved, and are served nowhere else.
        let (there, here) = divide(story, &keys, 2);
        story.set_groups([2], Reach::Down);
        let found = story.read(&keys, "here", SOON)?;
        check(found == here.len(), || format!("{found} of 60 reads"))?;
        story.set_groups([2], Reach::All);
        read(story, &there, "here")
    });
}

/// `TestDeleteBasic5A`.
#[test]
fn test_delete_basic_5a() {
    tell(SEEDS, Settings::default(), |story| {
        let keys = keys(60);
        write(story, &keys, &"v".repeat(1_000))?;
        let before = story.kept_bytes([1, 2]);
        story.join([2])?;
        story.run(SOON)?;
        let after = story.kept_bytes([1, 2]);
        check(after <= before + 10_000, || format!("{before} B, {after} B"))
    });
}

/// `TestJoinLeaveBasic5A`.
#[test]
fn test_join_leave_basic_5a() {
    tell(SEEDS, Settings::default(), |story| {
        let keys = keys(60);
        write(story, &keys, "1")?;
        story.join([2])?;
        write(story, &keys, "2")?;
        story.leave([2])?;
        story.set_groups([2], Reach::Down);
        let found = story.read(&keys, "2", SOON)?;
        check(found == 60, || format!("{found} of 60 reads"))
    });
}

/// 8 groups join and leave, 200 ms apart.
fn many_join_leave(network: Network) {
    let settings = Settings { groups: 8, network, ..Settings::default() };
    tell(2, settings, |story| {
        let keys = keys(60);
        write(story, &keys, "here")?;
        for id in 2..=8 {
            story.change(join(id))?;
            story.run(ms(200))?;
        }
        read(story, &keys, "here")?;
        for id in 2..=8 {
            story.change(leave(id))?;
            story.run(ms(200))?;
        }
        let configuration = story.configuration();
        let left = configuration.wanted_of(group(1)).len();
        check(left == 16_384, || format!("{left} slots"))?;
        read(story, &keys, "here")
    });
}

/// `TestManyJoinLeaveReliable5A`.
#[test]
fn test_many_join_leave_reliable_5a() {
    many_join_leave(Network::Reliable);
}

/// `TestManyJoinLeaveUnreliable5A`.
#[test]
fn test_many_join_leave_unreliable_5a() {
    many_join_leave(Network::Unreliable);
}

/// `TestShutdown5A`.
#[test]
fn test_shutdown_5a() {
    tell(SEEDS, Settings::default(), |story| {
        let keys = keys(60);
        story.join([2, 3])?;
        write(story, &keys, "here")?;
        for groups in [&[0][..], &[1], &[2], &[3], &[0, 1, 2, 3]] {
            story.set_groups(groups.iter().copied(), Reach::Down);
            story.run(ms(100))?;
            story.set_groups(groups.iter().copied(), Reach::All);
            read(story, &keys, "here")?;
        }
        Ok(())
    });
}

/// `TestProgressShutdown5A`.
#[test]
fn test_progress_shutdown_5a() {
    let settings = Settings { groups: 4, ..Settings::default() };
    tell(SEEDS, settings, |story| {
        let keys = keys(60);
        story.join([2, 3, 4])?;
        write(story, &keys, "here")?;
        let (_, rest) = divide(story, &keys, 3);
        let (_, alive) = divide(story, &rest, 4);
        story.set_groups([3, 4], Reach::Down);
        let found = story.read(&alive, "here", SOON)?;
        check(found == alive.len(), || format!("{found} reads"))
    });
}

/// Counts the sequential reads of a key that complete within `duration`.
fn reads(story: &mut ShardScenario, key: &String, duration: u64) -> Checked<u64> {
    let mut reads = 0;
    let until = story.now_ms() + duration;
    while story.now_ms() < until {
        read(story, core::slice::from_ref(key), "here")?;
        reads += 1;
    }
    Ok(reads)
}

/// `TestProgressJoin5A`.
#[test]
fn test_progress_join_5a() {
    tell(SEEDS, Settings::default(), |story| {
        story.join([2])?;
        let two = story.configuration();
        let three = join(3)(&two).ok_or("group 3 can't join")?;
        let stays = keys(60).into_iter().find(|key| {
            let slot = hash_slot(key.as_bytes());
            two.holder(slot) == three.wanted(slot)
        });
        let stays = stays.ok_or("all keys move")?;
        write(story, core::slice::from_ref(&stays), "here")?;
        let mut count = 0;
        for _ in 0..4 {
            story.change(join(3))?;
            count += reads(story, &stays, 500)?;
            story.change(leave(3))?;
            count += reads(story, &stays, 500)?;
        }
        check(count >= 100, || format!("{count} reads in 4 s"))
    });
}
