//! The log entries that took long to execute. The slow log cannot tell their commands from those
//! that have waited for them.

use core::time::Duration;
use std::collections::BTreeSet;

use kv_core::Command;
use kv_core::batch::take_payload_header;
use kv_core::cost::is_bounded;
use kv_core::shards::PartStep;
use serde::{Deserialize, Serialize};
use stdx::{GroupId, LogIndex};

use super::report::Event;

/// An entry that a replica has executed.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub(crate) struct Execution {
    /// Its group and its index, which are the same at every replica.
    pub(super) entry: (u64, u64),
    pub(super) micros: u64,
    at_ms: u64,
    /// The names of its commands whose work depends on the size of the data.
    commands: BTreeSet<String>,
}

impl Execution {
    pub(crate) fn new(
        (group, index): (GroupId, LogIndex),
        mut payload: &[u8],
        took: Duration,
        at_ms: u64,
    ) -> Self {
        let mut commands = BTreeSet::new();
        if take_payload_header(&mut payload).is_ok() {
            let decoded = core::iter::from_fn(|| Command::decode(&mut payload).ok());
            decoded.for_each(|command| add_unbounded(&command, &mut commands));
        }
        let micros = u64::try_from(took.as_micros()).unwrap_or(u64::MAX);
        Self { entry: (group.get(), index.get()), micros, at_ms, commands }
    }

    pub(super) fn event(&self) -> Event {
        let names = Vec::from_iter(self.commands.iter().map(String::as_str)).join(", ");
        let what = if names.is_empty() { "one log entry" } else { &names };
        let (group, millis) = (self.entry.0, self.micros / 1_000);
        let text = format!("group {group} spent {millis} ms executing {what}; other writes waited");
        Event { at_ms: self.at_ms, text }
    }
}

fn add_unbounded(command: &Command<'_>, names: &mut BTreeSet<String>) {
    match command {
        _ if is_bounded(command) => {}
        Command::Once(once) => add_unbounded(&once.command, names),
        Command::Fenced(fenced) => add_unbounded(&fenced.command, names),
        Command::Transaction(all) => all.commands().for_each(|it| add_unbounded(it, names)),
        Command::Part(step) => {
            if let PartStep::Hold { part, .. } | PartStep::Prepare { part, .. } = &step.step {
                part.commands().for_each(|it| add_unbounded(it, names));
            }
        }
        other => names.extend(other.describe().map(|it| it.name.to_ascii_uppercase())),
    }
}

#[cfg(test)]
mod tests {
    use bytes::BytesMut;
    use kv_core::collections::{Call, Op};
    use kv_core::{Put, Transaction, begin_payload};

    use super::*;
    use crate::diagnosis::report::Diagnosis;

    #[test]
    fn a_long_entry_is_one_event_that_names_only_the_commands_that_can_take_long() {
        let words = ["numbers", "STORE", "sorted"].map(str::as_bytes);
        let then = vec![Command::Call(Call::new(Op::named("sort"), words.into_iter(), 0))];
        let mut payload = BytesMut::new();
        begin_payload(&mut payload, 1);
        Command::Put(Put::new(b"k", b"v")).encode(&mut payload);
        Command::Transaction(Box::new(Transaction { then, ..Transaction::default() }))
            .encode(&mut payload);
        let report = |millis| {
            let (entry, took) =
                ((GroupId::new(2), LogIndex::new(9)), Duration::from_millis(millis));
            let executions = vec![Execution::new(entry, &payload, took, 7)];
            Diagnosis { executions, ..Diagnosis::default() }
        };
        let events = Diagnosis::merge(vec![report(3_900), report(4_000)], 8, false).events;
        let text = "group 2 spent 4000 ms executing SORT; other writes waited".to_owned();
        assert_eq!(events, [Event { at_ms: 7, text }]);
    }
}
