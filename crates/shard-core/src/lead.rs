//! A group leader's background work: migrates slots that are assigned to other groups, and
//! completes interrupted operations, regardless of which node began them.

use core::time::Duration;

use futures_util::future::join;
use kv_core::Reply;
use kv_core::shards::{ShiftStep, Underway};
use stdx::{GroupId, Instant};

use crate::configuration::{Configuration, Ending, Handover};
use crate::hand_over::Outcome;

/// The pause before slots are handed over again that could not be: the other group may have to clean up, or has no leader.
const RETRY_PAUSE: Duration = Duration::from_millis(200);

/// The longest that a leader stands back.
const STANDING_BACK_MAX: Duration = Duration::from_secs(5);

/// Whoever changes configurations: a node, or a simulated one.
pub trait Configurer: Sync {
    /// Why something may or may not have happened.
    type Error: Send;

    /// A configuration, and what it takes to write over it.
    type Latest: AsRef<Configuration> + Send;

    /// The configuration that counts.
    fn latest(&self) -> impl Future<Output = Result<Self::Latest, Self::Error>> + Send;

    /// Writes a configuration over the one that it was made from; false if that is not the latest any more.
    fn replace(
        &self,
        latest: Self::Latest,
        next: &Configuration,
    ) -> impl Future<Output = Result<bool, Self::Error>> + Send;

    /// The time.
    fn now(&self) -> Instant;

    /// Any number.
    fn random(&self) -> u64;

    /// Lets time pass.
    fn rest(&self, span: Duration) -> impl Future<Output = ()> + Send;
}

/// The leader of a group, or who takes itself for that.
pub trait Leader: Configurer {
    /// Its group.
    fn group(&self) -> GroupId;

    /// The hand-overs that its replica takes part in.
    fn shifts(&self) -> Vec<Underway>;

    /// Has its group do a step, which may be repeated.
    fn shift(
        &self,
        id: u64,
        step: ShiftStep<'_>,
    ) -> impl Future<Output = Result<Reply, Self::Error>> + Send;

    /// Has its group drop the records of a hand-over, a few at a time.
    fn drop_records(&self, id: u64) -> impl Future<Output = Result<(), Self::Error>> + Send;

    /// How many of the slots that its group has go together.
    fn slots_at_once(&self, held: usize) -> usize;

    /// Runs [`hand_over()`](crate::hand_over()).
    fn hand_over(
        &self,
        handover: &Handover,
    ) -> impl Future<Output = Result<Outcome<Self::Error>, Self::Error>> + Send;
}

/// Does what is next, for a leader that has `heard` of a configuration in which its group `gives` slots or not. Tells whether there may
/// be more.
///
/// # Errors
///
/// When something isn't known. The next call goes on from wherever that is.
pub async fn lead<L: Leader>(
    leader: &L,
    heard: &Configuration,
    gives: bool,
) -> Result<bool, L::Error> {
    let mut gone = Vec::new();
    // Those that nobody drives any more end as the configuration says.
    for underway in leader.shifts() {
        match heard.ending(leader.group(), &underway) {
            None => {}
            Some(Ending::Take) => drop(leader.shift(underway.id, ShiftStep::Take).await?),
            Some(Ending::Thaw) => drop(leader.shift(underway.id, ShiftStep::Thaw).await?),
            Some(Ending::Drop) => gone.push(underway.id),
        }
    }
    let dropping = async {
        for id in gone {
            leader.drop_records(id).await?;
        }
        Ok(())
    };
    let giving = async { Ok(gives && give(leader).await?) };
    let (dropped, given) = join(dropping, giving).await;
    dropped.and(given)
}

/// Hands over some slots that others should have; whether there may be more.
async fn give<L: Leader>(leader: &L) -> Result<bool, L::Error> {
    let group = leader.group();
    // Something may have happened since it last heard.
    let latest = leader.latest().await?;
    let configuration = latest.as_ref();
    let handover = if let Some(passing) = configuration.passing(group).cloned() {
        drop(latest);
        passing
    } else {
        let slots_max = leader.slots_at_once(configuration.held_by(group).len());
        let Some((next, handover)) = configuration.begin_handover(group, slots_max) else {
            return Ok(false);
        };
        let rivals = configuration.givers().len();
        if !attempt(leader, latest, &next, rivals).await? {
            return Ok(true);
        }
        handover
    };
    if !matches!(leader.hand_over(&handover).await?, Outcome::Moved) {
        leader.rest(RETRY_PAUSE).await;
    }
    Ok(true)
}

/// Makes the next configuration of the one that counts, whatever others do at the same time. False if `change` makes none.
///
/// # Errors
///
/// When it isn't known what became of it.
pub async fn configure<C: Configurer>(
    configurer: &C,
    change: impl Fn(&Configuration) -> Option<Configuration>,
) -> Result<bool, C::Error> {
    loop {
        let latest = configurer.latest().await?;
        let Some(next) = change(latest.as_ref()) else {
            return Ok(false);
        };
        let rivals = next.handovers.len();
        if attempt(configurer, latest, &next, rivals).await? {
            return Ok(true);
        }
    }
}

/// Tries once to write a configuration, while so many may try the same. Who comes too late stands back for a while.
async fn attempt<C: Configurer>(
    configurer: &C,
    latest: C::Latest,
    next: &Configuration,
    rivals: usize,
) -> Result<bool, C::Error> {
    let began = configurer.now();
    let is_written = configurer.replace(latest, next).await?;
    if !is_written {
        let took = configurer.now().since(began);
        let span = standing_back(rivals, took, configurer.random());
        configurer.rest(span).await;
    }
    Ok(is_written)
}

/// How long one of so many `rivals` waits whose attempt `took` so long, and came too late.
///
/// One configuration follows the other. If all tried again at once, each new one would cost an entry for every rival.
fn standing_back(rivals: usize, took: Duration, random: u64) -> Duration {
    let turns = u32::try_from(random % rivals.max(1) as u64).unwrap_or(u32::MAX);
    took.saturating_mul(turns).min(STANDING_BACK_MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_more_rivals_the_longer_one_may_stand_back() {
        let ms = Duration::from_millis;
        for (rivals, random, span) in [(0, 7, 0), (1, 7, 0), (5, 7, 20), (900, 899, 5_000)] {
            assert_eq!(standing_back(rivals, ms(10), random), ms(span));
        }
    }
}
