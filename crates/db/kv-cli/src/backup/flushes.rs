//! The archive's record of flushes and swaps, which tells an operator when a mistake happened.
//!
//! A file `ID.flushes` has a JSON array of those that an archiver learnt of together, and then a
//! line with its CRC-32C in hexadecimal. The id has the time of the latest, so retention deletes the
//! file with the restore points of that time. Each new archiver writes all that its node remembers,
//! so one flush may be in several files.

use std::collections::BTreeSet;

use anyhow::{Context as _, Result, ensure};
use backup::archive::PointId;
use kv_node::api::diagnosis::Flush;

use super::folder::Folder;

const SUFFIX: &str = ".flushes";
const FILE_BYTES_MAX: u64 = 1 << 20;

/// The most flushes that are listed.
const LISTED_MAX: usize = 100;

/// Stores some flushes; nothing if there are none.
pub(super) fn write(folder: &Folder, flushes: &[Flush]) -> Result<()> {
    let Some(time_ms) = flushes.iter().map(|it| it.at_ms).max() else { return Ok(()) };
    let name = format!("{}{SUFFIX}", PointId { time_ms, nonce: stdx::random_id() });
    let json = serde_json::to_vec(flushes)?;
    folder.write(&name, [&json[..], &trailer(&json)].concat())
}

fn trailer(json: &[u8]) -> Vec<u8> {
    format!("\n{:08x}\n", crc32c::crc32c(json)).into_bytes()
}

fn parse(bytes: &[u8]) -> Result<Vec<Flush>> {
    let (json, rest) = bytes.split_at(bytes.len().saturating_sub(trailer(&[]).len()));
    ensure!(rest == trailer(json), "its checksum does not match");
    Ok(serde_json::from_slice(json)?)
}

/// The names of the files, the earliest first.
fn names(folder: &Folder) -> Result<Vec<String>> {
    let mut names = folder.names()?;
    names.retain(|it| it.ends_with(SUFFIX) && PointId::of_file(it).is_some());
    names.sort_unstable();
    Ok(names)
}

/// Checks every file.
pub(super) fn verify(folder: &Folder) -> Result<()> {
    for name in names(folder)? {
        if let Some(bytes) = folder.read(&name, FILE_BYTES_MAX)? {
            parse(&bytes).with_context(|| format!("{} is damaged", folder.path(&name)))?;
        }
    }
    Ok(())
}

/// The latest flushes, the earliest first. A damaged file must not hide the restorable periods, so
/// it only causes a warning.
pub(super) fn read(folder: &Folder) -> Result<Vec<Flush>> {
    let names = names(folder)?;
    let mut flushes = BTreeSet::new();
    for name in names.iter().rev() {
        if flushes.len() > LISTED_MAX {
            break;
        }
        // Retention may have deleted it since the listing.
        let Some(bytes) = folder.read(name, FILE_BYTES_MAX)? else { continue };
        match parse(&bytes) {
            Ok(found) => flushes.extend(found),
            Err(error) => cli_base::note!("warning: {} is damaged: {error}", folder.path(name)),
        }
    }
    let omitted = flushes.len().saturating_sub(LISTED_MAX);
    if omitted > 0 {
        cli_base::note!("only the latest {LISTED_MAX} flushes of {} are listed", folder.location());
    }
    Ok(flushes.into_iter().skip(omitted).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_flipped_bit_and_every_cut_is_found() {
        let dir = tempfile::tempdir().unwrap();
        let folder = Folder::new(dir.path().to_str().unwrap()).unwrap();
        let (command, user, client) = ("FLUSHALL".into(), "ann".into(), "h:1".into());
        let flushes = [Flush { at_ms: 1_800_000_000_000, command, user, client }];
        write(&folder, &flushes).unwrap();
        verify(&folder).unwrap();
        assert_eq!(read(&folder).unwrap(), flushes);
        let path = dir.path().join(&names(&folder).unwrap()[0]);
        let mut bytes = std::fs::read(&path).unwrap();
        for at in 0..bytes.len() {
            bytes[at] ^= 1;
            parse(&bytes).unwrap_err();
            bytes[at] ^= 1;
            parse(&bytes[..at]).unwrap_err();
        }
        std::fs::write(path, &bytes[1..]).unwrap();
        assert!(verify(&folder).unwrap_err().to_string().ends_with("is damaged"));
    }
}
