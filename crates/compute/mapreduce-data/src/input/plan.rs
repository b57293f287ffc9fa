//! Finding inputs and cutting them into splits.

use std::collections::BTreeSet;
use std::io::Read as _;
use std::path::Path;
use std::{fs, io};

pub(crate) use io_formats::storage::is_remote as is_url;

use crate::error::InputError;
use crate::input::{Encoding, Reader, lakes, records};
use crate::limits;
use crate::split::{Compression, CsvOptions, Format, InputOptions, Split};

/// Names that Kontiki, Hadoop and Spark write next to a job's output. They are never data.
const METADATA: [&str; 5] = ["_kontiki", "_SUCCESS", "_temporary", "_metadata", "_common_metadata"];

/// Smaller splits are not resized: their tasks are too short for an idle slot to matter.
const BALANCED_BYTES_MIN: u64 = 32 << 20;

/// A file or object that an input names.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Found {
    /// The index of its input.
    pub input: u32,
    /// A path, or a URL of an object.
    pub location: String,
    /// Its size in bytes.
    pub len: u64,
}

impl Found {
    /// The format and compression that its name implies.
    #[must_use]
    pub fn guess(&self) -> (Format, Compression) {
        guess(&self.location)
    }
}

/// Finds the files and objects that `inputs` name, as [`crate::plan_splits`] does, without reading
/// them.
///
/// # Errors
///
/// When an input names nothing, or is inaccessible.
pub fn find_inputs(inputs: &[String]) -> Result<Vec<Found>, InputError> {
    let mut found = Vec::new();
    // The shell expands `out/*` to these too.
    let is_data = |location: &&String| {
        let name = Path::new(location).file_name().unwrap_or_default();
        inputs.len() == 1 || !METADATA.iter().any(|known| name == *known)
    };
    for (input, location) in (0_u32..).zip(inputs.iter().filter(is_data)) {
        find(input, location, &mut found)?;
    }
    let outputs = found.iter().filter_map(output_of);
    let outputs: BTreeSet<&str> = outputs.map(|(_, directory)| directory).collect();
    outputs.into_iter().try_for_each(check_finished)?;
    lakes::check(inputs, &found)?;
    Ok(found)
}

/// The input and the directory, with its final slash, of a file that is named like a job's output.
fn output_of(file: &Found) -> Option<(u32, &str)> {
    let (directory, name) = file.location.rsplit_once("mr-out-")?;
    (!name.contains('/')).then_some((file.input, directory))
}

/// Refuses the output of a job that stopped while it renamed its files: some are missing, or belong
/// to the result that it was replacing. A reader may lack permission to check that.
fn check_finished(directory: &str) -> Result<(), InputError> {
    let len = |name: &str| len_now(&format!("{directory}{name}"));
    if matches!(len("_SUCCESS"), Ok(None)) && matches!(len("_kontiki/manifest.json"), Ok(Some(_))) {
        return Err(InputError::Unsupported {
            location: format!("{directory}mr-out-*"),
            reason: "it has no _SUCCESS, so its job has not finished publishing it: wait for that \
                     job, or run it again with --overwrite"
                .to_owned(),
        });
    }
    Ok(())
}

/// The current size of a file or object that was found earlier; `None` if it is gone.
///
/// # Errors
///
/// If it is inaccessible.
pub fn len_now(location: &str) -> Result<Option<u64>, InputError> {
    if is_url(location) {
        return object_len(location);
    }
    match fs::metadata(location) {
        Ok(metadata) => Ok(Some(metadata.len())),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(InputError::io(location, error)),
    }
}

pub(crate) fn plan(inputs: &[String], options: &InputOptions) -> Result<Vec<Split>, InputError> {
    cut_all(find_inputs(inputs)?, options)
}

/// Reads as much of a file as shows whether it is damaged or in another format: all of
/// Parquet or a compressed file, and the start of other text.
///
/// # Errors
///
/// What is wrong with it, or why it cannot be read.
pub fn check_input(file: &Found, options: &InputOptions) -> Result<(), InputError> {
    let mut splits = Vec::new();
    cut(file.clone(), options, u64::MAX, &mut splits)?;
    for split in splits.iter().filter(|it| it.format != Format::Files) {
        #[cfg(feature = "parquet")]
        if split.format == Format::Parquet {
            super::parquet::check_pages(split)?;
            continue;
        }
        let mut reader = Reader::open(split)?;
        while !reader.is_cuttable() && reader.next_block()?.is_some() {}
    }
    Ok(())
}

/// Splits the files that [`find_inputs`] has found, for a job with `options.splits_min` slots.
///
/// Splits of 32 MiB or more are resized, to at most a tenth above `options.split_bytes`, so that the
/// last wave of tasks fills every slot.
///
/// # Errors
///
/// When a file is inaccessible.
pub fn plan_files(mut found: Vec<Found>, options: &InputOptions) -> Result<Vec<Split>, InputError> {
    order_parts(&mut found);
    let total = found.iter().map(|found| found.len).sum();
    let options = InputOptions {
        split_bytes: balanced(total, options.split_bytes, options.splits_min as u64),
        ..options.clone()
    };
    cut_all(found, &options)
}

/// Puts the files of a job's output in the order of their numbers. By name, `mr-out-10` precedes
/// `mr-out-2`, and the next job would lose the order of the rows.
fn order_parts(found: &mut [Found]) {
    let is_same = |a: &Found, b: &Found| output_of(a).is_some_and(|a| Some(a) == output_of(b));
    for parts in found.chunk_by_mut(is_same) {
        parts.sort_by_key(|part| {
            let name = part.location.rsplit("mr-out-").next().unwrap_or_default();
            name.bytes().take_while(u8::is_ascii_digit).count()
        });
    }
}

/// A split size with which `total` bytes give each slot equally many tasks. It is at most a tenth
/// above `split_bytes`.
fn balanced(total: u64, split_bytes: u64, slots: u64) -> u64 {
    let wave = split_bytes.saturating_mul(slots);
    if slots < 2 || split_bytes < BALANCED_BYTES_MIN || total <= wave {
        return split_bytes;
    }
    let (full, rest) = (total / wave, total % wave);
    let waves = full + u64::from(rest > full * wave / 10);
    total.div_ceil(waves * slots)
}

fn cut_all(found: Vec<Found>, options: &InputOptions) -> Result<Vec<Split>, InputError> {
    let total: u64 = found.iter().map(|found| found.len).sum();
    let at_least = u64::try_from(options.splits_min).unwrap_or(u64::MAX).max(1);
    let split_bytes = options.split_bytes.min(total.div_ceil(at_least)).max(1);
    let mut splits = Vec::new();
    for found in found {
        cut(found, options, split_bytes, &mut splits)?;
        if splits.len() > limits::SPLITS_MAX {
            return Err(InputError::TooManySplits { limit: limits::SPLITS_MAX });
        }
    }
    Ok(splits)
}

fn find(input: u32, location: &str, found: &mut Vec<Found>) -> Result<(), InputError> {
    if is_url(location) {
        return find_objects(input, location, found);
    }
    let path = Path::new(location);
    if path.is_dir() {
        return walk(input, path, found);
    }
    if path.exists() {
        return add(input, path, found);
    }
    let missing = || InputError::Missing { location: location.to_owned() };
    if !location.contains(['*', '?', '[']) {
        return Err(missing());
    }
    let unsupported = |error: glob::PatternError| InputError::Unsupported {
        location: location.to_owned(),
        reason: format!("invalid pattern: {error}"),
    };
    let (before, mut matched) = (found.len(), Vec::new());
    // At the end of a pattern, the library's `**` matches only directories.
    let files = if location.ends_with("**") { "/*" } else { "" };
    for path in glob::glob(&format!("{location}{files}")).map_err(unsupported)? {
        let path = path.map_err(|error| {
            let shown = error.path().display().to_string();
            InputError::io(&shown, error.into())
        })?;
        let is_named = |name| location.split('/').any(|part| part.starts_with(name));
        let is_metadata =
            METADATA.iter().any(|name| !is_named(*name) && path.iter().any(|part| part == *name));
        if is_metadata || is_hidden(&path, location) {
            continue;
        }
        if path.is_file() {
            add(input, &path, &mut matched)?;
        } else if files.is_empty() && path.is_dir() && !is_set_aside(&path, location) {
            walk(input, &path, &mut matched)?;
        }
    }
    // With `**`, a file can match both by itself and through its directory.
    let mut seen = BTreeSet::new();
    found.extend(matched.into_iter().filter(|file| seen.insert(file.location.clone())));
    if found.len() == before {
        return Err(missing());
    }
    Ok(())
}

/// Makes a local input absolute. For a pattern, the wildcards in the current directory's own name
/// are escaped.
///
/// # Errors
///
/// If the input is empty, or the current directory is gone.
pub fn absolute_input(input: &str) -> io::Result<std::path::PathBuf> {
    let path = Path::new(input);
    if path.is_absolute() || !input.contains(['*', '?', '[']) || path.exists() {
        return std::path::absolute(path);
    }
    let directory = glob::Pattern::escape(&std::env::current_dir()?.to_string_lossy());
    std::path::absolute(Path::new(&directory).join(path))
}

/// As within a directory, a matching directory whose name starts with `_` is not data, unless the
/// pattern asks for that.
fn is_set_aside(directory: &Path, pattern: &str) -> bool {
    let is_marked =
        |it: &Path| it.file_name().is_some_and(|it| it.as_encoded_bytes().starts_with(b"_"));
    is_marked(directory) && !is_marked(Path::new(pattern))
}

/// As in a shell, a name that starts with a dot is matched only by a pattern that does.
fn is_hidden(path: &Path, pattern: &str) -> bool {
    let is_asked_for = |name: &str| {
        let dotted = pattern.split('/').filter(|part| part.starts_with('.'));
        let mut dotted = dotted.filter_map(|part| glob::Pattern::new(part).ok());
        dotted.any(|part| part.matches(name))
    };
    let mut names = path.iter().map(|name| name.to_string_lossy());
    names.any(|name| name.starts_with('.') && !is_asked_for(&name))
}

#[cfg(feature = "objects")]
fn find_objects(input: u32, location: &str, found: &mut Vec<Found>) -> Result<(), InputError> {
    let objects = super::objects::list(location)?;
    if objects.is_empty() {
        return Err(InputError::Missing { location: location.to_owned() });
    }
    found.extend(objects.into_iter().map(|(location, len)| Found { input, location, len }));
    Ok(())
}

#[cfg(feature = "objects")]
fn object_len(location: &str) -> Result<Option<u64>, InputError> {
    super::objects::len(location)
}

#[cfg(not(feature = "objects"))]
fn object_len(location: &str) -> Result<Option<u64>, InputError> {
    Err(super::source::no_objects(location))
}

#[cfg(not(feature = "objects"))]
fn find_objects(_: u32, location: &str, _: &mut Vec<Found>) -> Result<(), InputError> {
    Err(super::source::no_objects(location))
}

fn add(input: u32, path: &Path, found: &mut Vec<Found>) -> Result<(), InputError> {
    let location = path.display().to_string();
    let text = path.to_str().ok_or_else(|| InputError::Unsupported {
        location: location.clone(),
        reason: "its name is not UTF-8".to_owned(),
    })?;
    let metadata = fs::metadata(path).map_err(|error| InputError::io(text, error))?;
    if is_stream(path, &metadata) {
        return Err(InputError::Unsupported {
            location,
            reason: "it is a pipe or device, not a regular file, and inputs must be readable more \
                     than once: save it to a file first"
                .to_owned(),
        });
    }
    found.push(Found { input, location, len: metadata.len() });
    Ok(())
}

/// Whether a file's size does not reflect its contents, so that it would be read as empty.
fn is_stream(path: &Path, metadata: &fs::Metadata) -> bool {
    if !metadata.is_file() {
        return path != Path::new("/dev/null");
    }
    // Files under /proc report a size of 0. An unreadable file fails later, in its map task.
    let has_bytes = |mut file: fs::File| file.read(&mut [0]).is_ok_and(|count| count > 0);
    metadata.len() == 0 && fs::File::open(path).is_ok_and(has_bytes)
}

/// All files under a directory, in the order of their names.
fn walk(input: u32, directory: &Path, found: &mut Vec<Found>) -> Result<(), InputError> {
    let shown = directory.display().to_string();
    let failed = |error| InputError::io(&shown, error);
    let mut paths = Vec::new();
    for entry in fs::read_dir(directory).map_err(failed)? {
        let entry = entry.map_err(failed)?;
        let name = entry.file_name();
        if !name.as_encoded_bytes().starts_with(b".") && !name.as_encoded_bytes().starts_with(b"_")
        {
            paths.push(entry.path());
        }
    }
    paths.sort();
    for path in paths {
        if path.is_dir() {
            walk(input, &path, found)?;
        } else {
            add(input, &path, found)?;
        }
    }
    Ok(())
}

/// Infers a file's format and compression from its name.
fn guess(location: &str) -> (Format, Compression) {
    let path = Path::new(location);
    let is = |path: &Path, known: &[&str]| {
        let extension = path.extension().and_then(|extension| extension.to_str());
        extension.is_some_and(|found| known.iter().any(|known| found.eq_ignore_ascii_case(known)))
    };
    let compression = if is(path, &["gz", "gzip"]) {
        Compression::Gzip
    } else if is(path, &["zst", "zstd"]) {
        Compression::Zstd
    } else if is(path, &["lz4"]) {
        Compression::Lz4
    } else if is(path, &["bz2", "bzip2"]) {
        Compression::Bzip2
    } else {
        Compression::None
    };
    let inner = match compression {
        Compression::None => path.to_path_buf(),
        _ => path.with_extension(""),
    };
    let format = if is(&inner, &["csv"]) {
        Format::Csv(CsvOptions::default())
    } else if is(&inner, &["tsv"]) {
        Format::Csv(CsvOptions { delimiter: b'\t', ..CsvOptions::default() })
    } else if is(&inner, &["jsonl", "ndjson"]) {
        Format::JsonLines
    } else if is(&inner, &["parquet"]) {
        Format::Parquet
    } else {
        Format::Text
    };
    (format, compression)
}

fn cut(
    found: Found,
    options: &InputOptions,
    split_bytes: u64,
    splits: &mut Vec<Split>,
) -> Result<(), InputError> {
    let Found { input, location, len } = found;
    let (guessed, compression) = guess(&location);
    let format = options.format.clone().unwrap_or(guessed);
    if format == Format::Parquet {
        return cut_parquet(&Found { input, location, len }, split_bytes, splits);
    }
    let whole = Split {
        input,
        location,
        start: 0,
        len,
        file_len: len,
        format,
        compression,
        encoding: options.encoding,
    };
    if whole.format == Format::Files {
        if len > limits::WHOLE_FILE_BYTES_MAX {
            let reason = format!(
                "it has {len} bytes, and a whole file may have {}: use a list of paths as the \
                 input, and open the files in the mapper",
                limits::WHOLE_FILE_BYTES_MAX
            );
            return Err(InputError::Unsupported { location: whole.location, reason });
        }
        splits.push(Split { compression: Compression::None, encoding: Encoding::Bytes, ..whole });
        return Ok(());
    }
    let count = match compression {
        Compression::None => len.div_ceil(split_bytes).max(1),
        _ => 1,
    };
    if count > limits::SPLITS_MAX as u64 {
        return Err(InputError::TooManySplits { limit: limits::SPLITS_MAX });
    }
    if count > 1 {
        cut_text(&whole, count, splits)
    } else {
        splits.push(whole);
        Ok(())
    }
}

/// Divides a text file into the given number of splits, if it is splittable.
pub(crate) fn cut_text(
    whole: &Split,
    count: u64,
    splits: &mut Vec<Split>,
) -> Result<(), InputError> {
    if !Reader::open(whole)?.is_cuttable() {
        splits.push(whole.clone());
        return Ok(());
    }
    // Equal parts, so that the last one is not tiny.
    let part = |index: u64| {
        let at = u128::from(whole.len) * u128::from(index) / u128::from(count);
        u64::try_from(at).expect("it is at most the length")
    };
    let mut starts: Vec<u64> = (1..count).map(part).collect();
    if let Format::Csv(csv) = &whole.format
        && csv.multiline
    {
        starts = records::starts(&whole.location, whole.len, csv.delimiter, &starts)?;
    }
    let ends = starts.iter().copied().chain([whole.len]);
    for (start, end) in core::iter::once(0).chain(starts.iter().copied()).zip(ends) {
        if start < end {
            splits.push(Split { start, len: end - start, ..whole.clone() });
        }
    }
    Ok(())
}

/// Groups consecutive row groups into splits.
#[cfg(feature = "parquet")]
fn cut_parquet(found: &Found, split_bytes: u64, splits: &mut Vec<Split>) -> Result<(), InputError> {
    let mut groups = super::parquet::row_groups(&found.location, found.len)?;
    if groups.is_empty() {
        // A file without rows still has columns.
        groups.push(0);
    }
    let (mut start, mut bytes) = (0, 0);
    for (group, len) in (0_u64..).zip(&groups) {
        bytes += len;
        if bytes >= split_bytes || group + 1 == groups.len() as u64 {
            splits.push(Split {
                input: found.input,
                location: found.location.clone(),
                start,
                len: group + 1 - start,
                file_len: found.len,
                format: Format::Parquet,
                compression: Compression::None,
                encoding: Encoding::Bytes,
            });
            (start, bytes) = (group + 1, 0);
        }
    }
    Ok(())
}

#[cfg(not(feature = "parquet"))]
fn cut_parquet(found: &Found, _: u64, _: &mut Vec<Split>) -> Result<(), InputError> {
    Err(super::source::no_parquet(&found.location))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_say_what_files_are() {
        assert_eq!(guess("a/b.csv.gz"), (Format::Csv(CsvOptions::default()), Compression::Gzip));
        assert_eq!(guess("b.JSONL"), (Format::JsonLines, Compression::None));
        assert_eq!(guess("b.zst"), (Format::Text, Compression::Zstd));
        assert_eq!(guess("b"), (Format::Text, Compression::None));
    }

    #[test]
    fn inputs_are_files_directories_and_patterns_in_order() {
        let dir = tempfile::tempdir().unwrap();
        for name in ["b.txt", "a.txt", "_SUCCESS", ".hidden", "sub/c.txt", "d.log"] {
            let path = dir.path().join(name);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, "x\n").unwrap();
        }
        let at = |name: &str| dir.path().join(name).display().to_string();
        let names = |inputs: &[String]| {
            let splits = plan(inputs, &InputOptions::default()).unwrap();
            let name = |split: Split| split.location.strip_prefix(&at("")).unwrap().to_owned();
            splits.into_iter().map(name).collect::<Vec<_>>()
        };
        assert_eq!(names(&[at("")]), ["a.txt", "b.txt", "d.log", "sub/c.txt"]);
        assert_eq!(names(&[at("*.txt"), at("d.log")]), ["a.txt", "b.txt", "d.log"]);
        assert_eq!(names(&[at("**/c.txt")]), ["sub/c.txt"]);
        assert_eq!(names(&[at("sub/**")]), ["sub/c.txt"]);
        for missing in [at("none"), at("*.none")] {
            let error = plan(&[missing], &InputOptions::default()).unwrap_err();
            assert!(matches!(error, InputError::Missing { .. }), "{error}");
        }
    }

    #[test]
    fn a_job_reads_the_output_of_another_in_its_order() {
        let dir = tempfile::tempdir().unwrap();
        let part = |number| format!("{}/mr-out-{number}", dir.path().display());
        let parts: Vec<String> = (0..12).map(part).collect();
        for part in &parts {
            fs::write(part, "x\n").unwrap();
        }
        let inputs = [dir.path().display().to_string()];
        let splits = plan_files(find_inputs(&inputs).unwrap(), &InputOptions::default()).unwrap();
        let found: Vec<String> = splits.into_iter().map(|split| split.location).collect();
        assert_eq!(found, parts);
    }

    #[test]
    fn large_splits_fill_the_last_wave() {
        let count = |mib: u64, slots| (mib << 20).div_ceil(balanced(mib << 20, 64 << 20, slots));
        let found = [(128, 2), (140, 2), (141, 2), (270, 2), (930, 2), (930, 1), (930, 8)];
        assert_eq!(found.map(|(mib, slots)| count(mib, slots)), [2, 2, 4, 4, 14, 15, 16]);
        assert_eq!(balanced(1_001, 100, 2), 100);
        assert_eq!(balanced(u64::MAX, u64::MAX, 2), u64::MAX);
    }

    #[test]
    fn a_large_file_is_cut_evenly() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("a");
        fs::write(&path, vec![b'\n'; 1_001]).unwrap();
        let inputs = [path.display().to_string()];
        let options = InputOptions { split_bytes: 500, ..InputOptions::default() };
        let splits = plan(&inputs, &options).unwrap();
        let parts: Vec<_> = splits.iter().map(|split| (split.start, split.len)).collect();
        assert_eq!(parts, [(0, 333), (333, 334), (667, 334)]);
        let options = InputOptions { splits_min: 10, ..InputOptions::default() };
        assert_eq!(plan(&inputs, &options).unwrap().len(), 10);
    }
}
