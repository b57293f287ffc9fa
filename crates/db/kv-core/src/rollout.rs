//! The rules that the nodes of a simulated cluster write, over time.
//!
//! A real node writes only the newest rules, but the log that it opens may end with earlier ones.

use core::time::Duration;

use stdx::Prng;

use crate::batch::Rules;

/// Separates this stream of a seed from the others, whose draws it does not change.
const STREAM: u64 = 0x7275_6c65_7300_0000;

/// An upgrade begins within this time, which is about the length of a short run.
const BEGINS_MAX: Duration = Duration::from_secs(3);

/// Nodes learn of a feature level up to this far apart.
const SPREAD_MAX: Duration = Duration::from_secs(1);

/// A cluster's first rules, and its upgrade to the newest.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Rollout {
    first: Rules,
    /// When the upgrade begins; the maximum if it never does.
    begins: Duration,
    seed: u64,
}

impl Rollout {
    /// The newest rules throughout.
    pub const NEWEST: Self = Self { first: Rules::NEWEST, begins: Duration::MAX, seed: 0 };

    /// Five seeds in eight have the newest rules, two are upgraded to them, and one keeps older ones.
    #[must_use]
    pub fn draw(seed: u64) -> Self {
        let mut prng = Prng::from_seed(seed ^ STREAM);
        let begins = match prng.below(8) {
            0 => Duration::MAX,
            1 | 2 => prng.duration(Duration::ZERO..BEGINS_MAX),
            _ => return Self::NEWEST,
        };
        let first = prng.range(Rules::Versions as u64..Rules::NEWEST as u64);
        let first = u8::try_from(first).ok().and_then(Rules::from_u8).unwrap_or(Rules::Versions);
        Self { first, begins, seed: prng.next_u64() }
    }

    /// The rules that a node writes at some time since the start. A leader may be followed by one
    /// that has not learnt of the upgrade yet.
    #[must_use]
    pub fn rules(self, node: u64, elapsed: Duration) -> Rules {
        let delay = Prng::from_seed(self.seed ^ node).duration(Duration::ZERO..SPREAD_MAX);
        if elapsed >= self.begins.saturating_add(delay) { Rules::NEWEST } else { self.first }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn most_seeds_have_the_newest_rules_and_some_are_upgraded_node_by_node() {
        let drawn: Vec<_> = (0..800).map(Rollout::draw).collect();
        let at = |ms| drawn.iter().map(move |it| it.rules(1, Duration::from_millis(ms)));
        let newest = |ms| at(ms).filter(|it| *it == Rules::NEWEST).count();
        assert!((450..550).contains(&newest(0)), "{}", newest(0));
        assert!((650..750).contains(&newest(4_000)), "{}", newest(4_000));
        let all: Vec<_> = (Rules::Versions as u8..).map_while(Rules::from_u8).collect();
        assert_eq!(Vec::from_iter(at(0).collect::<BTreeSet<_>>()), all);
        let midway = Duration::from_secs(2);
        assert!(drawn.iter().any(|it| it.rules(1, midway) != it.rules(2, midway)));
    }
}
