//! One run of one test: its process group, its temporary directory and its output.

use std::env;
use std::fs::{self, File};
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{self, Child, Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result};
use rustix::fs::{StatVfsMountFlags, statvfs};
use xtask::sh;

use crate::runner::discover::Test;
use crate::runner::policy;

/// A tmpfs, on which `fsync` costs nothing and no test waits for another's writes.
const MEMORY: &str = "/dev/shm";
/// Containers have 64 MiB there by default, which is less than a node keeps in reserve.
const MEMORY_FREE_MIN: u64 = 4 << 30;
/// The variables by which tests find what the scripts in `.ci` have put under `target`.
const PEERS: [(&str, &str); 3] = [
    ("KONTIKI_PYTHON", "target/python/bin/python"),
    ("NODE_PATH", "target/node/node_modules"),
    ("KONTIKI_VALKEY", "target/valkey/bin/valkey-server"),
];

/// The directories that hold the temporary files of all tests.
#[derive(Debug)]
pub(super) struct Scratch {
    disk: PathBuf,
    /// The same as `disk` on a machine without a suitable tmpfs.
    memory: PathBuf,
    attempts: u64,
    _removal: Cleanup,
}

impl Scratch {
    pub(super) fn new() -> Result<Self> {
        let name = format!("kontiki-test-{}", process::id());
        let disk = env::temp_dir().join(&name);
        let is_usable = statvfs(MEMORY).is_ok_and(|it| {
            let forbidden = StatVfsMountFlags::NOEXEC | StatVfsMountFlags::RDONLY;
            it.f_bavail * it.f_frsize >= MEMORY_FREE_MIN && !it.f_flag.intersects(forbidden)
        });
        let memory = match is_usable {
            true => Path::new(MEMORY).join(name),
            false => disk.clone(),
        };
        for directory in [&disk, &memory] {
            fs::create_dir_all(directory).with_context(|| directory.display().to_string())?;
        }
        Ok(Self {
            _removal: Cleanup::new(r#"rm -rf -- "$@""#, &[&disk, &memory])?,
            disk,
            memory,
            attempts: 0,
        })
    }
}

/// How an attempt ended.
#[derive(Debug)]
pub(super) struct Outcome {
    /// The exit status or the timeout, unless it passed.
    pub(super) failure: Option<String>,
    /// Standard output and standard error, interleaved.
    pub(super) output: String,
    pub(super) took: Duration,
}

/// A running test.
#[derive(Debug)]
pub(super) struct Attempt {
    child: Child,
    /// Kills the test's process group, and with it any process that the test left behind.
    group: Option<Cleanup>,
    directory: PathBuf,
    log: PathBuf,
    started: Instant,
}

impl Attempt {
    pub(super) fn start(test: &Test, scratch: &mut Scratch) -> Result<Self> {
        scratch.attempts += 1;
        let parent = match policy::needs_disk(test) {
            true => &scratch.disk,
            false => &scratch.memory,
        };
        let directory = parent.join(scratch.attempts.to_string());
        let log = directory.with_extension("log");
        fs::create_dir(&directory).with_context(|| directory.display().to_string())?;
        let output = File::create(&log).with_context(|| log.display().to_string())?;
        let group = Cleanup::new("kill -KILL 0", &[])?;
        let mut command = Command::new(&test.binary);
        for (variable, path) in PEERS {
            let path = sh::root().join(path);
            if env::var_os(variable).is_none() && path.exists() {
                command.env(variable, path);
            }
        }
        let child = command
            .args([&test.name, "--exact", "--nocapture", "--quiet"])
            .current_dir(&test.directory)
            .env("CARGO_MANIFEST_DIR", &test.directory)
            .env("TMPDIR", &directory)
            // Without a bytecode cache, every Python process compiles all that it imports.
            .env("PYTHONPYCACHEPREFIX", scratch.memory.join("pycache"))
            .env_remove("PYTHONDONTWRITEBYTECODE")
            .process_group(group.0.id().try_into()?)
            .stdin(Stdio::null())
            .stdout(output.try_clone()?)
            .stderr(output)
            .spawn()
            .with_context(|| format!("cannot run {}", test.binary.display()))?;
        Ok(Self { child, group: Some(group), directory, log, started: Instant::now() })
    }

    pub(super) fn elapsed(&self) -> Duration {
        self.started.elapsed()
    }

    /// Returns the outcome once the test has exited or has been killed for exceeding `timeout`.
    pub(super) fn poll(&mut self, timeout: Duration) -> Result<Option<Outcome>> {
        let took = self.elapsed();
        let failure = match self.child.try_wait()? {
            Some(status) => (!status.success()).then(|| status.to_string()),
            None if took > timeout => Some(format!("killed after {timeout:?}")),
            None => return Ok(None),
        };
        self.group = None;
        self.child.wait()?;
        let output = String::from_utf8_lossy(&fs::read(&self.log)?).into_owned();
        // A dying process may still be writing there; the rest goes with the `Scratch`.
        let _best_effort = fs::remove_dir_all(&self.directory);
        Ok(Some(Outcome { failure, output, took }))
    }
}

/// A shell in a new process group that runs a command when its standard input closes: when this
/// is dropped, and also when the runner is interrupted or killed.
#[derive(Debug)]
struct Cleanup(Child);

impl Cleanup {
    fn new(command: &str, arguments: &[&Path]) -> Result<Self> {
        let shell = Command::new("sh")
            .args(["-c", &format!("read -r line; {command}"), "sh"])
            .args(arguments)
            .process_group(0)
            .stdin(Stdio::piped())
            .spawn();
        Ok(Self(shell.context("cannot run sh")?))
    }
}

impl Drop for Cleanup {
    fn drop(&mut self) {
        // `wait` closes the pipe first.
        if let Err(error) = self.0.wait() {
            eprintln!("warning: cannot clean up after a test: {error}");
        }
    }
}
