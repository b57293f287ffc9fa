//! Disks that lose unsynced writes, and damage to the files on them.
//!
//! Each is ext4 on a loop device. A power loss shuts the file system down without a flush, as
//! xfstests do, so that the next mount finds only what had reached the device.

use std::fs::{self, File};
use std::os::unix::fs::{FileExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};

use rustix::ioctl::{Opcode, Setter, ioctl, opcode};
use stdx::Prng;

use super::machines::run;
use crate::cluster::wait_until;

/// No periodic commit and no implicit flush at a rename, which would both hide a missing sync.
const MOUNT_OPTIONS: &str = "loop,commit=600,noauto_da_alloc";
const LOOP_MAJOR: u32 = 7;
const EXT4_IOC_SHUTDOWN: Opcode = opcode::read::<u32>(b'X', 125);
const EXT4_GOING_FLAGS_NOLOGFLUSH: u32 = 2;

/// A mounted image.
#[derive(Debug)]
pub(super) struct Disk {
    image: String,
    mount_point: String,
}

impl Disk {
    pub(super) fn create(image: String, mount_point: &Path, megabytes: u32) -> Self {
        File::create_new(&image).unwrap().set_len(u64::from(megabytes) << 20).unwrap();
        run("mkfs.ext4", &["-q", "-m", "0", &image]);
        let disk = Self { image, mount_point: mount_point.to_str().unwrap().to_owned() };
        disk.mount();
        disk
    }

    fn mount(&self) {
        run("mount", &["-o", MOUNT_OPTIONS, &self.image, &self.mount_point]);
    }

    /// Discards all unsynced writes. No node may be running: each has a copy of the mount.
    #[expect(unsafe_code, reason = "the ioctl has no safe wrapper")]
    pub(super) fn lose_power(&self) {
        let canary = Path::new(&self.mount_point).join(format!("canary-{}", stdx::random_id()));
        fs::write(&canary, "not synced").unwrap();
        let root = File::open(&self.mount_point).unwrap();
        let device = root.metadata().unwrap().dev();
        let outer = fs::metadata(format!("{}/..", self.mount_point)).unwrap().dev();
        let is_ours = rustix::fs::major(device) == LOOP_MAJOR && device != outer;
        assert!(is_ours, "refusing to shut down a file system other than the image");
        // SAFETY: this request reads one `u32` through its argument, and writes no memory.
        unsafe { ioctl(root, Setter::<EXT4_IOC_SHUTDOWN, u32>::new(EXT4_GOING_FLAGS_NOLOGFLUSH)) }
            .unwrap();
        run("umount", &[&self.mount_point]);
        wait_until("the device is released", || run("losetup", &["-j", &self.image]).is_empty());
        self.mount();
        assert_eq!(fs::read(canary).unwrap_or_default(), b"", "an unsynced write has survived");
    }
}

/// Flips a bit in a random file of a stopped node, or truncates it.
pub(super) fn damage(data_dir: &Path, truncates: bool, prng: &mut Prng) {
    let mut paths = files(data_dir);
    prng.shuffle(&mut paths);
    // Half of the time in the log: its few files hold the votes and the latest writes.
    if prng.chance(1, 2) {
        paths.sort_by_key(|it| !it.to_string_lossy().contains("/wal/segment-"));
    }
    for path in paths {
        let bytes = fs::read(&path).unwrap();
        // Preallocated space is left out.
        let Some(last) = bytes.iter().rposition(|byte| *byte != 0) else { continue };
        let (at, file) = (prng.index(last + 1), File::options().write(true).open(&path).unwrap());
        match truncates {
            true => file.set_len(at as u64).unwrap(),
            false => file.write_all_at(&[bytes[at] ^ (1 << prng.below(8))], at as u64).unwrap(),
        }
        file.sync_all().unwrap();
        return println!("damaged {} at byte {at} of {}", path.display(), last + 1);
    }
    panic!("{} has no data", data_dir.display());
}

fn files(path: &Path) -> Vec<PathBuf> {
    if !path.is_dir() {
        return vec![path.to_owned()];
    }
    let mut paths = Vec::from_iter(fs::read_dir(path).unwrap().map(|it| it.unwrap().path()));
    paths.sort();
    paths.iter().flat_map(|it| files(it)).collect()
}
