//! Options for opening a log.

use std::fmt;
use std::sync::Arc;

use stdx::{ByteSize, NodeId};

use crate::text::{EscapedText, PayloadText};

/// The log's owner. It is stored in the directory once and checked at every start, so that a node
/// cannot start with another node's data.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Identity {
    /// The cluster's id, chosen at random when the cluster is created.
    pub cluster: u64,
    /// The node.
    pub node: NodeId,
}

impl fmt::Display for Identity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "node {} of cluster {:016x}", self.node, self.cluster)
    }
}

/// A log's format on disk.
#[derive(Clone, Debug, Default)]
pub enum Format {
    /// Segments of checksummed binary records: fast.
    #[default]
    Binary,
    /// A directory of human-readable files per group: slow, for small logs. The value renders the
    /// payloads.
    Text(Arc<dyn PayloadText>),
}

impl Format {
    /// The text format with payloads escaped.
    #[must_use]
    pub fn escaped_text() -> Self {
        Self::Text(Arc::new(EscapedText))
    }

    /// The format's name in the identity file and in messages.
    #[must_use]
    pub const fn name(&self) -> &'static str {
        match self {
            Self::Binary => "binary",
            Self::Text(_) => "text",
        }
    }
}

/// The options for opening a log.
#[derive(Clone, Debug)]
pub struct Options {
    /// The opener's identity. The directory must be empty or belong to the same node and cluster;
    /// see [`crate::identity`].
    pub identity: Identity,
    /// The log's format. It must be the one that the directory was created with: see
    /// [`crate::format()`].
    pub format: Format,
    /// Size of a segment of the binary format. At least [`crate::limits::SEGMENT_BYTES_MIN`].
    /// Segments made earlier with another size are kept.
    pub segment_bytes: ByteSize,
    /// The maximum number of segments kept for reuse. Fewer are kept if fewer were needed recently.
    pub spare_segments_max: usize,
    /// Kinds of entries that recovery returns with their payload ([`crate::Recovered::special`]).
    pub special_kinds: Vec<u8>,
}

impl Options {
    /// The defaults for one node's log.
    #[must_use]
    pub const fn new(identity: Identity) -> Self {
        Self {
            identity,
            format: Format::Binary,
            segment_bytes: ByteSize::mib(64),
            spare_segments_max: 2,
            special_kinds: Vec::new(),
        }
    }
}
