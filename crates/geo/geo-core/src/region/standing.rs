//! A region's progress from joining to full membership, which decides what it may serve.

use core::time::Duration;
use std::collections::BTreeMap;

use bytes::Bytes;
use stdx::Instant;

use crate::change::Space;
use crate::marks::Stage;
use crate::meta;
use crate::meta::Meta;
use crate::moment::Moment;
use crate::region::admission::Ignored;
use crate::region::barrier::Barrier;
use crate::region::peer::Peer;
use crate::region::{Region, barrier};

/// How long a region with unproven data that knows no other region waits for one to contact it
/// before it spends: a connection attempt that times out (3 s), the pause after it, and one
/// heartbeat.
pub const CONTACT_WAIT: Duration = Duration::from_secs(5);

/// How long such a region, or a new store, keeps tombstones for a region that may yet contact it.
const TOMBSTONE_WAIT: Duration = Duration::from_mins(1);

/// How long a restarted region waits to catch up with a peer that it hears from.
const CATCH_UP_WAIT: Duration = Duration::from_mins(1);

/// How long a rejection stays in effect. Its cause repeats every second while it lasts.
const REJECTION_LASTS: Duration = Duration::from_secs(5);

/// Stored under [`Meta::Standing`], so that a restart does not promote a region.
#[derive(Clone, Copy, Debug, Default, Eq, Ord, PartialEq, PartialOrd)]
pub(super) enum Standing {
    /// It has not loaded the store: a missing key may exist elsewhere.
    Joining,
    /// It has the data, but another region may know of payments made under its name.
    Recovering,
    #[default]
    Member,
}

/// The requests that a region can serve, from most to least restricted.
#[derive(Clone, Copy, Debug, Default, Eq, Ord, PartialEq, PartialOrd)]
pub enum Access {
    /// Another running region has its name, so its writes would not replicate.
    NameTaken,
    /// It is still loading the store, and cannot tell whether a missing key exists.
    Loading,
    /// It has restarted, and may not know of extended deadlines. New Redis connections wait.
    CatchingUp,
    /// It serves reads and writes.
    #[default]
    Full,
}

#[derive(Debug, Default)]
#[expect(clippy::struct_excessive_bools, reason = "independent facts about one region")]
pub(super) struct Membership {
    pub(super) standing: Standing,
    /// The standing last handed to the log.
    recorded: Standing,
    /// The stage last announced to peers.
    pub(super) stage: Stage,
    pub(super) access: Access,
    /// This process started a new store.
    pub(super) is_founder: bool,
    /// It runs on a copy that knows no other region. None may have reached it yet, however long it
    /// has waited, so only a peer or an operator can tell that it has all payments.
    pub(super) is_lone_copy: bool,
    pub(super) started_at: Instant,
    /// The end of [`CONTACT_WAIT`].
    waits_until: Instant,
    /// The end of [`TOMBSTONE_WAIT`].
    pub(super) keeps_until: Instant,
    /// It has restarted, and has neither caught up nor stopped waiting.
    is_catching_up: bool,
    /// The start of that wait. Loading a large store does not count.
    first_tick: Option<Instant>,
    /// When a peer last rejected this region because its name is in use.
    pub(super) rejected_at: Option<Instant>,
    /// Senders whose packets were ignored, and when that last happened.
    pub(super) ignored: BTreeMap<(Box<str>, Ignored), Instant>,
    /// It was forgotten, so an heir may be taking its coins.
    pub(super) was_forgotten: bool,
    readmission: Option<Barrier>,
}

impl Standing {
    const fn bytes(self) -> &'static [u8] {
        match self {
            Self::Joining => b"joining",
            Self::Recovering => b"recovering",
            Self::Member => b"member",
        }
    }
}

impl Region {
    /// The requests that this region can serve, as of the last [`Down`](crate::Down).
    #[must_use]
    pub const fn access(&self) -> Access {
        self.membership.access
    }

    /// Lets a copy spend that knows no other region, for an operator. False if it knows one.
    pub fn confirm_alone(&mut self) -> bool {
        self.membership.is_lone_copy = false;
        self.peers.is_empty()
    }

    /// Lowers the standing. Regaining it takes a fresh greeting from every peer.
    pub(super) fn demote(&mut self, standing: Standing) {
        let membership = &mut self.membership;
        membership.standing = membership.standing.min(standing);
        membership.readmission = None;
        if standing == Standing::Joining {
            membership.stage = Stage::Joining;
        }
        self.confirmed = false;
        for peer in self.peers.values_mut() {
            peer.is_stale = true;
        }
    }
}

/// Sets the standing at startup from what the disk held.
pub(super) fn resume(hub: &mut Region, moment: Moment) {
    let stored = stored_standing(hub);
    let holds_data = hub.table.len() > hub.table.live(Space::Region);
    let standing = if !hub.seeds.is_empty() && hub.is_solitary() && !holds_data {
        Standing::Joining
    } else if hub.config.proven {
        stored
    } else {
        stored.min(Standing::Recovering)
    };
    let may_be_behind = !hub.is_solitary();
    let membership = &mut hub.membership;
    membership.standing = membership.standing.min(standing);
    membership.recorded = stored;
    membership.started_at = moment.now;
    membership.is_lone_copy = hub.config.is_copy && hub.peers.is_empty() && !hub.table.is_empty();
    membership.is_founder = hub.table.is_empty() && hub.seeds.is_empty();
    if !hub.table.is_empty() {
        membership.waits_until = moment.now.after(CONTACT_WAIT);
    }
    if !hub.config.proven {
        membership.keeps_until = moment.now.after(TOMBSTONE_WAIT);
    }
    if standing == Standing::Joining {
        membership.access = Access::Loading;
    } else {
        membership.stage = Stage::Established;
        if may_be_behind {
            membership.access = Access::CatchingUp;
            membership.is_catching_up = true;
        }
    }
    if !membership.is_founder {
        record(hub, moment);
    }
}

fn stored_standing(hub: &Region) -> Standing {
    let stored = Meta::Standing.get(&hub.table, &hub.config.region);
    let mut lower = [Standing::Joining, Standing::Recovering].into_iter();
    let found = lower.find(|standing| stored.is_some_and(|it| it == standing.bytes()));
    found.unwrap_or(Standing::Member)
}

/// Logs the standing if it has changed, or if another process of this name has overwritten it.
pub(super) fn record(hub: &mut Region, moment: Moment) {
    let standing = hub.membership.standing;
    let is_overwritten = hub.log.is_idle()
        && hub.membership.rejected_at.is_none()
        && stored_standing(hub) != standing;
    if hub.membership.recorded != standing || is_overwritten {
        hub.membership.recorded = standing;
        let key = Meta::Standing.key(&hub.config.region);
        let change = hub.write(moment, key, Some(Bytes::from_static(standing.bytes())));
        hub.log_changes(vec![change], None);
    }
}

/// Promotes the region as far as its peers allow.
pub(super) fn advance(hub: &mut Region, moment: Moment) {
    let is_recent = |at: &mut Instant| moment.now.since(*at) < REJECTION_LASTS;
    hub.membership.ignored.retain(|_, at| is_recent(at));
    hub.membership.rejected_at.take_if(|at| !is_recent(at));
    let is_rejected = hub.membership.rejected_at.is_some();
    hub.membership.is_lone_copy &= hub.peers.is_empty();
    let has_met_all = has_met_all(hub, moment);
    if hub.membership.standing == Standing::Joining {
        advance_joining(hub, has_met_all);
    }
    let contests = |peer: &Peer| peer.contests_us;
    if hub.membership.standing == Standing::Recovering
        && has_met_all
        && !is_rejected
        && !hub.membership.is_lone_copy
        && !hub.peers.values().any(contests)
        && is_readmitted(hub, moment)
    {
        hub.membership.standing = Standing::Member;
    }
    record(hub, moment);
    let mut reachable = hub.peers.values().filter(|peer| peer.is_reachable(moment.now));
    hub.confirmed = hub.membership.standing == Standing::Member && !reachable.any(contests);
    let is_catching_up = is_catching_up(hub, moment.now);
    let access = match hub.membership.standing {
        _ if is_rejected => Access::NameTaken,
        Standing::Joining => Access::Loading,
        _ if is_catching_up => Access::CatchingUp,
        Standing::Recovering | Standing::Member => Access::Full,
    };
    if core::mem::replace(&mut hub.membership.access, access) != access {
        hub.ask_actors();
    }
}

/// Whether a restarted region still waits for the writes that it has missed.
fn is_catching_up(hub: &mut Region, now: Instant) -> bool {
    if !hub.membership.is_catching_up {
        return false;
    }
    let waited = now.since(*hub.membership.first_tick.get_or_insert(now));
    let is_away = |peer: &Peer| waited >= CONTACT_WAIT && peer.last_packet_at.is_none();
    // Its clock may be wrong, too.
    let is_met = |peer: &Peer| has_met(hub, peer) && peer.offsets.ahead_ms().is_some();
    let mut peers = hub.peers.values();
    let is_over = waited >= CATCH_UP_WAIT || peers.all(|it| is_met(it) || is_away(it));
    hub.membership.is_catching_up = !is_over;
    !is_over
}

fn advance_joining(hub: &mut Region, has_met_all: bool) {
    // A peer's entry in the member list proves after a crash that both belong to one store. Its
    // greeting may be older than that entry.
    let is_listed = |name: &str| hub.table.row(Space::Region, name.as_bytes()).is_some();
    let has_met_all = has_met_all && hub.peers.keys().all(|name| is_listed(name));
    let mut listed = hub.peers.iter().filter(|(name, _)| is_listed(name));
    let has_source = listed.any(|(_, it)| it.stage == Stage::Established && has_met(hub, it));
    // Regions that all start empty and join each other found the store together.
    let founds = has_met_all && hub.peers.values().all(|peer| peer.stage != Stage::Joining);
    let stage = if founds || has_source {
        hub.membership.standing = Standing::Recovering;
        Stage::Established
    } else if has_met_all {
        Stage::Ready
    } else {
        return;
    };
    if core::mem::replace(&mut hub.membership.stage, stage) != stage {
        for peer in hub.peers.values_mut() {
            peer.greet = true;
        }
    }
}

/// Whether this region holds everything that a peer held when it last sent a greeting.
fn has_met(hub: &Region, peer: &Peer) -> bool {
    peer.incarnation.is_some() && !peer.is_stale && hub.known.dominates(&peer.knew)
}

fn has_met_all(hub: &Region, moment: Moment) -> bool {
    let mut ignored = hub.membership.ignored.keys();
    let expects_contact = moment.now < hub.membership.waits_until
        || ignored.any(|(_, why)| *why == Ignored::Unintroduced);
    let is_waiting =
        hub.peers.is_empty() && expects_contact || hub.seeds.iter().any(|seed| hub.awaits(seed));
    !is_waiting && hub.peers.values().all(|peer| has_met(hub, peer))
}

/// Whether an heir, if there is one, has learned that this region is back, and this region
/// knows what the heir took.
fn is_readmitted(hub: &mut Region, moment: Moment) -> bool {
    let name = &hub.config.region;
    if !hub.membership.was_forgotten && Meta::Heir.get(&hub.table, name).is_none() {
        return true;
    }
    if meta::is_forgotten_region(&hub.table, name.as_bytes()) {
        return false;
    }
    let barrier = hub.membership.readmission.take();
    let barrier = barrier.unwrap_or_else(|| barrier::begin(hub, moment));
    let barrier = hub.membership.readmission.insert(barrier);
    barrier.is_passed(&hub.peers, &hub.known)
}
