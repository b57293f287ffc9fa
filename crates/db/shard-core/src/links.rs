//! Detects a broken link between two running nodes, and chooses a third node as its relay.
//!
//! Silence alone proves nothing, because the peer may be down or paused, and so may this node. A
//! link counts as broken only while its peer keeps answering another node that this one reaches.

use core::time::Duration;
use std::collections::BTreeMap;

use stdx::{Instant, NodeId};

/// How long a peer must have answered only other nodes before its traffic is relayed.
const DETECTION: Duration = Duration::from_millis(2_500);

/// A longer pause ends a streak of answers. It is a second shorter than [`DETECTION`], because the
/// nodes do not reach a peer that returns at the same moment.
const PAUSE_MAX: Duration = Duration::from_millis(1_500);

/// How long a link must work again before traffic returns to it.
const RECOVERY: Duration = Duration::from_secs(3);

/// How long a relay is kept without news of its target, and a peer without a probe.
const EXPIRY: Duration = Duration::from_secs(5);

/// One node's view of its links.
#[derive(Debug, Default)]
pub struct LinkTable {
    peers: BTreeMap<NodeId, Peer>,
}

#[derive(Debug)]
struct Peer {
    probed: Instant,
    /// Its answers to this node.
    direct: Option<Streak>,
    /// Its answers to other nodes since the last one to this node.
    indirect: Option<Streak>,
    /// The relay, and when the peer last answered that node.
    relay: Option<(NodeId, Instant)>,
}

/// Answers without a long pause.
#[derive(Clone, Copy, Debug)]
struct Streak {
    first: Instant,
    last: Instant,
}

impl Streak {
    /// Adds an answer, and returns the length of the streak.
    fn extend(streak: &mut Option<Self>, at: Instant) -> Duration {
        streak.take_if(|it| at.since(it.last) > PAUSE_MAX);
        let streak = streak.get_or_insert(Self { first: at, last: at });
        streak.last = streak.last.max(at);
        streak.last.since(streak.first)
    }
}

impl LinkTable {
    /// The interval between probes of a peer.
    pub const PROBE_PERIOD: Duration = Duration::from_millis(500);

    /// The longest wait for an answer, including the time to connect.
    pub const PROBE_TIMEOUT: Duration = Duration::from_secs(2);

    /// Records that a probe is sent to a peer, and expires old state.
    pub fn probing(&mut self, now: Instant, peer: NodeId) {
        let new = Peer { probed: now, direct: None, indirect: None, relay: None };
        self.peers.entry(peer).or_insert(new).probed = now;
        self.peers.retain(|_, it| {
            it.relay.take_if(|(_, confirmed)| now.since(*confirmed) > EXPIRY);
            now.since(it.probed) <= EXPIRY
        });
    }

    /// Records a peer's answer, which has the [`Self::ages`] of that peer.
    pub fn answered(&mut self, now: Instant, from: NodeId, ages: &[(NodeId, Duration)]) {
        if let Some(peer) = self.peers.get_mut(&from) {
            peer.indirect = None;
            if Streak::extend(&mut peer.direct, now) >= RECOVERY {
                peer.relay = None;
            }
        }
        for (target, age) in ages.iter().filter(|(it, age)| *it != from && *age <= PAUSE_MAX) {
            let nanos = u64::try_from(age.as_nanos()).unwrap_or(u64::MAX);
            let at = Instant::from_nanos(now.as_nanos().saturating_sub(nanos));
            if let Some(target) = self.peers.get_mut(target) {
                target.answered_other(at, from);
            }
        }
    }

    /// Records that a peer has refused this node. The link works, and no relay may get around that.
    pub fn refused(&mut self, by: NodeId) {
        if let Some(peer) = self.peers.get_mut(&by) {
            (peer.direct, peer.indirect, peer.relay) = (None, None, None);
        }
    }

    /// The time since each peer last answered this node.
    #[must_use]
    pub fn ages(&self, now: Instant) -> Vec<(NodeId, Duration)> {
        self.peers.keys().filter_map(|id| Some((*id, self.age(now, *id)?))).collect()
    }

    /// The same for one peer.
    #[must_use]
    pub fn age(&self, now: Instant, peer: NodeId) -> Option<Duration> {
        Some(now.since(self.peers.get(&peer)?.direct?.last))
    }

    /// The peers that have missed a probe or are relayed. Only their [`Self::ages`] at other nodes
    /// matter.
    #[must_use]
    pub fn doubtful(&self, now: Instant) -> Vec<NodeId> {
        let is_late = |id| self.age(now, id).is_none_or(|age| age > Self::PROBE_PERIOD * 3 / 2);
        let doubtful = self.peers.iter().filter(|(id, it)| it.relay.is_some() || is_late(**id));
        doubtful.map(|(id, _)| *id).collect()
    }

    /// The node through which a peer is reached; `None` for the direct link.
    #[must_use]
    pub fn relay(&self, peer: NodeId) -> Option<NodeId> {
        Some(self.peers.get(&peer)?.relay?.0)
    }
}

impl Peer {
    fn answered_other(&mut self, at: Instant, witness: NodeId) {
        if let Some((relay, confirmed)) = &mut self.relay {
            if *relay == witness || at.since(*confirmed) >= DETECTION {
                (*relay, *confirmed) = (witness, at.max(*confirmed));
            }
        } else if self.direct.is_none_or(|direct| at > direct.last)
            && Streak::extend(&mut self.indirect, at) >= DETECTION
            // A peer whose idle link was closed is silent only because it is no longer probed.
            && self.indirect.is_some_and(|it| self.probed.since(it.first) >= LinkTable::PROBE_PERIOD)
        {
            self.relay = Some((witness, at));
        }
    }
}
