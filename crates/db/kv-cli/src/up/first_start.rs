//! The flags that only a cluster's first start needs. They are saved until it has completed, so
//! that an interrupted one can be repeated without them.

use std::fs;
use std::io::ErrorKind;
use std::path::Path;

use anyhow::{Context as _, Result};
use serde::{Deserialize, Serialize};

use crate::up::UpArgs;

pub(super) const FILE: &str = "first-start.toml";

#[derive(Debug, Default, Deserialize, Serialize)]
pub(super) struct FirstStart {
    pub(super) groups: Option<u64>,
    #[serde(default)]
    pub(super) zones: Vec<String>,
}

impl FirstStart {
    /// Saves the flags of a new cluster.
    pub(super) fn begin(args: &UpArgs) -> Result<()> {
        Self { groups: args.groups, zones: args.zones.clone() }.save(&args.data_dir)
    }

    /// The given flags, and for those that are omitted, the ones of an incomplete first start.
    pub(super) fn resume(args: &UpArgs) -> Result<Self> {
        let given = Self { groups: args.groups, zones: args.zones.clone() };
        let path = args.data_dir.join(FILE);
        let unreadable = || format!("cannot read {}", path.display());
        let saved: Self = match fs::read_to_string(&path) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(given),
            text => toml::from_str(&text.with_context(unreadable)?).with_context(unreadable)?,
        };
        let zones = if given.zones.is_empty() { saved.zones } else { given.zones };
        let merged = Self { groups: given.groups.or(saved.groups), zones };
        merged.save(&args.data_dir)?;
        Ok(merged)
    }

    /// Forgets the flags, because the cluster itself has its groups and zones now.
    pub(super) fn complete(directory: &Path) -> Result<()> {
        let path = directory.join(FILE);
        match fs::remove_file(&path) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
            removed => removed.with_context(|| format!("cannot delete {}", path.display())),
        }
    }

    fn save(&self, directory: &Path) -> Result<()> {
        let path = directory.join(FILE);
        let written = files::replace(&path, toml::to_string(self)?.as_bytes());
        written.with_context(|| format!("cannot write {}", path.display()))
    }
}
