//! The fuzz target of the manifest's reader.

use std::path::{Path, PathBuf};

use xxhash_rust::xxh3::xxh3_128;

use super::{Manifest, TABLES_SECTION, TableEntry, archive};

/// Reads any bytes as the list of tables in an intact archive, and damages that archive.
///
/// # Panics
///
/// When an accepted list is not written back as it was, or a damaged archive is accepted.
pub fn fuzz_manifest(tables: &[u8]) {
    let sections = [(&b"other"[..], &b"kept"[..]), (TABLES_SECTION, tables)];
    let mut file = archive(&sections).expect("it is written to memory");
    let checksum = xxh3_128(&file);
    if let Some(manifest) = Manifest::parse(Path::new(""), 1, &file, checksum) {
        assert_eq!(manifest.file().expect("it is written to memory"), file);
    }
    let bit = usize::try_from(checksum % (8 * file.len() as u128)).expect("it is in the file");
    file[bit / 8] ^= 1 << (bit % 8);
    assert_eq!(Manifest::parse(Path::new(""), 1, &file, checksum), None);
}

/// Lists of tables, also with more runs than their count's byte holds.
#[must_use]
pub fn fuzz_manifest_samples() -> Vec<Vec<u8>> {
    let table = |id| TableEntry { id, checksum: u128::from(id) << 60, seqno: id };
    let sample = |runs: u64| Manifest {
        directory: PathBuf::new(),
        version: 1,
        sections: Vec::new(),
        runs: (0..runs).map(|id| vec![table(id)]).collect(),
        lower_levels: vec![Vec::new(), vec![vec![table(900), table(901)]]],
    };
    [0, 1, 3, 256, 258].map(|runs| sample(runs).encode()).to_vec()
}
