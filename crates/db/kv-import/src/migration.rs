//! Recognizes a slot migration in the replication stream of a shard.

use bytes::BytesMut;
use resp::{Value, ValueDecoder};

use crate::request::{Request, string};

/// The commands with which a slot migration appears in the stream.
const COMMANDS: [&str; 4] = ["CLUSTER", "RESTORE-ASKING", "SFLUSH", "TRIMSLOTS"];

pub(crate) fn is_migration(request: &Request) -> bool {
    request.has(0, &COMMANDS)
}

/// Decodes a stream as it is received, which may be long before it is applied.
pub(crate) struct MigrationDetector {
    input: BytesMut,
    decoder: ValueDecoder,
    has_ended: bool,
}

impl MigrationDetector {
    /// Begins between two commands.
    pub(crate) fn new() -> Self {
        Self { input: BytesMut::new(), decoder: ValueDecoder::new(), has_ended: false }
    }

    /// Whether the import will end within the stream so far: it has a migration, or is invalid.
    pub(crate) const fn has_ended(&self) -> bool {
        self.has_ended
    }

    /// Takes the next bytes of the stream.
    pub(crate) fn feed(&mut self, bytes: &[u8]) {
        if !self.has_ended {
            self.input.extend_from_slice(bytes);
        }
        while !self.has_ended {
            self.has_ended = match self.decoder.decode(&mut self.input) {
                Ok(None) => return,
                Ok(Some(Value::Array(words))) if !words.is_empty() => {
                    is_migration(&Request(vec![string(&words[0])]))
                }
                Ok(Some(_)) | Err(_) => true,
            };
        }
    }
}

#[cfg(test)]
mod tests {
    use resp::encode_request;

    use super::*;

    #[test]
    fn a_migration_is_found_across_reads_and_not_within_a_value() {
        let (mut setslot, mut set) = (BytesMut::new(), BytesMut::new());
        encode_request(&mut setslot, &[&b"cluster"[..], b"SETSLOT", b"7", b"STABLE"]);
        encode_request(&mut set, &[&b"SET"[..], b"key", &setslot]);
        let mut detector = MigrationDetector::new();
        for byte in set.iter().chain(&setslot) {
            assert!(!detector.has_ended());
            detector.feed(&[*byte]);
        }
        detector.feed(&set);
        assert!(detector.has_ended());
    }
}
