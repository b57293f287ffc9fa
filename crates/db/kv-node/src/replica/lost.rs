//! The mark of a replica whose log this node can no longer read.
//!
//! ```text
//! groups/N/LOST    kontiki-lost 1 | `returns` once the node has requested its removal
//! ```

use std::io;
use std::path::Path;

pub(crate) const FILE: &str = "LOST";

const VERSION_LINE: &str = "kontiki-lost 1\n";

pub(crate) const RETURNS: &str = "kontiki-lost 1\nreturns\n";

/// Marks a group's directory as untrustworthy.
pub(crate) fn lose(dir: &Path) -> io::Result<()> {
    files::replace(&dir.join(FILE), VERSION_LINE.as_bytes())
}

pub(crate) fn is_lost(dir: &Path) -> bool {
    dir.join(FILE).exists()
}
