//! Slot migration by Valkey's `CLUSTER MIGRATESLOTS` and `CANCELSLOTMIGRATIONS`, and by Redis's
//! `CLUSTER MIGRATION`.
//!
//! Those commands name nodes, but here groups own slots. A node stands for a group that it leads.

use kv_commands::Control;
use kv_commands::arguments::is;
use kv_core::SlotSet;
use kv_node::api::Handle;
use kv_node::api::shards::{Configuration, ShardError};
use stdx::{GroupId, NodeId};

use super::Connection;
use super::transaction::NOT_IN_TRANSACTION;
use crate::commands::migrations::migration_status;
use crate::error::{CommandError, FromNode as _};
use crate::session::Session;

/// The requested change.
enum Change {
    Move(Vec<(SlotSet, GroupId)>),
    Stay,
}

impl Connection {
    /// Runs the command about slots that the input begins with.
    pub(super) async fn change_slots(&mut self, control: Control) {
        let Ok(Some(request)) = self.decoder.decode(&self.input[self.done..]) else {
            return;
        };
        if self.transaction.is_some() {
            self.done += request.consumed();
            return self.refuse(NOT_IN_TRANSACTION);
        }
        if control == Control::Migration && is(&request[2], "STATUS") {
            let session = Session {
                frontend: &self.frontend,
                client: &self.client,
                protocol: &mut self.protocol,
            };
            let protocol = *session.protocol;
            let mut out = self.output.encoder(protocol);
            migration_status(&session, &request, &mut out);
            self.done += request.consumed();
            return;
        }
        let words: Vec<Vec<u8>> = request.iter().map(<[u8]>::to_vec).collect();
        self.done += request.consumed();
        let result = match requested(&self.frontend.handle, control, &words) {
            Ok(requested) => change(&self.frontend.handle, requested).await,
            Err(error) => Err(error),
        };
        let mut out = self.output.encoder(self.protocol);
        match result {
            // Redis replies with a task id, by which the client can poll the status.
            Ok(number) if control == Control::Migration && is(&words[2], "IMPORT") => {
                out.bulk(task(number).as_bytes());
            }
            Ok(_) => out.ok(),
            Err(error) => self.refuse(error),
        }
    }
}

/// The task id of the change that created a configuration.
pub(crate) fn task(number: u64) -> String {
    format!("{number:040x}")
}

fn requested(handle: &Handle, control: Control, words: &[Vec<u8>]) -> Result<Change, CommandError> {
    if control == Control::CancelMigrations {
        return Ok(Change::Stay);
    }
    if control == Control::Migration {
        return match &words[2] {
            word if is(word, "CANCEL") => Ok(Change::Stay),
            word if is(word, "IMPORT") => {
                let group = group_of(handle, handle.monitor().node_id())?;
                Ok(Change::Move(vec![(slots(&words[3..])?, group)]))
            }
            _ => Err(CommandError::SYNTAX),
        };
    }
    let mut rest = &words[2..];
    let mut moves = Vec::new();
    while !rest.is_empty() {
        let node = rest.iter().position(|word| is(word, "NODE"));
        let node = node.filter(|_| is(&rest[0], "SLOTSRANGE"));
        let (Some(at), Some(id)) = (node, node.and_then(|at| rest.get(at + 1))) else {
            return Err(CommandError::SYNTAX);
        };
        let node = core::str::from_utf8(id).ok().filter(|id| id.len() == 40);
        let node = node.and_then(|id| u64::from_str_radix(&id[24..], 16).ok());
        let node = node.ok_or(CommandError::fixed("ERR Invalid node id"))?;
        let group = group_of(handle, NodeId::new(node))?;
        moves.push((slots(&rest[1..at])?, group));
        rest = &rest[at + 2..];
    }
    Ok(Change::Move(moves))
}

fn slots(words: &[Vec<u8>]) -> Result<SlotSet, CommandError> {
    let (pairs, []) = words.as_chunks::<2>() else {
        return Err(CommandError::SYNTAX);
    };
    let text = |word: &[u8]| String::from_utf8_lossy(word).into_owned();
    let ranges = pairs.iter();
    let ranges = ranges.map(|[first, last]| format!("{}-{}", text(first), text(last)));
    let ranges: Vec<_> = ranges.collect();
    let slots = ranges.join(",").parse::<SlotSet>();
    slots.map_err(|error| CommandError::new(format!("ERR {error}")))
}

/// A group that a node leads.
fn group_of(handle: &Handle, node: NodeId) -> Result<GroupId, CommandError> {
    let topology = handle.monitor().topology();
    let led = topology.and_then(|topology| topology.led_by(node).next());
    led.ok_or_else(|| {
        CommandError::new(format!(
            "ERR node {} leads no group with slots: `kontiki shard query` shows the leaders",
            node.get()
        ))
    })
}

async fn change(handle: &Handle, requested: Change) -> Result<u64, CommandError> {
    let change = |present: &Configuration| match &requested {
        Change::Stay => Ok(present.stay().unwrap_or_else(|| present.clone())),
        Change::Move(moves) => {
            let mut next = present.clone();
            for (slots, group) in moves {
                next = next.assign(slots, *group)?;
            }
            // One configuration change, however many groups receive slots.
            next.number = present.number + 1;
            Ok(next)
        }
    };
    let changed = handle.admin().change_shards(change).await;
    changed.map(|next| next.number).map_err(|error| match error {
        ShardError::Read(error) => CommandError::of_read(error),
        ShardError::Execute(error) => CommandError::of_execute(error),
        error => CommandError::new(format!("ERR {error}")),
    })
}
