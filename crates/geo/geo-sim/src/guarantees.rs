//! The guarantees of expiry, checked against a model in a random history of faults.
//!
//! Clients add fields to hashes and renew their expiry, while regions are partitioned, suspended,
//! stopped and restarted. At most one clock is wrong: that of the first region.

use core::time::Duration;

use geo_core::{CLAIM_PREFIX, Change, EXPIRY_PREFIX, HASH_PREFIX, Space, Table, Warning};
use sim::Violation;
use sim::scenario::catch;
use stdx::{Instant, NodeId, Prng};

use crate::disasters::{HOUR_MS, set_clock};
use crate::expiry::SECOND;
use crate::node::{Node, members, true_ms};
use crate::run::{Run, end_trouble};
use crate::scenario::Scenario;

const SHOWN: &str = "a right clock shows every write until its deadline";
const NOT_EARLY: &str = "a region that has heard a peer sets no early deadline";
const REVERSIBLE: &str = "correcting a clock makes the hidden keys visible again";
const RECLAIMED: &str = "expired keys are reclaimed whole";
const DELIVERED: &str = "an overloaded link delivers transactions";

const STEPS: usize = 30;

/// The time to live of each hash, in seconds.
const LIFETIMES: [u64; 3] = [12, 30, 70];

const ERRORS_MS: [i64; 4] = [HOUR_MS, 25_000, -HOUR_MS, -25_000];

/// Covers the network delay in a measured clock offset, and the time that a check takes.
const MARGIN: Duration = Duration::from_secs(3);

/// An acknowledged write.
struct Write {
    hash: usize,
    /// The region that has last set its deadline.
    region: NodeId,
    /// By the true time, with the extensions of the regions that have seen it.
    deadline: Instant,
}

#[derive(Default)]
struct Model {
    writes: Vec<Write>,
    error_ms: i64,
    has_late_deadlines: bool,
}

/// Runs only the history of this module, in the store of a scenario.
///
/// # Errors
///
/// Returns the violated guarantee.
pub fn run_guarantees(scenario: &Scenario) -> Result<(), Violation> {
    let mut run = Run::new(scenario);
    catch(|| {
        run.add_regions();
        end_trouble(&mut run.world, scenario.disk);
        run.pass(15 * SECOND)?;
        let all = members(&mut run.world);
        run.check_guarantees(&mut Prng::from_seed(!scenario.seed), &all)
    })
}

impl Run<'_> {
    pub(crate) fn check_guarantees(
        &mut self,
        prng: &mut Prng,
        all: &[NodeId],
    ) -> Result<(), Violation> {
        // A store's only region has no other clock to go by.
        let may_be_wrong = all.len() > 1 && prng.chance(2, 3);
        let mut model = Model::default();
        for _ in 0..STEPS {
            let region = all[prng.index(all.len())];
            match prng.below(12) {
                0 => {
                    let others = all.iter().filter(|it| **it != region);
                    others.for_each(|other| self.world.network_mut().cut(region, *other));
                }
                1 => self.world.network_mut().heal(),
                2 => self.suspend(prng, &model, region)?,
                // A slow clock that hears no peer after a start sets early deadlines.
                3 if model.error_ms >= 0 && !(may_be_wrong && region == all[0]) => {
                    self.restart(prng, region)?;
                }
                3 if may_be_wrong && model.error_ms >= 0 => {
                    self.restart(prng, region)?;
                    self.world.network_mut().heal();
                    self.pass(6 * SECOND)?;
                }
                4 if may_be_wrong => {
                    let wrong = ERRORS_MS[prng.index(ERRORS_MS.len())];
                    model.error_ms = if model.error_ms == 0 { wrong } else { 0 };
                    model.has_late_deadlines |= model.error_ms > 0;
                    set_clock(&mut self.world, all[0], model.error_ms);
                }
                5 => self.pass(prng.duration(SECOND..25 * SECOND))?,
                _ => self.add_field(prng, &mut model, all, region)?,
            }
        }
        self.world.network_mut().heal();
        self.await_writes(&model, &all[usize::from(model.error_ms != 0)..], SHOWN)?;
        set_clock(&mut self.world, all[0], 0);
        self.await_writes(&model, all, REVERSIBLE)?;
        // A rejected process with a region's name counts as a region that may have the keys.
        let has_namesake = |run: &mut Self, region: &NodeId| {
            let warnings = run.world.act(*region, Node::health).map(|it| it.warnings);
            warnings.into_iter().flatten().any(|it| matches!(it, Warning::Namesake(_)))
        };
        if model.has_late_deadlines || all.iter().any(|it| has_namesake(self, it)) {
            return Ok(());
        }
        self.await_reclaimed(all)
    }

    /// Clients write faster than the link carries, to a fixed set of keys.
    pub(crate) fn overload_link(&mut self, all: &[NodeId]) -> Result<(), Violation> {
        let names: Vec<_> = (0..30).map(|it| format!("busy{it}")).collect();
        let query = names.iter().map(|it| format!("GET {it}")).collect::<Vec<_>>().join(";");
        self.redis(all[0], &format!("MSET {} 0", names.join(" 0 ")))?;
        self.expect(all, &format!("EXISTS {}", names.join(" ")), &[30..=30])?;
        for round in 1..1_000 {
            let pairs = names.join(&format!(" {round} "));
            self.redis(all[0], &format!("MULTI; MSET {pairs} {round}; EXEC"))?;
            self.pass(SECOND / 5)?;
            let values = self.redis(all[1], &query)?;
            if values.iter().any(|it| *it != values[0]) {
                return Err(Violation::new(DELIVERED, format!("a part is visible: {values:?}")));
            }
            if values[0] >= 20 {
                return Ok(());
            }
        }
        Err(Violation::new(DELIVERED, "the peer has received no recent transaction".to_owned()))
    }

    /// Writes a field and renews its hash's expiry, which extends the fields that the region shows.
    fn add_field(
        &mut self,
        prng: &mut Prng,
        model: &mut Model,
        all: &[NodeId],
        region: NodeId,
    ) -> Result<(), Violation> {
        let (hash, field) = (prng.index(LIFETIMES.len()), model.writes.len());
        let (now, seconds) = (self.world.now(), LIFETIMES[hash]);
        let deadline = now.after(Duration::from_secs(seconds));
        model.writes.push(Write { hash, region, deadline });
        let commands = format!("HSET cart{hash} {field} v; EXPIRE cart{hash} {seconds}");
        let replies =
            self.redis(region, &format!("{commands}; PEXPIRETIME cart{hash}; {}", model.query()))?;
        let true_ms = self.world.act(region, |_, context| true_ms(context)).unwrap_or_default();
        let left = Duration::from_millis((replies[2] - true_ms).max(0).unsigned_abs());
        if left + MARGIN + self.world.now().since(now) < Duration::from_secs(seconds) {
            return Err(Violation::new(NOT_EARLY, format!("{commands} at {region}: {left:?}")));
        }
        let is_right = region != all[0] || model.error_ms == 0;
        let now = self.world.now();
        for (field, (write, shown)) in model.writes.iter_mut().zip(&replies[3..]).enumerate() {
            if *shown == 0 && is_right && write.region == region && write.is_due(now) {
                return Err(Violation::new(SHOWN, format!("{region} lacks its field {field}")));
            }
            // A slow clock also shows expired fields, which the others may have reclaimed.
            if *shown == 1 && write.hash == hash && write.is_due(now) {
                (write.region, write.deadline) = (region, deadline);
            }
        }
        Ok(())
    }

    fn suspend(&mut self, prng: &mut Prng, model: &Model, region: NodeId) -> Result<(), Violation> {
        // No region can notice a step back that a suspension undoes within one tick. Nor can it tell
        // a suspension as long as its clock's error from the correction of that clock.
        self.pass(SECOND)?;
        let mut duration = prng.duration(4 * SECOND..40 * SECOND);
        if duration.abs_diff(Duration::from_millis(model.error_ms.unsigned_abs())) < MARGIN {
            duration += 2 * MARGIN;
        }
        self.world.act(region, |node, context| node.suspend(context, duration));
        self.pass(duration + SECOND)
    }

    fn restart(&mut self, prng: &mut Prng, region: NodeId) -> Result<(), Violation> {
        self.world.crash(region);
        self.pass(prng.duration(SECOND..30 * SECOND))?;
        self.start_and_catch_up(region)
    }

    fn await_writes(
        &mut self,
        model: &Model,
        regions: &[NodeId],
        property: &'static str,
    ) -> Result<(), Violation> {
        for region in regions.iter().filter(|_| !model.writes.is_empty()) {
            let end = self.world.now().after(40 * SECOND);
            loop {
                let (replies, now) = (self.redis(*region, &model.query())?, self.world.now());
                let is_missing = |(write, shown): (&Write, i64)| shown == 0 && write.is_due(now);
                match model.writes.iter().zip(replies).position(is_missing) {
                    None => break,
                    Some(_) if now < end => self.pass(SECOND)?,
                    Some(field) => {
                        return Err(Violation::new(
                            property,
                            format!("{region} lacks field {field}"),
                        ));
                    }
                }
            }
        }
        Ok(())
    }

    /// Waits until no region has a live field, claim or expiry record.
    fn await_reclaimed(&mut self, all: &[NodeId]) -> Result<(), Violation> {
        let end = self.world.now().after(Duration::from_secs(LIFETIMES[2]) + 60 * SECOND);
        for region in all {
            while let Some(left) =
                self.world.act(*region, Node::tables).and_then(|it| first_left(&it))
            {
                if self.world.now() >= end {
                    let warnings = self.world.act(*region, Node::health).map(|it| it.warnings);
                    let detail = format!("{region} has {left:?}, and warns of {warnings:?}");
                    return Err(Violation::new(RECLAIMED, detail));
                }
                self.pass(5 * SECOND)?;
            }
        }
        Ok(())
    }
}

fn first_left(tables: &[Table]) -> Option<Change> {
    let prefixes = [HASH_PREFIX, CLAIM_PREFIX, EXPIRY_PREFIX];
    let mut rows = tables
        .iter()
        .flat_map(|it| prefixes.map(|prefix| it.rows(Space::Wish, prefix, None)))
        .flatten();
    rows.find(|row| row.value.is_some()).map(|row| row.to_change())
}

impl Write {
    fn is_due(&self, now: Instant) -> bool {
        now.after(MARGIN) < self.deadline
    }
}

impl Model {
    /// The commands that show which writes are visible.
    fn query(&self) -> String {
        let fields = self.writes.iter().enumerate();
        let commands = fields.map(|(field, it)| format!("HEXISTS cart{} {field}", it.hash));
        commands.collect::<Vec<_>>().join(";")
    }
}
