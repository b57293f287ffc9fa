//! Restores a backup into an empty cluster.
//!
//! A backup is larger than one entry but must appear atomically, so it is applied in steps:
//! [`RestoreStep::Begin`], chunks of records, [`RestoreStep::End`]. In between, readers see an
//! empty table and all other commands are refused.
//!
//! Steps are idempotent and chunks may arrive in any order, so the sender can retry after an
//! unknown outcome. The state machine itself aborts and rolls back a restore that makes no progress
//! for [`IDLE_MS`], whichever participant failed.
//!
//! **Sharded clusters.** Each group receives the records of its slots, between
//! [`RestoreStep::Join`] and [`RestoreStep::Seal`], after which readers wait. Once all groups are
//! sealed, a system record ([`decision_record`]) decides whether all get `End` or `Abandon`.
//!
//! **Time.** Each key has the same remaining TTL at the start of the restore as it had at the
//! backup. Hash fields keep their absolute expiry times, which are stored inside pages: see
//! [`copy_records`].
//!
//! **Versions** never decrease. If the cluster had keys before, all restored versions are raised
//! above theirs. In a new cluster they are unchanged.

use crate::layout::{put_record, split_value, take_record};
use crate::system::RESTORES;

/// The idle timeout of a restore, in milliseconds of cluster time.
pub const IDLE_MS: u64 = 60_000;

/// Larger versions and times count as corruption, and larger deadlines are reduced to this by a
/// restore or a migration. So sums of them cannot overflow.
pub const NUMBER_MAX: u64 = 1 << 60;

/// The value of [`decision_record`] that commits a restore in all groups. Any other value aborts
/// it.
pub const RESTORED: &[u8] = b"1";

/// Appends the checked records of a backup that is `age_ms` old, for [`RestoreStep::Records`].
///
/// The restore moves every deadline by that age. So each is moved back first, and keeps its date.
pub fn copy_records(mut records: &[u8], age_ms: u64, out: &mut Vec<u8>) {
    let mut before = records;
    while let Some((key, stored)) = take_record(&mut records) {
        match split_value(stored).filter(|(meta, _)| meta.expires_ms != 0) {
            Some((mut meta, value)) => {
                meta.expires_ms = meta.expires_ms.saturating_sub(age_ms).max(1);
                put_record(out, key, meta, value);
            }
            None => out.extend_from_slice(&before[..before.len() - records.len()]),
        }
        before = records;
    }
}

/// A step of a restore.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Restore<'a> {
    /// The restore's random id. A new restore replaces one in progress.
    pub id: u64,
    /// The step.
    pub step: RestoreStep<'a>,
}

/// A step of a restore.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum RestoreStep<'a> {
    /// Begins the restore. Reply: `Ok`, or `Integer`, the number of existing keys that prevent it.
    Begin {
        /// What [`crate::StateMachine::encode`] wrote when the backup was made.
        state: &'a [u8],
    },
    /// Adds records. Reply: `Ok`, or `Nil` if this restore is not in progress; `Elsewhere` if the
    /// group does not own the slot of each.
    Records {
        /// Records for [`crate::layout::take_record`].
        records: &'a [u8],
    },
    /// Makes the restored data visible. Reply: `Ok`, `Nil` as above, or `Integer`, the number of
    /// records received, if it differs from this one.
    End {
        /// The number of records in the backup.
        count: u64,
    },
    /// Aborts the restore and leaves the cluster empty. Reply: `Ok`, or `Nil` as above.
    Abandon,
    /// Begins in one of several groups. Reply: as `Begin`; or `Nil` while a migration or
    /// cross-shard transaction is in flight, or another restore is sealed.
    Join {
        /// As in `Begin`.
        state: &'a [u8],
    },
    /// All of the group's records have arrived. Reply: `Integer`, their number; or `Nil` as above.
    Seal,
}

/// The name of the system record with the outcome of a restore into several groups.
#[must_use]
pub fn decision_record(id: u64) -> Vec<u8> {
    [RESTORES, format!("{id:016x}").as_bytes()].concat()
}
