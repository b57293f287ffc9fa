//! Restricts the admin service to the system user who runs the server.
//!
//! Each start draws a [`Secret`] and writes it to a private file. A client asks the server for that
//! file's path, so it needs neither the server's data directory nor its environment.

use std::io::{self, Write as _};
use std::path::{Path, PathBuf};

use kv::store::Location;
use listen::Secret;
use listen::grpc::Peer;
use parking_lot::Mutex;
use tempfile::{Builder, TempPath};
use tonic::{Request, Status};

/// The header in which a client presents the secret.
pub(crate) const HEADER: &str = "kontiki-secret";
const FILE_PREFIX: &str = "market-admin-";

/// A running server's secret. Its file is removed when it is dropped.
#[derive(Debug)]
pub(crate) struct AdminSecret {
    secret: Secret,
    directory: PathBuf,
    port: u16,
    file: Mutex<TempPath>,
}

impl AdminSecret {
    /// Creates the secret of the server at `port`, whose store is open: in its data directory, or
    /// else in the directory for temporary files.
    pub(crate) fn create(store: &Location, port: u16) -> io::Result<Self> {
        let directory = match store {
            Location::Directory(directory) => {
                remove_stale(directory)?;
                directory.canonicalize()?
            }
            Location::Cluster(_) => std::env::temp_dir().canonicalize()?,
        };
        let secret = Secret::generate()?;
        let file = Mutex::new(write(&secret, &directory, port)?);
        Ok(Self { secret, directory, port, file })
    }

    /// Returns the file's path. It writes a new file if a cleaner of temporary files has removed it.
    pub(crate) fn locate(&self) -> io::Result<PathBuf> {
        let mut file = self.file.lock();
        if !file.try_exists()? {
            *file = write(&self.secret, &self.directory, self.port)?;
        }
        Ok(file.to_path_buf())
    }

    /// Admits a request from this host that presents the secret.
    pub(crate) fn admit<T>(&self, request: &Request<T>) -> Result<(), Status> {
        check_host(request)?;
        let presented = request.metadata().get(HEADER);
        if presented.is_some_and(|it| self.secret.matches(it.as_bytes())) {
            return Ok(());
        }
        let why = "the admin service accepts only the system user who runs the market";
        Err(Status::permission_denied(why))
    }
}

/// Refuses a request from another host.
pub(crate) fn check_host<T>(request: &Request<T>) -> Result<(), Status> {
    let address = request.extensions().get::<Peer>().and_then(|peer| peer.address);
    if address.is_some_and(|address| address.ip().to_canonical().is_loopback()) {
        return Ok(());
    }
    let why = "the admin service accepts only clients on the market's own host";
    Err(Status::permission_denied(why))
}

/// Reads the file that the server at `address` has named. The file's name must have that port:
/// otherwise any server could make its clients send it the secret of another.
pub(crate) fn read(file: &Path, address: &str) -> Result<Secret, Status> {
    let port = address.trim_end_matches('/').rsplit(':').next().unwrap_or_default();
    let name = file.file_name().unwrap_or_default().to_string_lossy();
    if !name.starts_with(FILE_PREFIX) || !name.ends_with(&suffix(port)) {
        let why = "the admin service cannot be used through a proxy: give the market's own address";
        return Err(Status::permission_denied(why));
    }
    Secret::read(file).map_err(|error| {
        Status::permission_denied(format!(
            "cannot read the market's secret {}: {error}; run this command on the market's host, \
             as the system user who runs the market",
            file.display()
        ))
    })
}

fn suffix(port: impl core::fmt::Display) -> String {
    format!("-{port}.secret")
}

/// The file has mode 0600 and a random name, which another user of a shared directory cannot take
/// first.
fn write(secret: &Secret, directory: &Path, port: u16) -> io::Result<TempPath> {
    let mut file =
        Builder::new().prefix(FILE_PREFIX).suffix(&suffix(port)).tempfile_in(directory)?;
    file.write_all(secret.as_str().as_bytes())?;
    Ok(file.into_temp_path())
}

/// Removes the files of servers that were killed.
fn remove_stale(directory: &Path) -> io::Result<()> {
    for entry in directory.read_dir()? {
        let entry = entry?;
        if entry.file_name().to_string_lossy().starts_with(FILE_PREFIX) {
            std::fs::remove_file(entry.path())?;
        }
    }
    Ok(())
}
