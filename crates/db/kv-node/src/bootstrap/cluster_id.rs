//! A cluster's unique id, and the file `CLUSTER` that holds it.
//!
//! The cluster number in `IDENTITY` and in the handshake is the hash of a name, which clusters may
//! share. The unique id is random: founders agree on it before their first election, a leader draws
//! it for an older cluster, and `kontiki recover` draws a new one. Nodes with data send it in every
//! handshake and heartbeat.

use std::path::{Path, PathBuf};
use std::{fs, io};

use parking_lot::Mutex;

use crate::error::StartError;

const FILE: &str = "CLUSTER";

/// The first line: the file's format.
const HEADER: &str = "kontiki 1";

/// Ends the file of a directory that `kontiki recover` made.
const RECOVERED: &str = "recovered";

/// The unique id of a node's cluster.
#[derive(Debug)]
pub(crate) struct ClusterId {
    file: PathBuf,
    is_recovered: bool,
    id: Mutex<Option<u64>>,
    /// Held while the file is replaced, so that readers of the id never wait for the disk.
    writing: Mutex<()>,
}

impl ClusterId {
    /// Writes the file of a new directory.
    pub(crate) fn create(
        dir: &Path,
        id: Option<u64>,
        is_recovered: bool,
    ) -> Result<(), StartError> {
        write(&dir.join(FILE), id, is_recovered)
    }

    /// Reads the file. Without one, the cluster has no unique id yet.
    pub(crate) fn load(dir: &Path) -> Result<Self, StartError> {
        let file = dir.join(FILE);
        let (id, is_recovered) = match fs::read_to_string(&file) {
            Ok(text) => parse(&text).map_err(|(line, what)| StartError::Malformed {
                file: file.clone(),
                line,
                what,
            })?,
            Err(error) if error.kind() == io::ErrorKind::NotFound => (None, false),
            Err(source) => return Err(StartError::Io { action: "read", path: file, source }),
        };
        Ok(Self { file, is_recovered, id: Mutex::new(id), writing: Mutex::new(()) })
    }

    pub(crate) fn get(&self) -> Option<u64> {
        *self.id.lock()
    }

    /// Whether `kontiki recover` made this directory.
    pub(crate) const fn is_recovered(&self) -> bool {
        self.is_recovered
    }

    /// Changes the id durably.
    pub(crate) fn update(
        &self,
        change: impl FnOnce(Option<u64>) -> Option<u64>,
    ) -> Result<(), StartError> {
        let _writing = self.writing.lock();
        let id = change(self.get());
        if id != self.get() {
            write(&self.file, id, self.is_recovered)?;
            *self.id.lock() = id;
        }
        Ok(())
    }
}

/// The id to keep after a known member has sent its own. Two members differ only if a leader failed
/// while the id was chosen; all then converge on the lower one.
pub(crate) fn merge(own: Option<u64>, theirs: u64) -> u64 {
    own.map_or(theirs, |own| own.min(theirs))
}

fn write(file: &Path, id: Option<u64>, is_recovered: bool) -> Result<(), StartError> {
    let written = match id {
        Some(id) => {
            let end = if is_recovered { format!("{RECOVERED}\n") } else { String::new() };
            files::replace(file, format!("{HEADER}\nid {id:016x}\n{end}").as_bytes())
        }
        None if file.exists() => {
            fs::remove_file(file).and_then(|()| files::sync_names_around(file))
        }
        None => Ok(()),
    };
    written.map_err(|source| StartError::Io { action: "write", path: file.to_path_buf(), source })
}

/// The error is the number of a line and its defect.
fn parse(text: &str) -> Result<(Option<u64>, bool), (usize, &'static str)> {
    let mut lines = text.lines();
    if lines.next() != Some(HEADER) {
        return Err((1, "expected `kontiki 1`"));
    }
    let id = lines.next().and_then(|line| u64::from_str_radix(line.strip_prefix("id ")?, 16).ok());
    let id = id.ok_or((2, "expected `id` and 16 hexadecimal digits"))?;
    match lines.next() {
        None => Ok((Some(id), false)),
        Some(RECOVERED) => Ok((Some(id), true)),
        Some(_) => Err((3, "expected `recovered` or the end")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_id_survives_a_restart_and_a_damaged_file_names_its_line() {
        let dir = tempfile::tempdir().unwrap();
        let load = || ClusterId::load(dir.path()).map(|it| (it.get(), it.is_recovered()));
        assert_eq!(load().unwrap(), (None, false));
        ClusterId::create(dir.path(), Some(7), true).unwrap();
        ClusterId::load(dir.path()).unwrap().update(|own| Some(merge(own, 5))).unwrap();
        assert_eq!(load().unwrap(), (Some(5), true));
        ClusterId::create(dir.path(), None, false).unwrap();
        assert_eq!(load().unwrap(), (None, false));
        for (text, line) in [("", 1), ("kontiki 1\nid x", 2), ("kontiki 1\nid 1\nodd", 3)] {
            fs::write(dir.path().join(FILE), text).unwrap();
            let error = load().unwrap_err().to_string();
            assert!(error.contains(&format!("CLUSTER line {line}")), "{error}");
        }
    }
}
