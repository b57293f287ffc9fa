//! A snapshot of the home group that has no half of a staged transaction, flush or swap.

use std::io::{self, Cursor, Read};

use engine::{EngineError, SnapshotReader, SnapshotSource};
use kv_core::StateMachine;
use stdx::{LogIndex, Term};
use tokio::runtime::Handle;

use crate::error::ExecuteError;
use crate::ids::HOME_GROUP;
use crate::replica::handle::execute_error;
use crate::shards::client::GroupClient;
use crate::shards::handle::NodeHandle;

/// A barrier may expire while the snapshot waits for a checkpoint.
const BARRIERS_MAX: usize = 3;

/// Needs the leader only if it meets a staged transaction.
pub(super) fn snapshot(
    node: &NodeHandle,
    runtime: &Handle,
) -> Result<Box<dyn SnapshotSource>, EngineError> {
    let failed = |error: ExecuteError| EngineError::SnapshotRead(io::Error::other(error));
    let (groups, id) = (GroupClient::new(node), stdx::random_id().to_le_bytes());
    runtime.block_on(groups.until_remapped());
    let mut snapshot = try_snapshot(node)?;
    for _ in 0..BARRIERS_MAX {
        if snapshot.is_some() {
            break;
        }
        runtime.block_on(groups.until_remapped());
        runtime.block_on(groups.settle(&id, &[HOME_GROUP])).map_err(failed)?;
        let caught_up = runtime.block_on(node.home.read_barrier()).map_err(execute_error);
        let taken = caught_up.map_err(failed).and_then(|()| try_snapshot(node));
        runtime.block_on(groups.resume(&id, &[HOME_GROUP])).map_err(failed)?;
        snapshot = taken?;
    }
    snapshot.ok_or_else(|| failed(ExecuteError::Overloaded))
}

fn try_snapshot(node: &NodeHandle) -> Result<Option<Box<dyn SnapshotSource>>, EngineError> {
    let is_halfway = |it: &StateMachine| it.is_staging() || it.remap().is_some();
    if is_halfway(node.home.replica.data.blocking_view().machine()) {
        return Ok(None);
    }
    // One may begin before the snapshot is cut, which only its own header tells.
    let source = node.home.replica.engine.snapshot()?;
    let mut snapshot = Peeked { source, header: Cursor::default(), is_peeking: true };
    if is_halfway(SnapshotReader::open(&mut snapshot)?.machine()) {
        return Ok(None);
    }
    snapshot.is_peeking = false;
    Ok(Some(Box::new(snapshot)))
}

/// A snapshot that repeats what was read while it `is_peeking`.
struct Peeked {
    source: Box<dyn SnapshotSource>,
    header: Cursor<Vec<u8>>,
    is_peeking: bool,
}

impl Read for Peeked {
    fn read(&mut self, buf: &mut [u8]) -> io::Result<usize> {
        if !self.is_peeking {
            return (&mut self.header).chain(&mut self.source).read(buf);
        }
        let count = self.source.read(buf)?;
        self.header.get_mut().extend_from_slice(&buf[..count]);
        Ok(count)
    }
}

impl SnapshotSource for Peeked {
    fn index(&self) -> LogIndex {
        self.source.index()
    }

    fn term(&self) -> Term {
        self.source.term()
    }
}
