//! The marks of a data directory on which no node may run again. Each file holds the reason.
//!
//! ```text
//! MISTAKE    the node was emptied, and has founded a second cluster
//! BANNED     `kontiki recover` has declared the directory lost
//! ```

use std::path::Path;
use std::{fs, io};

use crate::error::StartError;
use crate::replica::failure::halt;
use crate::replica::shared::Shared;

pub(crate) const MISTAKE: &str = "MISTAKE";
const BANNED: &str = "BANNED";

/// Stops the node, and keeps it from starting on its directory. Nothing is deleted.
pub(crate) fn retire(node: &Shared, mark: &str, reason: &str) {
    let file = node.config.data_dir.join(mark);
    if let Err(error) = files::replace(&file, reason.as_bytes()) {
        tracing::error!("cannot write {}: {error}", file.display());
    }
    halt(node, reason);
}

/// Retires a node that has learnt of its ban.
pub(crate) fn obey_ban(node: &Shared) {
    let (own, dir) = (node.identity.node.get(), node.config.data_dir.display());
    let reason = format!(
        "`kontiki recover` has declared node {own} lost, and its groups went on without it. Move \
         {dir} aside, run `kontiki member replace {own}`, and start the node again"
    );
    retire(node, BANNED, &reason);
}

/// Refuses a directory that was retired.
pub(crate) fn check(dir: &Path) -> Result<(), StartError> {
    for path in [MISTAKE, BANNED].map(|mark| dir.join(mark)) {
        match fs::read_to_string(&path) {
            Ok(reason) => return Err(StartError::Retired { reason: reason.into() }),
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(source) => return Err(StartError::Io { action: "read", path, source }),
        }
    }
    Ok(())
}
