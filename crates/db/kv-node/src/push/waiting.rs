//! One client's place in the wait queues of its keys.

use core::time::Duration;
use std::sync::Arc;

use bytes::Bytes;
use push_core::wire::Request;
use push_core::{Rivals, Ticket, Waiter, Wanted};
use stdx::NodeId;
use tokio::sync::Notify;
use tokio::time::{Instant, timeout, timeout_at};

use crate::levels::Feature;
use crate::push::handle::Bus;
use crate::push::hub::Hub;
use crate::push::invitation::Invitation;
use crate::push::round::{INVITED_MAX, Round};

/// A client that has yielded to waiters of other nodes checks again after this time. The mirror
/// that named them wakes it when they have left, but that mirror may fail.
const RECHECK_PAUSE: Duration = Duration::from_secs(1);

/// The nodes that mirror some keys, in the order in which they are asked, and those keys.
type RemoteKeys = (Vec<NodeId>, Vec<Bytes>);

/// A client that runs a blocking command. Dropping it passes the turn to the next client.
#[derive(Debug)]
pub struct Waiting {
    hub: Arc<Hub>,
    ticket: Ticket,
    wake: Arc<Notify>,
    /// According to the last survey.
    rivals: Rivals,
    /// Its ticket is behind those of all clients that had blocked before it.
    is_placed: bool,
    /// The longest wait for one mirror.
    survey_timeout: Duration,
    /// Whether the feature level lets a round have the clients of other nodes.
    invites_peers: bool,
}

impl Waiting {
    pub(crate) fn new(bus: &Bus, wanted: Wanted, keys: Vec<Bytes>) -> Self {
        let (hub, survey_timeout) = (Arc::clone(&bus.hub), bus.node.config().leader_wait / 8);
        let invites_peers = bus.node.shared().features.supports(Feature::Level13);
        let wake = Arc::new(Notify::new());
        let (ticket, rivals) = (hub.arrive(wanted, keys, Arc::clone(&wake)), Rivals::default());
        Self { hub, ticket, wake, rivals, is_placed: false, survey_timeout, invites_peers }
    }

    /// Asks for the clients that are ahead of this one at the keys that its node does not mirror.
    /// Call it with each probe's result, before [`Self::choose`] .
    pub async fn survey(&mut self, available: &[u64]) {
        let total = available.iter().copied().fold(0, u64::saturating_add);
        self.rivals = Rivals::default();
        if (total > 0 || !self.is_placed)
            && let Some((wanted, remote)) = self.remote_keys()
        {
            Box::pin(self.ask_mirrors(wanted, remote, total)).await;
            if !self.is_placed {
                self.ticket = self.hub.requeue(self.ticket, &self.rivals);
            }
        }
        self.is_placed = true;
    }

    /// The keys for which the client competes and that its node does not mirror, with their
    /// mirrors.
    fn remote_keys(&self) -> Option<(Wanted, Vec<RemoteKeys>)> {
        if !self.hub.is_large() {
            return None;
        }
        let waiter = self.hub.blocked.lock().queues.get(self.ticket).cloned();
        let Waiter { wanted, keys, .. } = waiter.filter(|it| it.wanted.is_counted())?;
        let remote = self.hub.layout().remote_keys(self.hub.node, &keys).into_iter();
        let remote = remote.map(|(mirrors, keys)| (self.hub.by_preference(mirrors), keys));
        Some((wanted, Vec::from_iter(remote))).filter(|it| !it.1.is_empty())
    }

    /// Asks one mirror of each key at a time. If none responds, only fairness suffers.
    async fn ask_mirrors(&mut self, wanted: Wanted, mut remote: Vec<RemoteKeys>, limit: u64) {
        let stamp = if self.is_placed { self.ticket.stamp } else { u64::MAX };
        let ticket = Ticket { stamp, ..self.ticket };
        while !remote.is_empty() {
            let (deadline, mut asked) = (Instant::now() + self.survey_timeout, Vec::new());
            for (mut mirrors, keys) in remote.drain(..).filter(|it| !it.0.is_empty()) {
                let waiter = Waiter { ticket, wanted: wanted.clone(), keys: keys.clone() };
                let response = self.hub.send(mirrors.remove(0), &Request::Rivals(limit, waiter));
                asked.push((response, mirrors, keys));
            }
            for (response, mirrors, keys) in asked {
                match timeout_at(deadline, response).await {
                    Ok(Ok(response)) => self.rivals.add(&keys, &response),
                    _ => remote.push((mirrors, keys)),
                }
            }
        }
    }

    /// The index of the key that the client may take from, given the elements that each key has.
    /// With `takes_surplus`, it need not head the queue if those ahead of it leave an element.
    #[must_use]
    pub fn choose(&self, available: &[u64], takes_surplus: bool) -> Option<usize> {
        let queues = &self.hub.blocked.lock().queues;
        queues.choose_among(self.ticket, available, takes_surplus, &self.rivals)
    }

    /// Whether another client may be queued ahead of this one. If so, a key may have changed
    /// without waking this one.
    #[must_use]
    pub fn is_behind(&self) -> bool {
        self.remote_keys().is_some() || self.hub.blocked.lock().queues.is_behind(self.ticket)
    }

    /// The round that this client leads as it takes from its key with this index, which has this
    /// many elements. `None` if it pops alone.
    #[must_use]
    pub fn round(&self, nth: usize, available: u64) -> Option<Round> {
        let count = usize::try_from(available.checked_sub(1)?).unwrap_or(usize::MAX);
        let blocked = self.hub.blocked.lock();
        let key = blocked.queues.get(self.ticket)?.keys.get(nth)?.clone();
        let successors = blocked.queues.successors(self.ticket, nth).take(count.min(INVITED_MAX));
        let successors = successors.take_while(|it| self.invites_peers || it.node == self.hub.node);
        let successors = Vec::from_iter(successors);
        drop(blocked);
        // Only a mirror of the key knows all of its queue.
        let is_remote = |keys: &[RemoteKeys]| keys.iter().any(|(_, keys)| keys.contains(&key));
        let leads = !successors.is_empty() && self.remote_keys().is_none_or(|it| !is_remote(&it.1));
        leads.then_some(Round { key, available, head: self.ticket, successors })
    }

    /// The invitation that the client has received, if any.
    #[must_use]
    pub fn invitation(&self) -> Option<Invitation> {
        self.hub.invitation(self.ticket)
    }

    /// Lets rounds invite the client.
    pub fn take_invitations(&self) {
        self.hub.take_invitations(self.ticket, true);
    }

    /// Declines invitations until [`Self::take_invitations`], because a pop is in
    /// flight. Two rounds could otherwise wait for each other.
    pub fn decline_invitations(&self) {
        self.hub.take_invitations(self.ticket, false);
    }

    /// Announces to the mirrors of its keys that the client has blocked. Later clients queue behind
    /// it. Returns true if a peer acknowledged: that peer may have seen an earlier change without
    /// waking the client.
    pub async fn block(&mut self) -> bool {
        if !self.is_placed {
            self.survey(&[]).await;
        }
        // A round may count on the client as soon as its mirrors know of it.
        self.take_invitations();
        let mut is_acknowledged = false;
        for response in self.hub.announce(self.ticket).into_iter().flat_map(|it| it.1) {
            is_acknowledged |= response.await.is_ok();
        }
        // They may have left before their mirror knew of this client.
        if !self.rivals.is_empty() {
            self.wake();
        }
        is_acknowledged
    }

    /// Leaves the wait queue, as dropping does, and waits until each peer acknowledges or fails.
    pub async fn leave(self) {
        for response in self.hub.leave(self.ticket) {
            // A peer that has failed forgets the waiters of this node.
            drop(response.await);
        }
    }

    /// Makes the next [`Self::woken`] return at once.
    pub fn wake(&self) {
        self.wake.notify_one();
    }

    /// Returns once the client should check its keys again.
    pub async fn woken(&self) {
        match self.rivals.is_empty() {
            true => self.wake.notified().await,
            false => drop(timeout(RECHECK_PAUSE, self.wake.notified()).await),
        }
    }
}

impl Drop for Waiting {
    fn drop(&mut self) {
        self.hub.leave(self.ticket);
    }
}
