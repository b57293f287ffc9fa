//! A cache of verified passwords.
//!
//! A verification takes about 20 ms of CPU time. After a failover a thousand clients reconnect at
//! once, so nodes share their caches. An entry is an HMAC of the password keyed with its salted
//! hash, and is useless without that hash. Entries are kept in memory only, and dropped when the
//! password is removed.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use accounts::password::Digest;
use parking_lot::Mutex;
use ring::hmac;

use crate::pool::sha256;

/// The maximum number of cache entries.
const KNOWN_MAX: usize = 65_536;

/// The maximum number of entries sent at once. The newest are preferred.
const SENT_MAX: usize = 16_384;

/// The size of an encoded entry.
const PROOF_BYTES: usize = 24;

/// Identifies a hash.
type Id = [u8; 8];
/// Identifies the password that matches it.
type Mark = [u8; 16];

/// The process's cache of verified passwords.
#[derive(Debug)]
pub struct Proofs(Mutex<Cache>);

#[derive(Debug)]
struct Cache {
    by_hash: Option<HashMap<Id, Proof>>,
    /// The entries by sequence number, oldest first.
    order: BTreeMap<u64, Id>,
    /// The number of entries ever added.
    count: u64,
    /// Entries verified locally and not yet sent to other nodes.
    news: Vec<Id>,
}

#[derive(Clone, Copy, Debug)]
struct Proof {
    mark: Mark,
    number: u64,
}

static SHARED: Proofs = Proofs::new();

impl Proofs {
    const fn new() -> Self {
        Self(Mutex::new(Cache {
            by_hash: None,
            order: BTreeMap::new(),
            count: 0,
            news: Vec::new(),
        }))
    }

    /// The instance of this process.
    #[must_use]
    pub const fn shared() -> &'static Self {
        &SHARED
    }

    /// The first of these hashes that a password is known to match.
    pub(crate) fn find(&self, digest: &Digest, hashes: &[Arc<str>]) -> Option<usize> {
        hashes.iter().position(|hash| {
            let known = self.0.lock().get(id_of(hash));
            known.is_some_and(|mark| mark == mark_of(digest, hash))
        })
    }

    /// Records that a password matches a hash.
    pub(crate) fn add(&self, digest: &Digest, hash: &str) {
        let id = id_of(hash);
        let mut known = self.0.lock();
        known.put(id, mark_of(digest, hash));
        if known.news.len() < SENT_MAX {
            known.news.push(id);
        }
    }

    /// Drops the entry of a hash that no user has any more.
    pub fn forget(&self, hash: &str) {
        self.0.lock().remove(id_of(hash));
    }

    /// Encodes the entries added since the last call, for other nodes.
    pub fn news(&self) -> Vec<u8> {
        let mut known = self.0.lock();
        let news = core::mem::take(&mut known.news);
        known.describe(news.iter())
    }

    /// Encodes the newest entries, for another node.
    pub fn all(&self) -> Vec<u8> {
        let known = self.0.lock();
        let newest = known.order.values().rev().take(SENT_MAX);
        known.describe(newest.rev())
    }

    /// Adds the entries that another node encoded.
    pub fn learn(&self, encoded: &[u8]) {
        let mut known = self.0.lock();
        let before = known.count;
        for proof in encoded.chunks_exact(PROOF_BYTES) {
            if let Some((id, mark)) = proof.split_first_chunk()
                && let Ok(mark) = mark.try_into()
            {
                known.put(*id, mark);
            }
        }
        let new = known.count - before;
        if new > 0 {
            metrics::counter!("kontiki_passwords_told_total").increment(new);
        }
    }
}

impl Cache {
    fn get(&self, id: Id) -> Option<Mark> {
        Some(self.by_hash.as_ref()?.get(&id)?.mark)
    }

    fn put(&mut self, id: Id, mark: Mark) {
        let by_hash = self.by_hash.get_or_insert_default();
        if let Some(known) = by_hash.get_mut(&id) {
            known.mark = mark;
            return;
        }
        let number = self.count;
        self.count += 1;
        by_hash.insert(id, Proof { mark, number });
        self.order.insert(number, id);
        if self.order.len() > KNOWN_MAX
            && let Some((_, oldest)) = self.order.pop_first()
        {
            by_hash.remove(&oldest);
        }
    }

    fn remove(&mut self, id: Id) {
        let by_hash = self.by_hash.as_mut();
        if let Some(proof) = by_hash.and_then(|by_hash| by_hash.remove(&id)) {
            self.order.remove(&proof.number);
        }
    }

    fn describe<'a>(&self, ids: impl Iterator<Item = &'a Id>) -> Vec<u8> {
        let proofs = ids.filter_map(|id| Some((id, self.get(*id)?)));
        proofs.flat_map(|(id, mark)| id.iter().copied().chain(mark)).collect()
    }
}

fn id_of(hash: &str) -> Id {
    first_bytes(&sha256(hash.as_bytes()))
}

fn mark_of(digest: &Digest, hash: &str) -> Mark {
    let key = hmac::Key::new(hmac::HMAC_SHA256, hash.as_bytes());
    first_bytes(hmac::sign(&key, digest).as_ref())
}

fn first_bytes<const N: usize>(bytes: &[u8]) -> [u8; N] {
    *bytes.first_chunk().expect("SHA-256 has 32 bytes")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_one_node_found_others_know_until_it_is_forgotten() {
        let (here, there) = (Proofs::new(), Proofs::new());
        let (right, wrong) = (sha256(b"right"), sha256(b"wrong"));
        let hashes = [Arc::from("a hash"), Arc::from("another hash")];
        here.add(&right, &hashes[1]);
        assert_eq!(here.find(&right, &hashes), Some(1));
        let encoded = here.news();
        assert_eq!(encoded.len(), PROOF_BYTES);
        assert_eq!(here.news(), Vec::new());
        assert_eq!(here.all(), encoded);
        assert_eq!(there.find(&right, &hashes), None);
        there.learn(&encoded);
        assert_eq!(there.find(&right, &hashes), Some(1));
        assert_eq!(there.find(&wrong, &hashes), None);
        assert_eq!(there.find(&right, &hashes[..1]), None);
        // Proofs learned from a peer are not forwarded.
        assert_eq!(there.news(), Vec::new());
        there.forget(&hashes[1]);
        assert_eq!(there.find(&right, &hashes), None);
        // A truncated proof is ignored.
        there.learn(&encoded[1..]);
        assert_eq!(there.find(&right, &hashes), None);
    }

    #[test]
    fn what_was_forgotten_and_came_back_is_the_newest() {
        let proofs = Proofs::new();
        let password = sha256(b"password");
        proofs.add(&password, "first");
        proofs.add(&password, "second");
        let encoded = proofs.all();
        proofs.forget("first");
        assert_eq!(proofs.all(), encoded[PROOF_BYTES..]);
        // No stale entry remains that could evict others or be sent twice.
        assert_eq!(proofs.0.lock().order.len(), 1);
        proofs.add(&password, "first");
        let (first, second) = encoded.split_at(PROOF_BYTES);
        assert_eq!(proofs.all(), [second, first].concat());
    }

    #[test]
    fn only_so_many_are_remembered() {
        let proofs = Proofs::new();
        for number in 0..KNOWN_MAX as u64 + 10 {
            let mut encoded = number.to_le_bytes().to_vec();
            encoded.extend([0; 16]);
            proofs.learn(&encoded);
        }
        let known = proofs.0.lock();
        assert_eq!(known.get(9_u64.to_le_bytes()), None);
        assert!(known.get(10_u64.to_le_bytes()).is_some());
        assert_eq!(known.order.len(), KNOWN_MAX);
    }
}
