//! A real file system on a disk that loses a write: the faults of `crash.rs`, under Linux itself.
//!
//! The disk is a sparse file in a memory file system. When that is full, writes to parts that were never
//! written fail.

use std::fs::{self, File};
use std::io::Write as _;
use std::path::PathBuf;
use std::process::Command;

use bytes::Bytes;
use stdx::{ByteSize, GroupId, LogIndex, Term};
use tempfile::TempDir;
use wal::{Append, Format, LogEntry, Opened, Options, WalError};

use crate::model::{formats, options};

struct ForgetfulDisk {
    dir: TempDir,
}

impl ForgetfulDisk {
    /// `None`, with a message, when this process may not mount anything.
    fn new() -> Option<Self> {
        let mkfs = testkit::peers::program("mkfs.ext4")?;
        let disk = Self { dir: TempDir::new().unwrap() };
        let (below, above) = (disk.below(), disk.above());
        fs::create_dir(&below).unwrap();
        fs::create_dir(&above).unwrap();
        let image = below.join("image");
        let made = run(Command::new("mount")
            .args(["-t", "tmpfs", "-o", "size=24m", "tmpfs"])
            .arg(&below))
            && File::create(&image).is_ok_and(|file| file.set_len(64 << 20).is_ok())
            // No journal: it would detect the failure and stop the file system.
            && run(Command::new(mkfs).args(["-q", "-O", "^has_journal"]).arg(&image))
            && disk.mount();
        if !made {
            testkit::peers::skip("mounting a loop device needs root");
        }
        made.then_some(disk)
    }

    /// The directory that holds the disk image.
    fn below(&self) -> PathBuf {
        self.dir.path().join("below")
    }

    /// The mount point.
    fn above(&self) -> PathBuf {
        self.dir.path().join("above")
    }

    fn mount(&self) -> bool {
        let mut attach = Command::new("losetup");
        let attached = attach.args(["--find", "--show"]).arg(self.below().join("image")).output();
        let Ok(attached) = attached else {
            return false;
        };
        let device = String::from_utf8_lossy(&attached.stdout).trim().to_owned();
        // Limit requests to one page: Linux reports a partial write to a loop device as a success.
        let name = device.trim_start_matches("/dev/");
        let limit = format!("/sys/block/{name}/queue/max_sectors_kb");
        let is_mounted = fs::write(limit, "4").is_ok()
            && run(Command::new("mount").arg(&device).arg(self.above()));
        // The loop device stays attached until it is unmounted.
        run(Command::new("losetup").args(["--detach", &device])) && is_mounted
    }

    /// Makes all further writes to never-written blocks fail.
    fn fail(&self) {
        let mut ballast = File::create(self.below().join("ballast")).unwrap();
        while ballast.write_all(&[1; 64 << 10]).is_ok() {}
    }

    fn work_again(&self) {
        fs::remove_file(self.below().join("ballast")).unwrap();
    }

    /// Drops the page cache, leaving only what is on the disk.
    fn forget_the_cache(&self) {
        assert!(run(Command::new("umount").arg(self.above())));
        assert!(self.mount());
    }
}

impl Drop for ForgetfulDisk {
    fn drop(&mut self) {
        for dir in [self.above(), self.below()] {
            run(Command::new("umount").arg("-l").arg(dir));
        }
    }
}

fn run(command: &mut Command) -> bool {
    command.output().is_ok_and(|output| output.status.success())
}

#[test]
fn what_linux_shows_after_a_failed_sync_is_written_again() {
    let Some(disk) = ForgetfulDisk::new() else {
        return;
    };
    let group = GroupId::new(1);
    let append = |opened: &mut Opened, index: u64, bytes: usize| {
        let entries = [LogEntry {
            index: LogIndex::new(index),
            term: Term::new(1),
            kind: 1,
            payload: Bytes::from(vec![b'x'; bytes]),
        }];
        let append = Append::entries(group, &entries);
        opened.log.append(&[append]).unwrap();
        opened.log.sync()
    };
    for format in formats() {
        let dir = disk.above().join(format.name());
        let open = |format: &Format| {
            let options = Options { segment_bytes: ByteSize::mib(4), ..options(format) };
            wal::open(&dir, options).unwrap()
        };
        let mut opened = open(&format);
        append(&mut opened, 1, 10).unwrap();
        disk.fail();
        let failed = append(&mut opened, 2, 1 << 20).unwrap_err();
        assert!(matches!(failed, WalError::Poisoned(_)), "{failed}");
        drop(opened);
        disk.work_again();
        // The page cache still has it, so recovery finds it.
        let found = open(&format).groups[&group].last_index;
        disk.forget_the_cache();
        let kept = open(&format).groups[&group].last_index;
        assert_eq!(kept, found, "{}", format.name());
        assert_eq!(kept, LogIndex::new(2), "{}", format.name());
    }
}
