//! The task that observes the cluster and the process once a second.

use core::time::Duration;
use std::sync::Arc;

use tokio::time::{Instant, sleep};

use super::timeline::Observation;
use crate::clock;
use crate::diagnosis::state::Recorder;
use crate::ids::HOME_GROUP;
use crate::process::CpuTime;
use crate::push::hub::Hub;
use crate::shards::handle::NodeHandle;

const PERIOD: Duration = Duration::from_secs(1);

/// Never returns.
pub(crate) async fn run(recorder: Arc<Recorder>, hub: Arc<Hub>, node: NodeHandle) {
    let cpu_time = || CpuTime::read().map(|it| (Instant::now(), it.user + it.system));
    let mut before = cpu_time();
    loop {
        let observation = observe(&node, &hub);
        recorder.timeline.lock().observe(node.home.replica.date_ms(), observation);
        observe_backlogs(&node);
        sleep(PERIOD).await;
        recorder.tick();
        let now = cpu_time();
        *recorder.cpu_percent.lock() = now.zip(before).and_then(|(now, before)| {
            let (passed, used) = (now.0 - before.0, now.1.saturating_sub(before.1));
            u64::try_from(used.as_micros() * 100 / passed.as_micros().max(1)).ok()
        });
        before = now;
    }
}

fn observe_backlogs(node: &NodeHandle) {
    for replica in node.shared().replicas.all() {
        let (snapshot, mut backlog) = (replica.published.snapshot(), replica.backlog.lock());
        // Nothing relies on a new replica yet, and a full disk is reported as such.
        let must_keep_up =
            snapshot.membership.voters.contains(&node.id()) && !node.shared().full_disk.is_full();
        let committed = match must_keep_up {
            true => snapshot.committed.max(backlog.leader_commit()),
            false => snapshot.committed,
        };
        backlog.observe(clock::now(), committed, replica.published.applied());
    }
}

fn observe(node: &NodeHandle, hub: &Hub) -> Observation {
    let live = node.transport().live_nodes();
    let members = node.home.replica.published.snapshot().membership.members().into_iter();
    let known = node.shards.known();
    let groups = known.iter().flat_map(|it| it.configuration.groups.keys().copied());
    let leaders = groups.chain([HOME_GROUP]).filter_map(|group| {
        let Some(replica) = node.shared().replicas.get(group) else {
            return Some((group, (node.leader_of(group)?, None)));
        };
        let leadership = replica.published.leadership();
        Some((group, (leadership.leader?, Some(leadership.term))))
    });
    Observation {
        members: members.map(|it| (it, live.contains(&it))).collect(),
        leaders: leaders.collect(),
        evicted_keys: hub.eviction.evicted_keys(),
    }
}
