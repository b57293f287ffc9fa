//! For each exercise, the first step of its goal that an unsolved run lacks.

use std::collections::BTreeSet;

use sim::Run;
use sim::replay::{Event, Status};

use super::{final_cells, final_views, is_first_majority_down, notes, operations};

fn has_note(run: &Run, prefix: &str) -> bool {
    notes(run).any(|it| it.starts_with(prefix))
}

fn count(run: &Run, prefix: &str, status: Status) -> usize {
    operations(run, prefix).iter().filter(|it| it.status == status).count()
}

fn leaders(run: &Run) -> usize {
    notes(run).filter(|it| it.starts_with("becomes the leader")).count()
}

pub(super) fn lost_entry(run: &Run) -> String {
    // A write without a reply may be committed all the same, so only the logs tell.
    let cells = Vec::from_iter(final_views(run).flat_map(|view| &view.cells));
    let committed =
        BTreeSet::from_iter(cells.iter().filter(|it| it.is_final).map(|it| (it.index, it.shade)));
    let reason = if cells.iter().all(|it| committed.contains(&(it.index, it.shade))) {
        "No write was left uncommitted in a leader's log: each was committed or refused, or none \
         was sent."
    } else if leaders(run) < 2 {
        "A write is in doubt, but no other node has become the leader."
    } else {
        "No new leader has overwritten the entry: its node must hear from a leader that lacks it."
    };
    reason.to_owned()
}

pub(super) fn stale_read(run: &Run) -> String {
    let reason = if leaders(run) < 2 {
        "There was only one leader, and it knows every acknowledged write."
    } else if count(run, "put", Status::Ok) + count(run, "append", Status::Ok) == 0 {
        "No write was acknowledged. Send one to the new leader."
    } else {
        "No read missed a write. Read the key at the old leader after the new one has acknowledged \
         a write to it, and before the old one steps down."
    };
    reason.to_owned()
}

pub(super) fn new_majority(run: &Run) -> String {
    let puts = operations(run, "put");
    let reason = if !has_note(run, "commits a configuration") {
        "No membership change was committed. Send `add`, `promote` or `remove` to the leader."
    } else if !puts.iter().any(|it| is_first_majority_down(run, it.called, it.called)) {
        "No put was sent while most of the first nodes were crashed."
    } else {
        "The put was not acknowledged: it needs a leader, and a majority of the current voters."
    };
    reason.to_owned()
}

pub(super) fn in_doubt(run: &Run) -> String {
    let mut nodes =
        operations(run, "transfer").into_iter().filter_map(|it| run.replay.names().get(&it.node?));
    if let Some(other) = nodes.find(|name| *name != "router") {
        return format!(
            "A transfer went to the wrong node: {other} coordinated it. Send it to the router."
        );
    }
    let reason = if !has_note(run, "prepares") {
        "No shard has prepared a transfer. Its accounts must be on two shards, and the router must \
         run until its messages have reached them."
    } else if count(run, "transfer", Status::Ok) > 0 {
        "The client got its reply. Stop the router before it answers."
    } else if !has_note(run, "records the decision") || has_note(run, "aborts") {
        "No shard has a commit record. At least one must get the commit before the router stops."
    } else {
        "Only one shard has committed. The other must run, and reach the first one."
    };
    reason.to_owned()
}

pub(super) fn earlier_write_wins(run: &Run) -> String {
    let mut writes = operations(run, "put x ");
    writes.retain(|it| it.status == Status::Ok);
    if writes.iter().all(|it| it.request == writes[0].request) {
        return "Two different values of x must be written and acknowledged.".to_owned();
    }
    let reason = if writes.iter().all(|it| it.node == writes[0].node) {
        "One region took all writes, and it stamps its own writes in order."
    } else if run.verdict.as_ref().is_ok_and(|it| it.contains("not converged")) {
        "The regions have not converged. All of them must run, and their links must be healed."
    } else if !final_cells(run).flatten().any(|it| it.starts_with("x=")) {
        "A delete has won, so no region has x."
    } else {
        "The later write won, so it had the later timestamp. The first write needs a clock that is \
         ahead, and the second a region that has not heard of the first. Setting a clock back does \
         not make its timestamps earlier."
    };
    format!("{reason}{}", timestamps(run))
}

/// Returns a sentence for each version of x that a region has shown.
fn timestamps(run: &Run) -> String {
    let shown = run.replay.events().iter().filter_map(|(_, event)| {
        let Event::View(_, view) = event else {
            return None;
        };
        let value = view.cells.iter().find_map(|it| it.text.strip_prefix("x="))?;
        let stamp = view.facts.iter().find_map(|it| it.strip_prefix("x stamped "))?;
        Some(format!(" The value \"{value}\" was stamped {stamp}."))
    });
    let mut seen = BTreeSet::new();
    shown.filter(|it| seen.insert(it.clone())).collect()
}

pub(super) fn head_of_line(run: &Run) -> String {
    let reason = if !has_note(run, "has messages to send") {
        "No message was sent."
    } else if !notes(run).any(|it| it.contains("messages at once")) {
        "No receiver had to wait for a gap. Drop the first of several data messages."
    } else {
        "Fewer than four messages were delivered at once. Fill the window, and drop its first one."
    };
    reason.to_owned()
}
