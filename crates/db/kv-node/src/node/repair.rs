//! Resyncs a node with unreadable data from its peers.
//!
//! The unreadable data may include a vote or an acknowledged entry, so the node must not keep its
//! membership. It asks its peers to remove it and add it again as a learner with a new data
//! directory id (see `transport/stores.rs`). Only then does it move the damaged files aside and
//! resync from the leader. It is promoted once it has caught up.
//!
//! If only the log is damaged, the storage engine is kept, and the leader sends only later entries.
//!
//! A crash in between is harmless: the next start finds an inconsistent log, and asks again.
//!
//! A running node that finds corruption restarts its program, which then does all of this.

use std::fs;
use std::io::{self, ErrorKind};
use std::path::Path;
use std::sync::Arc;

use engine::{DIVERGED, Engine};
use raft::{LogBase, Membership};
use shard_core::CONTROLLER;
use stdx::{GroupId, LogIndex};
use wal::OpenError;

use crate::config::{Cluster, Config};
use crate::disk::{self, DataDir, group_dir};
use crate::error::{StartError, describe};
use crate::ids::HOME_GROUP;
use crate::membership::join::ask_in_turn;
use crate::replica::left::{self, Memory};
use crate::replica::recovery::{begin_log, open_engine};
use crate::replica::{hosting, lost, snapshot};
use crate::transport::{self, Book, Identity};

/// The directory that keeps damaged files until the node is a voter again, as a last resort if the
/// peers are lost meanwhile.
const ASIDE: &str = "damaged";

/// Rounds over all peers before giving up. They may be starting at the same time as this node.
const ROUNDS: usize = 240;

pub(crate) const fn identity_of(found: &disk::Identity) -> Identity {
    Identity { cluster: found.cluster, node: found.node, store: found.store }
}

/// Whether a start failed because of corruption.
pub(crate) fn is_damage(error: &StartError) -> bool {
    match error {
        StartError::Log(OpenError::Corrupt(_)) | StartError::Mismatch { .. } => true,
        StartError::Engine { source, .. } => source.is_damage(),
        _ => false,
    }
}

/// Whether one of the node's replicas differs from its peers. A node without any forgets that.
pub(crate) fn has_diverged(data_dir: &Path, has_peers: bool) -> Result<bool, StartError> {
    let groups = hosting::on_disk(data_dir)?.into_iter().map(|it| it.0).chain([HOME_GROUP]);
    let dirs = groups.map(|it| group_dir(data_dir, it)).filter(|it| !lost::is_lost(it));
    for path in dirs.map(|it| it.join("engine").join(DIVERGED)).filter(|it| it.exists()) {
        if has_peers {
            return Ok(true);
        }
        fs::remove_file(&path).map_err(|source| StartError::Io {
            action: "remove",
            path,
            source,
        })?;
    }
    Ok(false)
}

/// Asks the peers to replace this node's membership. Returns its new identity, or `damage` if it
/// has no peers.
pub(crate) async fn ask_others(
    config: &Config,
    data: &DataDir,
    found: &disk::Identity,
    own_address: Option<&str>,
    book: &Book,
    damage: StartError,
) -> Result<disk::Identity, StartError> {
    let mut others = book.addresses_without(config.node_id);
    if let Cluster::Join { members } = &config.cluster {
        others.extend(members.iter().cloned());
    }
    let Some(own) = own_address.filter(|_| !others.is_empty()) else {
        return Err(damage);
    };
    tracing::error!(
        "this node can't read its data ({}): it resyncs from its peers, and is a learner until it \
         has caught up",
        describe(&damage)
    );
    let (tls, asker) = (config.tls.as_ref(), identity_of(found));
    let ask = |member: transport::Recipient| async move {
        // Until they elect another, peers redirect to a former leader, which does not answer yet.
        if member == transport::Recipient::At(own.to_owned()) {
            return Ok(transport::Joined::NotLeader { address: None });
        }
        transport::replace(tls, &member, asker, own).await
    };
    ask_in_turn(&others, ROUNDS, ask).await.map_err(|reason| StartError::Unrepaired {
        reason: reason.into(),
        damage: Box::new(damage),
    })?;
    let identity = disk::Identity {
        voters: Vec::new(),
        joining: true,
        store: stdx::random_id(),
        ..found.clone()
    };
    data.set_identity(&identity)?;
    Ok(identity)
}

/// Moves the damaged files aside, so that the node can start.
pub(crate) fn put_aside(
    config: &Config,
    data: &DataDir,
    identity: Identity,
    group: GroupId,
) -> Result<(), StartError> {
    let failed = |source| StartError::Io {
        action: "move aside damaged files in",
        path: data.path().to_path_buf(),
        source,
    };
    // All groups share one log.
    for (group, _) in hosting::on_disk(data.path())? {
        let dir = group_dir(data.path(), group);
        let given_up = match group {
            // The peers have just removed this node from it, together with the home group.
            CONTROLLER => left::give_up(&dir, Memory::read(&dir).unwrap_or_default()),
            _ => lost::lose(&dir),
        };
        given_up.map_err(failed)?;
    }
    let snapshots = data.join("snapshots");
    if snapshots.is_dir() {
        snapshot::clean_up(&snapshots)?;
    }
    let aside = data.join(ASIDE);
    files::make_dir(&aside).map_err(failed)?;
    let kept = match data.join("engine").join(DIVERGED).exists() {
        true => Err(StartError::Diverged),
        false => open_engine(config, &data.join("engine"), group),
    };
    let base = kept.map(|engine| base_of(&*engine));
    if let Err(error) = &base {
        tracing::warn!(
            "the storage engine is unreadable; resyncing from a peer snapshot: {}",
            describe(error)
        );
        move_to(&data.join("engine"), &aside.join("engine")).map_err(failed)?;
    }
    move_to(&data.join("wal"), &aside.join("wal")).map_err(failed)?;
    let base = base.ok().filter(|base| base.index > LogIndex::ZERO);
    if let Some(base) = &base {
        tracing::info!("resyncing the entries after {} from peers", base.index);
    }
    begin_log(config, data, identity, group, base.as_ref())
}

/// The base of a log that continues from the engine. The membership arrives with later entries, the
/// last of which added this node.
fn base_of(engine: &dyn Engine) -> LogBase {
    LogBase {
        index: engine.applied(),
        term: engine.applied_term(),
        membership: Arc::new(Membership::default()),
    }
}

/// Moves a directory, if it exists. An existing destination is kept, since it is the earlier and
/// more complete copy.
fn move_to(from: &Path, to: &Path) -> io::Result<()> {
    let moved = match to.exists() {
        true => fs::remove_dir_all(from),
        false => fs::rename(from, to),
    };
    match moved {
        Err(error) if error.kind() != ErrorKind::NotFound => Err(error),
        _ => files::sync_names_around(to),
    }
}

/// Deletes the damaged files once the node has caught up.
pub(crate) fn forget(data: &DataDir) {
    match fs::remove_dir_all(data.join(ASIDE)) {
        Ok(()) => tracing::info!("resync complete; removed the damaged files"),
        Err(error) if error.kind() == ErrorKind::NotFound => {}
        Err(error) => tracing::warn!("could not remove damaged files: {error}"),
    }
}
