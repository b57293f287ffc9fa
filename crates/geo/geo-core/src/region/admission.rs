//! Admission control: keeps other stores, and second regions with a name in use, out of this store.
//!
//! A store is identified by its history. Version vectors never drop a writer and writer IDs are
//! random, so two regions belong to the same store exactly if their vectors share a writer. A
//! region without a history may join any one store.
//!
//! A known name at a new address is either a restart or a second region with that name. It
//! replicates at once, but may not spend until its predecessor has fallen silent. If the
//! predecessor keeps sending, it gets the name back and the newcomer is rejected.

use core::time::Duration;
use std::collections::BTreeSet;

use crate::change::Space;
use crate::marks::{Marks, Rejection, Stage, addressee};
use crate::message::{Hello, Packet};
use crate::meta;
use crate::moment::Moment;
use crate::region::standing::{Membership, Standing};
use crate::region::{Lane, REGIONS_MAX, Region, standing};
use crate::stamp::Incarnation;
use crate::vector::Vector;

/// A packet that arrives this long after its sender was replaced shows that it is still running.
const LATE_MAX: Duration = Duration::from_secs(2);

/// The reason for ignoring a sender.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub(super) enum Ignored {
    OtherStore,
    Namesake,
    /// It treats this region as a member, but has not sent its address.
    Unintroduced,
    /// It runs a release that cannot read the store's data.
    Outdated,
}

impl Membership {
    pub(super) fn ignore(&mut self, moment: Moment, region: &str, why: Ignored) {
        let (ignored, key) = (&mut self.ignored, (region.into(), why));
        if ignored.len() < REGIONS_MAX || ignored.contains_key(&key) {
            ignored.insert(key, moment.now);
        }
    }

    /// Whether a region has recently been refused for its release.
    pub(super) fn is_outdated(&self, region: &str) -> bool {
        self.ignored.keys().any(|(name, why)| **name == *region && *why == Ignored::Outdated)
    }
}

impl Region {
    /// Whether this region has never known another one.
    pub(super) fn is_solitary(&self) -> bool {
        let is_own = |(name, _)| name == &*self.config.region;
        self.peers.is_empty() && meta::regions(&self.table).all(is_own)
    }
}

/// Decides whether a packet comes from a peer, or introduces a region that may become one.
pub(super) fn admit(hub: &mut Region, moment: Moment, packet: &Packet, marks: Marks) -> bool {
    if let Some(rejection) = marks.rejection {
        on_rejected(hub, moment, packet, rejection);
        return false;
    }
    if packet.from == hub.config.region {
        on_own_name(hub, moment, packet);
        return false;
    }
    let peer = hub.peers.get(&packet.from);
    if peer.is_some_and(|peer| peer.incarnation == Some(packet.life)) {
        return true;
    }
    // Only the main lane has greetings.
    if marks.is_express {
        return false;
    }
    if peer.is_none() && hub.peers.len() >= REGIONS_MAX || is_rival(hub, moment, packet) {
        return false;
    }
    let is_claimed = is_claimed(hub, packet, marks);
    if is_claimed {
        hub.demote(Standing::Joining);
        standing::record(hub, moment);
    }
    let Some(hello) = &packet.hello else {
        match hub.peers.get_mut(&packet.from) {
            Some(peer) => peer.ask(),
            None => hub.membership.ignore(moment, &packet.from, Ignored::Unintroduced),
        }
        return false;
    };
    if is_claimed || may_meet(hub, hello, marks) {
        let ignored = &mut hub.membership.ignored;
        ignored.retain(|(name, why), _| *name != packet.from || *why == Ignored::Namesake);
        return true;
    }
    if hub.membership.standing == Standing::Joining && !hello.dialed.is_empty() {
        // It may yet turn out to be of the same store.
        return false;
    }
    note_other_store(hub, moment, &packet.from, hello);
    let to = (packet.life, hello.address.clone());
    reject(hub, to, hello.dialed.clone(), Rejection::OtherStore);
    false
}

/// Whether a store that this region knows nothing of lists it as a member. It has then lost
/// its data, or was restored from a copy made before any other region joined.
fn is_claimed(hub: &Region, packet: &Packet, marks: Marks) -> bool {
    let hello = packet.hello.as_ref();
    let is_addressed =
        marks.stage == Stage::Established && marks.addressee == addressee(&hub.config.region);
    let is_unrelated = hello.is_some_and(|hello| !is_related(hub, &hello.known));
    let has_just_founded = hub.membership.is_founder && !hub.peers.contains_key(&packet.from);
    is_addressed && (hub.is_solitary() || has_just_founded && is_unrelated)
}

/// Whether replicating with the sender of a greeting keeps different stores apart.
fn may_meet(hub: &Region, hello: &Hello, marks: Marks) -> bool {
    if marks.stage != Stage::Established || is_related(hub, &hello.known) {
        return true;
    }
    // A joining region commits to the first store that answers, not to one that merely dials
    // it.
    let is_chosen = hello.dialed.is_empty() || hub.seeds.iter().any(|it| it.is_answered_by(hello));
    let mut stores = hub
        .peers
        .values()
        .filter(|peer| peer.incarnation.is_some() && peer.stage == Stage::Established)
        .peekable();
    hub.membership.standing == Standing::Joining
        && is_chosen
        && (stores.peek().is_none()
            || stores
                .any(|peer| !incarnations(&peer.known).is_disjoint(&incarnations(&hello.known))))
}

/// Whether a version vector shares a writer with this region's history.
fn is_related(hub: &Region, theirs: &Vector) -> bool {
    let mut ours = incarnations(&hub.known);
    // The vector lags behind the table during a transfer.
    let members = hub.table.range(Space::Region, b"", None);
    ours.extend(members.map(|(_, entry)| entry.stamp.origin.life()));
    !ours.is_disjoint(&incarnations(theirs))
}

/// Handles a packet from a second process with a peer's name. False if it is not from one.
fn is_rival(hub: &mut Region, moment: Moment, packet: &Packet) -> bool {
    let Some(peer) = hub.peers.get_mut(&packet.from) else {
        return false;
    };
    let (is_contested, is_reachable) =
        (peer.is_contested(moment.now), peer.is_reachable(moment.now));
    let Some(rival) = peer.rival.as_mut().filter(|it| it.incarnation == packet.life) else {
        return false;
    };
    rival.last_packet_at = moment.now;
    match (rival.replaced_at, peer.incarnation, &mut peer.address) {
        (Some(at), ..) if is_contested && moment.now.since(at) < LATE_MAX => return true,
        (Some(_), Some(newcomer), Some(address)) if is_contested => {
            (rival.incarnation, rival.replaced_at) = (newcomer, None);
            core::mem::swap(&mut rival.address, address);
            (peer.incarnation, peer.last_packet_at) = (None, Some(moment.now));
            peer.owes = true;
        }
        (None, ..) if is_reachable => {}
        _ => {
            peer.rival = None;
            return false;
        }
    }
    let to = (rival.incarnation, rival.address.clone());
    hub.membership.ignore(moment, &packet.from, Ignored::Namesake);
    reject(hub, to, "".into(), Rejection::NameTaken);
    true
}

fn on_own_name(hub: &mut Region, moment: Moment, packet: &Packet) {
    if packet.life == hub.config.life {
        // `--join` lists this region's own address.
        for seed in &mut hub.seeds {
            let is_dialed = |hello: &Hello| hello.dialed == seed.address;
            seed.is_found |= packet.hello.as_ref().is_some_and(is_dialed);
        }
        return;
    }
    hub.membership.ignore(moment, &packet.from, Ignored::Namesake);
    if let Some(hello) = &packet.hello {
        let to = (packet.life, hello.address.clone());
        reject(hub, to, hello.dialed.clone(), Rejection::NameTaken);
    }
}

fn on_rejected(hub: &mut Region, moment: Moment, packet: &Packet, rejection: Rejection) {
    let Some(hello) = packet.hello.as_ref().filter(|_| packet.to == hub.config.life) else {
        return;
    };
    match rejection {
        Rejection::OtherStore => {
            note_other_store(hub, moment, &packet.from, hello);
            if hub.table.get(Space::Region, packet.from.as_bytes()).is_none() {
                hub.peers.remove(&packet.from);
            }
        }
        // Only a third region can take the name away from a member.
        Rejection::NameTaken if packet.from == hub.config.region && hub.confirmed => {
            hub.membership.ignore(moment, &packet.from, Ignored::Namesake);
        }
        Rejection::NameTaken => {
            hub.membership.rejected_at = Some(moment.now);
            hub.demote(Standing::Recovering);
        }
    }
}

fn note_other_store(hub: &mut Region, moment: Moment, region: &str, hello: &Hello) {
    hub.membership.ignore(moment, region, Ignored::OtherStore);
    for seed in &mut hub.seeds {
        seed.is_other_store |= seed.is_answered_by(hello);
    }
}

fn reject(
    hub: &mut Region,
    (to, address): (Incarnation, Box<str>),
    reached: Box<str>,
    why: Rejection,
) {
    let packet = Packet {
        from: hub.config.region.clone(),
        life: hub.config.life,
        to,
        hello: Some(Hello { address: hub.config.address.clone(), reached, ..Hello::default() }),
        ..Packet::default()
    };
    let marks = Marks { rejection: Some(why), ..Marks::default() };
    hub.outbox.packets.push_back((address, Lane::Main, packet.encode_marked(Some(marks))));
}

fn incarnations(vector: &Vector) -> BTreeSet<Incarnation> {
    vector.iter().map(|(origin, _)| origin.life()).collect()
}
