//! Offline verification of a job's output: the receipt, then the files, then the inputs.

use std::collections::BTreeSet;
use std::io::{BufRead as _, BufReader};
use std::iter::repeat;

use mapreduce_core::{Digest as CoreDigest, Receipt, ReduceDone, Tally, Verdict, check_receipt};
use mapreduce_data::storage::{self, Storage};
use mapreduce_data::{
    Contents, Digest, InputError, Split, StreamDigest, find_inputs, input_digest, len_now,
    read_columns_like,
};
use stdx::error::describe;

use crate::coordinator::publish::{self, Input, Inputs, Manifest, OutputFile};
use crate::error::{Context as _, Error};
use crate::{concatenation, file_lists, formats};

/// The result of verifying an output.
#[derive(Clone, Debug)]
pub(crate) struct Verified {
    /// The job.
    pub(crate) job: String,
    /// The receipt's totals.
    pub(crate) verdict: Verdict,
    /// The number of files that match the receipt.
    pub(crate) files: usize,
    output: String,
    sources: Vec<String>,
    skipped: Vec<String>,
    maps: Vec<Input>,
    columns: Option<Vec<String>>,
}

/// How a job's inputs compare with those that it read.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub(crate) struct InputsNow {
    /// The number of unchanged files and objects.
    pub(crate) same: usize,
    /// The changed ones, each with the difference.
    pub(crate) changed: Vec<String>,
    /// The missing or unreadable ones, each with the reason.
    pub(crate) unread: Vec<String>,
}

impl Verified {
    /// Reads the inputs again, and compares them with what the job read.
    #[must_use]
    pub(crate) fn read_inputs(&self) -> InputsNow {
        let (mut now, columns) = (InputsNow::default(), self.columns.as_deref());
        // The parts of one file are counted as one.
        let file = |input: &Input| input.split.single().map(|split| split.location.clone());
        for maps in self.maps.chunk_by(|a, b| file(a).is_some() && file(a) == file(b)) {
            match maps {
                [together] if together.split.single().is_none() => {
                    now.compare_files(together, columns);
                }
                parts => now.note(compare_parts(parts, columns)),
            }
        }
        match self.new_files() {
            Ok(files) => now.changed.extend(files.iter().map(|file| format!("{file} is new"))),
            Err(error) => now.unread.push(describe(&error)),
        }
        now
    }

    /// The files with data that the job's inputs name now, and that it did not read.
    fn new_files(&self) -> Result<BTreeSet<String>, InputError> {
        let splits = self.maps.iter().flat_map(|map| map.split.splits());
        let read = splits.map(|split| &split.location).chain(&self.skipped);
        let read: BTreeSet<&str> = read.map(String::as_str).collect();
        // The output may be in an input directory.
        let output =
            std::fs::canonicalize(&self.output).unwrap_or_else(|_| self.output.clone().into());
        let is_output = |file: &str| {
            std::fs::canonicalize(file).unwrap_or_else(|_| file.into()).starts_with(&output)
        };
        let found = match find_inputs(&self.sources) {
            // The files of that input are reported as missing.
            Err(InputError::Missing { .. }) => Vec::new(),
            found => found?,
        };
        let files = found.into_iter().filter(|file| file.len > 0).map(|file| file.location);
        Ok(files.filter(|file| !read.contains(file.as_str()) && !is_output(file)).collect())
    }
}

impl InputsNow {
    fn note(&mut self, found: Result<Found, InputError>) {
        match found {
            Ok(Found::Same) => self.same += 1,
            Ok(Found::Changed(how)) => self.changed.push(how),
            Ok(Found::Gone(location)) => self.unread.push(format!("{location} no longer exists")),
            Err(error) => self.unread.push(describe(&error)),
        }
    }

    /// Compares small files that one map read together: each with its mark, then all with the digest.
    fn compare_files(&mut self, input: &Input, columns: Option<&[String]>) {
        let splits = input.split.splits();
        let marks = input.marks.iter().copied().map(Some);
        let mut digests = Vec::with_capacity(splits.len());
        for (split, mark) in splits.iter().zip(marks.chain(repeat(None))) {
            let found = compare_file(split, mark, columns);
            digests.extend(found.as_ref().ok().and_then(|(_, digest)| *digest));
            self.note(found.map(|(found, _)| found));
        }
        let is_other = CoreDigest(input_digest(&digests).to_u128()) != input.read.digest;
        if digests.len() == splits.len() && is_other {
            let (first, others) = (&splits[0].location, splits.len() - 1);
            self.changed.push(format!("{first}, or one of the {others} files after it"));
        }
    }
}

enum Found {
    Same,
    Changed(String),
    Gone(String),
}

/// Compares a file's length with the recorded one; appended bytes would be in no split.
fn compare_len(split: &Split) -> Result<Found, InputError> {
    let location = &split.location;
    Ok(match len_now(location)? {
        None => Found::Gone(location.clone()),
        Some(len) if len != split.file_len => {
            let before = split.file_len;
            Found::Changed(format!("{location} has {len} bytes, and had {before}"))
        }
        Some(_) => Found::Same,
    })
}

/// Compares one of a map's several files. Also returns its digest if it is unchanged.
fn compare_file(
    split: &Split,
    mark: Option<u32>,
    columns: Option<&[String]>,
) -> Result<(Found, Option<Digest>), InputError> {
    let found = compare_len(split)?;
    if !matches!(found, Found::Same) {
        return Ok((found, None));
    }
    let is_expected = |contents: &Contents| mark == Some(contents.digest.mark());
    let digest = read_columns_like(split, columns, &is_expected)?.digest;
    if mark.is_some_and(|mark| mark != digest.mark()) {
        let how = format!("{} has different contents", split.location);
        return Ok((Found::Changed(how), None));
    }
    Ok((Found::Same, Some(digest)))
}

/// Compares a file or object that several maps read, split by split.
fn compare_parts(maps: &[Input], columns: Option<&[String]>) -> Result<Found, InputError> {
    // Maps with the same split have each counted a range of its rows.
    for ranges in maps.chunk_by(|a, b| a.split == b.split && a.read.digest == b.read.digest) {
        let Input { split, read, .. } = &ranges[0];
        let sum = ranges.iter().fold(Tally::default(), |sum, range| sum.plus(range.read));
        let read = &Tally { digest: read.digest, ..sum };
        for split in split.splits() {
            let found = compare_len(split)?;
            if !matches!(found, Found::Same) {
                return Ok(found);
            }
            let tally = |contents: &Contents| Tally {
                records: contents.records,
                bytes: contents.bytes,
                digest: CoreDigest(contents.digest.to_u128()),
            };
            let now = tally(&read_columns_like(split, columns, &|now| tally(now) == *read)?);
            if now != *read {
                return Ok(Found::Changed(format!(
                    "{} has different contents: the split at {} has {} records (digest {}, with \
                     any header), and had {} (digest {})",
                    split.location, split.start, now.records, now.digest, read.records, read.digest
                )));
            }
        }
    }
    Ok(Found::Same)
}

/// Reads the receipt in an output: a directory, or the URL of a prefix in an object store.
///
/// # Errors
///
/// When there is none, or it is damaged.
pub(crate) fn read_receipt(output: &str) -> Result<Receipt, Error> {
    read_json(&*storage::open(output)?, publish::RECEIPT)
}

fn read_json<T: serde::de::DeserializeOwned>(
    storage: &dyn Storage,
    name: &str,
) -> Result<T, Error> {
    publish::read_json(storage, name)?.ok_or_else(|| {
        Error::new(format!("there is no {}/{name}", storage.location()))
            .hint("pass the output of a job that succeeded")
    })
}

/// Checks an output: the receipt is consistent, the manifest agrees with it, and every file holds
/// the records that the receipt names. The inputs are not read: see [`Verified::read_inputs`].
///
/// # Errors
///
/// The first inconsistency.
pub(crate) fn verify(output: &str) -> Result<Verified, Error> {
    let storage = &*storage::open(output)?;
    let manifest: Manifest = read_json(storage, publish::MANIFEST)?;
    let receipt: Receipt = read_json(storage, publish::RECEIPT)?;
    let verdict = check_receipt(&receipt)
        .map_err(|why| Error::new("the receipt is inconsistent").because(Error::new(why)))?;
    if storage.open(publish::SUCCESS)?.is_none() {
        return Err(Error::new(format!("{output} has no _SUCCESS"))
            .hint("the job is still being published, or files were removed"));
    }
    let known: BTreeSet<&str> = manifest.files.iter().map(|f| f.name.as_str()).collect();
    let entries = storage.entries("", |_| false)?;
    let mut others = entries.iter().filter(|name| !known.contains(name.as_str()));
    if let Some(other) = others.find(|name| publish::is_output(name)) {
        return Err(Error::new(format!(
            "{output}/{other} does not belong to this job: the manifest does not list it"
        )));
    }
    check_output(storage, &manifest, &receipt)?;
    let inputs: Inputs = read_json(storage, publish::INPUTS)?;
    if !(1..=formats::INPUTS).contains(&inputs.format) {
        let (name, format) = (publish::INPUTS, inputs.format);
        return Err(Error::new(format!("{output}/{name} has the unknown format {format}")));
    }
    let named = inputs.maps.iter().map(|map| map.read);
    if !named.eq(receipt.maps.iter().map(|map| map.done.input)) {
        return Err(Error::new(format!(
            "{} and the receipt disagree about the input: one of them was altered",
            publish::INPUTS
        )));
    }
    Ok(Verified {
        output: storage.location().to_owned(),
        sources: inputs.sources,
        skipped: inputs.skipped,
        maps: inputs.maps,
        columns: inputs.columns,
        job: manifest.job,
        verdict,
        files: manifest.files.len(),
    })
}

/// Checks that the manifest's files hold what the reduce tasks wrote.
fn check_output(
    storage: &dyn Storage,
    manifest: &Manifest,
    receipt: &Receipt,
) -> Result<(), Error> {
    if manifest.files == [concatenation::entry(&manifest.job, receipt)] {
        return check_file(storage, &manifest.files[0]).map(drop);
    }
    let differ = || Error::new("the manifest and the receipt name different files");
    let mut rest = manifest.files.as_slice();
    for done in receipt.reduces.iter().map(|reduce| &reduce.done) {
        let listed = rest.iter().take_while(|file| file_lists::is_in(file, done)).count();
        let count = if file_lists::is_list(done) { listed } else { 1 };
        let (own, others) = rest.split_at_checked(count).ok_or_else(differ)?;
        check_files(storage, own, done)?;
        rest = others;
    }
    if rest.is_empty() { Ok(()) } else { Err(differ()) }
}

/// Checks the files of one reduce task: a single one, unless it has listed them.
fn check_files(
    storage: &dyn Storage,
    files: &[OutputFile],
    done: &ReduceDone,
) -> Result<(), Error> {
    let disagree = || {
        let name = files.first().map_or(&done.file, |file| &file.name);
        Error::new(format!("the manifest and the receipt disagree about {name}"))
    };
    if let ([file], false) = (files, file_lists::is_list(done)) {
        if file.attempt_file != done.file || file.digest != done.output.digest.to_string() {
            return Err(disagree());
        }
        return check_file(storage, file).map(drop);
    }
    let digests: Result<Vec<_>, _> = files.iter().map(|file| check_file(storage, file)).collect();
    let records: u64 = files.iter().map(|file| file.records).sum();
    let digest = file_lists::digest(&done.file, &digests?).to_u128();
    if (digest, records) != (done.output.digest.0, done.output.records) {
        return Err(disagree());
    }
    Ok(())
}

/// Returns the file's digest.
fn check_file(storage: &dyn Storage, file: &OutputFile) -> Result<Digest, Error> {
    let path = format!("{}/{}", storage.location(), file.name);
    let cannot = || format!("cannot read {path}");
    let found = storage.open(&file.name)?;
    let found = found.ok_or_else(|| Error::new(format!("{path} is missing")))?;
    let mut reader = BufReader::with_capacity(1 << 20, found);
    let (mut bytes, mut records, mut digest) = (0, 0, Digest::EMPTY);
    if file.name.ends_with(publish::PARQUET) {
        let mut stream = StreamDigest::new();
        while let block @ [_, ..] = reader.fill_buf().context(cannot())? {
            let read = block.len();
            stream.update(block);
            reader.consume(read);
            bytes += read as u64;
        }
        // Identical bytes imply the same row count.
        (records, digest) = (file.records, stream.finish());
    }
    let mut line = Vec::new();
    loop {
        line.clear();
        let read = reader.read_until(b'\n', &mut line).context(cannot())?;
        if read == 0 {
            break;
        }
        bytes += read as u64;
        records += 1;
        digest.add(Digest::of(line.strip_suffix(b"\n").unwrap_or(&line), b""));
    }
    if (bytes, records) != (file.bytes, file.records) || digest.to_string() != file.digest {
        return Err(Error::new(format!(
            "{path} was altered: it has {records} records ({bytes} bytes, digest {digest}), and the \
             receipt says {} ({} bytes, digest {})",
            file.records, file.bytes, file.digest
        )));
    }
    Ok(digest)
}
