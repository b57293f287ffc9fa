//! A real Redis server, the reference of the differential tests.

use std::net::{Ipv4Addr, SocketAddr, TcpStream};
use std::path::Path;
use std::process::{Command, Stdio};

use tempfile::TempDir;

use crate::{Process, eventually, free_ports, peers};

/// A private, empty `redis-server` with one database and no persistence.
#[derive(Debug)]
pub struct Redis {
    address: SocketAddr,
    _process: Process,
    _dir: TempDir,
}

impl Redis {
    /// Starts the server and waits until it listens. Returns `None` if it is not installed.
    #[must_use]
    pub fn start() -> Option<Self> {
        Self::start_with(&[])
    }

    /// Like [`Redis::start`], with more command-line options.
    #[must_use]
    pub fn start_with(options: &[&str]) -> Option<Self> {
        Some(Self::start_program(&peers::program("redis-server")?, options))
    }

    /// Like [`Redis::start_with`], with the program of another version, or with Valkey's.
    #[must_use]
    pub fn start_program(program: &Path, options: &[&str]) -> Self {
        Self::start_at(program, (Ipv4Addr::LOCALHOST, free_ports(1)).into(), options)
    }

    /// Kills the server, and starts one without data or options at its address.
    #[must_use]
    pub fn restart_empty(self) -> Option<Self> {
        let address = self.address;
        drop(self);
        Some(Self::start_at(&peers::program("redis-server")?, address, &[]))
    }

    fn start_at(program: &Path, address: SocketAddr, options: &[&str]) -> Self {
        let dir = TempDir::new().expect("a temporary directory");
        let child = Command::new(program)
            .args(["--bind", "127.0.0.1", "--port", &address.port().to_string()])
            .args(["--save", "", "--dir"])
            .arg(dir.path())
            .args(options)
            .stdout(Stdio::null())
            .spawn();
        let mut process = Process(child.expect("redis-server starts"));
        eventually("redis-server listens", || {
            assert!(!process.has_ended(), "redis-server exited at startup");
            TcpStream::connect(address).is_ok()
        });
        Self { address, _process: process, _dir: dir }
    }

    /// The address that it listens on.
    #[must_use]
    pub const fn address(&self) -> SocketAddr {
        self.address
    }
}
