//! A job's nodes, messages and events in words, for a replay.

use std::collections::BTreeMap;

use mapreduce_core::{Event, FromWorker, How, Job, Purpose, Stage, TaskId, ToWorker, WorkerId};
use sim::Message as _;
use sim::replay::{Cell, Topic, View};
use stdx::NodeId;

use crate::message::Message;
use crate::scenario::{COORDINATORS, STORE, Scenario, worker_node};
use crate::store::Store;

pub(crate) fn setup(scenario: &Scenario) -> String {
    let slow = (0..).zip(&scenario.slowness).filter(|(_, it)| **it > 1);
    let slow = slow.map(|(at, by)| format!(" Straggler: {}, {by}x slower.", name(worker_node(at))));
    format!(
        "A word count. Map tasks: {}. Reduce tasks: {}. Workers: {}. Slots per worker: {}.{}",
        scenario.input.splits.len(),
        scenario.input.reduces,
        scenario.workers,
        scenario.slots,
        slow.collect::<String>()
    )
}

pub(crate) fn name(node: NodeId) -> String {
    match COORDINATORS.iter().position(|it| *it == node) {
        Some(at) => format!("coordinator {}", at + 1),
        None if node == STORE => "store".to_owned(),
        None => format!("worker {}", node.get() - worker_node(0).get() + 1),
    }
}

fn task_name(task: TaskId) -> String {
    format!("{} {}", task.stage, task.index)
}

pub(crate) fn task_cell(task: TaskId, is_final: bool) -> Cell {
    Cell {
        index: None,
        shade: 1 + u64::from(task.stage == Stage::Reduce),
        text: task_name(task),
        is_final,
    }
}

pub(crate) fn coordinator_view(job: Option<&Job>) -> View {
    let Some(job) = job.map(Job::view) else {
        return View { role: "standby", ..View::default() };
    };
    let attempts = job.attempts.iter();
    View {
        role: "leader",
        facts: vec![
            format!("epoch {}", job.epoch.0),
            job.phase,
            format!("maps {}/{}", job.maps.done, job.maps.total),
            format!("reduces {}/{}", job.reduces.done, job.reduces.total),
        ],
        lease_until: None,
        cells: attempts.map(|it| task_cell(it.task, false)).collect(),
    }
}

pub(crate) fn store_view(store: &Store) -> View {
    let mut facts = vec![
        format!("journal batches {}", store.journal.len()),
        format!("files {}", store.files.len()),
    ];
    facts.extend(store.published.as_ref().map(|_| "output published".to_owned()));
    View { role: "storage", facts, ..View::default() }
}

pub(crate) fn message(message: &Message) -> String {
    match message {
        Message::Order { body: ToWorker::Assign(assignment), .. } => {
            format!("assign ({})", task_name(assignment.task))
        }
        Message::Say { body: FromWorker::Status { .. }, .. } => "heartbeat".to_owned(),
        Message::Alive(_) => "heartbeat-reply".to_owned(),
        Message::Lead { .. } => "leader-lease".to_owned(),
        Message::LeadAnswer { .. } => "leader-lease-reply".to_owned(),
        Message::Fetch { map, .. } => format!("fetch (output of map {map})"),
        Message::Append { seq, .. } => format!("append (journal batch {seq})"),
        other => other.label().to_owned(),
    }
}

/// The predicate of a sentence about the coordinator.
pub(crate) fn event(event: &Event, nodes: &BTreeMap<WorkerId, NodeId>) -> Option<(Topic, String)> {
    let worker = |id| nodes.get(id).map_or_else(|| "a worker".to_owned(), |node| name(*node));
    let text = match event {
        Event::Reported { .. } => return None,
        Event::Joined(id) => return Some((Topic::Detail, format!("registers {}", worker(id)))),
        Event::Lost(id) => format!("declares {} dead", worker(id)),
        Event::Benched(id) => format!("avoids {} after repeated failures", worker(id)),
        Event::Started { task, worker: id, purpose, .. } => {
            let copy = match purpose {
                Purpose::Regular => "",
                Purpose::Backup => "a speculative copy of ",
                Purpose::Audit => "an audit run of ",
            };
            format!("assigns {copy}{} to {}", task_name(*task), worker(id))
        }
        Event::Done { task, worker: id, how, .. } => {
            let attempt = format!("{} on {}", task_name(*task), worker(id));
            match how {
                How::Won => format!("commits the output of {attempt}"),
                How::Beaten => format!("discards {attempt}: another attempt finished first"),
                How::Audited { same: true } => format!("finds that the audit of {attempt} matches"),
                How::Audited { .. } => format!("finds that the audit of {attempt} differs"),
                How::Failed(failure) => format!("learns that {attempt} failed ({failure})"),
            }
        }
        Event::OutputLost { map } => format!("must run map {map} again: its output is lost"),
        Event::Skipped { map, record } => format!("skips bad record {record} of map {map}"),
    };
    Some((Topic::Protocol, text))
}
