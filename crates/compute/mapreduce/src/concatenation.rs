//! One output file from several reduce tasks.
//!
//! A CSV table has one header, so it is one file. A large one is still reduced in parallel, and the
//! coordinator concatenates the parts before the commit point. The digest of lines is a sum, so the
//! file's is that of the receipt's reduce tasks together.

use std::fs::File;
use std::io;

use mapreduce_core::{Receipt, Tally};
use mapreduce_data::storage::{Move, Storage};
use mapreduce_data::{Cancel, Durability, Progress};

use crate::coordinator::publish::{self, OUTPUT_PREFIX, OutputFile};
use crate::error::{Context as _, Error};

/// With less input, one reduce task is about as fast.
pub(crate) const INPUT_BYTES_MIN: u64 = 16 << 20;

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
    let directory = storage.directory().ok_or_else(|| Error::new("the output is no directory"))?;
    let OutputFile { attempt_file, bytes, .. } = entry(job, receipt);
    let to = publish::attempt_path(&attempt_file);
    let from = format!("{to}-{:x}", stdx::random_id());
    let draft = storage.draft(&from, directory);
    let copy = || {
        let (mut file, mut copied) = (File::create(&draft)?, 0);
        for reduce in &receipt.reduces {
            let part = directory.join(publish::attempt_path(&reduce.done.file));
            copied += io::copy(&mut File::open(part)?, &mut file)?;
        }
        if copied != bytes {
            return Err(io::Error::other(format!("they have {copied} bytes instead of {bytes}")));
        }
        if durability == Durability::Synced { file.sync_data() } else { Ok(()) }
    };
    copy().context("cannot concatenate the files of the reduce tasks")?;
    storage.deliver(&from, &draft, &Progress::new(), &Cancel::new())?;
    Ok(storage.place(&[Move { from, to, bytes }])?)
}
