//! Three regions converge and conserve coins, while clients write, count and spend across
//! partitions, wrong clocks and restarts.

use core::time::Duration;

use bytes::Bytes;
use stdx::Prng;

use crate::regions::World;

const NAMES: [&str; 3] = ["a", "b", "c"];
const COUNTER: &[u8] = b"likes";
const ACCOUNT: &[u8] = b"ann";

struct Run {
    world: World,
    prng: Prng,
    /// The keys of the requests for coins.
    wishes: Vec<Bytes>,
    /// The totals of the counter and the account.
    added: i64,
    earned: u64,
}

impl Run {
    fn new(seed: u64) -> Self {
        let mut prng = Prng::from_seed(seed);
        let bytes = [100, 1_000, 4 << 20][prng.index(3)];
        let mut run = Self {
            world: World::with_packets_of(bytes, &NAMES),
            prng,
            wishes: Vec::new(),
            added: 0,
            earned: 0,
        };
        run.world.run(Duration::from_secs(3));
        run
    }

    fn step(&mut self) {
        let name = NAMES[self.prng.index(3)];
        match self.prng.below(100) {
            0..60 => self.write(name),
            60..86 => {
                let millis = [110, 1_000, 4_000][self.prng.index(3)];
                self.world.run(Duration::from_millis(millis));
            }
            86..90 => self.world.is_cut = !self.world.is_cut,
            90..93 => {
                let other = NAMES[self.prng.index(3)];
                self.world.partitioned = (name != other).then_some([name, other]);
            }
            93..95 => {
                let trip = [0, 50, 900][self.prng.index(3)];
                self.world.trip = Duration::from_millis(trip);
            }
            95 => {
                let ahead = [0, 3_000, 3_600_000][self.prng.index(3)];
                self.world.ahead_ms.insert(name.into(), ahead);
            }
            _ => self.world.restart(name),
        }
    }

    /// Performs a random client operation in a region.
    fn write(&mut self, name: &str) {
        let wall_ms = self.world.moment_of(name).wall_ms;
        let pair = self.world.pairs.get_mut(name).expect("it is there");
        if !pair.replica.is_ready() {
            return;
        }
        let replica = &mut pair.replica;
        let change = match self.prng.below(10) {
            0 | 1 => {
                let by = i64::try_from(self.prng.below(9)).expect("a small number") - 3;
                self.added += by;
                Some(crate::regions::add(replica, wall_ms, COUNTER, by))
            }
            2 => {
                let earned = replica.earn(wall_ms, ACCOUNT, 10).ok();
                self.earned += 10 * u64::from(earned.is_some());
                earned
            }
            3 => {
                let coins = 1 + self.prng.below(5);
                let spent = replica.spend(wall_ms, ACCOUNT, coins).ok();
                self.earned -= coins * u64::from(spent.is_some());
                spent
            }
            4 => {
                let wish = replica.wish(wall_ms, ACCOUNT, 3);
                self.wishes.push(wish.key.name.clone());
                Some(wish)
            }
            5 if !self.wishes.is_empty() => {
                let wish = &self.wishes[self.prng.index(self.wishes.len())];
                replica.grant(wall_ms, wish)
            }
            _ => {
                let key = format!("k{}", self.prng.below(8));
                let value = self.prng.below(1_000).to_string();
                let value = self.prng.chance(2, 3).then_some(value.as_str());
                return pair.put(wall_ms, &key, value);
            }
        };
        if let Some(change) = change {
            pair.submit(change);
        }
    }

    /// Heals all faults.
    fn make_peace(&mut self) {
        self.world.is_cut = false;
        self.world.partitioned = None;
        self.world.trip = Duration::ZERO;
        self.world.ahead_ms.clear();
        self.world.run(Duration::from_secs(40));
    }
}

#[test]
fn drawn_regions_agree_in_the_end() {
    for seed in 0..24 {
        let mut run = Run::new(seed);
        for _ in 0..150 {
            run.step();
        }
        run.make_peace();
        let first = &run.world.pairs["a"];
        for pair in run.world.pairs.values() {
            assert_eq!(pair.contents(), first.contents(), "seed {seed}");
            assert_eq!(pair.replica.count(COUNTER), run.added, "seed {seed}");
            let balance = pair.replica.balance(ACCOUNT);
            assert_eq!(balance.total, run.earned, "seed {seed}");
            let status = pair.region.status(run.world.moment());
            assert_eq!(status.deleted, 0, "seed {seed}: {status:?}");
        }
    }
}
