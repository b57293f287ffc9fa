//! Leaders are spread over the nodes: each group has one that leads it when all are well.

use core::time::Duration;

use stdx::NodeId;
use tokio::time::Instant;

use crate::node::{HOME_GROUP, Handle};

/// For so long a leader must have seen that node well. It may just have handed over because it ends, or just have started.
const WELL_MIN: Duration = Duration::from_secs(3);

/// Entries that a node may lack, and how much longer than others it may have been silent, and still take over.
const LAG_MAX: u64 = 1_000;
const SILENCE_MAX: Duration = Duration::from_millis(500);

/// Since when a leader has known of a node that should lead instead.
#[derive(Debug, Default)]
pub(super) struct Succession(Option<Instant>);

impl Succession {
    /// Hands over if it is time; whether there is anybody to hand over to.
    pub(super) async fn look(&mut self, handle: &Handle) -> bool {
        let Some(next) = successor(handle) else {
            self.0 = None;
            return false;
        };
        if self.0.get_or_insert_with(Instant::now).elapsed() >= WELL_MIN {
            self.0 = None;
            // If it doesn't take over, this node leads on.
            if let Err(error) = handle.transfer(Some(next)).await {
                tracing::info!("{next} doesn't lead {}: {error}", handle.shared.group);
            }
        }
        true
    }
}

/// The node that should lead, if it is another one and well.
fn successor(handle: &Handle) -> Option<NodeId> {
    let group = handle.shared.group;
    let known = handle.shared.shards.known();
    let known = known.filter(|_| group != HOME_GROUP && handle.is_sharded())?;
    let snapshot = handle.shared.published.snapshot();
    let nodes = known.configuration.groups.get(&group);
    let nodes = nodes.filter(|group| group.before.is_empty());
    let mut nodes = nodes.map_or_else(Vec::new, |group| group.nodes.clone());
    let rank = |node: &_| snapshot.membership.zones.rank(*node);
    let best = nodes.iter().map(rank).min();
    nodes.retain(|node| Some(rank(node)) == best);
    let nth = usize::try_from(group.get() - 1).unwrap_or(0);
    let next = nodes.get(nth % nodes.len().max(1))?;
    // Not the present: a group that dozes hears nobody.
    let latest = snapshot.progress.iter().map(|peer| peer.last_heard).max();
    let is_well = snapshot.progress.iter().any(|peer| {
        let is_heard = latest.is_some_and(|it| it.since(peer.last_heard) < SILENCE_MAX);
        peer.id == *next && peer.lag < LAG_MAX && !peer.unfit && is_heard
    });
    is_well.then_some(*next)
}
