//! The last check of a run: two regions that have forgotten each other meet again.
//!
//! Each has deleted a key and collected the tombstone, and the other sends it the old value in a
//! full resync. No random fault causes that, because it takes two regions that are both out of date.

use core::time::Duration;

use geo::actors::{Answer, Operation};
use geo_core::{Session, Space};
use sim::Violation;
use stdx::NodeId;

use crate::disasters::OTHER_STORE;
use crate::node::{Node, members};
use crate::run::{Run, Task};

const PROPERTY: &str = "the last writer wins";

const STEP: Duration = Duration::from_millis(250);
const STEPS_MAX: usize = 480;

impl Run<'_> {
    pub(crate) fn check_reunion(&mut self, pair: [NodeId; 2]) -> Result<(), Violation> {
        let (all, fresh) = (members(&mut self.world), Session::default());
        let keys = pair.map(|region| format!("deleted by {region}"));
        for key in &keys {
            let put = Operation::Put(key.clone().into(), Some("0".into()));
            self.retry_until_ok(PROPERTY, pair[0], &fresh, &put)?;
        }
        self.wait_until("the keys replicate", |run| {
            Ok(keys.iter().all(|key| run.holds(pair[1], key) == Some(true)))
        })?;
        // The version vectors follow.
        self.step_until(self.world.now().after(Duration::from_secs(3)), false)?;
        for &region in all.iter().chain(&[OTHER_STORE]) {
            self.world.crash(region);
        }
        self.world.network_mut().cut(pair[0], pair[1]);
        for (at, key) in keys.iter().enumerate() {
            self.world.config(pair[at]).expect("it exists").joins = vec![pair[1 - at]];
            self.delete_alone(pair[at], key, &all)?;
        }
        self.world.network_mut().heal();
        self.wait_until("the deletions replicate", |run| {
            for (region, key) in pair.into_iter().zip(&keys) {
                if run.is_served(region, key)? {
                    return Err(Violation::new(PROPERTY, format!("the key {key:?} is back")));
                }
            }
            Ok(!run.is_served(pair[0], &keys[1])? && !run.is_served(pair[1], &keys[0])?)
        })
    }

    /// Starts a region, and has it delete a key, forget all others and collect the tombstone.
    fn delete_alone(&mut self, region: NodeId, key: &str, all: &[NodeId]) -> Result<(), Violation> {
        self.world.schedule(Duration::ZERO, Task::Start(region));
        let delete = Operation::Put(key.to_owned().into(), None);
        self.retry_until_ok(PROPERTY, region, &Session::default(), &delete)?;
        // A region forgets no other before that has had time to reach it.
        self.pass(geo_core::CONTACT_WAIT + STEP)?;
        for &other in all {
            self.world.act(region, |node, context| node.forget(context, other));
        }
        self.wait_until("the tombstone is collected", |run| {
            Ok(run.holds(region, key) == Some(false))
        })
    }

    /// Whether a running region has a value or a tombstone for a key.
    fn holds(&mut self, region: NodeId, key: &str) -> Option<bool> {
        let tables = self.world.act(region, Node::tables)?;
        Some(tables[0].row(Space::Value, key.as_bytes()).is_some())
    }

    fn is_served(&mut self, region: NodeId, key: &str) -> Result<bool, Violation> {
        let read = Operation::Get(key.to_owned().into());
        Ok(self.retry_until_ok(PROPERTY, region, &Session::default(), &read)?
            != Answer::Value(None))
    }

    pub(crate) fn wait_until(
        &mut self,
        what: &str,
        mut is_done: impl FnMut(&mut Self) -> Result<bool, Violation>,
    ) -> Result<(), Violation> {
        for _ in 0..STEPS_MAX {
            if is_done(self)? {
                return Ok(());
            }
            self.step_until(self.world.now().after(STEP), false)?;
        }
        Err(Violation::new("regions agree", format!("timed out until {what}")))
    }
}
