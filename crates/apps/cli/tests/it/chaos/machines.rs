//! An emulated machine for each node: its own network namespace, file system and clock offset.
//!
//! Needs the private namespaces, with root, that `cargo xtask chaos` creates. They disappear with
//! their last process.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use rustix::fs::{FallocateFlags, fallocate};

use super::disks::Disk;
use crate::cluster::kontiki;

/// The variable that marks this process as running in private namespaces.
const ALONE: &str = "KONTIKI_CHAOS_ALONE";
/// The path of libfaketime, if the Debian package of that name is installed.
const WRONG_CLOCK: &str = "/usr/lib/x86_64-linux-gnu/faketime/libfaketime.so.1";
/// Enough for a node: its log retains about 100 MB, and its data is small.
const DISK_MEGABYTES: u32 = 768;
/// The library that delays syncs. `/run` is private to the namespaces.
const SLOW_SYNC: &str = "/run/slow_sync.so";
/// An unused MAC address: frames sent to it are silently dropped.
const NOWHERE: &str = "02:00:00:00:00:fe";

/// The machines of a cluster.
#[derive(Debug)]
pub(crate) struct Machines {
    pub(super) directory: PathBuf,
    hosts: Vec<String>,
    /// Empty unless [`Self::with_faulty_disks`] was called.
    disks: Vec<Disk>,
}

impl Machines {
    /// Creates `count` machines, if this process is permitted to. Node data goes in `directory`.
    pub(crate) fn new(directory: &Path, count: u16) -> Option<Self> {
        std::env::var_os(ALONE)?;
        run("mount", &["-t", "tmpfs", "tmpfs", "/run"]);
        ip(&["link", "set", "lo", "up"]);
        ip(&["link", "add", "hub", "type", "bridge"]);
        ip(&["addr", "add", "10.97.0.254/24", "dev", "hub"]);
        ip(&["link", "set", "hub", "up"]);
        let machines = Self {
            directory: directory.to_path_buf(),
            hosts: (1..=count).map(|at| format!("10.97.0.{at}")).collect(),
            disks: Vec::new(),
        };
        for (at, host) in machines.hosts.iter().enumerate() {
            let (name, cable) = (name(at), format!("to-{}", name(at)));
            ip(&["netns", "add", &name]);
            let end = ["peer", "name", "eth0", "netns", &name];
            ip(&[&["link", "add", &cable, "type", "veth"], &end[..]].concat());
            ip(&["link", "set", &cable, "master", "hub", "up"]);
            let address = format!("{host}/24");
            ip(&["-n", &name, "addr", "add", &address, "dev", "eth0"]);
            for device in ["lo", "eth0"] {
                ip(&["-n", &name, "link", "set", device, "up"]);
            }
            let disk = machines.disk(at);
            fs::create_dir(&disk).expect("a directory for a disk");
            let size = format!("size={DISK_MEGABYTES}m");
            let place = disk.to_str().expect("a path of text");
            run("mount", &["-t", "tmpfs", "-o", &size, "tmpfs", place]);
            machines.set_clock(at, 0);
        }
        Some(machines)
    }

    /// Replaces the disks by ones that can be slow and lose power.
    pub(crate) fn with_faulty_disks(mut self) -> Self {
        fs::write("/run/slow_sync.c", include_str!("slow_sync.c")).expect("a small file");
        run("cc", &["-shared", "-fPIC", "-o", SLOW_SYNC, "/run/slow_sync.c"]);
        let create =
            |at| Disk::create(format!("/run/{}.ext4", name(at)), &self.disk(at), DISK_MEGABYTES);
        self.disks = (0..self.hosts.len()).map(create).collect();
        self
    }

    /// Discards the unsynced writes on all disks. No node may be running.
    pub(crate) fn lose_power(&self) {
        self.disks.iter().for_each(Disk::lose_power);
    }

    /// Delays each further sync on a machine.
    pub(crate) fn delay_syncs(&self, at: usize, delay: Duration) {
        let file = File::create(self.sync_delay(at)).expect("a small file");
        file.set_len(u64::try_from(delay.as_millis()).unwrap()).unwrap();
    }

    fn sync_delay(&self, at: usize) -> PathBuf {
        self.directory.join(format!("sync-delay-{}", at + 1))
    }

    /// Whether clock faults can be injected.
    pub(crate) fn have_clocks() -> bool {
        Path::new(WRONG_CLOCK).exists()
    }

    pub(crate) fn host(&self, at: usize) -> &str {
        &self.hosts[at]
    }

    /// A command that runs the binary on a machine.
    pub(crate) fn kontiki(&self, at: usize) -> Command {
        let binary = kontiki();
        let mut command = Command::new("ip");
        command.args(["netns", "exec", &name(at)]);
        command.arg(binary.get_program());
        for (variable, value) in binary.get_envs() {
            match value {
                Some(value) => command.env(variable, value),
                None => command.env_remove(variable),
            };
        }
        let libraries = [SLOW_SYNC, WRONG_CLOCK].into_iter().filter(|it| Path::new(it).exists());
        command.env("LD_PRELOAD", Vec::from_iter(libraries).join(":"));
        command.env("SLOW_SYNC_FILE", self.sync_delay(at));
        if Self::have_clocks() {
            command.env("FAKETIME_TIMESTAMP_FILE", self.clock(at));
            command.env("FAKETIME_CACHE_DURATION", "1");
            // Leave the monotonic clock alone: no administrator can set it.
            command.env("FAKETIME_DONT_FAKE_MONOTONIC", "1");
        }
        command
    }

    /// Drops all further packets from one machine to another.
    pub(crate) fn cut(&self, from: usize, to: usize) {
        let to = self.host(to);
        let entry = ["neigh", "replace", to, "lladdr", NOWHERE, "dev", "eth0"];
        ip(&[&["-n", &name(from)], &entry[..], &["nud", "permanent"]].concat());
    }

    /// Heals all partitions.
    pub(crate) fn heal(&self) {
        for at in 0..self.hosts.len() {
            ip(&["-n", &name(at), "neigh", "flush", "nud", "permanent"]);
        }
    }

    /// Limits the rate at which each machine sends, or ends the limit.
    pub(crate) fn limit_rate(&self, megabits: Option<u32>) {
        let change = megabits.map_or_else(
            || "del dev eth0 root".to_owned(),
            |it| format!("add dev eth0 root tbf rate {it}mbit burst 128kb latency 50ms"),
        );
        for at in 0..self.hosts.len() {
            let arguments = format!("-n {} qdisc {change}", name(at));
            run("tc", &Vec::from_iter(arguments.split(' ')));
        }
    }

    /// The mount point of a machine's disk.
    pub(crate) fn disk(&self, at: usize) -> PathBuf {
        self.directory.join(format!("disk-{}", at + 1))
    }

    /// Fills a disk almost completely. Does nothing if it is already that full.
    pub(crate) fn fill_disk(&self, at: usize, left_megabytes: u32) {
        let disk = rustix::fs::statvfs(self.disk(at)).expect("a disk of ours");
        let left = disk.f_bavail * disk.f_frsize;
        let wanted = u64::from(left_megabytes) << 20;
        let file = File::options().create(true).append(true).open(self.disk(at).join("filler"));
        let file = file.expect("a file on the disk");
        let end = file.metadata().expect("it is open").len();
        if left > wanted {
            // This may fail with a full disk, because the node keeps writing.
            let _full = fallocate(file, FallocateFlags::empty(), end, left - wanted);
        } else {
            // Uncompacted checkpoints would use up the rest.
            file.set_len(end.saturating_sub(wanted - left)).expect("a file can shrink");
        }
    }

    /// Frees the space taken by `fill_disk`.
    pub(crate) fn free_disk(&self, at: usize) {
        // Fails if the disk was not filled.
        let _none = fs::remove_file(self.disk(at).join("filler"));
    }

    /// Offsets a machine's clock by `ahead` seconds.
    pub(crate) fn set_clock(&self, at: usize, ahead: i64) {
        // Replaced atomically, because nodes read it constantly.
        let new = self.clock(at).with_extension("new");
        fs::write(&new, format!("{ahead:+}s\n")).expect("a small file");
        fs::rename(new, self.clock(at)).expect("the same directory");
    }

    fn clock(&self, at: usize) -> PathBuf {
        self.directory.join(format!("clock-{}", at + 1))
    }
}

fn name(at: usize) -> String {
    format!("node-{}", at + 1)
}

fn ip(args: &[&str]) {
    run("ip", args);
}

/// Runs a program that must succeed, and returns its output.
pub(super) fn run(program: &str, args: &[&str]) -> Vec<u8> {
    let output = Command::new(program).args(args).output();
    let output = output.unwrap_or_else(|error| panic!("{program}: {error}"));
    let error = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{program} {args:?}: {error}");
    output.stdout
}
