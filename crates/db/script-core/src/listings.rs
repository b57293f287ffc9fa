//! Makes the listings of a script serializable, such as `KEYS`, `SCAN` and `DBSIZE`.
//!
//! A commit compares only the versions of keys, and so would miss a *phantom*: a key that another
//! client has created or deleted since a listing. A script that only reads therefore repeats its
//! listings when it ends. If a result has changed, or if the script writes, it runs again under a
//! lock of the whole keyspace.

use kv_core::overlay::Overlay;
use kv_core::{Batch, Command, Reply};

use crate::job::Stop;
use crate::schedule::hash_key;

/// The most bytes of reads that are kept to be repeated.
const READS_BYTES_MAX: usize = 16 << 20;

/// The listings of a script or transaction that runs without the keyspace lock.
#[derive(Debug, Default)]
pub struct Listings {
    count: usize,
    /// It has run another command on data.
    has_used_keys: bool,
    reads: Batch,
    /// One for the reply to each read.
    digests: Vec<u64>,
}

impl Listings {
    /// Notes a command that is not a listing.
    #[inline]
    pub const fn note_other_command(&mut self) {
        self.has_used_keys = true;
    }

    /// Notes a listing, which may take several reads.
    pub const fn begin(&mut self) {
        self.count += 1;
    }

    /// Notes a read of the committed keys, and its reply.
    pub fn record(&mut self, read: &Command<'_>, reply: &Reply) {
        if !self.is_overfull() {
            self.reads.push(read);
            self.digests.push(digest(reply));
        }
    }

    /// Checks the listings of a script that has ended, and is in the overlay's unit of this number.
    /// `read` runs a read again. The keys that the script has used were read before that and are
    /// compared after it, so its results were all current at that time.
    ///
    /// # Errors
    ///
    /// When the script must run again, or `read` fails.
    pub fn validate<E>(
        &self,
        overlay: &Overlay,
        unit: usize,
        mut read: impl FnMut(&Command<'_>) -> Result<Reply, Stop<E>>,
    ) -> Result<(), Stop<E>> {
        if self.count == 0 {
            return Ok(());
        }
        if overlay.has_layers() || overlay.written_keys().next().is_some() {
            // The writes may be those of earlier jobs. Without them, it might need no lock.
            return Err(if unit == 0 { Stop::Conflict } else { Stop::Preempted });
        }
        // A lone listing is as consistent as the same command outside a script.
        if self.count == 1 && !self.has_used_keys {
            return Ok(());
        }
        if self.is_overfull() {
            return Err(Stop::Conflict);
        }
        for ((command, _), first) in self.reads.each().zip(&self.digests) {
            if digest(&read(&command)?) != *first {
                return Err(Stop::Conflict);
            }
        }
        Ok(())
    }

    fn is_overfull(&self) -> bool {
        self.reads.bytes().len() > READS_BYTES_MAX
    }
}

/// Covers what a listing can show of a reply. Keys may come in any order.
fn digest(reply: &Reply) -> u64 {
    match reply {
        Reply::Integer(count) => count.cast_unsigned(),
        Reply::Version(cursor) => *cursor,
        Reply::Seen(seen) => seen.record.as_ref().map_or(0, |it| it.0.kind.data_type() as u64),
        Reply::Listing(page) => {
            page.items.iter().map(|it| hash_key(&it.key)).fold(0, u64::wrapping_add)
        }
        Reply::Transaction(done) => {
            let chain =
                |sum: u64, it| hash_key([sum, digest(it)].map(u64::to_le_bytes).as_flattened());
            done.replies.iter().fold(0, chain)
        }
        _ => u64::MAX,
    }
}

#[cfg(test)]
mod tests {
    use kv_core::overlay::Source;
    use kv_core::view::key_only;
    use kv_core::{ClusterTime, ListPage, Seen};

    use super::*;

    const KEYS: Command<'static> = Command::Keys { pattern: b"*" };

    struct Empty;

    impl Source for Empty {
        fn read(&mut self, _: &Command<'_>) -> Option<Reply> {
            Some(Reply::Seen(Box::new(Seen { time: ClusterTime::default(), record: None })))
        }
    }

    fn page(keys: &'static str) -> Reply {
        let items = keys.split(' ').map(|key| key_only(key.into())).collect();
        Reply::Listing(Box::new(ListPage { items, ..ListPage::default() }))
    }

    #[test]
    fn a_script_runs_again_if_it_writes_or_if_a_listing_has_changed_beside_its_other_reads() {
        let (mut listings, mut overlay) = (Listings::default(), Overlay::new(0, 0));
        overlay.begin_unit();
        listings.begin();
        listings.record(&KEYS, &page("a b"));
        let check = |listings: &Listings, overlay: &Overlay, unit, now| {
            listings.validate::<()>(overlay, unit, |_| Ok(page(now))).err()
        };
        assert!(check(&listings, &overlay, 0, "a").is_none());
        listings.note_other_command();
        assert!(check(&listings, &overlay, 0, "b a").is_none());
        for now in ["a", "a c", "a b c"] {
            assert!(matches!(check(&listings, &overlay, 0, now), Some(Stop::Conflict)), "{now}");
        }
        overlay.execute(&mut Empty, &Command::Increment { key: b"n", by: 1 }).unwrap();
        assert!(matches!(check(&listings, &overlay, 0, "a b"), Some(Stop::Conflict)));
        assert!(matches!(check(&listings, &overlay, 1, "a b"), Some(Stop::Preempted)));
        assert!(check(&Listings::default(), &overlay, 0, "a").is_none());
    }
}
