//! Copies one node's subscriptions into the [directories](crate::Directory), and decides when a
//! subscription may be confirmed.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use stdx::NodeId;

use crate::subscriptions::{Kind, Name, Subscriptions};
use crate::view::View;
use crate::wire::{Response, Update};

/// A directory that is this many changes behind gets all subscriptions again instead.
const BACKLOG_NAMES_MAX: usize = 1 << 16;

/// An update is closed when it has about this size.
const UPDATE_BYTES_AIM: usize = 1 << 20;

/// The progress of one node's subscriptions at each directory. Each change has a *generation*.
#[derive(Debug)]
pub struct Registrar {
    view: View,
    /// Empty unless the view has registrations.
    streams: BTreeMap<NodeId, Stream>,
    /// The first version of a new stream, which is above all that were used.
    version_floor: u64,
    generation: u64,
    registered: u64,
}

#[derive(Debug)]
struct Stream {
    /// Of the last update.
    version: u64,
    /// The names that have changed since then; `None` if the directory must get all.
    backlog: Option<BTreeSet<Name>>,
    /// The generation that the directory has in this view.
    acknowledged: u64,
    /// The directory must get all subscriptions, even if none has changed.
    is_requested: bool,
}

/// The consecutive updates that bring one directory up to date.
#[derive(Debug)]
pub struct Registration {
    /// To be sent in this order.
    pub updates: Vec<Update>,
    view: u64,
    generation: u64,
}

impl Registrar {
    /// `now_us` is the wall-clock time, which orders the updates of this process after those of the
    /// node's previous one.
    #[must_use]
    pub fn new(now_us: u64) -> Self {
        let (view, streams) = (View::default(), BTreeMap::new());
        Self { view, streams, version_floor: now_us, generation: 0, registered: 0 }
    }

    /// Starts again with the directories of a view, unless it is the current one.
    pub fn set_view(&mut self, view: &View) {
        if self.view == *view {
            return;
        }
        let version = self.streams.values().map(|it| it.version).fold(self.version_floor, u64::max);
        // The directories may still have the subscriptions of the node's previous process.
        let is_requested = self.view.members().is_empty();
        let stream = || Stream { version, backlog: None, acknowledged: 0, is_requested };
        let directories = view.directories().into_iter().filter(|_| view.has_registrations());
        self.streams = directories.map(|it| (it, stream())).collect();
        (self.view, self.version_floor) = (view.clone(), version);
        self.advance();
    }

    /// Records a new subscription, or the end of the last one of a name, after it has been made.
    /// Returns true if there is something to send.
    pub fn changed(&mut self, kind: Kind, name: &[u8]) -> bool {
        self.generation += 1;
        let mut copy = None;
        for stream in self.streams.values_mut() {
            stream.backlog.take_if(|it| it.len() >= BACKLOG_NAMES_MAX);
            if let Some(backlog) = &mut stream.backlog {
                let name = copy.get_or_insert_with(|| Bytes::copy_from_slice(name));
                backlog.insert((kind, name.clone()));
            }
        }
        self.advance();
        !self.streams.is_empty()
    }

    /// A directory has asked for all subscriptions.
    pub fn reload(&mut self, directory: NodeId) {
        if let Some(stream) = self.streams.get_mut(&directory) {
            (stream.backlog, stream.is_requested) = (None, true);
        }
    }

    /// The generation of the latest change.
    #[must_use]
    pub const fn generation(&self) -> u64 {
        self.generation
    }

    /// Every publisher finds the subscriptions up to this generation, so they may be confirmed.
    #[must_use]
    pub const fn registered(&self) -> u64 {
        self.registered
    }

    /// What a directory lacks, if anything. The caller must [finish](Self::finish) it before it
    /// begins another for the same directory.
    pub fn begin<T>(
        &mut self,
        directory: NodeId,
        subscriptions: &Subscriptions<T>,
    ) -> Option<Registration> {
        let (view, generation) = (self.view.id(), self.generation);
        let stream = self.streams.get_mut(&directory);
        let stream = stream.filter(|it| it.is_requested || it.acknowledged < generation)?;
        let backlog = stream.backlog.replace(BTreeSet::new());
        let is_load = backlog.is_none();
        let all = || {
            let of_kind = |kind| subscriptions.names(kind).map(move |name| (kind, name.clone()));
            Kind::ALL.into_iter().flat_map(of_kind).collect()
        };
        let mut names = backlog.unwrap_or_else(all).into_iter().peekable();
        let mut updates = Vec::new();
        while updates.is_empty() || names.peek().is_some() {
            let (mut changes, mut bytes) = (Vec::new(), 0);
            while let Some(name) = names.next_if(|_| bytes < UPDATE_BYTES_AIM) {
                bytes += size_of::<Name>() + name.1.len();
                let is_subscribed = subscriptions.count(name.0, &name.1) > 0;
                changes.push((name, is_subscribed));
            }
            stream.version = stream.version.saturating_add(1);
            let (is_first, is_last) = (is_load && updates.is_empty(), names.peek().is_none());
            updates.push(Update { view, version: stream.version, is_first, is_last, changes });
        }
        Some(Registration { updates, view, generation })
    }

    /// Takes the response to the last update, or to the first that was refused; `None` if it was
    /// lost. Returns false if the directory is not up to date, so the caller should back off.
    pub fn finish(
        &mut self,
        directory: NodeId,
        registration: &Registration,
        response: Option<&Response>,
    ) -> bool {
        let stream = self.streams.get_mut(&directory);
        let Some(stream) = stream.filter(|_| registration.view == self.view.id()) else {
            return true;
        };
        if response.is_some_and(Update::is_accepted) {
            (stream.acknowledged, stream.is_requested) = (registration.generation, false);
            self.advance();
            return true;
        }
        // The previous process may have used higher versions, if the clock has stepped back.
        if let Some([_, version]) = response.map(|it| &it.counts[..]) {
            stream.version = stream.version.max(*version);
        }
        stream.backlog = None;
        false
    }

    fn advance(&mut self) {
        if self.streams.is_empty() {
            self.registered = self.generation;
        }
        for generation in self.streams.values().map(|it| it.acknowledged) {
            let has_it = |it| self.streams.get(&it).is_some_and(|it| it.acknowledged >= generation);
            if generation > self.registered && self.view.is_quorum(has_it) {
                self.registered = generation;
            }
        }
    }
}
