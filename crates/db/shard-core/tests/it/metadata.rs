//! Group 0's copy of the users and the code, under concurrent and failing writers.

use kv_core::{Reply, SystemChange, SystemRecords};
use shard_core::metadata::{Decoded, Header, Update};
use stdx::Prng;

/// A node's next step in a change, or in an update for the changes of others.
enum Step {
    Write,
    ReadCopy { revision: u64 },
    ReadHome { revision: u64, copied: Decoded },
    Update { revision: u64, update: Update },
}

fn write(records: &mut SystemRecords, name: &[u8], value: Option<&[u8]>) {
    let change = SystemChange { expected: Vec::new(), writes: vec![(name, value)] };
    assert!(matches!(records.change(&change), Reply::Version(_)));
}

fn decode(controller: &SystemRecords) -> Decoded {
    let mut copy = Decoded::default();
    copy.update(controller);
    copy
}

fn read(controller: &SystemRecords) -> Option<SystemRecords> {
    decode(controller).records().cloned()
}

fn update(controller: &mut SystemRecords, home: &SystemRecords) {
    while let Some(update) = Update::next(&decode(controller), home) {
        assert!(matches!(controller.change(&update.change()), Reply::Version(_)));
    }
}

fn is_copy_of(copy: &SystemRecords, home: &SystemRecords) -> bool {
    copy.list(b"").eq(home.list(b"").filter(|(name, _)| !name.starts_with(b"doors/")))
}

#[test]
fn a_complete_copy_has_every_acknowledged_change() {
    const NAMES: [&[u8]; 4] = [b"user/a", b"users", b"scripts/library/b", b"doors/resp/1"];
    for seed in 0..300 {
        let (mut prng, mut controller) = (Prng::from_seed(seed), SystemRecords::default());
        let (mut history, mut acknowledged) = (vec![SystemRecords::default()], 0);
        let mut steps = [Step::Write, Step::Write, Step::Write];
        // Each node follows group 0 only at its own steps.
        let mut copies = <[Decoded; 3]>::default();
        for turn in 0..200_u64 {
            let (node, mut home) = (prng.index(steps.len()), history.last().unwrap().clone());
            steps[node] = match core::mem::replace(&mut steps[node], Step::Write) {
                // The node fails.
                _ if prng.chance(1, 20) => Step::Write,
                Step::Write => {
                    let value = turn.to_le_bytes();
                    let value = prng.chance(3, 4).then_some(&value[..]);
                    write(&mut home, NAMES[prng.index(NAMES.len())], value);
                    history.push(home.clone());
                    Step::ReadCopy { revision: home.revision() }
                }
                Step::ReadCopy { revision } => {
                    // Only node 0 has heard of the feature level.
                    let header = Header::of(&controller);
                    if header.map_or(node != 0, |it| it.revision >= revision) {
                        acknowledged = revision.max(acknowledged);
                        Step::Write
                    } else {
                        copies[node].update(&controller);
                        assert_eq!(
                            copies[node].records(),
                            read(&controller).as_ref(),
                            "seed {seed}"
                        );
                        Step::ReadHome { revision, copied: copies[node].clone() }
                    }
                }
                Step::ReadHome { revision, copied } => {
                    let update = match copied.header().is_some() && prng.chance(1, 10) {
                        true => Update::withdrawal(&copied, &home),
                        false => Update::next(&copied, &home).unwrap(),
                    };
                    Step::Update { revision, update }
                }
                Step::Update { revision, update } => {
                    controller.change(&update.change());
                    Step::ReadCopy { revision }
                }
            };
            if let Some(copy) = read(&controller) {
                assert!(copy.revision() >= acknowledged, "seed {seed}");
                let original = &history[usize::try_from(copy.revision()).unwrap()];
                assert!(is_copy_of(&copy, original), "seed {seed}");
            }
        }
    }
}

#[test]
fn an_update_writes_only_the_difference_and_a_copy_that_is_too_large_is_withdrawn() {
    let (mut controller, mut home) = (SystemRecords::default(), SystemRecords::default());
    let (name, script) = (|nth: u8| [b"scripts/body/", &[nth][..]].concat(), vec![0; 256 << 10]);
    (0..10).for_each(|nth| write(&mut home, &name(nth), Some(&script)));
    update(&mut controller, &home);
    write(&mut home, &name(10), Some(&script));
    assert_eq!(Update::next(&decode(&controller), &home).unwrap().change().writes.len(), 2);
    write(&mut home, &name(11), Some(&script));
    update(&mut controller, &home);
    assert_eq!((read(&controller), controller.list(b"").count()), (None, 1));
    write(&mut home, &name(0), None);
    update(&mut controller, &home);
    assert!(is_copy_of(&read(&controller).unwrap(), &home));
}
