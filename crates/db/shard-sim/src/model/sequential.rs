//! The sequential model: one state machine that has all keys, and the search for an order.

use std::collections::BTreeMap;

use kv_core::{
    ClusterTime, Command, Kind, ListQuery, MapTable, Meta, Reply, ReplyError, StateMachine,
};

use super::generator::{Fencing, Request, Token};

/// The outcome that the client observed.
#[derive(Debug, Eq, PartialEq)]
pub(super) enum Outcome {
    Reply(Reply),
    /// An error that promises that the command had no effect.
    NotExecuted,
    /// The command may take effect at any time after it was sent.
    Unknown,
}

#[derive(Clone, Debug, Default)]
pub(super) struct Model {
    table: MapTable,
    saved: BTreeMap<Token, Reply>,
    /// The replies from before a `Clear`, which only groups at feature level 12 have kept.
    cleared: BTreeMap<Token, Reply>,
}

impl Model {
    /// The state after an order that explains all outcomes, if there is one.
    pub(super) fn explain(&self, history: &[(Request<'_>, Outcome)]) -> Option<Self> {
        self.search(history, &[])
    }

    /// `pending` are earlier requests with an unknown outcome that have not run yet.
    fn search(&self, history: &[(Request<'_>, Outcome)], pending: &[&Request<'_>]) -> Option<Self> {
        let Some(((request, outcome), rest)) = history.split_first() else {
            return Some(self.clone());
        };
        let reply = match outcome {
            Outcome::NotExecuted => return self.search(rest, pending),
            Outcome::Unknown => return self.search(rest, &[pending, &[request]].concat()),
            Outcome::Reply(reply) => reply,
        };
        let mut next = self.clone();
        if next.allows(request, reply)
            && let Some(end) = next.search(rest, pending)
        {
            return Some(end);
        }
        let kept = request.token.and_then(|token| self.cleared.get(&token));
        let is_not_kept = *reply == Reply::Error(ReplyError::AnswerNotKept);
        if kept.is_some_and(|kept| is_not_kept || *kept == normalized(reply.clone()))
            && let Some(end) = self.search(rest, pending)
        {
            return Some(end);
        }
        (0..pending.len()).find_map(|at| {
            let (mut next, mut pending) = (self.clone(), pending.to_vec());
            next.run(pending.remove(at));
            next.search(history, &pending)
        })
    }

    /// Runs a request, and returns whether it may have this reply.
    fn allows(&mut self, request: &Request<'_>, reply: &Reply) -> bool {
        // The coordinator of an earlier attempt may have failed before it saved the whole reply.
        let is_retry = request.token.is_some();
        let expected = self.run(request);
        is_retry && *reply == Reply::Error(ReplyError::AnswerNotKept)
            || normalized(reply.clone()) == expected
    }

    fn run(&mut self, request: &Request<'_>) -> Reply {
        if let Some(saved) = request.token.and_then(|token| self.saved.get(&token)) {
            return saved.clone();
        }
        if request.fencing == Fencing::Stale {
            return Reply::Error(ReplyError::UnknownToken);
        }
        let all_keys =
            Command::List(ListQuery { keys_only: true, ..ListQuery::new(b"", None, 1_000) });
        let command = match &request.command {
            Command::Keys { .. } => &all_keys,
            other => other,
        };
        let Ok(reply) = StateMachine::default().execute(&mut self.table, command, true);
        let has_cleared = match (command, &reply) {
            (Command::Transaction(transaction), Reply::Transaction(done)) => {
                transaction.branch(done.succeeded).contains(&Command::Clear)
            }
            _ => *command == Command::Clear,
        };
        if has_cleared {
            self.cleared.append(&mut self.saved);
        }
        let reply = normalized(reply);
        self.saved.extend(request.token.map(|token| (token, reply.clone())));
        reply
    }
}

/// A reply with its group-dependent parts removed: versions, times, and the order of bare keys.
fn normalized(mut reply: Reply) -> Reply {
    let blur = |meta: &mut Meta, has_value: bool| {
        *meta = Meta {
            kind: Kind::String,
            version: 0,
            expires_ms: u64::from(has_value && meta.expires_ms != 0),
        };
    };
    match &mut reply {
        Reply::Version(version)
        | Reply::Error(
            ReplyError::VersionMismatch { current: version }
            | ReplyError::ValueMismatch { current: version },
        ) => *version = 0,
        Reply::Error(error @ ReplyError::Fenced { .. }) => *error = ReplyError::UnknownToken,
        Reply::Seen(seen) => {
            seen.time = ClusterTime::default();
            seen.record.iter_mut().for_each(|(meta, _)| blur(meta, true));
        }
        Reply::Listing(page) => {
            page.time = ClusterTime::default();
            for item in &mut page.items {
                blur(&mut item.meta, !item.value.is_empty());
            }
            if page.items.iter().all(|item| item.value.is_empty()) {
                page.items.sort_by(|a, b| a.key.cmp(&b.key));
            }
        }
        Reply::Transaction(done) => {
            done.replies = done.replies.drain(..).map(normalized).collect();
        }
        _ => {}
    }
    reply
}
