//! Goals that a user reaches by acting in a sandbox.

mod missing;

use sim::replay::{Event, Operation, Status, View};
use sim::sandbox::Sandbox;
use sim::{Liveness, Run};
use stdx::Instant;

/// Opens a sandbox with a seed and a size.
type Open = fn(u64, u32) -> Box<dyn Sandbox>;

#[derive(Debug)]
pub(crate) struct Exercise {
    pub(crate) name: &'static str,
    pub(crate) system: &'static str,
    /// Replaces the system's own sandbox.
    pub(crate) sandbox: Option<Open>,
    pub(crate) title: &'static str,
    pub(crate) task: &'static str,
    /// Shown once it is solved.
    pub(crate) lesson: &'static str,
    pub(crate) is_solved: fn(&Run) -> bool,
    /// Says what a run that does not solve it lacks.
    pub(crate) missing: fn(&Run) -> String,
    /// The actions of one solution.
    pub(crate) solution: &'static str,
}

pub(crate) static EXERCISES: [Exercise; 6] = [
    Exercise {
        name: "lost-entry",
        system: "raft",
        sandbox: None,
        title: "Make a Raft node discard a log entry",
        task: "Get an entry into a node's log, and then make that node truncate it.",
        lesson: "Only an entry that is not committed can be lost, and no client has seen it succeed.",
        is_solved: |run| notes(run).any(|it| it.starts_with("truncates its log")),
        missing: missing::lost_entry,
        solution: include_str!("exercises/lost-entry.txt"),
    },
    Exercise {
        name: "stale-read",
        system: "raft",
        sandbox: Some(raft_sim::with_unconfirmed_reads),
        title: "Make a stale read happen without leases",
        task: "Here a leader answers reads from its own state, with neither a lease nor a quorum. \
               Make a read miss a write that was acknowledged before it.",
        lesson: "A leader cannot know that it has been replaced. A lease ends before another node \
                 can be elected; ReadIndex asks a quorum.",
        is_solved: |run| run.verdict.as_ref().is_err_and(|it| it.property == "no stale reads"),
        missing: missing::stale_read,
        solution: include_str!("exercises/stale-read.txt"),
    },
    Exercise {
        name: "new-majority",
        system: "raft",
        sandbox: None,
        title: "Outlive a majority of the first voters",
        task: "Change the membership, so that the group acknowledges a put while most of the nodes \
               with which it began are crashed.",
        lesson: "A quorum is a majority of the current voters, and learners do not count. A change \
                 must itself be committed, so it has to happen before the majority is lost.",
        is_solved: writes_without_first_majority,
        missing: missing::new_majority,
        solution: include_str!("exercises/new-majority.txt"),
    },
    Exercise {
        name: "in-doubt",
        system: "shard",
        sandbox: None,
        title: "Commit a transaction without telling its client",
        task: "Send one transfer between two shards to the router. Make both shards commit it, \
               although the client gets no reply.",
        lesson: "The shards finish without the coordinator: one commit record decides for all. A \
                 client without a reply must retry with an idempotency key.",
        is_solved: commits_without_reply,
        missing: missing::in_doubt,
        solution: include_str!("exercises/in-doubt.txt"),
    },
    Exercise {
        name: "earlier-write-wins",
        system: "geo",
        sandbox: None,
        title: "Make the last writer lose",
        task: "Write x, and after its reply write another value to x. Make all regions end with \
               the first value. Each region shows the timestamp of its x, and the larger one wins.",
        lesson: "Between regions that have not heard from each other, wall clocks decide which \
                 write is the last. Hybrid timestamps order only the writes that a region has seen.",
        is_solved: earlier_write_wins,
        missing: missing::earlier_write_wins,
        solution: include_str!("exercises/earlier-write-wins.txt"),
    },
    Exercise {
        name: "head-of-line",
        system: "lsp",
        sandbox: None,
        title: "Stall a sliding window",
        task: "Make a receiver hold back three messages that have arrived, and then deliver four \
               at once. One lost datagram is enough.",
        lesson: "Ordered delivery makes a whole window wait for one retransmission: head-of-line \
                 blocking.",
        is_solved: |run| notes(run).any(|it| it.starts_with("delivers 4 messages at once")),
        missing: missing::head_of_line,
        solution: include_str!("exercises/head-of-line.txt"),
    },
];

fn notes(run: &Run) -> impl Iterator<Item = &str> {
    run.replay.events().iter().filter_map(|(_, event)| match event {
        Event::Note(_, _, text) => Some(text.as_str()),
        _ => None,
    })
}

fn operations<'a>(run: &'a Run, prefix: &str) -> Vec<&'a Operation> {
    let operations = run.replay.events().iter().filter_map(|(_, event)| match event {
        Event::Operation(it) if it.request.starts_with(prefix) => Some(it),
        _ => None,
    });
    operations.collect()
}

/// For each node, its last view.
fn final_views(run: &Run) -> impl Iterator<Item = &View> {
    run.replay.names().keys().filter_map(|node| {
        run.replay.events().iter().rev().find_map(|(_, event)| match event {
            Event::View(of, view) if of == node => Some(view),
            _ => None,
        })
    })
}

/// For each node, the texts of its cells at the end.
fn final_cells(run: &Run) -> impl Iterator<Item = Vec<&str>> {
    final_views(run).map(|view| view.cells.iter().map(|it| it.text.as_str()).collect())
}

/// Returns whether most of the nodes that ran at the start are down from `from` to `to`.
fn is_first_majority_down(run: &Run, from: Instant, to: Instant) -> bool {
    let changes = |node| {
        run.replay.events().iter().filter_map(move |(at, event)| match event {
            Event::Liveness(of, liveness) if *of == node => Some((*at, *liveness)),
            _ => None,
        })
    };
    let nodes = run.replay.names().keys().copied();
    let first = nodes.filter(|it| changes(*it).next().is_some_and(|it| it.0 == Instant::EPOCH));
    let is_down = |node: &_| {
        let last = changes(*node).rfind(|(at, _)| *at <= to);
        last.is_some_and(|(at, liveness)| at <= from && liveness == Liveness::Down)
    };
    2 * first.clone().filter(is_down).count() > first.count()
}

fn writes_without_first_majority(run: &Run) -> bool {
    run.replay.events().iter().any(|(at, event)| {
        matches!(event, Event::Operation(it) if it.request.starts_with("put")
            && it.status == Status::Ok
            && is_first_majority_down(run, it.called, *at))
    })
}

fn commits_without_reply(run: &Run) -> bool {
    operations(run, "transfer").iter().all(|it| it.status != Status::Ok)
        && notes(run).any(|it| it.starts_with("prepares"))
        && final_cells(run).filter(|it| !it.is_empty()).count() >= 2
}

fn earlier_write_wins(run: &Run) -> bool {
    let mut writes = operations(run, "put x ");
    writes.retain(|it| it.status == Status::Ok);
    let Some(last) = writes.last() else {
        return false;
    };
    writes.iter().filter(|it| it.called < last.called && it.request != last.request).any(|write| {
        let cell = format!("x={}", write.request["put x ".len()..].trim_matches('"'));
        final_cells(run).all(|cells| cells.contains(&cell.as_str()))
    })
}
