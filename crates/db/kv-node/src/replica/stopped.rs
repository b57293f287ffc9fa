//! The mark of a replica whose group was abandoned. The node keeps its data, but never runs it.
//!
//! ```text
//! groups/N/STOPPED    kontiki-stopped 1
//! ```

use std::io;
use std::path::Path;

pub(crate) const FILE: &str = "STOPPED";

pub(crate) fn mark(dir: &Path) -> io::Result<()> {
    files::make_dir(dir)?;
    files::replace(&dir.join(FILE), b"kontiki-stopped 1\n")
}

pub(crate) fn is_stopped(dir: &Path) -> bool {
    dir.join(FILE).exists()
}
