//! A watch on all keys, which polls a different node each time.

use std::collections::BTreeMap;

use kv_core::{Change, Kind};
use sim::Violation;
use stdx::LogIndex;

use super::Outcomes;
use super::session::{LEFT, RIGHT};
use crate::machine::Machine;

/// The size limit of one read.
const BATCH_BYTES: usize = 500;

/// A watch and its view of the keys.
#[derive(Debug, Default)]
pub(super) struct Watch {
    /// All changes before this index were delivered.
    next: LogIndex,
    /// The version and value of each key.
    known: BTreeMap<Vec<u8>, (u64, Vec<u8>)>,
    /// Whether clients may delete keys. A key's first version then continues from deleted ones.
    pub(super) allows_deletes: bool,
}

impl Watch {
    pub(super) fn look(
        &mut self,
        machine: &Machine,
        outcomes: &mut Outcomes,
    ) -> Result<(), Violation> {
        let database = machine.database();
        let next = self.next.max(LogIndex::new(1));
        let Ok(batch) = database.history().since(next, BATCH_BYTES) else {
            outcomes.gone += 1;
            let records = database.table().0.iter();
            let records = records.filter(|(_, (meta, _))| meta.kind == Kind::String);
            self.known = records
                .map(|(key, (meta, value))| (key.clone(), (meta.version, value.clone())))
                .collect();
            self.next = machine.base.index.next();
            return self.check_balance(machine.base.index);
        };
        for revision in &batch.revisions {
            for change in Change::all(&revision.changes) {
                self.learn(revision.index, change)?;
                outcomes.changes += 1;
            }
            self.check_balance(revision.index)?;
        }
        self.next = next.max(batch.through.next());
        Ok(())
    }

    fn learn(&mut self, index: LogIndex, change: Change<'_>) -> Result<(), Violation> {
        let violation = |detail| Err(Violation::new("watches", detail));
        let known = |key| self.known.get(key).map(|(version, _)| *version);
        let (key, value, version) = match change {
            Change::Put { key, value, version, .. } => (key, value, version),
            Change::Deleted { key, version } if self.allows_deletes => {
                if known(key) != Some(version) {
                    return violation(format!("{change:?} at {index} is not the last version"));
                }
                self.known.remove(key);
                return Ok(());
            }
            _ => return violation(format!("{change:?} at {index}, but no client removes a key")),
        };
        let before = known(key).unwrap_or(0);
        if version != before + 1 && !(self.allows_deletes && before == 0) {
            let key = String::from_utf8_lossy(key);
            return violation(format!("{key} went from version {before} to {version} at {index}"));
        }
        self.known.insert(key.to_vec(), (version, value.to_vec()));
        Ok(())
    }

    /// Half of a transaction would unbalance the sum.
    fn check_balance(&self, index: LogIndex) -> Result<(), Violation> {
        let amount = |key: &[u8]| {
            let text = self.known.get(key).map_or(&b"0"[..], |(_, value)| value);
            core::str::from_utf8(text).ok().and_then(|it| it.parse::<i64>().ok())
        };
        let (left, right) = (amount(LEFT), amount(RIGHT));
        if left.zip(right).is_some_and(|(left, right)| left + right == 0) {
            return Ok(());
        }
        let detail = format!("at {index} one has {left:?} and the other {right:?}");
        Err(Violation::new("transactions", detail))
    }
}
