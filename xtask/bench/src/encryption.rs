//! Certificates for systems that are measured over TLS, and the cipher that they negotiate.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Context as _, Result, ensure};
use xtask::sh;

/// A CA, and a certificate that it signed for this machine.
#[derive(Clone, Debug)]
pub(crate) struct Certificates(PathBuf);

/// Where a system speaks RESP over TLS.
#[derive(Clone, Debug)]
pub(crate) struct Encrypted {
    pub(crate) port: u16,
    /// The trusted CA.
    pub(crate) authority: PathBuf,
}

impl Certificates {
    pub(crate) fn make(kontiki: &Path, directory: PathBuf) -> Result<Self> {
        let certificates = Self(directory);
        let authority = format!("--ca={}", certificates.0.join("ca").display());
        let out = format!("--out={}", certificates.node().display());
        let program = kontiki.display().to_string();
        sh::run(&program, &["cert", "init", &authority], &[])?;
        let node = ["cert", "node", "localhost", "127.0.0.1", &authority, &out];
        sh::run(&program, &node, &[])?;
        Ok(certificates)
    }

    /// `ca.crt`, `tls.crt` and `tls.key` of a server.
    pub(crate) fn node(&self) -> PathBuf {
        self.0.join("node")
    }

    /// A listener that has them.
    pub(crate) fn at(&self, port: u16) -> Encrypted {
        let authority = self.node().join("ca.crt");
        Encrypted { port, authority }
    }
}

impl Encrypted {
    /// The version of TLS and the cipher that a client with OpenSSL, as `redis-benchmark` is one, gets.
    pub(crate) fn cipher(&self) -> Result<String> {
        let address = format!("127.0.0.1:{}", self.port);
        let output = Command::new("openssl")
            .args(["s_client", "-brief", "-connect", &address, "-CAfile"])
            .arg(&self.authority)
            .stdin(Stdio::null())
            .output()
            .context("cannot run openssl")?;
        let said = [output.stdout, output.stderr].concat();
        let said = String::from_utf8_lossy(&said).into_owned();
        let found: Vec<&str> = said
            .lines()
            .filter_map(|line| line.split_once(": "))
            .filter(|(what, _)| ["Protocol version", "Ciphersuite"].contains(what))
            .map(|(_, which)| which.trim())
            .collect();
        ensure!(found.len() == 2, "no TLS at {address}: {said}");
        Ok(found.join(" with "))
    }
}
