//! What a listener remembers for the clients of Sentinel's protocol.

use std::collections::BTreeSet;

use parking_lot::Mutex;
use resp::Encoder;

/// The name in Redis's sample configuration, for clients that look theirs up in `SENTINEL MASTERS`.
const DEFAULT_NAME: &[u8] = b"mymaster";

/// The limits on the names that a node remembers.
const NAMES_MAX: usize = 16;
const NAME_BYTES_MAX: usize = 256;

/// A listener's state as a sentinel.
#[derive(Debug)]
pub(super) struct Sentinel {
    /// The listener's `ROLE` is `sentinel`, so it must not be named as a master.
    pub(super) is_dedicated: bool,
    /// The names under which clients know the master. Any name is accepted. There are none until a
    /// client uses this protocol, so that others are sent no announcements.
    names: Mutex<BTreeSet<Vec<u8>>>,
}

impl Sentinel {
    pub(super) fn new(is_dedicated: bool) -> Self {
        Self { is_dedicated, names: Mutex::default() }
    }

    /// Writes the reply to `ROLE` on a dedicated listener.
    pub(super) fn write_role(&self, out: &mut Encoder<'_>) {
        self.add_name(None);
        let names = self.names();
        out.array(2);
        out.bulk(b"sentinel");
        out.array(names.len());
        names.iter().for_each(|name| out.bulk(name));
    }

    pub(super) fn add_name(&self, name: Option<&[u8]>) {
        let mut names = self.names.lock();
        names.insert(DEFAULT_NAME.to_vec());
        if let Some(name) = name.filter(|it| it.len() <= NAME_BYTES_MAX && names.len() < NAMES_MAX)
        {
            names.insert(name.to_vec());
        }
    }

    pub(super) fn names(&self) -> BTreeSet<Vec<u8>> {
        self.names.lock().clone()
    }
}
