//! The member list, which is part of the replicated data, and the removal of a member.
//!
//! The escrow shares of a removed (forgotten) region pass to one remaining region, its heir. Every
//! region nominates itself unless there is one already, and last-writer-wins picks one. The heir
//! first passes a barrier: after it, it has seen every competing nomination, and every payment of
//! the forgotten region that any member knows of.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use stdx::Instant;

use crate::change::{Key, Space};
use crate::meta;
use crate::meta::Meta;
use crate::moment::Moment;
use crate::region::barrier::Barrier;
use crate::region::peer::{Peer, Seed};
use crate::region::standing::{CONTACT_WAIT, Standing};
use crate::region::{Region, barrier};
use crate::replica::{Parts, account_of};

/// Accounts that the heir takes over in one log record.
const ACCOUNTS_PER_RECORD: usize = 64;

/// The outcome of [`Region::forget`].
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Removal {
    /// The region has been removed.
    Done,
    /// There is no other region of that name.
    Unknown,
    /// Nothing has changed. The region may be running, and could spend the coins that its heir
    /// gets.
    Running,
}

/// The forgotten regions whose heir this region is.
#[derive(Debug, Default)]
pub(super) struct Takeovers(BTreeMap<Box<str>, Takeover>);

#[derive(Debug)]
enum Takeover {
    Waiting(Barrier),
    /// Accounts to examine. A late grant to the forgotten region adds its account again.
    Open(BTreeSet<Bytes>),
}

impl Takeovers {
    /// Notes a change to one part of an account.
    pub(super) fn on_account(&mut self, part: &[u8]) {
        for takeover in self.0.values_mut() {
            if let Takeover::Open(accounts) = takeover {
                accounts.extend(account_of(part));
            }
        }
    }
}

impl Region {
    /// Removes a region permanently: tombstones are no longer kept for it, and its coins pass to
    /// another region. If it returns, it gets a full resync.
    pub fn forget(&mut self, moment: Moment, region: &str) -> Removal {
        if *region == *self.config.region {
            return Removal::Unknown;
        }
        if self.peers.get(region).is_some_and(|peer| self.may_be_running(peer, moment.now)) {
            return Removal::Running;
        }
        let address = match self.table.get(Space::Region, region.as_bytes()) {
            Some(entry) if entry.value.is_some() => entry.value.clone(),
            // Old data can lack the record of a removal, and still have the coins.
            None if holds_coins(self, region) => None,
            _ => return self.peers.remove(region).map_or(Removal::Unknown, |_| Removal::Done),
        };
        let mut changes = vec![self.write(moment, member_key(region), None)];
        if let Some(address) = address.as_deref().and_then(|it| str::from_utf8(it).ok()) {
            changes.push(self.write(moment, Meta::Vacated.key(address), Some(Bytes::new())));
        }
        self.log_changes(changes, None);
        Removal::Done
    }

    /// Whether this region or one of its peers hears a region, or has had no time to.
    fn may_be_running(&self, peer: &Peer, now: Instant) -> bool {
        let others = || self.peers.values().filter(|it| it.is_reachable(now));
        let is_known = |life| self.peers.values().any(|it| it.incarnation == Some(life));
        // This region may never have heard its current incarnation.
        let mut heard = others().flat_map(|it| &it.hears);
        peer.is_reachable(now)
            || heard.any(|life| peer.incarnation == Some(*life) || !is_known(*life))
            || now.since(self.membership.started_at) < CONTACT_WAIT
    }

    /// Updates the peers after an entry of [`Space::Region`] has changed.
    pub(super) fn meet_member(&mut self, name: &[u8]) {
        let (Ok(region), Some(entry)) = (str::from_utf8(name), self.table.get(Space::Region, name))
        else {
            return;
        };
        self.takeovers.0.remove(region);
        match (entry.value.clone(), *region == *self.config.region) {
            (None, true) => {
                self.membership.was_forgotten = true;
                self.demote(Standing::Recovering);
            }
            (None, false) => drop(self.peers.remove(region)),
            (Some(_), true) => {}
            (Some(address), false) => {
                let peer = self.peers.entry(region.into()).or_default();
                // The address in a greeting is more recent.
                if peer.incarnation.is_none()
                    && let Ok(address) = str::from_utf8(&address)
                {
                    peer.address = Some(address.into());
                }
            }
        }
    }

    /// Whether a member may be at a `--join` address that has not answered yet.
    pub(super) fn awaits(&self, seed: &Seed) -> bool {
        !seed.is_found && !seed.is_other_store && !is_vacated(self, &seed.address)
    }
}

/// Publishes this region's address, unless the member list has it already.
pub(super) fn register(hub: &mut Region, moment: Moment) {
    let key = member_key(&hub.config.region);
    let address = Bytes::copy_from_slice(hub.config.address.as_bytes());
    let present = hub.table.get(key.space, &key.name);
    if present.is_some_and(|entry| entry.value.as_ref() == Some(&address)) {
        return;
    }
    let change = hub.write(moment, key, Some(address));
    hub.log_changes(vec![change], None);
}

/// Whether the region at an address was forgotten. A copy's record may be stale, because a new
/// region may have joined there since. Any other member would know that region.
fn is_vacated(hub: &Region, address: &str) -> bool {
    let row = hub.table.row(Space::Region, &Meta::Vacated.key(address).name);
    row.filter(|row| row.value.is_some()).is_some_and(|row| {
        hub.membership.standing == Standing::Member
            || !hub.peers.is_empty()
            || row.stamp.origin.life() == hub.config.life
    })
}

/// Elects heirs, and takes over the coins that this region inherits.
pub(super) fn inherit(hub: &mut Region, moment: Moment) {
    let table = &hub.table;
    // A late packet can bring back the peer of a forgotten region.
    hub.peers.retain(|name, peer| {
        peer.is_reachable(moment.now) || !meta::is_forgotten_region(table, name.as_bytes())
    });
    if !hub.confirmed || !hub.log.is_idle() {
        return;
    }
    let forgotten = meta::regions(table).filter(|(_, address)| address.is_none());
    let forgotten: Vec<Box<str>> = forgotten.map(|(name, _)| name.into()).collect();
    let own = Bytes::copy_from_slice(hub.config.region.as_bytes());
    for region in forgotten {
        let takeover = hub.takeovers.0.remove(&region);
        let heir = Meta::Heir.get(&hub.table, &region);
        if hub.peers.contains_key(&region) {
            continue;
        }
        if heir == Some(&own) {
            let takeover = advance_takeover(hub, moment, &region, takeover);
            hub.takeovers.0.insert(region, takeover);
        } else if heir.is_none_or(|heir| meta::is_forgotten_region(&hub.table, heir)) {
            let change = hub.write(moment, Meta::Heir.key(&region), Some(own.clone()));
            hub.log_changes(vec![change], None);
        }
    }
}

fn advance_takeover(
    hub: &mut Region,
    moment: Moment,
    region: &str,
    takeover: Option<Takeover>,
) -> Takeover {
    let accounts = match takeover {
        None => return Takeover::Waiting(barrier::begin(hub, moment)),
        Some(Takeover::Waiting(mut barrier)) => {
            if !barrier.is_passed(&hub.peers, &hub.known) {
                return Takeover::Waiting(barrier);
            }
            accounts(hub)
        }
        Some(Takeover::Open(accounts)) => accounts,
    };
    let mut changes = Vec::new();
    for account in accounts {
        let parts = Parts::read(&hub.table, &account);
        let writer = hub.config.life.raw();
        if let Some((key, part)) = parts.grant_to_heir(region, writer, &hub.config.region) {
            changes.push(hub.write(moment, key, Some(part)));
        }
    }
    for changes in changes.chunks(ACCOUNTS_PER_RECORD) {
        hub.log_changes(changes.to_vec(), None);
    }
    Takeover::Open(BTreeSet::new())
}

fn accounts(hub: &Region) -> BTreeSet<Bytes> {
    let parts = hub.table.rows(Space::Account, b"", None);
    parts.filter_map(|row| account_of(row.name)).collect()
}

fn holds_coins(hub: &Region, region: &str) -> bool {
    let holds = |account: &Bytes| Parts::read(&hub.table, account).available(region) > 0;
    accounts(hub).iter().any(holds)
}

fn member_key(region: &str) -> Key {
    Key { space: Space::Region, name: Bytes::copy_from_slice(region.as_bytes()) }
}
