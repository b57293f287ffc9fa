//! Pipes and standard input: copied to temporary files, because mappers are other processes and
//! may read their ranges more than once.

use std::fs::{self, File};
use std::io::{self, Read};
use std::path::Path;

use tempfile::TempDir;

use crate::input::InputError;

/// Paths that name something different in every process.
const PER_PROCESS: [&str; 3] = ["/dev/stdin", "/dev/fd", "/proc/self"];

/// Replaces each stream among the inputs by a copy, which lasts as long as its directory.
pub(super) fn spool(inputs: &[String]) -> Result<(Vec<String>, Vec<TempDir>), InputError> {
    let (mut locations, mut copies) = (Vec::new(), Vec::new());
    for input in inputs {
        if !is_stream(input) {
            locations.push(input.clone());
            continue;
        }
        let (location, directory) = copy(input).map_err(|error| {
            let directory = std::env::temp_dir();
            let what = format!("cannot copy it to {} (TMPDIR): {error}", directory.display());
            InputError::file(input, what)
        })?;
        locations.push(location);
        copies.push(directory);
    }
    Ok((locations, copies))
}

fn is_stream(input: &str) -> bool {
    let path = Path::new(input);
    let Ok(metadata) = fs::metadata(path) else {
        return input == "-";
    };
    let is_per_process = PER_PROCESS.iter().any(|prefix| path.starts_with(prefix));
    !metadata.is_dir() && (is_per_process || !metadata.is_file())
}

fn copy(input: &str) -> io::Result<(String, TempDir)> {
    let (mut source, name): (Box<dyn Read>, _) = match input {
        "-" | "/dev/stdin" => (Box::new(io::stdin().lock()), "stdin"),
        path => (Box::new(File::open(path)?), "pipe"),
    };
    let mut start = Vec::new();
    source.by_ref().take(6).read_to_end(&mut start)?;
    // Formats other than delimited text are recognized by file name.
    let extension = match &start[..] {
        [b'P', b'A', b'R', b'1', 0x15, ..] => "parquet",
        b"\x93NUMPY" => "npy",
        [b'{', ..] | [0xef, 0xbb, 0xbf, b'{', ..] => "jsonl",
        _ => "",
    };
    let directory = tempfile::Builder::new().prefix("kontiki-").tempdir()?;
    let path = directory.path().join(name).with_extension(extension);
    io::copy(&mut start.as_slice().chain(source), &mut File::create(&path)?)?;
    Ok((path.display().to_string(), directory))
}
