//! Human-readable metadata about a backup's origin.

use std::fmt::Write as _;

/// A backup's provenance. Everything that a restore needs is in the snapshot itself.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct About {
    /// The cluster, as `kontiki status` shows it.
    pub cluster: String,
    /// The node that it was read from.
    pub node: u64,
    /// The creation time, in milliseconds since 1970 on its creator's clock.
    pub made_ms: u64,
    /// The release that made it.
    pub release: String,
}

impl About {
    pub(crate) fn encode(&self) -> String {
        let Self { cluster, node, made_ms, release } = self;
        let mut text = String::new();
        let fields: [(&str, &dyn std::fmt::Display); 4] =
            [("cluster", cluster), ("node", node), ("made", made_ms), ("release", release)];
        for (name, value) in fields {
            let value = value.to_string().replace('\n', " ");
            // Writing to a string can't fail.
            let _ = writeln!(text, "{name} {value}");
        }
        text
    }

    /// Decodes the output of [`Self::encode`], ignoring unknown names.
    pub(crate) fn decode(text: &[u8]) -> Self {
        let mut about = Self::default();
        for line in String::from_utf8_lossy(text).lines() {
            match line.split_once(' ') {
                Some(("cluster", value)) => value.clone_into(&mut about.cluster),
                Some(("node", value)) => about.node = value.parse().unwrap_or_default(),
                Some(("made", value)) => about.made_ms = value.parse().unwrap_or_default(),
                Some(("release", value)) => value.clone_into(&mut about.release),
                _ => {}
            }
        }
        about
    }
}
