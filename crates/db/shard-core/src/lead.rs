//! A group leader's background work: migrates slots that are assigned to other groups, and
//! completes interrupted operations, regardless of which node began them.

use core::time::Duration;

use futures_util::future::join;
use kv_core::Reply;
use kv_core::shards::{ShiftStep, Underway};
use stdx::{GroupId, Instant};

use crate::configuration::{Configuration, Ending, SlotMigration};
use crate::migration::Outcome;

/// The pause before a failed migration is retried: the target may have to clean up, or has no
/// leader.
const RETRY_PAUSE: Duration = Duration::from_millis(200);

/// The longest backoff after a lost compare-and-set.
const BACKOFF_MAX: Duration = Duration::from_secs(5);

/// The environment for changing configurations: a node, or a simulated one.
pub trait Configurer: Sync {
    /// A failure that leaves the outcome unknown.
    type Error: Send;

    /// A configuration with the version that a compare-and-set needs.
    type Latest: AsRef<Configuration> + Send;

    /// Reads the latest configuration, linearizably.
    fn latest(&self) -> impl Future<Output = Result<Self::Latest, Self::Error>> + Send;

    /// Replaces `latest` by compare-and-set. Returns false if it is no longer the latest, or if
    /// `next` [begins a migration](Configuration::begins_migration) and the outcome is unknown.
    fn replace(
        &self,
        latest: Self::Latest,
        next: &Configuration,
    ) -> impl Future<Output = Result<bool, Self::Error>> + Send;

    /// The current time.
    fn now(&self) -> Instant;

    /// A random number.
    fn random(&self) -> u64;

    /// Sleeps.
    fn rest(&self, duration: Duration) -> impl Future<Output = ()> + Send;
}

/// The environment of a group's leader, which may have been deposed without knowing it.
pub trait Leader: Configurer {
    /// Its group.
    fn group(&self) -> GroupId;

    /// The migrations that its replica takes part in.
    fn shifts(&self) -> Vec<Underway>;

    /// Runs an idempotent migration step in its group.
    fn shift(
        &self,
        id: u64,
        step: ShiftStep<'_>,
    ) -> impl Future<Output = Result<Reply, Self::Error>> + Send;

    /// Deletes the records of a migration from its group, in small batches.
    fn drop_records(&self, id: u64) -> impl Future<Output = Result<(), Self::Error>> + Send;

    /// How many of the group's `held` slots one migration moves.
    fn slots_at_once(&self, held: usize) -> usize;

    /// Runs [`hand_over()`](crate::hand_over()).
    fn hand_over(
        &self,
        handover: &SlotMigration,
    ) -> impl Future<Output = Result<Outcome<Self::Error>, Self::Error>> + Send;
}

/// Runs one round of a leader's background work. `known` is its cached configuration, and `gives`
/// says whether its group has slots to migrate. Returns whether more work may be left.
///
/// # Errors
///
/// When an outcome is unknown. The next call resumes from the recorded state.
pub async fn lead<L: Leader>(
    leader: &L,
    known: &Configuration,
    gives: bool,
) -> Result<bool, L::Error> {
    let mut gone = Vec::new();
    // Orphaned migrations end as the configuration says.
    for migration in leader.shifts() {
        match known.ending(leader.group(), &migration) {
            None => {}
            Some(Ending::Take) => drop(leader.shift(migration.id, ShiftStep::Take).await?),
            Some(Ending::Thaw) => drop(leader.shift(migration.id, ShiftStep::Thaw).await?),
            Some(Ending::Drop) => gone.push(migration.id),
        }
    }
    let dropping = async {
        for id in gone {
            leader.drop_records(id).await?;
        }
        Ok(())
    };
    let migrating = async { Ok(gives && migrate_next(leader).await?) };
    let (dropped, migrated) = join(dropping, migrating).await;
    dropped.and(migrated)
}

/// Migrates some slots that are assigned to other groups. Returns whether more may be left.
async fn migrate_next<L: Leader>(leader: &L) -> Result<bool, L::Error> {
    let group = leader.group();
    // The cached configuration may be stale.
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

/// Applies a change to the latest configuration, retrying on conflicts. Returns false if `change`
/// returns `None`.
///
/// # Errors
///
/// When the outcome is unknown.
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

/// Makes one compare-and-set in competition with `rivals` others, and backs off if it loses.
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
        let duration = backoff(rivals, took, configurer.random());
        configurer.rest(duration).await;
    }
    Ok(is_written)
}

/// The randomized backoff after a lost attempt, given the time that it `took`.
///
/// Configurations are written one at a time. If all rivals retried at once, each write would cost
/// an entry per rival.
fn backoff(rivals: usize, took: Duration, random: u64) -> Duration {
    let turns = u32::try_from(random % rivals.max(1) as u64).unwrap_or(u32::MAX);
    took.saturating_mul(turns).min(BACKOFF_MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_backoff_grows_with_the_number_of_rivals() {
        let ms = Duration::from_millis;
        for (rivals, random, duration) in [(0, 7, 0), (1, 7, 0), (5, 7, 20), (900, 899, 5_000)] {
            assert_eq!(backoff(rivals, ms(10), random), ms(duration));
        }
    }
}
