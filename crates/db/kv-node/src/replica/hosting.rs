//! A node's groups other than the home group (group 1): their layout on disk, and their creation.
//!
//! ```text
//! groups/N/GROUP       "kontiki-group 1" ("kontiki-group 2" for group 0), then "voters " and the
//!                      group's initial nodes; none if this node is not one of them
//! groups/N/engine      as the home group's `engine`
//! groups/N/snapshots   as the home group's `snapshots`
//! groups/N/LEFT        if the node left the group: see `leaving.rs`
//! groups/N/INHERITED   becomes `GROUP` when a recovery starts the group from the engine beside it
//! ```
//!
//! All groups share one log.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::{fs, io};

use engine::Engine;
use raft::{LogBase, Membership, Raft, Restored};
use shard_core::CONTROLLER;
use stdx::{GroupId, NodeId};
use tokio::sync::oneshot;

use crate::clock;
use crate::disk::group_dir;
use crate::error::StartError;
use crate::replica::group::{Group, on_replica};
use crate::replica::inbox::Control;
use crate::replica::left::{self, Memory};
use crate::replica::publish::{Published, Snapshot};
use crate::replica::recovery::{
    Recovered, make_snapshots_dir, open_engine, open_engine_aside, restore,
};
use crate::replica::shared::Shared;
use crate::replica::state::Replica;
use crate::replica::status::Role;

const VERSION_LINE: &str = "kontiki-group 1";

/// The version line of group 0. It locks out releases that would read stale configurations from the
/// home group.
const CONTROLLER_VERSION_LINE: &str = "kontiki-group 2";

const INHERITED: &str = "INHERITED";

/// The directories of groups, whether or not the node is still a member.
fn directories(data_dir: &Path) -> Result<Vec<(GroupId, PathBuf)>, StartError> {
    let dir = data_dir.join("groups");
    let failed = |source| StartError::Io { action: "read", path: dir.clone(), source };
    let entries = match fs::read_dir(&dir) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        entries => entries.map_err(failed)?,
    };
    let mut groups = Vec::new();
    for entry in entries {
        let entry = entry.map_err(failed)?;
        let name = entry.file_name();
        let number = name.to_str().and_then(|name| name.parse().ok());
        groups.extend(number.map(|number| (GroupId::new(number), entry.path())));
    }
    groups.sort_unstable();
    Ok(groups)
}

/// The groups that this node has left.
pub(crate) fn left_on_disk(data_dir: &Path) -> Result<Vec<GroupId>, StartError> {
    let mut groups = directories(data_dir)?;
    groups.retain(|(_, dir)| left::is_left(dir));
    Ok(groups.into_iter().map(|(group, _)| group).collect())
}

/// The groups on disk, each with its initial voters.
pub(crate) fn on_disk(data_dir: &Path) -> Result<Vec<(GroupId, Vec<NodeId>)>, StartError> {
    let mut groups = Vec::new();
    for (group, dir) in directories(data_dir)? {
        let file = dir.join("GROUP");
        match fs::read_to_string(&file) {
            Ok(text) => groups.push((group, parse(&file, &text)?)),
            // Either the group's creation was interrupted, so it is empty, or the node has left it.
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(source) => {
                return Err(StartError::Io { action: "read", path: file, source });
            }
        }
    }
    Ok(groups)
}

/// Whether a directory belongs to one of the groups that [`on_disk`] returns.
pub(crate) fn is_hosted(dir: &Path) -> bool {
    dir.join("GROUP").exists()
}

/// Whether a directory has a complete copy of an abandoned group, whose successor has not started.
pub(crate) fn is_inherited(dir: &Path) -> bool {
    dir.join(INHERITED).exists()
}

/// Records that the engine in a directory is such a copy.
pub(crate) fn mark_inherited(dir: &Path, own: NodeId) -> Result<(), StartError> {
    let (path, text) = (dir.join(INHERITED), format!("{VERSION_LINE}\nvoters {}\n", own.get()));
    let written = files::replace(&path, text.as_bytes());
    written.map_err(|source| StartError::Io { action: "write", path, source })
}

fn parse(file: &Path, text: &str) -> Result<Vec<NodeId>, StartError> {
    let malformed = |line, what| StartError::Malformed { file: file.to_path_buf(), line, what };
    let mut lines = text.lines();
    if !matches!(lines.next(), Some(VERSION_LINE | CONTROLLER_VERSION_LINE)) {
        return Err(malformed(1, "expected `kontiki-group 1` or `2`"));
    }
    let voters = lines.next().and_then(|line| line.strip_prefix("voters "));
    let voters = voters.ok_or_else(|| malformed(2, "expected `voters` and numbers"))?;
    let voters = voters.split(',').filter(|it| !it.is_empty());
    let voters: Result<Vec<_>, _> = voters.map(str::parse).collect();
    let voters = voters.map_err(|_| malformed(2, "expected comma-separated numbers"))?;
    Ok(voters.into_iter().map(NodeId::new).collect())
}

/// Creates a group that is new to this node. May block on the disk.
pub(crate) fn begin(
    shared: &Arc<Shared>,
    group: GroupId,
    voters: &[NodeId],
) -> Result<Group, StartError> {
    let dir = group_dir(&shared.config.data_dir, group);
    let failed = |source| StartError::Io { action: "make", path: dir.clone(), source };
    files::make_dir(&dir).map_err(failed)?;
    let voters = if left::is_left(&dir) {
        left::clean_up(&dir).map_err(failed)?;
        // The founding members may have been replaced; the leader sends the current ones.
        &[]
    } else {
        voters
    };
    make_snapshots_dir(&dir)?;
    let config = &shared.config;
    let engine = open_engine(config, &dir.join("engine"), group)?;
    let memory = Memory::read(&dir)?;
    let mut restored = restore(wal::Recovered::default(), &*engine, &dir, voters)?;
    memory.recall(&mut restored);
    let names: Vec<_> = voters.iter().map(|it| it.get().to_string()).collect();
    let version = match group {
        CONTROLLER => CONTROLLER_VERSION_LINE,
        _ => VERSION_LINE,
    };
    let text = format!("{version}\nvoters {}\n", names.join(","));
    // Written last: a group without this file has never sent a message.
    files::replace(&dir.join("GROUP"), text.as_bytes()).map_err(failed)?;
    let recovered = Recovered { group, engine, restored, memory };
    Ok(assemble(shared, recovered))
}

/// Starts a successor from its copy, with this node as its only voter. Blocks on the disk.
pub(crate) fn inherit(shared: &Arc<Shared>, group: GroupId) -> Result<Group, StartError> {
    let dir = group_dir(&shared.config.data_dir, group);
    let failed =
        |source| StartError::Io { action: "start the group in", path: dir.clone(), source };
    make_snapshots_dir(&dir)?;
    let copy = open_engine_aside(&shared.config, &dir.join("engine"), group)?;
    copy.warm_up_in_background();
    let engine: Arc<dyn Engine> = copy;
    let (index, term) = (engine.applied(), engine.applied_term());
    let membership = Arc::new(Membership::of_voters([shared.identity.node]));
    let base = LogBase { index, term, membership };
    let (answer, is_durable) = oneshot::channel();
    shared.inbox.control(Control::BeginLog(group, base.clone(), answer));
    is_durable.blocking_recv().map_err(|error| failed(io::Error::other(error)))?;
    let file = dir.join("GROUP");
    let renamed = fs::rename(dir.join(INHERITED), &file);
    renamed.and_then(|()| files::sync_names_around(&file)).map_err(failed)?;
    let (last_index, applied, committed) = (index, index, index);
    let restored = Restored { base, last_index, applied, committed, ..Restored::default() };
    Ok(assemble(shared, Recovered { group, engine, restored, memory: Memory::default() }))
}

/// Builds a group from its recovered state.
pub(crate) fn assemble(shared: &Arc<Shared>, recovered: Recovered) -> Group {
    let Recovered { group, engine, restored, memory } = recovered;
    let config = shared.config.raft.clone().validate();
    let config = config.expect("validated with the node's configuration");
    let node = shared.identity.node;
    let mut raft = Raft::new(config, node, restored, clock::now(), stdx::random_id());
    raft.remember_end(memory.last_term, memory.last_index);
    if shared.enrolment.is_copy() {
        raft.start_from_copy();
    }
    let published = Published::new(Snapshot {
        role: Role::Follower,
        term: raft.term(),
        last_index: raft.last_index(),
        durable: raft.durable(),
        committed: raft.committed(),
        applied: raft.applied(),
        first_index: raft.base().index.next(),
        membership: Arc::clone(raft.membership()),
        progress: Vec::new(),
        is_forgetful: raft.is_forgetful(),
    });
    let replica = Replica::new(group, Arc::clone(shared), engine, published);
    on_replica(raft, Arc::new(replica))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn groups_are_found_where_they_are() {
        let dir = tempfile::tempdir().unwrap();
        assert_eq!(on_disk(dir.path()).unwrap(), []);
        let groups = dir.path().join("groups");
        for (name, text) in [("10", "voters "), ("3", "voters 1,2")] {
            fs::create_dir_all(groups.join(name)).unwrap();
            let text = format!("{VERSION_LINE}\n{text}\n");
            fs::write(groups.join(name).join("GROUP"), text).unwrap();
        }
        fs::create_dir_all(groups.join("4")).unwrap();
        fs::write(groups.join("notes"), "").unwrap();
        let nodes = |ids: &[u64]| ids.iter().copied().map(NodeId::new).collect::<Vec<_>>();
        let expected = [(GroupId::new(3), nodes(&[1, 2])), (GroupId::new(10), nodes(&[]))];
        assert_eq!(on_disk(dir.path()).unwrap(), expected);
        fs::write(groups.join("3/GROUP"), "kontiki-group 1\nvoters 1,x\n").unwrap();
        let error = on_disk(dir.path()).unwrap_err().to_string();
        assert!(error.contains("line 2"), "{error}");
    }
}
