//! A region's status and warnings.

use core::fmt;

use crate::change::Space;
use crate::moment::Moment;
use crate::region::Region;
use crate::region::admission::Ignored;
use crate::region::clocks::is_far;
use crate::region::link::Link;
use crate::region::standing::Standing;

/// The status of a region and its peers.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct Status {
    /// Its name.
    pub region: Box<str>,
    /// Its advertised address.
    pub address: Box<str>,
    /// The number of live values.
    pub keys: u64,
    /// The number of uncollected tombstones, in all spaces.
    pub deleted: u64,
    /// The lead of the write clock over the wall clock, in milliseconds.
    pub correction_ms: i64,
    /// The number of recorded conflicts.
    pub conflicts: u64,
    /// Another region has the same name.
    pub namesake: bool,
    /// Bytes sent to its own actors, and to other regions.
    pub told_bytes: (u64, u64),
    /// Packets sent to other regions.
    pub packets: u64,
    /// It may spend: no other region knows of payments that it lacks.
    pub is_confirmed: bool,
    /// The other regions.
    pub peers: Vec<PeerStatus>,
    /// The `--join` addresses at which no region has answered yet.
    pub silent: Vec<Box<str>>,
}

/// Another region, as one region sees it.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct PeerStatus {
    /// Its name.
    pub region: Box<str>,
    /// Its address.
    pub address: Box<str>,
    /// Milliseconds since its last packet, if there was one.
    pub heard_ms: Option<u64>,
    /// It is reachable.
    pub is_heard: bool,
    /// The number of changes that it has not acknowledged, and their age in milliseconds.
    pub lacks: (u64, u64),
    /// This region's lag behind it, as it reports: changes and milliseconds.
    pub has: (u64, u64),
    /// Its clock's offset from ours, in milliseconds. Positive if it is ahead.
    pub ahead_ms: Option<i64>,
}

/// A condition that an operator should know about.
#[derive(Clone, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub enum Warning {
    /// This region has not loaded the store yet.
    Loading,
    /// This region may not spend yet.
    Unconfirmed,
    /// This region was rejected because its name is in use.
    NameTaken,
    /// A second process with this name was rejected.
    Namesake(Box<str>),
    /// The named region belongs to a different store.
    OtherStore(Box<str>),
    /// The named region treats this one as a member, but has not sent its address.
    Unintroduced(Box<str>),
    /// The named member is unreachable.
    Away(Box<str>),
    /// The named member's packets arrive, but it does not hear this region.
    OneWay(Box<str>),
    /// Replication with the named member lags by more than 15 s, in either direction.
    Lagging(Box<str>),
    /// No region has answered at this `--join` address.
    Silent(Box<str>),
    /// This region runs on a copy of its data, and knows no other region.
    LoneCopy,
    /// The process has reached its memory limit.
    OutOfMemory,
    /// This region's disk does not answer.
    DiskStalled,
    /// The named region's wall clock is more than 10 s from the others, or from the write clock.
    ClockOff(Box<str>),
    /// The named region runs a release that cannot read this store's data.
    Outdated(Box<str>),
}

impl fmt::Display for Warning {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Loading => f.write_str("this region is still loading the store"),
            Self::Unconfirmed => f.write_str(
                "this region cannot spend until it has synchronized with every other region",
            ),
            Self::NameTaken => f.write_str(
                "another running region has this name, so writes are refused: stop one of them, \
                 or choose another --region and an empty --data-dir",
            ),
            Self::Namesake(name) => {
                write!(f, "a second region named {name} is running and was rejected")
            }
            Self::OtherStore(name) => write!(
                f,
                "region {name} belongs to a different store, so nothing is replicated with it: \
                 check --join; a new region must start with an empty --data-dir"
            ),
            Self::Unintroduced(name) => write!(
                f,
                "region {name} lists this one as a member but has not sent its address: \
                 if this persists, restart this region with --join"
            ),
            Self::Outdated(name) => write!(
                f,
                "region {name} runs an earlier release, which cannot read this store's data, so \
                 nothing is replicated with it: upgrade it"
            ),
            Self::LoneCopy => f.write_str(
                "this region runs on a restored or copied directory and knows no other region, so \
                 it cannot spend: restart it with the other regions in --join or, if there are \
                 none, run `kontiki geo confirm-alone`",
            ),
            Self::OutOfMemory => f.write_str(
                "the region has reached its memory limit and refuses writes: raise --max-memory, \
                 or delete keys. What is kept for a lagging or unreachable region counts too",
            ),
            Self::DiskStalled => f.write_str(
                "the disk has not answered for 3 s: writes wait, and other regions see this one \
                 as unreachable",
            ),
            Self::Away(name) => write!(f, "region {name} is unreachable"),
            Self::OneWay(name) => write!(
                f,
                "region {name} does not receive this region's packets, so nothing is replicated \
                 with it directly: check its --advertise, and the firewall"
            ),
            Self::Lagging(name) => write!(
                f,
                "replication with region {name} is more than 15 s behind: the link or a disk is \
                 slower than the writes"
            ),
            Self::ClockOff(name) => write!(
                f,
                "the clock of region {name} is more than 10 s from other clocks, so keys expire at \
                 different times: check the clocks. If that one is right and this warning stays, \
                 run `kontiki geo confirm-clock` there"
            ),
            Self::Silent(address) => write!(
                f,
                "no region has answered at {address} yet: is it the --port of a `kontiki geo serve`?"
            ),
        }
    }
}

impl Region {
    /// All current warnings.
    #[must_use]
    pub fn warnings(&self, moment: Moment) -> Vec<Warning> {
        let membership = &self.membership;
        let mut warnings = Vec::from_iter(match membership.standing {
            _ if membership.rejected_at.is_some() => Some(Warning::NameTaken),
            Standing::Joining => Some(Warning::Loading),
            Standing::Recovering if membership.is_lone_copy => Some(Warning::LoneCopy),
            Standing::Recovering => Some(Warning::Unconfirmed),
            Standing::Member => None,
        });
        warnings.extend(membership.ignored.keys().map(|(name, why)| match why {
            Ignored::OtherStore => Warning::OtherStore(name.clone()),
            Ignored::Namesake => Warning::Namesake(name.clone()),
            Ignored::Unintroduced => Warning::Unintroduced(name.clone()),
            Ignored::Outdated => Warning::Outdated(name.clone()),
        }));
        let mut distant = Vec::new();
        for (name, peer) in &self.peers {
            if !peer.is_reachable(moment.now) {
                warnings.push(Warning::Away(name.clone()));
                continue;
            }
            let Link { one_way, slow_outbound, slow_inbound, .. } = peer.link;
            if one_way.has_settled(moment.now) {
                warnings.push(Warning::OneWay(name.clone()));
            } else if slow_outbound.has_settled(moment.now) || slow_inbound.has_settled(moment.now)
            {
                warnings.push(Warning::Lagging(name.clone()));
            }
            if peer.offsets.ahead_ms().is_some_and(is_far) {
                distant.push(name.clone());
            }
        }
        let is_outlier = distant.len() > 1 && distant.len() == self.peers.len();
        if is_outlier {
            distant.clear();
        }
        if is_outlier || is_far(self.clocks.correction().ms) {
            distant.push(self.config.region.clone());
        }
        warnings.extend(distant.into_iter().map(Warning::ClockOff));
        let silent = self.seeds.iter().filter(|seed| self.awaits(seed));
        warnings.extend(silent.map(|seed| Warning::Silent(seed.address.clone())));
        warnings
    }

    /// The status of this region and its peers.
    #[must_use]
    pub fn status(&self, moment: Moment) -> Status {
        let peers = self.peers.iter().map(|(name, peer)| {
            let since = |at| u64::try_from(moment.now.since(at).as_millis()).unwrap_or(u64::MAX);
            PeerStatus {
                region: name.clone(),
                address: peer.address.clone().unwrap_or_default(),
                heard_ms: peer.last_packet_at.map(since),
                is_heard: peer.is_reachable(moment.now),
                lacks: self.behind(name, moment.now),
                has: peer.lacks,
                ahead_ms: peer.offsets.ahead_ms(),
            }
        });
        Status {
            region: self.config.region.clone(),
            address: self.config.address.clone(),
            keys: self.table.live(Space::Value) as u64,
            deleted: self.table.deleted() as u64,
            correction_ms: self.clocks.correction().ms,
            conflicts: self.conflicts.iter().len() as u64,
            namesake: self.membership.rejected_at.is_some()
                || self
                    .membership
                    .ignored
                    .contains_key(&(self.config.region.clone(), Ignored::Namesake)),
            told_bytes: (self.outbox.update_bytes, self.outbox.packet_bytes),
            packets: self.outbox.packet_count,
            is_confirmed: self.confirmed,
            peers: peers.collect(),
            silent: {
                let seeds = self.seeds.iter().filter(|seed| self.awaits(seed));
                seeds.map(|seed| seed.address.clone()).collect()
            },
        }
    }
}
