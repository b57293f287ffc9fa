//! One client's session, which attaches idempotency keys to writes as Kontiki's own client does.

use std::time::SystemTime;

use bytes::Bytes;
use kv_proto::kv::v1::Once;

/// A session, with the idempotency key of its next write.
#[derive(Debug)]
pub struct Session(Once);

impl Session {
    pub fn new(client: u64) -> Self {
        Self(Once {
            session: unique(client).into(),
            sequence: 0,
            previous_key: Bytes::new(),
        })
    }

    /// The idempotency key for a write of this key.
    pub fn next(&mut self, key: Bytes) -> Once {
        self.0.sequence += 1;
        Once {
            session: self.0.session.clone(),
            sequence: self.0.sequence,
            previous_key: std::mem::replace(&mut self.0.previous_key, key),
        }
    }
}

/// An id that is unique across clients and runs.
pub fn unique(client: u64) -> String {
    let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH);
    format!(
        "{:016x}{client:04x}",
        now.unwrap_or_default().as_nanos() as u64
    )
}
