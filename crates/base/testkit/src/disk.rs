//! A file system that is small enough to fill.

use std::fs::{self, File};
use std::io;
use std::path::Path;
use std::process::Command;

use tempfile::TempDir;

use crate::peers;

/// A private tmpfs, mounted until this is dropped.
#[derive(Debug)]
pub struct SmallDisk(TempDir);

impl SmallDisk {
    /// Mounts one with these options, such as `size=24m`. Reports a skip and returns `None` if
    /// this process may not mount.
    #[must_use]
    pub fn mount(options: &str) -> Option<Self> {
        let dir = TempDir::new().expect("a temporary directory");
        let mount = Command::new("mount")
            .args(["-t", "tmpfs", "-o", options, "tmpfs"])
            .arg(dir.path())
            .output();
        if mount.is_ok_and(|output| output.status.success()) {
            return Some(Self(dir));
        }
        peers::skip("mounting a small file system needs root");
        None
    }

    /// The mount point.
    #[must_use]
    pub fn path(&self) -> &Path {
        self.0.path()
    }

    /// Takes all free space, until [`Self::free`].
    pub fn fill(&self) {
        let mut ballast = File::create(self.path().join("ballast")).expect("room for a name");
        let error = io::copy(&mut io::repeat(1), &mut ballast).expect_err("the input is endless");
        assert_eq!(error.kind(), io::ErrorKind::StorageFull);
    }

    /// Undoes [`Self::fill`].
    pub fn free(&self) {
        fs::remove_file(self.path().join("ballast")).expect("the disk was filled");
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        // Lazily: after a failure, nodes may still have files open. A panic here would abort.
        let _best_effort = Command::new("umount").arg("-l").arg(self.path()).status();
    }
}
