//! Unions, intersections and differences of collections in every form, against a model.

use std::collections::BTreeMap;

use kv_core::Reply;
use kv_core::batch::Rules;
use kv_core::collections::{Token, tokens};
use kv_core::layout::put_record;
use stdx::Prng;
use xxhash_rust::xxh3::xxh3_64;

use crate::calls::{Replica, call};

/// Absent, compact, just beyond that, and large enough to be searched instead of merged.
const SIZES: [u64; 7] = [0, 3, 100, 129, 400, 900, 7_000];

type Scores = BTreeMap<String, i64>;

struct World {
    replica: Replica,
    rules: Rules,
    prng: Prng,
    model: BTreeMap<String, Scores>,
}

impl World {
    fn new(rules: Rules) -> Self {
        let (replica, model) = Default::default();
        let mut world = Self { replica, rules, prng: Prng::from_seed(5), model };
        for size in SIZES {
            let names = Vec::from_iter((0..size).map(|_| world.name(2 * size)));
            let scores: Scores = names.into_iter().zip((0..50).cycle()).collect();
            for (name, score) in &scores {
                world.run(&format!("sadd s{size} {name}"));
                world.run(&format!("zadd z{size} {score} {name}"));
            }
            world
                .model
                .insert(format!("s{size}"), scores.keys().map(|it| (it.clone(), 1)).collect());
            world.model.insert(format!("z{size}"), scores);
        }
        // Pops leave stale entries in an index, and the removal of a long range leaves a backlog.
        for (key, line) in [("z400", "zpopmin z400 40"), ("z7000", "zremrangebyrank z7000 9 4000")]
        {
            world.run(line);
            let left = world.scores(&format!("zrange {key} 0 -1 WITHSCORES"));
            world.model.insert(key.to_owned(), left.into_iter().collect());
        }
        world
    }

    /// Some are integers, and some exceed a page.
    fn name(&mut self, count: u64) -> String {
        match self.prng.below(count) {
            number if number % 211 == 210 => format!("{number:01500}"),
            number if count < 10 || number % 3 == 0 => number.to_string(),
            number => format!("m{number}"),
        }
    }

    /// The strings and numbers of a reply.
    fn run(&mut self, line: &str) -> Vec<String> {
        match self.replica.apply_by(self.rules, 0, &call(line), true).unwrap() {
            Reply::Integer(number) => vec![number.to_string()],
            Reply::Output(output) => Vec::from_iter(tokens(&output).filter_map(|it| match it {
                Token::Bulk(bytes) => Some(String::from_utf8(bytes.to_vec()).unwrap()),
                Token::Integer(number) => Some(number.to_string()),
                Token::Double(number) => Some(number.to_string()),
                Token::Group(..) => None,
                other => panic!("{line}: {other:?}"),
            })),
            other => panic!("{line}: {other:?}"),
        }
    }

    fn scores(&mut self, line: &str) -> Vec<(String, i64)> {
        self.run(line).chunks(2).map(|it| (it[0].clone(), it[1].parse().unwrap())).collect()
    }

    fn expected(&self, operator: &str, keys: &[String]) -> Scores {
        let mut result = self.model[&keys[0]].clone();
        for other in keys[1..].iter().map(|it| &self.model[it]) {
            result.retain(|name, _| {
                operator == "union" || other.contains_key(name) == (operator == "inter")
            });
            for (name, score) in other.iter().filter(|_| operator != "diff") {
                if operator == "union" || result.contains_key(name) {
                    *result.entry(name.clone()).or_default() += score;
                }
            }
        }
        result
    }

    fn keys(&mut self, types: &[&str]) -> Vec<String> {
        let key = |prng: &mut Prng| {
            format!("{}{}", prng.choose(types).unwrap(), prng.choose(&SIZES).unwrap())
        };
        (0..=self.prng.below(3)).map(|_| key(&mut self.prng)).collect()
    }

    fn check_sets(&mut self, operator: &str) {
        let keys = self.keys(&["s"]);
        let (mut expected, line) = (self.expected(operator, &keys), keys.join(" "));
        let sorted = |mut names: Vec<String>| {
            names.sort();
            names
        };
        assert!(
            sorted(self.run(&format!("s{operator} {line}"))).iter().eq(expected.keys()),
            "{line}"
        );
        assert_eq!(self.run(&format!("s{operator}store set {line}")), [expected.len().to_string()]);
        for _ in 0..20 {
            let (added, removed) = (self.name(2_000), self.name(2_000));
            let is_new = expected.insert(added.clone(), 1).is_none();
            assert_eq!(self.run(&format!("sadd set {added}")), [u8::from(is_new).to_string()]);
            let existed = expected.remove(&removed).is_some();
            assert_eq!(self.run(&format!("srem set {removed}")), [u8::from(existed).to_string()]);
        }
        assert!(sorted(self.run("smembers set")).iter().eq(expected.keys()), "{line}");
    }

    fn check_sorted_sets(&mut self, operator: &str) {
        let keys = self.keys(&["s", "z", "z"]);
        let mut expected = self.expected(operator, &keys);
        let line = format!("{} {}", keys.len(), keys.join(" "));
        let ordered = |scores: &Scores| {
            let mut all = Vec::from_iter(scores.clone());
            all.sort_by_key(|(_, score)| *score);
            all
        };
        assert!(
            self.scores(&format!("z{operator} {line} WITHSCORES")) == ordered(&expected),
            "{line}"
        );
        if operator == "inter" {
            let limit = 1 + self.prng.index(500);
            let count = self.run(&format!("zintercard {line} LIMIT {limit}"));
            assert_eq!(count, [expected.len().min(limit).to_string()], "{line}");
        }
        self.run(&format!("z{operator}store zset {line}"));
        for _ in 0..20 {
            let name = self.name(2_000);
            let score = *expected.entry(name.clone()).and_modify(|it| *it += 7).or_insert(7);
            assert_eq!(self.run(&format!("zincrby zset 7 {name}")), [score.to_string()]);
        }
        assert!(self.scores("zrange zset 0 -1 WITHSCORES") == ordered(&expected), "{line}");
    }
}

/// The digest of all records after each of many operations.
fn check(rules: Rules) -> String {
    let (mut world, mut bytes) = (World::new(rules), Vec::new());
    for operator in ["union", "inter", "diff"].repeat(30) {
        world.check_sets(operator);
        world.check_sorted_sets(operator);
        bytes = xxh3_64(&bytes).to_le_bytes().to_vec();
        for (key, (meta, value)) in &world.replica.1.0 {
            put_record(&mut bytes, key, *meta, value);
        }
    }
    format!("{:016x}", xxh3_64(&bytes))
}

/// As in `pages`, a change of a digest needs a feature level.
#[test]
fn results_match_a_model_and_keep_their_pages() {
    assert_eq!(
        [Rules::Level12, Rules::NEWEST].map(check),
        ["10b66a7fd7d2766c", "457d0ecbf740db2d"]
    );
}
