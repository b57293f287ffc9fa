//! The invalidation table.

use std::collections::BTreeSet;

use push_core::Tracking;
use stdx::Prng;

#[test]
fn a_reader_is_told_once_and_a_prefix_every_time() {
    let mut tracking = Tracking::new(1 << 20);
    tracking.follow(2, "user:".into());
    assert!(tracking.read(1, b"user:1").is_empty());
    assert_eq!(tracking.changed(b"user:1"), [1, 2].into());
    assert_eq!(tracking.changed(b"user:1"), [2].into());
    assert_eq!(tracking.changed(b"other"), [].into());
    tracking.unfollow(2);
    assert_eq!(tracking.changed(b"user:1"), [].into());
}

#[test]
fn no_client_keeps_a_changed_key_although_the_table_is_bounded() {
    let (mut prng, mut tracking) = (Prng::from_seed(1), Tracking::new(2_000));
    let mut cached = BTreeSet::new();
    for _ in 0..20_000 {
        let (client, key) = (prng.below(4), prng.below(60).to_string().into_bytes());
        if prng.chance(3, 4) {
            for (evicted, readers) in tracking.read(client, &key) {
                cached.retain(|(client, key)| evicted != *key || !readers.contains(client));
            }
            cached.insert((client, key));
        } else {
            for client in tracking.changed(&key) {
                assert!(cached.remove(&(client, key.clone())));
            }
            assert!(cached.iter().all(|(_, other)| *other != key));
        }
        assert!(tracking.key_count() <= 13);
    }
}

#[test]
fn a_full_table_does_not_always_evict_the_same_key() {
    let (mut tracking, mut misses) = (Tracking::new(20_000), 0);
    for number in 0..1_000 {
        let mut evicted = tracking.read(1, b"config");
        evicted.extend(tracking.read(1, format!("user:{}", number * 7_919 % 1_000).as_bytes()));
        misses += evicted.iter().filter(|(key, _)| key == "config").count();
    }
    assert!(misses < 50, "{misses}");
}
