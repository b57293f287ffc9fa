//! The rules of the CMU 15-440 coin-mining game: hardware, levels and odds.

use core::fmt;
use core::time::Duration;

use serde::{Deserialize, Serialize};
use stdx::Prng;

/// The locations. Numbers are floors of a building.
pub const PLACES: [&str; 11] = ["fence", "bridge", "1", "2", "3", "4", "5", "6", "7", "8", "9"];

/// The starting location.
pub const START: &str = "5";

/// Each attempt to mine or to solve takes less than this.
const ATTEMPT: Duration = Duration::from_secs(4);

/// A kind of computer.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub enum Hardware {
    /// The starting kind.
    Cpu,
    /// Ten times as powerful as a CPU.
    Gpu,
    /// Ten times as powerful as a GPU.
    Asic,
    /// Ten times as powerful as an ASIC.
    Quantum,
    /// The best.
    DarkMatter,
}

impl Hardware {
    /// All, from the cheapest to the best.
    pub const ALL: [Self; 5] = [Self::Cpu, Self::Gpu, Self::Asic, Self::Quantum, Self::DarkMatter];

    /// The name that players type.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Cpu => "cpu",
            Self::Gpu => "gpu",
            Self::Asic => "asic",
            Self::Quantum => "quantum",
            Self::DarkMatter => "dark_matter",
        }
    }

    /// The price of one unit, in coins.
    #[must_use]
    pub const fn price(self) -> u64 {
        [1, 5, 25, 125, 625][self as usize]
    }

    /// The power of one unit.
    #[must_use]
    pub const fn power(self) -> u64 {
        [1, 10, 100, 1_000, 10_000][self as usize]
    }

    /// Parses a name, its plural or a prefix, in any case.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let text = text.trim().to_lowercase().replace([' ', '-'], "_");
        let singular = text.strip_suffix('s').unwrap_or(&text);
        let fits = |kind: &Self| !singular.is_empty() && kind.name().starts_with(singular);
        Self::ALL.into_iter().find(fits)
    }
}

/// A player's number of computers of each kind.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct Computers([u64; 5]);

impl Default for Computers {
    /// The starting equipment: one cpu.
    fn default() -> Self {
        Self([1, 0, 0, 0, 0])
    }
}

impl Computers {
    /// Takes counts from the cheapest kind to the best. All zeros become one cpu.
    #[must_use]
    pub fn new(counts: [u64; 5]) -> Self {
        if counts.iter().all(|&count| count == 0) {
            return Self::default();
        }
        Self(counts)
    }

    /// The number owned of one kind.
    #[must_use]
    pub const fn count(&self, kind: Hardware) -> u64 {
        self.0[kind as usize]
    }

    /// Adds computers of one kind.
    pub const fn add(&mut self, kind: Hardware, count: u64) {
        self.0[kind as usize] = self.0[kind as usize].saturating_add(count);
    }

    /// The total power.
    #[must_use]
    pub fn power(&self) -> u64 {
        let each = Hardware::ALL.map(|kind| self.count(kind).saturating_mul(kind.power()));
        each.into_iter().fold(0, u64::saturating_add)
    }

    /// Destroys three quarters of a kind. Returns true if no computer is left, and then grants one
    /// cpu.
    pub fn burn(&mut self, kind: Hardware) -> bool {
        self.0[kind as usize] /= 4;
        let is_over = self.0.iter().all(|&count| count == 0);
        if is_over {
            *self = Self::default();
        }
        is_over
    }

    /// The kinds that are owned, with their counts.
    pub fn kinds(&self) -> impl Iterator<Item = (Hardware, u64)> {
        let all = Hardware::ALL.map(|kind| (kind, self.count(kind)));
        all.into_iter().filter(|(_, count)| *count > 0)
    }
}

/// A player's level. Solving its problem leads to the next one.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, Ord, PartialEq, PartialOrd, Serialize)]
pub enum Level {
    /// The starting level.
    #[default]
    Undergraduate,
    /// The second.
    Masters,
    /// The third.
    PhD,
    /// The fourth.
    PostDoc,
    /// The fifth.
    Professor,
    /// The end.
    Retired,
}

impl Level {
    /// All, in their order.
    pub const ALL: [Self; 6] = [
        Self::Undergraduate,
        Self::Masters,
        Self::PhD,
        Self::PostDoc,
        Self::Professor,
        Self::Retired,
    ];

    /// The display name.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Undergraduate => "Undergraduate",
            Self::Masters => "Masters",
            Self::PhD => "PhD",
            Self::PostDoc => "PostDoc",
            Self::Professor => "Professor",
            Self::Retired => "Retired",
        }
    }

    /// Parses a level's name.
    #[must_use]
    pub fn parse(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|level| level.name() == name)
    }

    /// The size of its problem in steps; `None` for the last level.
    #[must_use]
    pub const fn steps(self) -> Option<u64> {
        match self {
            Self::Undergraduate => Some(100),
            Self::Masters => Some(1_000),
            Self::PhD => Some(10_000),
            Self::PostDoc => Some(500_000),
            Self::Professor => Some(10_000_000),
            Self::Retired => None,
        }
    }

    /// The next level.
    #[must_use]
    pub const fn next(self) -> Self {
        match self {
            Self::Undergraduate => Self::Masters,
            Self::Masters => Self::PhD,
            Self::PhD => Self::PostDoc,
            Self::PostDoc => Self::Professor,
            Self::Professor | Self::Retired => Self::Retired,
        }
    }

    /// The best computer that a player of this level can buy; each level unlocks one.
    #[must_use]
    pub const fn best(self) -> Hardware {
        match self {
            Self::Undergraduate => Hardware::Cpu,
            Self::Masters => Hardware::Gpu,
            Self::PhD => Hardware::Asic,
            Self::PostDoc => Hardware::Quantum,
            Self::Professor | Self::Retired => Hardware::DarkMatter,
        }
    }
}

impl fmt::Display for Level {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// The problem that all players of a level share. It restarts each time it is solved.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Problem {
    steps: u64,
    /// Steps done by all players, over all solutions.
    done: u64,
}

impl Problem {
    /// The problem of a level, given the total steps done so far.
    #[must_use]
    pub fn new(level: Level, done: i64) -> Option<Self> {
        let done = u64::try_from(done).unwrap_or(0);
        level.steps().map(|steps| Self { steps, done })
    }

    /// The number of times it has been solved.
    #[must_use]
    pub const fn solved(self) -> u64 {
        self.done / self.steps
    }

    /// Steps until it is solved the next time.
    #[must_use]
    pub const fn left(self) -> u64 {
        self.steps - self.done % self.steps
    }
}

/// Draws the duration of an attempt.
pub fn pause(prng: &mut Prng) -> Duration {
    prng.duration(Duration::ZERO..ATTEMPT)
}

/// Draws the coins that mining finds: none with a chance of 10%.
pub fn mine(prng: &mut Prng, computers: &Computers) -> Option<u64> {
    let found = prng.chance(9, 10);
    found.then(|| 1 + prng.below(computers.power().max(1)))
}

/// The outcome of an attempt to solve.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Attempt {
    /// Three quarters of the computers of this kind burn.
    Burns(Hardware),
    /// All computers contribute their power.
    Works,
    /// The attempt has no effect.
    Fails,
}

/// Draws the outcome of an attempt with a 20-sided die.
pub fn attempt(prng: &mut Prng, computers: &Computers) -> Attempt {
    let kinds: Vec<Hardware> = computers.kinds().map(|(kind, _)| kind).collect();
    match prng.below(20) {
        0..=2 => Attempt::Burns(prng.choose(&kinds).copied().unwrap_or(Hardware::Cpu)),
        3..=18 => Attempt::Works,
        _ => Attempt::Fails,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn computers_cost_and_do_what_the_original_says() {
        let table = Hardware::ALL.map(|kind| (kind.name(), kind.price(), kind.power()));
        let expected = [
            ("cpu", 1, 1),
            ("gpu", 5, 10),
            ("asic", 25, 100),
            ("quantum", 125, 1_000),
            ("dark_matter", 625, 10_000),
        ];
        assert_eq!(table, expected);
        assert_eq!(Hardware::parse("Dark Matter"), Some(Hardware::DarkMatter));
        assert_eq!(Hardware::parse("gpus"), Some(Hardware::Gpu));
        assert_eq!(Hardware::parse(""), None);
        assert_eq!(Hardware::parse("cat"), None);
    }

    #[test]
    fn a_career_has_five_problems() {
        let steps: Vec<u64> = Level::ALL.into_iter().filter_map(Level::steps).collect();
        assert_eq!(steps, [100, 1_000, 10_000, 500_000, 10_000_000]);
        let mut level = Level::default();
        for kind in Hardware::ALL {
            assert_eq!(level.best(), kind);
            level = level.next();
        }
        assert_eq!((level, level.next()), (Level::Retired, Level::Retired));
        assert_eq!(Level::parse("PhD"), Some(Level::PhD));
        assert_eq!(Level::parse("phd"), None);
    }

    #[test]
    fn the_odds_are_those_of_the_original() {
        let mut prng = Prng::from_seed(1);
        let computers = Computers::new([3, 1, 0, 0, 0]);
        assert_eq!(computers.power(), 13);
        let (mut found, mut burns, mut works) = (0, 0, 0);
        for _ in 0..100_000 {
            if let Some(coins) = mine(&mut prng, &computers) {
                assert!((1..=13).contains(&coins));
                found += 1;
            }
            match attempt(&mut prng, &computers) {
                Attempt::Burns(kind) => {
                    assert!(kind <= Hardware::Gpu, "only what one has can burn");
                    burns += 1;
                }
                Attempt::Works => works += 1,
                Attempt::Fails => {}
            }
            assert!(pause(&mut prng) < Duration::from_secs(4));
        }
        assert!((89_500..90_500).contains(&found), "{found}");
        assert!((14_500..15_500).contains(&burns), "{burns}");
        assert!((79_500..80_500).contains(&works), "{works}");
    }

    #[test]
    fn a_player_who_loses_everything_gets_a_cpu() {
        let mut computers = Computers::new([9, 3, 0, 0, 0]);
        assert!(!computers.burn(Hardware::Gpu));
        assert_eq!(computers, Computers::new([9, 0, 0, 0, 0]));
        assert!(!computers.burn(Hardware::Cpu));
        assert!(computers.burn(Hardware::Cpu));
        assert_eq!(computers, Computers::default());
    }

    #[test]
    fn a_problem_begins_again_once_it_is_solved() {
        let at = |done| Problem::new(Level::Undergraduate, done).unwrap();
        assert_eq!((at(0).left(), at(0).solved()), (100, 0));
        assert_eq!((at(99).left(), at(99).solved()), (1, 0));
        assert_eq!((at(100).left(), at(100).solved()), (100, 1));
        assert_eq!(Problem::new(Level::Retired, 5), None);
    }
}
