//! One server of Kontiki or Kvrocks with a memory budget.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};

use crate::process::{Server, peak_resident_bytes};
use crate::systems::{Programs, ask, free_ports};

const WAIT_MAX: Duration = Duration::from_hours(1);

/// A wait pauses for this fraction of its duration so far, which bounds the error of a timing.
const PAUSE_PART: u32 = 50;

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Product {
    Kontiki,
    Kvrocks,
}

impl Product {
    pub(super) fn directory(self, programs: &Programs) -> PathBuf {
        programs.directory.join(format!("large-{self:?}").to_lowercase())
    }
}

#[derive(Debug)]
pub(super) struct Node<'p> {
    programs: &'p Programs,
    product: Product,
    /// For RESP. Kontiki's gRPC and HTTP ports follow it.
    pub(super) port: u16,
    directory: PathBuf,
    command: Command,
    server: Option<Server>,
}

impl<'p> Node<'p> {
    /// Starts an empty server, which follows the one on the port `leader` if there is one.
    pub(super) fn start(
        programs: &'p Programs,
        product: Product,
        memory_mib: u64,
        leader: Option<u16>,
    ) -> Result<Self> {
        let port = free_ports()?;
        let directory = product.directory(programs).join(port.to_string());
        fs::create_dir_all(&directory)?;
        let buffer_mib = write_buffer_mib(memory_mib);
        let mut command;
        if product == Product::Kontiki {
            command = Command::new(&programs.kontiki);
            command.args(["serve", "--data-dir"]).arg(&directory);
            command.args(["--engine-memory", &format!("{memory_mib}MiB")]);
            command.args([
                "--checkpoint-dirty",
                &format!("{buffer_mib}MiB"),
                "--engine-compression",
            ]);
            command.args(["--resp-listen", &address(port), "--grpc-listen", &address(port + 1)]);
            command.args(["--http-listen", &address(port + 2)]);
            if let Some(leader) = leader {
                command.args(["--node-id", "2", "--learner", "--join", &address(leader + 1)]);
            }
        } else {
            command = Command::new("kvrocks");
            command.args(["--bind", "127.0.0.1", "--port", &port.to_string(), "--dir"]);
            command.arg(&directory);
            command.args(["--rocksdb.block_cache_size", &memory_mib.to_string()]);
            command.args(["--rocksdb.write_buffer_size", &buffer_mib.to_string()]);
            command.args([
                "--rocksdb.compression",
                "lz4",
                "--rocksdb.compression_start_level",
                "0",
            ]);
            // By default it keeps 16 GB of old logs for its replicas.
            command.args(["--rocksdb.wal_size_limit_mb", "0", "--rocksdb.wal_ttl_seconds", "0"]);
            if let Some(leader) = leader {
                command.args(["--slaveof", &format!("127.0.0.1 {leader}")]);
            }
        }
        let mut node = Self { programs, product, port, directory, command, server: None };
        node.spawn()?;
        Ok(node)
    }

    /// Restarts the server so that it syncs every write. Kvrocks does not at first, which shortens
    /// its loading.
    pub(super) fn restart_with_syncs(&mut self) -> Result<()> {
        self.kill();
        if self.product == Product::Kvrocks {
            self.command.args(["--rocksdb.write_options.sync", "yes"]);
        }
        self.spawn()
    }

    pub(super) fn spawn(&mut self) -> Result<()> {
        let log = self.directory.with_extension("log");
        self.server = Some(Server::start(&mut self.command, &log)?);
        Ok(())
    }

    pub(super) fn kill(&mut self) {
        self.server = None;
    }

    pub(super) fn pids(&self) -> Vec<u32> {
        self.server.iter().flat_map(Server::pids).collect()
    }

    pub(super) fn peak_megabytes(&self) -> f64 {
        peak_resident_bytes(&self.pids()) as f64 / 1e6
    }

    pub(super) fn wait_until(&mut self, is_ready: impl Fn(&Self) -> bool) -> Result<()> {
        let began = Instant::now();
        while !is_ready(self) {
            let server = self.server.as_mut().context("the server was killed")?;
            ensure!(!server.has_ended()?, "the server ended: see its log");
            ensure!(began.elapsed() < WAIT_MAX, "not ready within {WAIT_MAX:?}");
            thread::sleep(began.elapsed() / PAUSE_PART);
        }
        Ok(())
    }

    /// Reads a key from this server's own copy.
    pub(super) fn read_locally(&self, key: &str) -> Result<String> {
        match self.product {
            Product::Kontiki => self.client(&["get", key, "--stale", "--timeout", "100ms"]),
            Product::Kvrocks => ask(self.port, &["GET", key]),
        }
    }

    /// Writes a durable, independent copy of the data into a directory.
    pub(super) fn back_up(&mut self, target: &Path) -> Result<()> {
        if self.product == Product::Kontiki {
            return self.client(&["backup", &target.join("backup").to_string_lossy()]).map(drop);
        }
        ask(self.port, &["BGSAVE"])?;
        self.wait_until(|node| {
            let info = ask(node.port, &["INFO", "persistence"]);
            info.is_ok_and(|it| it.contains("bgsave_in_progress:0"))
        })?;
        for file in fs::read_dir(self.directory.join("backup")).context("BGSAVE wrote nothing")? {
            let file = file?;
            let copy = target.join(file.file_name());
            fs::copy(file.path(), &copy)?;
            File::open(copy)?.sync_all()?;
        }
        Ok(())
    }

    fn client(&self, words: &[&str]) -> Result<String> {
        let mut command = Command::new(&self.programs.kontiki);
        let output = command.args(words).args(["--endpoint", &address(self.port + 1)]).output()?;
        ensure!(output.status.success(), "{words:?}: {}", String::from_utf8_lossy(&output.stderr));
        Ok(String::from_utf8(output.stdout)?.trim().to_owned())
    }
}

pub(super) const fn write_buffer_mib(memory_mib: u64) -> u64 {
    memory_mib.div_ceil(4)
}

fn address(port: u16) -> String {
    format!("127.0.0.1:{port}")
}
