//! The gallery's bugs, as a user plants them in a run.

use geo_sim::{Tombstones, open_with_compaction};
use sim::sandbox::Sandbox;

use super::deferred::{Deferred, Job, Shards};
use super::services::{SEARCHES, Search};
use super::stage::Cast;
use super::{EXHIBITS, Exhibit, consensus, sandbox};

/// A bug of the gallery, with the system that has it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Bug {
    pub(crate) exhibit: &'static Exhibit,
    host: Host,
}

#[derive(Clone, Copy, Debug)]
enum Host {
    Raft(&'static Cast),
    Shards(&'static Search),
    Job,
    Regions,
}

impl Bug {
    pub(crate) fn all() -> impl Iterator<Item = Self> {
        let raft = consensus::CASTS.iter().map(|(name, cast)| (*name, Host::Raft(cast)));
        let shards = SEARCHES.iter().map(|(name, search)| (*name, Host::Shards(search)));
        let others = [("straggler", Host::Job), ("zombie-delete", Host::Regions)];
        raft.chain(shards).chain(others).map(|(name, host)| {
            let exhibit = EXHIBITS.iter().find(|it| it.name == name);
            Self { exhibit: exhibit.expect("each bug is that of an exhibit"), host }
        })
    }

    /// Starts the system with the bug, or with its safeguard.
    pub(crate) fn open(self, is_guarded: bool) -> Box<dyn Sandbox> {
        match self.host {
            Host::Raft(cast) => sandbox::open(cast, is_guarded),
            Host::Shards(search) => Deferred::open(Shards::new(search, is_guarded)),
            Host::Job => Deferred::open(Job::new(is_guarded)),
            Host::Regions if is_guarded => open_with_compaction(Tombstones::Kept),
            Host::Regions => open_with_compaction(Tombstones::Purged),
        }
    }

    /// The name of its system in the registry.
    pub(crate) const fn system(self) -> &'static str {
        match self.host {
            Host::Raft(_) => "raft",
            Host::Shards(_) => "shard",
            Host::Job => "mapreduce",
            Host::Regions => "geo",
        }
    }

    /// An example of each kind of request.
    pub(crate) const fn requests(self) -> &'static [&'static str] {
        match self.host {
            Host::Raft(_) => sandbox::REQUESTS,
            Host::Shards(_) => &["join shard2", "leave shard2"],
            Host::Job => &[],
            Host::Regions => &["put x 1", "get x", "delete x", "compact"],
        }
    }

    /// Whether a user controls links, messages and clocks, besides the nodes.
    pub(crate) const fn has_links(self) -> bool {
        matches!(self.host, Host::Raft(_) | Host::Regions)
    }

    /// Whether a run ends by itself, so that it cannot be extended.
    pub(crate) const fn is_finite(self) -> bool {
        matches!(self.host, Host::Job)
    }
}
