//! Anti-entropy: two regions compare Merkle trees to find changes that were missed for any reason.
//!
//! Every packet carries the root. If roots differ while nothing is in flight, or for a long time,
//! the regions exchange leaves, then the timestamps under some differing leaves, and then the
//! missing changes.

use core::time::Duration;
use std::collections::BTreeMap;

use crate::change::Key;
use crate::message::Listing;
use crate::moment::Moment;
use crate::region::Region;
use crate::stamp::Stamp;
use crate::tree::{hash_of, leaf_of};

/// The interval between comparisons with a peer: when idle, and under load, when the trees always
/// differ.
const PAUSE_AT_REST: Duration = Duration::from_secs(3);
const PAUSE: Duration = Duration::from_secs(60);

/// Leaves that are compared at once.
const LISTINGS_MAX: usize = 8;

/// A key, its hash, its stamp, and whether it is live.
type Hashed = (Key, u64, Stamp, bool);

/// Starts the comparisons that are due.
pub(super) fn suspect(hub: &mut Region, moment: Moment) {
    let root = hub.tree.root();
    let is_at_rest =
        hub.feed_samples.back().is_none_or(|(at, _)| moment.now.since(*at) >= PAUSE_AT_REST);
    let pause = if is_at_rest { PAUSE_AT_REST } else { PAUSE };
    for peer in hub.peers.values_mut().filter(|peer| peer.is_reachable(moment.now)) {
        let compared = *peer.compared_at.get_or_insert(moment.now);
        let is_sent = peer.out.is_open && peer.out.flights.is_empty();
        if peer.root != root && is_sent && moment.now.since(compared) >= pause {
            peer.out.leaves = true;
            peer.compared_at = Some(moment.now);
        }
    }
}

/// Compares the leaves or listings that a peer has sent.
pub(super) fn compare(hub: &mut Region, from: &str, leaves: &[u64], listings: &[Listing]) {
    if leaves.is_empty() && listings.is_empty() {
        return;
    }
    let own = hub.tree.leaves();
    let differ = leaves.iter().zip(own).enumerate().filter(|(_, (theirs, ours))| theirs != ours);
    let differ: Vec<usize> = differ.map(|(leaf, _)| leaf).take(LISTINGS_MAX).collect();
    let asked: Vec<usize> = listings.iter().map(|listing| listing.leaf as usize).collect();
    let rows = under(hub, &[&differ[..], &asked].concat());
    let mut answers = list(&rows, &differ, false);
    let mut lacking = Vec::new();
    for listing in listings {
        let theirs: BTreeMap<u64, Stamp> = listing.items.iter().copied().collect();
        let own = rows.iter().filter(|row| leaf_of(row.1) == listing.leaf as usize);
        for (key, hash, stamp, is_live) in own {
            let lacks = match theirs.get(hash) {
                Some(theirs) => theirs < stamp,
                None => *is_live,
            };
            if lacks {
                lacking.push(key.clone());
            }
        }
    }
    if listings.iter().any(|listing| !listing.answers) {
        answers.extend(list(&rows, &asked, true));
    }
    if let Some(peer) = hub.peers.get_mut(from) {
        peer.out.repairs.extend(lacking);
        peer.out.listings.extend(answers);
    }
}

/// The keys under some leaves. This scans the whole table.
fn under(hub: &Region, leaves: &[usize]) -> Vec<Hashed> {
    if leaves.is_empty() {
        return Vec::new();
    }
    let mut found = Vec::new();
    for row in hub.table.all() {
        let hash = hash_of(row.space, row.name);
        if leaves.contains(&leaf_of(hash)) {
            found.push((row.to_key(), hash, row.stamp, row.value.is_some()));
        }
    }
    found
}

fn list(rows: &[Hashed], leaves: &[usize], answers: bool) -> Vec<Listing> {
    let mut items: BTreeMap<usize, Vec<(u64, Stamp)>> =
        leaves.iter().map(|leaf| (*leaf, Vec::new())).collect();
    for &(_, hash, stamp, is_live) in rows {
        if is_live && let Some(items) = items.get_mut(&leaf_of(hash)) {
            items.push((hash, stamp));
        }
    }
    let listing =
        |(leaf, items)| Listing { leaf: u32::try_from(leaf).unwrap_or(u32::MAX), answers, items };
    items.into_iter().map(listing).collect()
}
