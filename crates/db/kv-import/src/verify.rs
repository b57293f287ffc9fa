//! Does the work of the cut-over ahead of it: enables expiry and compares, while following.
//!
//! A key that is equal on both sides stays so until either side writes it, and every write is noted
//! in [`Changes`] once the target has it. So after one pass over all keys, only the noted ones need
//! another comparison, and the cut-over is left with those of its last moments.
//!
//! Once expiry is enabled, the target can expire a key just before the command that extends its
//! life arrives. That command notes the key, so the comparison finds it, and copies it again.
//! If the import fails first, it names the keys that were still waiting for their comparison.

use std::collections::{BTreeSet, HashSet};
use std::convert::Infallible;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use parking_lot::Mutex;

use crate::changes::Changes;
use crate::compare::{Action, Repair, Sides};
use crate::deadlines::now_ms;
use crate::endpoint::Endpoint;
use crate::error::{Error, Result};
use crate::keys::SCAN_COUNT;
use crate::live::{Positions, Replay, SharedReplay};
use crate::release::release_page;
use crate::report::{Report, Stage, counted};
use crate::request::quoted;
use crate::subscription::Tracker;

/// The pause between two comparisons of the changed keys.
const ROUND_INTERVAL: Duration = Duration::from_millis(100);

/// Expiry is enabled once the target is no further behind than this.
const LAG_MAX: Duration = Duration::from_secs(1);

/// The pauses after a transient error, and after any other.
const RETRY_SOON: Duration = Duration::from_secs(1);
const RETRY_LATER: Duration = Duration::from_secs(60);

const SUSPECTS_MAX: usize = 100_000;

pub(crate) struct Verifier<'a> {
    sides: &'a Sides,
    target: &'a Endpoint,
    replay: &'a SharedReplay,
    positions: &'a Positions,
    changes: &'a Arc<Changes>,
    report: &'a Report,
    /// It outlives [`Self::run`], which is cancelled at the cut-over.
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    tracker: Option<Tracker>,
    /// The epoch of [`Changes`] in which the last pass over all keys began, and whether it ended.
    epoch: u64,
    is_complete: bool,
    /// The names that the current round has taken from [`Changes`].
    round: Vec<Bytes>,
    /// Keys that differ although no write is in flight. Each is copied again only once.
    suspects: HashSet<Bytes>,
    /// A pass spends at most half of its time on rounds, so that large hot keys cannot starve it.
    next_round: Option<Instant>,
}

impl<'a> Verifier<'a> {
    pub(crate) fn new(
        (sides, target): (&'a Sides, &'a Endpoint),
        (replay, positions): (&'a SharedReplay, &'a Positions),
        changes: &'a Arc<Changes>,
        report: &'a Report,
    ) -> Self {
        Self { sides, target, replay, positions, changes, report, state: Mutex::default() }
    }

    /// It may be cancelled while it does not hold the lock of the replay.
    pub(crate) async fn run(&self) -> Infallible {
        loop {
            let Err(error) = Box::pin(self.verify()).await;
            self.report.warn(&format!("cannot compare while following: {error}"));
            tokio::time::sleep(if error.is_transient() { RETRY_SOON } else { RETRY_LATER }).await;
        }
    }

    /// The names of all keys that may differ, unless any key may. The writes must have ended.
    pub(crate) async fn finish(&self) -> Result<Option<HashSet<Bytes>>> {
        let (tracker, is_complete) = {
            let mut state = self.state.lock();
            (state.tracker.take(), state.is_complete)
        };
        let Some(tracker) = tracker.filter(|_| is_complete) else {
            return Ok(None);
        };
        let is_tracked = tracker.finish().await?;
        let names = self.unverified();
        Ok(Some(names).filter(|_| is_tracked && self.is_ready()))
    }

    /// Names the keys that the target may have expired too early, for an import that has failed and
    /// so cannot copy them again.
    pub(crate) async fn report_unverified(&self) {
        if !self.replay.lock().await.holds.may_have_expired(now_ms()) {
            return;
        }
        let names = BTreeSet::from_iter(self.unverified());
        names.iter().for_each(|name| self.report.leave_unverified(&quoted(name)));
        let keys = match self.is_ready() {
            true if names.is_empty() => return,
            true => counted(names.len() as u64, "unverified key"),
            false => "any key with a time to live".to_owned(),
        };
        self.report.warn(&format!(
            "{keys} may be missing or incomplete: the cluster may have expired one just before the \
             source extended its life. --compare-all rules that out"
        ));
    }

    /// The keys that have not been found equal since they last changed.
    fn unverified(&self) -> HashSet<Bytes> {
        let mut state = self.state.lock();
        let round = std::mem::take(&mut state.round);
        state.suspects.extend(round.into_iter().chain(self.changes.take()));
        state.suspects.clone()
    }

    /// Waits until the target has every write that the source has accepted so far.
    pub(crate) async fn catch_up(&self) -> Result {
        self.positions.catch_up().await
    }

    /// Returns true if a key has not changed during this round, so that a value which was read in
    /// the round belongs to the stream's current position. Otherwise a later round decides.
    pub(crate) fn may_copy(&self, key: &Bytes) -> bool {
        let mut state = self.state.lock();
        let has_changed = self.changes.contains(key) || state.epoch != self.changes.epoch();
        if has_changed {
            state.suspects.remove(key);
            self.changes.note(key);
        }
        !has_changed
    }

    async fn verify(&self) -> Result<Infallible> {
        self.sides.learn_version().await?;
        if self.replay.lock().await.target.is_holding() {
            // A cluster that cannot track keys keeps its deadlines held until the cut-over.
            drop(self.track().await?);
            self.enable_expiry().await?;
        }
        let mut is_announced = false;
        loop {
            if self.is_ready() {
                tokio::time::sleep(ROUND_INTERVAL).await;
            } else {
                if std::mem::take(&mut is_announced) {
                    self.report
                        .say("not ready: any key may have changed, so all are compared again");
                }
                self.compare_all().await?;
            }
            self.compare_changes().await?;
            if !is_announced && self.is_ready() {
                is_announced = true;
                self.report.begin(Stage::Ready);
                self.report.say("ready: the cut-over will compare only the keys that change");
            }
        }
    }

    fn is_ready(&self) -> bool {
        let state = self.state.lock();
        state.is_complete && state.epoch == self.changes.epoch()
    }

    async fn track(&self) -> Result<Tracker> {
        Tracker::start(self.target, self.sides.marker(), self.changes).await
    }

    async fn enable_expiry(&self) -> Result {
        loop {
            let start = Instant::now();
            self.catch_up().await?;
            if start.elapsed() <= LAG_MAX {
                break;
            }
        }
        self.replay.lock().await.holds.is_lifted = true;
        // A transaction that was open may have held deadlines.
        self.catch_up().await?;
        loop {
            self.report.begin(Stage::Releasing);
            drop(self.changes.take());
            let (epoch, holds) = (self.changes.epoch(), self.replay.lock().await.holds);
            for database in
                self.target.selection.targets().filter(|_| holds.has_keys || holds.has_fields)
            {
                let keys = self.sides.target(database);
                let visit = async |page: Vec<Bytes>| {
                    // The stream has priority, because its lag now lets keys expire too early.
                    self.catch_up().await?;
                    let replay = self.replay.lock().await;
                    release_page(keys, &page, replay.holds).await?;
                    self.report.progress().done += page.len() as u64;
                    self.release_changes(&replay).await
                };
                keys.for_each_page(visit).await?;
            }
            let mut replay = self.replay.lock().await;
            self.release_changes(&replay).await?;
            if epoch == self.changes.epoch() {
                return replay.target.note_hold(false).await;
            }
        }
    }

    /// A rename, copy or move can take a held deadline to a key that the scan has passed.
    async fn release_changes(&self, replay: &Replay) -> Result {
        let names = self.changes.take();
        let databases =
            self.target.selection.targets().filter(|it| replay.target.may_have_keys_in(*it));
        for database in databases.filter(|_| replay.holds.has_keys || replay.holds.has_fields) {
            for page in names.chunks(SCAN_COUNT) {
                release_page(self.sides.target(database), page, replay.holds).await?;
            }
        }
        Ok(())
    }

    async fn compare_all(&self) -> Result {
        *self.state.lock() = State::default();
        let tracker = self.track().await?;
        // If it has failed already, the cut-over finds that out.
        let epoch = self.changes.epoch();
        *self.state.lock() = State { tracker: Some(tracker), epoch, ..State::default() };
        self.report.begin(Stage::Comparing);
        let differing = Mutex::<HashSet<Bytes>>::default();
        let between = async || {
            differing.lock().drain().for_each(|it| self.changes.note(&it));
            if epoch != self.changes.epoch() {
                return Err(Error::new("the pass is outdated"));
            }
            if self.state.lock().next_round.is_none_or(|it| it <= Instant::now()) {
                Box::pin(self.compare_changes()).await?;
            }
            Ok(())
        };
        let has_fields = self.replay.lock().await.holds.has_fields;
        let pass = self.sides.pass(Action::Collect(&differing), has_fields);
        let compared = pass.all(between).await;
        if epoch != self.changes.epoch() {
            return Ok(());
        }
        self.state.lock().is_complete = compared.is_ok();
        compared
    }

    /// One round: compares the keys that have changed since the last one.
    async fn compare_changes(&self) -> Result {
        let (start, names) = (Instant::now(), {
            let mut state = self.state.lock();
            // A round that failed has left its names.
            state.round.extend(self.changes.take());
            state.round.clone()
        });
        if names.is_empty() {
            return Ok(());
        }
        let (differing, has_fields) = (Mutex::default(), self.replay.lock().await.holds.has_fields);
        let is_written = |database| self.changes.covers(database);
        let pass = self.sides.pass(Action::Collect(&differing), has_fields);
        pass.some(&names, is_written).await?;
        let differing = differing.into_inner();
        if !differing.is_empty() {
            self.catch_up().await?;
        }
        let new = self.update_suspects(names, &differing)?;
        let scope = self.replay.lock().await.repair_scope(self.sides, self.report);
        if let Some(scope) = scope.filter(|_| !new.is_empty()) {
            let repair = Repair::while_following(scope, self.replay, self);
            self.sides.pass(Action::Repair(&repair), has_fields).some(&new, is_written).await?;
        }
        let mut state = self.state.lock();
        (state.round, state.next_round) = (Vec::new(), Some(Instant::now() + start.elapsed()));
        Ok(())
    }

    /// Returns the keys that are newly known to differ.
    fn update_suspects(&self, names: Vec<Bytes>, differing: &HashSet<Bytes>) -> Result<Vec<Bytes>> {
        let (mut state, mut new) = (self.state.lock(), Vec::new());
        for name in names {
            if !differing.contains(&name) {
                state.suspects.remove(&name);
            } else if !self.changes.contains(&name) && state.suspects.insert(name.clone()) {
                new.push(name);
            }
        }
        // The new ones are copied again, and then leave.
        if state.suspects.len() - new.len() > SUSPECTS_MAX {
            *state = State::default();
            return Err(Error::new("over 100,000 keys differ"));
        }
        Ok(new)
    }
}
