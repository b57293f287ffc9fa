//! Reads at a node that can't follow the leader, because its disk is full or doesn't answer.
//!
//! What such a node has applied grows older and older, while its writes go to the leader and succeed.
//! So the values of keys are read there as well, through the log, as in a transaction: each read costs a
//! part of an entry. What takes more than values (deadlines, all keys) is refused with the reason.

use core::cell::Cell;

use bytes::BytesMut;
use engine::{Engine as _, MemoryEngine};
use kv_core::{Batch, Command as Write, Put, Reply, begin_payload};
use stdx::{LogIndex, Term};

use super::{Connection, check};
use crate::error::CommandError;
use crate::limits;
use crate::table::{Handler, Spec};

/// Commands whose answers follow from the values of their keys.
const OF_VALUES: [&str; 9] = [
    "exists", "get", "getrange", "lcs", "mget", "strlen", "substr", "touch", "type",
];

fn is_of_values(spec: &Spec) -> bool {
    OF_VALUES.contains(&spec.name)
}

/// Reads at the beginning of the input that can be answered by the leader.
#[derive(Default)]
struct Far {
    requests: usize,
    keys: Vec<Box<[u8]>>,
}

impl Connection {
    /// Answers the reads that the input begins with by what the leader has; those for which that isn't
    /// enough get `error`.
    pub(super) async fn read_at_the_leader(&mut self, error: CommandError) {
        let far = self.far_reads();
        if far.requests == 0 {
            self.run_reads(&Err(error), |spec, _| !is_of_values(spec));
            return;
        }
        let mut batch = Batch::new();
        for key in &far.keys {
            batch.push(&Write::Get { key });
        }
        let replies = self.door.handle.database().execute(batch).await;
        let left = Cell::new(far.requests);
        let may = |spec: &Spec| {
            let is_left = is_of_values(spec) && left.get() > 0;
            left.set(left.get().saturating_sub(1));
            is_left
        };
        let values = replies
            .ok()
            .and_then(|replies| engine_of(&far.keys, &replies));
        match values {
            Some(values) => self.run_reads(&Ok(&values.view()), |spec, _| may(spec)),
            // Whatever the reason was, nothing was changed, and another node may know.
            None => self.run_reads(&Err(error), |spec, _| may(spec)),
        }
    }

    fn far_reads(&mut self) -> Far {
        let mut far = Far::default();
        let mut done = self.done;
        while far.requests < limits::READS_PER_VIEW_MAX
            && far.keys.len() < limits::BATCH_COMMANDS_MAX
            && let Ok(Some(request)) = self.decoder.decode(&self.input[done..])
            && !request.is_empty()
            && let Ok(command) = check(&self.door, &request)
            && matches!(command.spec.handler, Handler::Read(_))
            && is_of_values(command.spec)
        {
            let keys = command.spec.keys.positions(request.len());
            far.keys
                .extend(keys.filter_map(|at| request.get(at)).map(Box::from));
            far.requests += 1;
            done += request.consumed();
        }
        self.decoder.restart();
        far
    }
}

/// An engine that holds these values and nothing else.
fn engine_of(keys: &[Box<[u8]>], replies: &[Reply]) -> Option<MemoryEngine> {
    let mut batch = Batch::new();
    for (key, reply) in keys.iter().zip(replies) {
        if let Reply::Value(Some(value)) = reply {
            batch.push(&Write::Put(Put::new(key, value)));
        }
    }
    let mut payload = BytesMut::new();
    begin_payload(&mut payload, 0);
    payload.extend_from_slice(batch.bytes());
    let engine = MemoryEngine::default();
    let applied = engine.apply(LogIndex::new(1), Term::new(1), &payload, None);
    applied.is_ok().then_some(engine)
}
