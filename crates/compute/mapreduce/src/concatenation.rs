//! One output file from several reduce tasks.
//!
//! A CSV table has one header, so it is one file. A large one is still reduced in parallel, and the
//! coordinator concatenates the parts before the commit point. The digest of lines is a sum, so the
//! file's is that of the receipt's reduce tasks together. The parts in an object store pass through
//! the coordinator's temporary directory, because its client library cannot join objects.

use std::fs::File;
use std::io::{self, BufWriter, Write as _};

use mapreduce_core::{Receipt, Tally};
use mapreduce_data::storage::{Move, Storage, StorageError};
use mapreduce_data::{Cancel, Durability, Progress};

use crate::coordinator::publish::{self, OUTPUT_PREFIX, OutputFile};
use crate::error::{Context as _, Error};

/// With less input, one reduce task is about as fast.
pub(crate) const INPUT_BYTES_MIN: u64 = 16 << 20;
/// The size of the writes that copy an object.
const BUFFER_BYTES: usize = 1 << 20;

/// The manifest's entry for the concatenated file.
pub(crate) fn entry(job: &str, receipt: &Receipt) -> OutputFile {
    let parts = receipt.reduces.iter().map(|reduce| reduce.done.output);
    let all = parts.fold(Tally::default(), Tally::plus);
    OutputFile {
        name: format!("{OUTPUT_PREFIX}0"),
        attempt_file: format!("{job}-all"),
        stored: None,
        bytes: all.bytes,
        records: all.records,
        digest: all.digest.to_string(),
    }
}

/// Writes that file among the attempts' files. Two coordinators may do so at once.
pub(crate) fn write(
    storage: &dyn Storage,
    job: &str,
    receipt: &Receipt,
    durability: Durability,
) -> Result<(), Error> {
    const FAILED: &str = "cannot concatenate the files of the reduce tasks";
    let OutputFile { attempt_file, bytes, .. } = entry(job, receipt);
    let to = publish::attempt_path(&attempt_file);
    let from = format!("{to}-{:x}", stdx::random_id());
    let scratch = storage.directory().is_none().then(tempfile::tempdir).transpose();
    let scratch = scratch.context(FAILED)?;
    let directory = storage.directory().or_else(|| Some(scratch.as_ref()?.path()));
    let draft = storage.draft(&from, directory.expect("an object store has a scratch directory"));
    let (mut file, mut copied) = (File::create(&draft).context(FAILED)?, 0);
    for reduce in &receipt.reduces {
        let name = publish::attempt_path(&reduce.done.file);
        copied += match storage.directory() {
            // Between two files, the kernel copies or shares the blocks.
            Some(directory) => File::open(directory.join(name))
                .and_then(|mut part| io::copy(&mut part, &mut file))
                .context(FAILED)?,
            None => download(storage, name, &file)?,
        };
    }
    if copied != bytes {
        return Err(Error::new(format!("{FAILED}: they have {copied} bytes instead of {bytes}")));
    }
    if durability == Durability::Synced && scratch.is_none() {
        file.sync_data().context(FAILED)?;
    }
    storage.deliver(&from, &draft, &Progress::new(), &Cancel::new())?;
    Ok(storage.place(&[Move { from, to, bytes }])?)
}

/// Appends an object to a file, and returns its size.
fn download(storage: &dyn Storage, name: String, file: &File) -> Result<u64, Error> {
    let location = storage.location().to_owned();
    let mut part = storage.open(&name)?.ok_or(StorageError::Missing { location, name })?;
    let mut writer = BufWriter::with_capacity(BUFFER_BYTES, file);
    let copied = io::copy(&mut part, &mut writer).and_then(|bytes| writer.flush().map(|()| bytes));
    // Publishing is retried only for an error of the store's own type.
    copied.map_err(|error| match error.downcast::<StorageError>() {
        Ok(error) => error.into(),
        Err(error) => Error::new("cannot download the file of a reduce task").because(error),
    })
}
