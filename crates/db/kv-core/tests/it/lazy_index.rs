//! [`Rules::LazyIndex`] against the earlier rules, under which a pop removes its index entry.

use std::collections::BTreeSet;

use kv_core::batch::Rules;
use kv_core::overlay::Overlay;
use kv_core::{Command, Kind, Reply};
use stdx::Prng;

use crate::calls::{Applied, Replica, call};
use crate::cleanup::{bulks, bytes, words};

/// An eager and a lazy replica, which must give the same replies.
#[derive(Default)]
struct Pair {
    eager: Replica,
    lazy: Replica,
}

impl Pair {
    /// With ascending scores and members.
    fn filled(len: usize) -> Self {
        let mut pair = Self::default();
        pair.run(&format!("zadd z {}", words(len, |nth| format!("{nth} m{nth}"))));
        pair
    }

    fn apply(&mut self, command: &Command<'_>) -> [Reply; 2] {
        let eager = self.eager.apply_by(Rules::BoundedCleanup, 1, command, true);
        [eager, self.lazy.apply(command, true)].map(Option::unwrap)
    }

    fn run(&mut self, line: &str) {
        let [eager, lazy] = self.apply(&call(line));
        assert_eq!(eager, lazy, "{line}");
    }

    /// Runs a command at the lazy replica as a script does. Returns the size of its commit.
    fn script(&mut self, line: &str) -> usize {
        let mut overlay = Overlay::new(self.lazy.0.now_ms(), 1);
        let mut source = Applied(core::mem::take(&mut self.lazy));
        overlay.begin_unit();
        let reply = overlay.execute(&mut source, &call(line)).unwrap();
        self.lazy = source.0;
        let batch = overlay.commits(&mut BTreeSet::new()).remove(0).batch;
        for (command, _) in batch.each() {
            self.lazy.apply_by(Rules::NEWEST, 0, &command, false);
        }
        let eager = self.eager.apply_by(Rules::BoundedCleanup, 0, &call(line), true);
        assert_eq!(eager, Some(reply), "{line}");
        batch.bytes().len()
    }

    /// Runs all alarms, and frees discarded pages.
    fn settle(&mut self) {
        let is_busy = |it: &Replica| it.1.0.values().any(|(meta, _)| meta.expires_ms != 0);
        for _ in 0..1_000 {
            if !is_busy(&self.eager) && !is_busy(&self.lazy) {
                return;
            }
            self.apply(&Command::Tick);
        }
        panic!("the background work does not end");
    }

    fn assert_little_waste(&self) {
        let (eager, lazy) = (bytes(&self.eager), bytes(&self.lazy));
        assert!(lazy <= eager * 4 / 3 + 2_000, "{lazy} against {eager}");
    }
}

fn is_lazy(replica: &Replica) -> bool {
    replica.1.0.values().any(|(meta, _)| meta.kind == Kind::LazySortedSet)
}

/// `#` is a score and `@` a member.
const COMMANDS: &str = "zpopmin z|zpopmax z|zpopmin z 7|zpopmax z 7|zmpop 1 z MIN COUNT 2|\
    zremrangebyrank z 0 2|zremrangebyrank z -3 -1|zremrangebyrank z 5 6|zrem z @ @|\
    zadd z # @ # @ # @ # @|zadd z NX # @|zadd z XX CH # @|zadd z GT CH # @|zincrby z # @|\
    zscore z @|zmscore z @ @ @|zrank z @|zrevrank z @|zcard z";

#[test]
fn no_command_sees_a_popped_member() {
    let commands: Vec<_> = COMMANDS.split('|').collect();
    for (seed, scores, width) in [(0, 1, 0), (1, 5, 50), (2, 9_999, 0), (3, 9_999, 57)] {
        let (mut prng, mut pair, mut lazy_steps) = (Prng::from_seed(seed), Pair::default(), 0);
        for step in 0..4_000 {
            let pattern = match step % 1_000 {
                0 => format!("zadd z {}", words(2_000, |_| "# @".to_owned())),
                1 => "copy z all REPLACE".to_owned(),
                400 => "zremrangebyrank z 3 300".to_owned(),
                _ => (*prng.choose(&commands).unwrap()).to_owned(),
            };
            let words = pattern.split(' ').map(|word| match word {
                "@" => format!("{}{}", "m".repeat(width), prng.below(4_000)),
                "#" => prng.below(scores).to_string(),
                _ => word.to_owned(),
            });
            let line = words.collect::<Vec<_>>().join(" ");
            if prng.chance(1, 10) {
                pair.script(&line);
            } else {
                pair.run(&line);
            }
            if step % 100 == 1 {
                pair.run("zscan z 0 COUNT 10000");
                pair.run("zdiff 2 all z");
                assert!(!is_lazy(&pair.eager));
                lazy_steps += usize::from(is_lazy(&pair.lazy));
            }
        }
        assert!(lazy_steps > 10, "seed {seed}: {lazy_steps}");
        pair.run("zpopmin z 10000");
        pair.run("zpopmin all 10000");
        pair.settle();
        assert_eq!(pair.lazy.1.0.len(), 0, "seed {seed}");
    }
}

#[test]
fn a_queue_keeps_a_bounded_number_of_stale_entries() {
    for pop in ["zpopmin z", "zpopmin z 200"] {
        let (mut pair, batch) = (Pair::filled(2_000), if pop.ends_with('z') { 1 } else { 200 });
        for first in (2_000..10_000).step_by(batch) {
            let added = words(batch, |nth| format!("{0} m{0}", first + nth));
            pair.run(&format!("zadd z {added}"));
            pair.run(pop);
            pair.assert_little_waste();
        }
        assert!(bytes(&pair.lazy) > bytes(&pair.eager) * 9 / 8);
    }
}

#[test]
fn stale_entries_go_when_the_members_leave_otherwise() {
    let one_by_one = format!("zrem z {}", words(8_990, |nth| format!("m{nth}")));
    for removal in ["zremrangebyrank z 5 -5", &one_by_one] {
        let mut pair = Pair::filled(9_000);
        (0..14).for_each(|_| pair.run("zpopmin z 200"));
        pair.run(removal);
        pair.settle();
        pair.assert_little_waste();
        pair.run("zscan z 0 COUNT 10000");
    }
}

#[test]
fn a_scan_returns_every_remaining_member_once_while_the_index_is_swept() {
    let (mut lazy, mut cursor, mut seen) = (Pair::filled(3_000).lazy, "0".to_owned(), Vec::new());
    loop {
        let line = format!("zscan z {cursor} COUNT 20 MATCH m29??");
        let mut reply = bulks(&lazy.apply(&call(&line), true).unwrap()).into_iter();
        cursor = String::from_utf8(reply.next().unwrap()).unwrap();
        seen.extend(reply.filter(|it| it.starts_with(b"m")));
        lazy.apply(&call("zpopmin z 19"), false);
        if cursor == "0" {
            break;
        }
    }
    assert_eq!((seen.len(), BTreeSet::from_iter(seen).len()), (100, 100));
}

#[test]
fn a_script_creates_a_window_and_its_sweep_copies_no_large_member() {
    let mut pair = Pair::filled(600);
    for nth in 0..20 {
        pair.run(&format!("zadd z 1000 {nth}{}", "x".repeat(100_000)));
    }
    pair.script("zpopmin z");
    assert!(is_lazy(&pair.lazy));
    pair.run("zpopmin z");
    for _ in 0..500 {
        assert!(pair.script("zpopmin z") < 20_000);
    }
    assert!(is_lazy(&pair.lazy));
    assert!(bytes(&pair.lazy) < bytes(&pair.eager) + 4_000);
}
