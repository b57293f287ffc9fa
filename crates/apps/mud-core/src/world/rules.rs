//! A world's economy: levels, goods, prices and odds. The defaults are the classic game's.

use core::time::Duration;

use serde::Deserialize;
use stdx::Prng;

use crate::classic::{self, Hardware};
use crate::records::Holdings;
use crate::words::normalized;

/// Cap on a player's power. Mining without pause at this power and the shortest attempt time takes
/// over 50 years to fill a 64-bit account.
pub(crate) const POWER_MAX: u64 = 10_000_000_000;
/// Cap on the price of one unit, and on a reward.
pub(crate) const COINS_MAX: u64 = 1_000_000_000_000;
/// Units of one good that a player can buy: at a flat price, and at a growing one.
const FLAT_UNITS_MAX: u64 = 1_000_000;
const GROWING_UNITS_MAX: u64 = 1_000;
const ATTEMPT_SECONDS_MAX: u64 = 3_600;

/// The `[rules]` table.
#[derive(Clone, Debug, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct Rules {
    /// An attempt to mine or solve takes a random time below this.
    attempt_seconds: u64,
    /// Chance that mining finds coins.
    mine_percent: u64,
    /// Chance that an attempt to solve destroys goods.
    burn_percent: u64,
    /// Share of one good that is destroyed then.
    loss_percent: u64,
    /// Chance that an attempt to solve achieves nothing.
    fail_percent: u64,
    #[serde(rename = "level")]
    pub(crate) levels: Vec<Level>,
    #[serde(rename = "good")]
    pub(crate) goods: Vec<Good>,
}

#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Level {
    pub(crate) name: String,
    /// Size of the level's shared problem. The last level has none.
    pub(crate) steps: Option<u64>,
}

/// Equipment that is sold in shops and adds to a player's power.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Good {
    pub(crate) id: String,
    price: u64,
    pub(crate) power: u64,
    /// Each unit owned raises the price of the next one by this much.
    #[serde(default)]
    growth_percent: u64,
    max: Option<u64>,
    /// The first level at which it is sold.
    pub(crate) level: Option<String>,
}

/// Outcome of one attempt to solve.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Attempt {
    /// Part of the good with this index is destroyed.
    Burns(usize),
    Works,
    Fails,
}

impl Default for Rules {
    fn default() -> Self {
        let level =
            |level: classic::Level| Level { name: level.name().to_owned(), steps: level.steps() };
        let good = |(kind, level): (Hardware, classic::Level)| Good {
            id: kind.name().to_owned(),
            price: kind.price(),
            power: kind.power(),
            growth_percent: 0,
            max: None,
            level: Some(level.name().to_owned()),
        };
        let goods = Hardware::ALL.into_iter().zip(classic::Level::ALL);
        Self {
            attempt_seconds: 4,
            mine_percent: 90,
            burn_percent: 15,
            loss_percent: 75,
            fail_percent: 5,
            levels: classic::Level::ALL.map(level).into(),
            goods: goods.map(good).collect(),
        }
    }
}

impl Rules {
    pub(super) fn validate(&self) -> Result<(), String> {
        if !(1..=ATTEMPT_SECONDS_MAX).contains(&self.attempt_seconds) {
            return Err(format!("rules: `attempt_seconds` must be 1 to {ATTEMPT_SECONDS_MAX}"));
        }
        if self.mine_percent > 100 || self.loss_percent > 100 {
            return Err("rules: `mine_percent` and `loss_percent` must be at most 100".to_owned());
        }
        if self.burn_percent.saturating_add(self.fail_percent) >= 100 {
            return Err("rules: `burn_percent` plus `fail_percent` must be below 100".to_owned());
        }
        if self.levels.is_empty() || self.goods.is_empty() {
            return Err("rules: at least one level and one good are required".to_owned());
        }
        for (rank, Level { name, steps }) in self.levels.iter().enumerate() {
            if name.trim().is_empty() || self.find_level(name) != Some(rank) {
                return Err(format!("level `{name}`: each level needs a name of its own"));
            }
            if *steps == Some(0) || steps.is_none() != (rank + 1 == self.levels.len()) {
                return Err(format!(
                    "level `{name}`: every level but the last needs `steps` of at least 1, and \
                     the last has none"
                ));
            }
        }
        for (index, good) in self.goods.iter().enumerate() {
            let fail = |why: &str| Err(format!("good `{}`: {why}", good.id));
            if self.find_good(&good.id) != Some(index) || good.id.parse::<u64>().is_ok() {
                return fail("each good needs an id of its own that is not a number");
            }
            if let Some(level) = good.level.as_ref().filter(|it| self.find_level(it).is_none()) {
                return fail(&format!("there is no level `{level}`"));
            }
            good.validate().or_else(|why| fail(&why))?;
        }
        Ok(())
    }

    pub(crate) fn find_level(&self, name: &str) -> Option<usize> {
        self.levels.iter().position(|level| level.name == name)
    }

    /// Index of a stored level. A classic level that this world lacks keeps its position; any other
    /// unknown level counts as the first.
    pub(crate) fn rank(&self, name: &str) -> usize {
        let classic = || Some((classic::Level::parse(name)? as usize).min(self.levels.len() - 1));
        self.find_level(name).or_else(classic).unwrap_or(0)
    }

    /// Index of the first level at which a good is sold.
    pub(crate) fn unlocks_at(&self, good: &Good) -> usize {
        good.level.as_deref().map_or(0, |level| self.rank(level))
    }

    /// Index of the good that a player means: by id, plural or prefix.
    pub(crate) fn find_good(&self, typed: &str) -> Option<usize> {
        let plain = |text: &str| normalized(text).replace([' ', '-'], "_");
        let typed = plain(typed);
        let singular = typed.strip_suffix('s').unwrap_or(&typed);
        if singular.is_empty() {
            return None;
        }
        let ids = || self.goods.iter().map(|good| plain(&good.id));
        let exact = ids().position(|id| id == typed);
        exact.or_else(|| ids().position(|id| id.starts_with(singular)))
    }

    /// Indexes and counts of the goods that are owned.
    pub(crate) fn owned(&self, holdings: &Holdings) -> impl Iterator<Item = (usize, u64)> {
        let counts = self.goods.iter().map(|good| holdings.count(&good.id));
        counts.enumerate().filter(|(_, count)| *count > 0)
    }

    /// Gives a player without goods one unit of the first. Returns whether it did.
    pub(crate) fn equip(&self, holdings: &mut Holdings) -> bool {
        let has_nothing = self.owned(holdings).next().is_none();
        if has_nothing {
            holdings.set(&self.goods[0].id, 1);
        }
        has_nothing
    }

    pub(crate) fn power(&self, holdings: &Holdings, bonus_percent: u64) -> u64 {
        let each = self.owned(holdings);
        let each = each.map(|(index, count)| count.saturating_mul(self.goods[index].power));
        let sum = each.fold(0, u64::saturating_add);
        (sum.saturating_mul(bonus_percent.saturating_add(100)) / 100).clamp(1, POWER_MAX)
    }

    /// Draws the duration of an attempt.
    pub(crate) fn pause(&self, prng: &mut Prng) -> Duration {
        prng.duration(Duration::ZERO..Duration::from_secs(self.attempt_seconds))
    }

    /// Draws the coins found by one attempt to mine.
    pub(crate) fn mine(&self, prng: &mut Prng, power: u64) -> Option<u64> {
        let is_found = prng.below(100) < self.mine_percent;
        is_found.then(|| 1 + prng.below(power))
    }

    /// Draws the outcome of one attempt to solve.
    pub(crate) fn attempt(&self, prng: &mut Prng, holdings: &Holdings) -> Attempt {
        let roll = prng.below(100);
        if roll < self.burn_percent {
            let owned: Vec<usize> = self.owned(holdings).map(|(index, _)| index).collect();
            Attempt::Burns(prng.choose(&owned).copied().unwrap_or(0))
        } else if roll < 100 - self.fail_percent {
            Attempt::Works
        } else {
            Attempt::Fails
        }
    }

    /// Destroys part of a good, and returns the units left.
    pub(crate) fn burn(&self, holdings: &mut Holdings, index: usize) -> u64 {
        let id = &self.goods[index].id;
        let left = holdings.count(id).saturating_mul(100 - self.loss_percent) / 100;
        holdings.set(id, left);
        left
    }
}

impl Good {
    fn validate(&self) -> Result<(), String> {
        if !(1..=COINS_MAX).contains(&self.price) {
            return Err(format!("`price` must be 1 to {COINS_MAX}"));
        }
        if !(1..=POWER_MAX).contains(&self.power) {
            return Err(format!("`power` must be 1 to {POWER_MAX}"));
        }
        if !(1..=self.units_limit()).contains(&self.units_max()) {
            return Err(format!("`max` must be 1 to {}", self.units_limit()));
        }
        Ok(())
    }

    const fn units_limit(&self) -> u64 {
        if self.growth_percent == 0 { FLAT_UNITS_MAX } else { GROWING_UNITS_MAX }
    }

    pub(crate) fn units_max(&self) -> u64 {
        self.max.unwrap_or_else(|| self.units_limit())
    }

    /// Prices of the next units, up to `max`, for a player who has `owned`.
    fn prices(&self, owned: u64) -> impl Iterator<Item = u64> {
        // In thousandths of a coin, or a price of 1 would never grow.
        let factor = self.growth_percent.saturating_add(100);
        let grow =
            move |price: &u64| Some((price.saturating_mul(factor) / 100).min(COINS_MAX * 1_000));
        let prices = core::iter::successors(Some(self.price * 1_000), grow);
        let units = (0..self.units_max()).zip(prices);
        units.filter(move |(unit, _)| *unit >= owned).map(|(_, price)| price / 1_000)
    }

    /// Total price of `count` more units. `owned + count` must not exceed `max`.
    pub(crate) fn cost(&self, owned: u64, count: u64) -> u64 {
        if self.growth_percent == 0 {
            return self.price * count;
        }
        (0..count).zip(self.prices(owned)).map(|(_, price)| price).sum()
    }

    /// How many more units `coins` buy.
    pub(crate) fn affordable(&self, owned: u64, mut coins: u64) -> u64 {
        if self.growth_percent == 0 {
            return (coins / self.price).min(self.units_max().saturating_sub(owned));
        }
        let pay = |price: u64| {
            coins = coins.checked_sub(price)?;
            Some(1)
        };
        self.prices(owned).map_while(pay).sum()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::World;

    #[test]
    fn prices_grow_with_each_unit_owned() {
        let good: Good =
            toml::from_str("id='a'\nprice=100\npower=1\ngrowth_percent=10\nmax=4").unwrap();
        assert_eq!(good.prices(0).collect::<Vec<_>>(), [100, 110, 121, 133]);
        assert_eq!(
            (good.cost(1, 2), good.affordable(1, 230), good.affordable(1, 231)),
            (231, 1, 2)
        );
        assert_eq!((good.affordable(1, u64::MAX), good.affordable(9, u64::MAX)), (3, 0));
        let steep = Good { growth_percent: u64::MAX, max: None, ..good };
        assert_eq!(steep.cost(1, 999), 999 * COINS_MAX);
    }

    /// A bot mines without pause and buys all it can once per 100 attempts.
    #[test]
    fn a_year_of_mining_and_buying_overflows_nothing() {
        for rules in [Rules::default(), World::gates().rules] {
            let (mut prng, mut holdings) = (Prng::from_seed(1), Holdings::default());
            let (mut elapsed, mut coins, mut earned) = (Duration::ZERO, 0, 0_u64);
            rules.equip(&mut holdings);
            while elapsed < Duration::from_secs(365 * 86_400) {
                // One draw stands for all 100 attempts.
                elapsed += 100 * rules.pause(&mut prng);
                let found = 100 * rules.mine(&mut prng, rules.power(&holdings, 100)).unwrap_or(0);
                earned = earned.checked_add(found).unwrap();
                coins += found;
                for good in rules.goods.iter().rev() {
                    let owned = holdings.count(&good.id);
                    if owned < good.units_max() {
                        let count = good.affordable(owned, coins);
                        coins -= good.cost(owned, count);
                        holdings.add(&good.id, count);
                    }
                }
            }
            assert!(rules.goods.iter().all(|it| holdings.count(&it.id) == it.units_max()));
            assert!(earned < u64::MAX / 100, "{earned}");
        }
    }

    #[test]
    fn holdings_that_had_overflowed_are_kept_and_their_power_is_capped() {
        let stored = format!("[{},0,0,0,7]", u64::MAX);
        let holdings: Holdings = serde_json::from_str(&stored).unwrap();
        assert_eq!(Rules::default().power(&holdings, 50), POWER_MAX);
        assert_eq!(crate::records::encode(&holdings), stored);
    }
}
