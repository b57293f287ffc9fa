//! Status reports between nodes, so that any node's console shows the whole cluster.
//!
//! In a small cluster, reports travel with the heartbeat that nodes exchange every second, but only
//! while some node reads them, as its HTTP frontend does for the charts. In a large one, heartbeats
//! do not reach all nodes, so a node whose console is open fetches the reports over the push bus.
//!
//! A node also says in its heartbeat that its disk is full, which the members of its groups need.
//!
//! ```text
//! section  flags u8 | report, or nothing                 flags: 1 reports are wanted, 2 the disk is full
//! report   requests per second u64 | memory u64 | disk u64 | group ..
//! group    id u64 | term u64 | applied u64 | keys u64 | lease u8 | count u64 | (node u64 | lag u64) ..
//! ```

use core::time::Duration;
use std::collections::{BTreeMap, BTreeSet};

use bytes::{BufMut as _, Bytes, BytesMut};
use parking_lot::Mutex;
use stdx::{GroupId, Instant, LogIndex, NodeId, Term};

use crate::transport::FrameError;
use crate::transport::frame::{take_u8, take_u64};

/// One group's replica at this node.
#[derive(Clone, Debug, Eq, PartialEq)]
#[non_exhaustive]
pub struct GroupStatus {
    /// The group.
    pub group: GroupId,
    /// Its current term.
    pub term: Term,
    /// The last index that is applied here.
    pub applied: LogIndex,
    /// The number of its keys.
    pub keys: u64,
    /// Whether this node leads it with a valid lease.
    pub has_lease: bool,
    /// The number of entries that each follower lacks; empty unless this node leads.
    pub lags: Vec<(NodeId, u64)>,
}

/// The load and size of a node, and the state of the groups that it leads.
#[derive(Clone, Debug, Eq, PartialEq)]
#[non_exhaustive]
pub struct NodeReport {
    /// Client requests per second, over all protocols.
    pub requests_per_second: u64,
    /// The memory that its keys and values take.
    pub memory_bytes: u64,
    /// The size of its log and storage engine.
    pub disk_bytes: u64,
    /// The groups that it leads.
    pub led_groups: Vec<GroupStatus>,
}

/// How long a request for reports, and a report, stay valid.
const LIFETIME: Duration = Duration::from_secs(4);

/// The least time between two fetches. A console polls once a second.
const FETCH_PERIOD: Duration = Duration::from_millis(900);

const WANTS_REPORTS: u8 = 1;
const DISK_FULL: u8 = 2;

/// The reports that this node wants, owes and has received.
#[derive(Debug, Default)]
pub(crate) struct Reports(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    read_at: Option<Instant>,
    fetched_at: Option<Instant>,
    wanted_by_peer_at: Option<Instant>,
    received: BTreeMap<NodeId, (Instant, NodeReport)>,
    /// When each peer last said that its disk is full.
    full_disks: BTreeMap<NodeId, Instant>,
    /// The request counter at the last heartbeat, and its rate since the one before.
    sample: Option<(Instant, u64)>,
    requests_per_second: u64,
}

fn is_recent(at: Option<Instant>, now: Instant) -> bool {
    at.is_some_and(|at| now.since(at) <= LIFETIME)
}

impl Reports {
    /// Asks for reports in the next heartbeats.
    pub(crate) fn want(&self, now: Instant) {
        self.0.lock().read_at = Some(now);
    }

    /// Records a fetch of all reports. Returns false, and records none, if one was just made.
    pub(crate) fn begin_fetch(&self, now: Instant) -> bool {
        let mut state = self.0.lock();
        let is_due = state.fetched_at.is_none_or(|at| now.since(at) >= FETCH_PERIOD);
        if is_due {
            state.fetched_at = Some(now);
        }
        is_due
    }

    /// Keeps a fetched report.
    pub(crate) fn store(&self, now: Instant, from: NodeId, report: NodeReport) {
        self.0.lock().received.insert(from, (now, report));
    }

    /// The peers' recent reports.
    pub(crate) fn read(&self, now: Instant) -> BTreeMap<NodeId, NodeReport> {
        let mut state = self.0.lock();
        state.received.retain(|_, it| is_recent(Some(it.0), now));
        let received = state.received.iter();
        received.map(|(node, it)| (*node, it.1.clone())).collect()
    }

    /// The peers whose disks are full.
    pub(crate) fn full_disks(&self, now: Instant) -> BTreeSet<NodeId> {
        let mut state = self.0.lock();
        state.full_disks.retain(|_, at| is_recent(Some(*at), now));
        state.full_disks.keys().copied().collect()
    }

    /// Records this node's request counter.
    pub(crate) fn sample(&self, now: Instant, requests: u64) {
        let mut state = self.0.lock();
        if let Some((at, before)) = state.sample.replace((now, requests)) {
            let growth = u128::from(requests.saturating_sub(before));
            let rate = growth * 1_000_000 / now.since(at).as_micros().max(1);
            state.requests_per_second = u64::try_from(rate).unwrap_or(u64::MAX);
        }
    }

    /// This node's request rate between the last two samples.
    pub(crate) fn requests_per_second(&self) -> u64 {
        self.0.lock().requests_per_second
    }

    /// The section for the next heartbeat; empty if there is nothing to say.
    pub(crate) fn encode(
        &self,
        now: Instant,
        is_disk_full: bool,
        own: impl FnOnce() -> NodeReport,
    ) -> Bytes {
        let (is_wanted, is_owed) = {
            let state = self.0.lock();
            let recent = |at| is_recent(at, now);
            (recent(state.read_at), recent(state.wanted_by_peer_at))
        };
        let mut section = BytesMut::new();
        let flags = (u8::from(is_wanted) * WANTS_REPORTS) | (u8::from(is_disk_full) * DISK_FULL);
        if flags != 0 || is_owed {
            section.put_u8(flags);
        }
        if is_owed {
            put_report(&mut section, &own());
        }
        section.freeze()
    }

    /// Takes the section of a peer's heartbeat.
    pub(crate) fn receive(
        &self,
        now: Instant,
        from: NodeId,
        mut section: Bytes,
    ) -> Result<(), FrameError> {
        let mut state = self.0.lock();
        let flags = take_u8(&mut section)?;
        if flags & WANTS_REPORTS != 0 {
            state.wanted_by_peer_at = Some(now);
        }
        if flags & DISK_FULL != 0 {
            state.full_disks.insert(from, now);
        }
        if !section.is_empty() && is_recent(state.read_at, now) {
            state.received.insert(from, (now, take_report(section)?));
        }
        Ok(())
    }
}

pub(crate) fn put_report(out: &mut BytesMut, report: &NodeReport) {
    out.put_u64_le(report.requests_per_second);
    out.put_u64_le(report.memory_bytes);
    out.put_u64_le(report.disk_bytes);
    for group in &report.led_groups {
        out.put_u64_le(group.group.get());
        out.put_u64_le(group.term.get());
        out.put_u64_le(group.applied.get());
        out.put_u64_le(group.keys);
        out.put_u8(group.has_lease.into());
        out.put_u64_le(group.lags.len() as u64);
        for (node, lag) in &group.lags {
            out.put_u64_le(node.get());
            out.put_u64_le(*lag);
        }
    }
}

pub(crate) fn take_report(mut body: Bytes) -> Result<NodeReport, FrameError> {
    let body = &mut body;
    let mut report = NodeReport {
        requests_per_second: take_u64(body)?,
        memory_bytes: take_u64(body)?,
        disk_bytes: take_u64(body)?,
        led_groups: Vec::new(),
    };
    while !body.is_empty() {
        let mut group = GroupStatus {
            group: GroupId::new(take_u64(body)?),
            term: Term::new(take_u64(body)?),
            applied: LogIndex::new(take_u64(body)?),
            keys: take_u64(body)?,
            has_lease: take_u8(body)? != 0,
            lags: Vec::new(),
        };
        for _ in 0..take_u64(body)? {
            let node = NodeId::new(take_u64(body)?);
            group.lags.push((node, take_u64(body)?));
        }
        report.led_groups.push(group);
    }
    Ok(report)
}

#[cfg(test)]
mod tests {
    use super::*;

    const A: NodeId = NodeId::new(1);
    const B: NodeId = NodeId::new(2);

    fn at(seconds: u64) -> Instant {
        Instant::from_nanos(seconds * 1_000_000_000)
    }

    fn report() -> NodeReport {
        let group = GroupStatus {
            group: GroupId::new(3),
            term: Term::new(4),
            applied: LogIndex::new(5),
            keys: 6,
            has_lease: true,
            lags: vec![(A, 7), (NodeId::new(8), 0)],
        };
        NodeReport {
            requests_per_second: 9,
            memory_bytes: 10,
            disk_bytes: 11,
            led_groups: vec![group.clone(), group],
        }
    }

    #[test]
    fn reports_are_sent_only_while_a_node_is_observed() {
        let (a, b) = (Reports::default(), Reports::default());
        assert!(a.encode(at(1), false, report).is_empty());
        a.want(at(1));
        b.receive(at(2), A, a.encode(at(2), false, report)).unwrap();
        a.receive(at(3), B, b.encode(at(3), false, report)).unwrap();
        assert_eq!(a.read(at(3)), [(B, report())].into());

        assert!(a.encode(at(8), false, report).is_empty());
        assert!(b.encode(at(8), false, report).is_empty());
        assert!(a.read(at(8)).is_empty(), "an old report is not shown");
    }

    #[test]
    fn a_disk_counts_as_full_while_its_node_says_so() {
        let (a, b) = (Reports::default(), Reports::default());
        b.receive(at(1), A, a.encode(at(1), true, report)).unwrap();
        assert_eq!(b.full_disks(at(2)), [A].into());
        assert!(b.encode(at(2), false, report).is_empty());
        assert!(b.full_disks(at(6)).is_empty());
    }

    #[test]
    fn the_rate_is_that_between_the_last_two_samples() {
        let reports = Reports::default();
        for (seconds, requests, rate) in [(1, 500, 0), (3, 700, 100), (4, 0, 0)] {
            reports.sample(at(seconds), requests);
            assert_eq!(reports.requests_per_second(), rate);
        }
    }
}
