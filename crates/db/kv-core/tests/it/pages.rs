//! The exact records that a fixed workload leaves.
//!
//! Scripts and slot migration replicate single pages, so nodes of two releases must build the same
//! trees from the same log. A change of these digests needs a feature level.

use kv_core::batch::Rules;
use kv_core::layout::put_record;
use stdx::Prng;
use xxhash_rust::xxh3::xxh3_64;

use crate::calls::{Replica, call};

/// Commands that mostly add, and commands that mostly remove; `#` is a number.
const WORKLOADS: [(&str, &str); 5] = [
    ("hset h field:# value:#", "hdel h field:# field:# field:#"),
    ("lpush l #|rpush l #|lset l -1 #", "lpop l|rpop l|rpop l 3"),
    ("sadd s member:#", "spop s|spop s 2|srem s member:#"),
    ("zadd z # member:#|zincrby z # member:#", "zpopmin z|zpopmax z|zrem z member:#"),
    ("xadd x * field #", "xadd x MAXLEN 2# * field #"),
];

fn digest(rules: Rules, grow: &str, shrink: &str) -> u64 {
    let (mut prng, mut replica) = (Prng::from_seed(29), Replica::default());
    for (patterns, count) in [(grow, 4_000), (shrink, 1_000), (grow, 500)] {
        let patterns: Vec<_> = patterns.split('|').collect();
        for _ in 0..count {
            let parts = prng.choose(&patterns).unwrap().split_inclusive('#');
            let parts = parts.map(|part| part.replace('#', &prng.below(9_000).to_string()));
            replica.apply_by(rules, 1, &call(&parts.collect::<String>()), false);
        }
    }
    assert!(replica.1.0.len() > 10, "{grow}: too few pages");
    let mut bytes = Vec::new();
    for (key, (meta, value)) in &replica.1.0 {
        put_record(&mut bytes, key, *meta, value);
    }
    xxh3_64(&bytes)
}

#[test]
fn the_same_log_builds_the_same_pages_in_every_release() {
    let [digests, bounded, newest] =
        [Rules::Versions, Rules::BoundedCleanup, Rules::NEWEST].map(|rules| {
            WORKLOADS.map(|(grow, shrink)| format!("{:016x}", digest(rules, grow, shrink)))
        });
    assert_eq!(digests, bounded);
    assert_eq!(
        digests,
        [
            "cc6577c864668d73",
            "82d8022c53c6c259",
            "d1ab1de3f1a32b20",
            "1b5507733c6c0322",
            "a5929589a7056503"
        ]
    );
    assert_eq!(
        newest,
        [
            "2add32b7b1ce8a36",
            "82d8022c53c6c259",
            "50cddc66a3d62b81",
            "a7186e91fb378aef",
            "a5929589a7056503"
        ]
    );
}
