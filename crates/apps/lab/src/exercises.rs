//! Goals that a user reaches by acting in a sandbox.

use sim::Run;
use sim::replay::{Event, Operation, Status};
use sim::sandbox::Sandbox;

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
    /// The actions of one solution.
    pub(crate) solution: &'static str,
}

pub(crate) static EXERCISES: [Exercise; 5] = [
    Exercise {
        name: "lost-entry",
        system: "raft",
        sandbox: None,
        title: "Make a Raft node discard a log entry",
        task: "Get an entry into a node's log, and then make that node truncate it.",
        lesson: "Only an entry that is not committed can be lost, and no client has seen it succeed.",
        is_solved: |run| notes(run).any(|it| it.starts_with("truncates its log")),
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
        solution: include_str!("exercises/stale-read.txt"),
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

/// For each node, the texts of its cells at the end.
fn final_cells(run: &Run) -> impl Iterator<Item = Vec<&str>> {
    run.replay.names().keys().filter_map(|node| {
        run.replay.events().iter().rev().find_map(|(_, event)| match event {
            Event::View(of, view) if of == node => {
                Some(view.cells.iter().map(|it| it.text.as_str()).collect())
            }
            _ => None,
        })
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
