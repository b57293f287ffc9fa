//! Feature levels: new log commands and formats are used only once every member supports them.
//!
//! [`crate::levels::negotiation`] has the rules. This file makes their outcome durable, publishes it, and drives
//! them at the leader. `docs/operations/upgrades.md` describes a rolling upgrade.

use core::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use core::time::Duration;
use std::collections::BTreeSet;

use kv_core::batch::Rules;
use parking_lot::Mutex;
use stdx::{Instant, NodeId};

use crate::clock;
use crate::config::Config;
use crate::disk::{Identity, IdentityFile};
use crate::error::{StartError, describe};
use crate::levels::negotiation::{Advertisement, Levels, Negotiation};
use crate::levels::{Feature, FeatureLevels};

/// A node's side of the negotiation.
#[derive(Debug)]
pub(crate) struct Features {
    /// Copies of the durable levels in `state`, for [`Self::supports`].
    pub(crate) enabled: AtomicU32,
    is_founding: AtomicBool,
    file: IdentityFile,
    /// The longest time for which a request waits for a leader and is retried.
    request_lifetime: Duration,
    state: Mutex<State>,
}

#[derive(Debug)]
struct State {
    negotiation: Negotiation,
    /// When a request was last encoded for the level that a founding node presumes.
    presumed_at: Option<Instant>,
}

impl Features {
    /// Reads the levels of a data directory. Refuses one that this node is too old for, and durably
    /// raises one that is below [`Feature::LEVEL_MIN`].
    pub(crate) fn load(
        config: &Config,
        file: IdentityFile,
        identity: &Identity,
    ) -> Result<Self, StartError> {
        let (stored, supported) = (file.levels()?, config.feature_level_max);
        let levels = stored.raised();
        if levels.pledged > supported {
            return Err(StartError::FeatureLevel {
                dir: config.data_dir.clone(),
                required: levels.pledged,
                supported,
            });
        }
        if levels != stored {
            file.set_levels(levels)?;
            tracing::info!(
                "raised the data directory from feature level {} to {}: nodes that support less \
                 are refused from now on",
                stored.enabled,
                levels.enabled
            );
        }
        let founders = identity.voters.iter().copied().collect();
        Ok(Self {
            enabled: AtomicU32::new(levels.enabled),
            is_founding: AtomicBool::new(levels.is_founding),
            file,
            request_lifetime: config.leader_wait + config.execute_timeout,
            state: Mutex::new(State {
                negotiation: Negotiation::new(identity.node, supported, levels, founders),
                presumed_at: None,
            }),
        })
    }

    /// The levels to send to peers.
    pub(crate) fn advertisement(&self) -> Advertisement {
        self.state.lock().negotiation.advertisement()
    }

    /// Checks that a node which supports `level` may be a member. The error is for its operator.
    pub(crate) fn admit(&self, node: NodeId, level: u32) -> Result<(), String> {
        self.state.lock().negotiation.admit(node, level)
    }

    /// Why one of these members cannot work with this node, and what its operator must do.
    pub(crate) fn outdated_member(&self, members: &BTreeSet<NodeId>) -> Option<String> {
        self.state.lock().negotiation.outdated_member(members)
    }

    /// Records a peer's levels. An error means that the connection must be closed.
    pub(crate) fn on_advertisement(
        &self,
        peer: NodeId,
        advertised: Advertisement,
    ) -> Result<(), String> {
        let mut state = self.state.lock();
        let next = state.negotiation.on_advertisement(peer, advertised)?;
        self.commit(&mut state, next);
        let Advertisement { supported, levels } = state.negotiation.advertisement();
        let is_settled = levels.is_founding || levels.enabled == supported;
        let is_recent = |at| clock::now().since(at) < self.request_lifetime;
        // The cluster is older than presumed: requests in the newer encoding must not reach it.
        let is_unsafe = !is_settled && state.presumed_at.is_some_and(is_recent);
        if is_unsafe || next.is_founding != levels.is_founding && next.enabled < supported {
            return Err(format!(
                "a new node expected feature level {supported}, but the cluster uses level {}; it \
                 connects once its pending requests have expired",
                next.enabled
            ));
        }
        Ok(())
    }

    /// Forgets an unreachable peer's levels: it may return with another release.
    pub(crate) fn forget(&self, peer: NodeId) {
        self.state.lock().negotiation.forget(peer);
    }

    /// Raises the level as far as `members` allow. Only for a node whose membership is current.
    pub(crate) fn advance(&self, members: &BTreeSet<NodeId>) {
        let mut state = self.state.lock();
        let next = state.negotiation.advance(members);
        self.commit(&mut state, next);
    }

    /// Makes new levels durable, then acts on them. The next advertisement retries a failure.
    fn commit(&self, state: &mut State, next: Levels) {
        let before = state.negotiation.advertisement().levels;
        if next == before {
            return;
        }
        if let Err(error) = self.file.set_levels(next) {
            return tracing::warn!("cannot store the feature level: {}", describe(&error));
        }
        state.negotiation.stored(next);
        self.enabled.store(next.enabled, Ordering::Release);
        self.is_founding.store(next.is_founding, Ordering::Release);
        if next.enabled > before.enabled && !before.is_founding {
            tracing::info!(
                "feature level {} is enabled: releases without it can no longer open this data directory",
                next.enabled
            );
        }
    }

    /// Whether a node that has not met its cluster yet presumes that it has this level.
    #[cold]
    fn presumes(&self, level: u32) -> bool {
        let mut state = self.state.lock();
        let Advertisement { supported, levels } = state.negotiation.advertisement();
        if !levels.is_founding {
            return level <= levels.enabled;
        }
        state.presumed_at = Some(clock::now());
        level <= supported
    }

    /// Whether every member of the cluster understands a feature, so that it may be used.
    #[inline]
    pub(crate) fn supports(&self, feature: Feature) -> bool {
        // In this order: `commit` raises the level before it ends the founding.
        if self.is_founding.load(Ordering::Acquire) {
            return self.presumes(feature.level());
        }
        feature.level() <= self.enabled.load(Ordering::Acquire)
    }

    /// The rules of new log entries. Unlike a request, an entry never presumes a level.
    pub(crate) fn rules(&self) -> Rules {
        let is_known = !self.is_founding.load(Ordering::Acquire);
        match is_known && self.enabled.load(Ordering::Acquire) >= Feature::Level13.level() {
            true => Rules::Level13,
            false => Rules::Level12,
        }
    }

    /// The feature level in use, and the newest that this node supports.
    pub(crate) fn levels(&self) -> FeatureLevels {
        let Advertisement { supported, levels } = self.advertisement();
        let enabled = match levels.is_founding {
            true => supported,
            false => levels.enabled,
        };
        FeatureLevels { enabled, supported }
    }
}
