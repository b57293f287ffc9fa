//! Bodies of fuzz targets. Public only so that `fuzz/` can run them; not part of the API.

use std::io::{Cursor as Bytes, Read as _, Write as _};

use crate::builtin::Words;
use crate::error::Stopped;
use crate::fields;
use crate::input::{Encoding, Reader, record_start, unpack};
use crate::run::{Check, Cursor, RunWriter, verify};
use crate::split::{Compression, CsvOptions, Format, Split};
use crate::streaming::{self, Errors, Sink};
use crate::table::parse_declarations;
use crate::task::ShuffleCompression;

/// Checks that an extent is rejected or survives a round trip, and that the block reader accepts
/// whatever the pair reader does.
///
/// # Panics
///
/// If a check fails, which the fuzzer reports.
pub fn extent(bytes: &[u8]) {
    let mut cursor = Cursor::in_memory(bytes.to_vec(), Check::Digest);
    let mut pairs = Vec::new();
    loop {
        match cursor.advance() {
            Ok(true) => pairs.push((cursor.key().to_vec(), cursor.value().to_vec())),
            Ok(false) => break,
            Err(_) => return,
        }
    }
    let totals = cursor.totals();
    let mut body = Bytes::new(bytes);
    let verified = verify(&mut body, bytes.len() as u64, &mut |_| Ok(()));
    assert_eq!(verified.expect("its blocks were just read"), totals);
    let written = write(&pairs, ShuffleCompression::Always);
    let mut again = Cursor::in_memory(written, Check::Digest);
    for (key, value) in &pairs {
        assert!(again.advance().expect("it was just written"));
        assert_eq!((again.key(), again.value()), (key.as_slice(), value.as_slice()));
    }
    if !pairs.is_empty() {
        assert!(!again.advance().expect("it was just written"));
        assert_eq!(again.totals(), totals);
    }
}

fn write(pairs: &[(Vec<u8>, Vec<u8>)], compression: ShuffleCompression) -> Vec<u8> {
    let mut writer = RunWriter::new(Vec::new(), compression, true);
    for (key, value) in pairs {
        writer.push(key, value).expect("memory takes everything");
    }
    writer.end_extent().expect("memory takes everything");
    writer.finish().expect("memory takes everything")
}

/// Seed inputs: valid extents.
#[must_use]
pub fn extent_samples() -> Vec<Vec<u8>> {
    let few = [("a", "1"), ("a", "2"), ("b", "")];
    let few = few.map(|(key, value)| (key.into(), value.into()));
    let many: Vec<(Vec<u8>, Vec<u8>)> = (0..6_000)
        .map(|n: u32| (format!("key {n:08}").into_bytes(), b"the value".to_vec()))
        .collect();
    vec![
        write(&few, ShuffleCompression::Never),
        write(&few, ShuffleCompression::Always),
        write(&many, ShuffleCompression::Never),
        write(&many, ShuffleCompression::Always),
    ]
}

#[derive(Debug, Default, Eq, PartialEq)]
struct Received {
    lines: Vec<Vec<u8>>,
    reports: Vec<String>,
}

impl Sink for Received {
    fn line(&mut self, line: &[u8]) -> Result<(), Stopped> {
        let (key, value) = streaming::split_pair(line);
        assert!(key.len() + value.len() <= line.len());
        self.lines.push(line.to_vec());
        Ok(())
    }

    fn count(&mut self, group: &str, name: &str, amount: i64) {
        self.reports.push(format!("{group},{name},{amount}"));
    }

    fn status(&mut self, text: &str) {
        self.reports.push(text.to_owned());
    }
}

/// Checks that a program's output parses the same in any chunking, which the first byte selects.
/// The bytes are also parsed as a command line, as fields, as words and as typed values.
///
/// # Panics
///
/// If a check fails, which the fuzzer reports.
pub fn streaming(bytes: &[u8]) {
    let Some((cut, text)) = bytes.split_first() else {
        return;
    };
    let receive = |piece: usize| {
        let (mut received, mut partial, mut errors) =
            (Received::default(), Vec::new(), Errors::default());
        for piece in text.chunks(piece) {
            streaming::lines(&mut partial, piece, &mut received).expect("no line is too long");
            errors.push(piece, &mut |report| streaming::pass_on(report, &mut received));
        }
        errors.finish(&mut |report| streaming::pass_on(report, &mut received));
        (received.lines, received.reports, partial, errors.tail())
    };
    assert_eq!(receive(usize::from(*cut) + 1), receive(text.len().max(1)));
    let frames = |piece: usize| {
        let (mut received, mut partial) = (Received::default(), Vec::new());
        let is_valid = text
            .chunks(piece)
            .all(|it| streaming::frames::cut(&mut partial, it, &mut received).is_ok());
        assert!(!is_valid || [received.lines.concat(), partial].concat() == text);
        (is_valid, received.lines)
    };
    assert_eq!(frames(usize::from(*cut) + 1), frames(text.len().max(1)));
    let words = core::str::from_utf8(text).map(streaming::split_command);
    if let Ok(Ok(words)) = words {
        assert!(!words[0].is_empty());
    }
    casts(text);
    let split = fields::split(text, b',');
    assert_eq!(split.join(&b','), text);
    for field in split {
        assert!(fields::unquote(field).len() <= field.len());
    }
    for words in [Words::Whitespace, Words::Letters] {
        let found: usize = words.of(text).map(<[u8]>::len).sum();
        assert!(found <= text.len());
    }
}

/// Checks that a cast leaves its own result as it is. The first line declares types, and the others
/// are values.
fn casts(text: &[u8]) {
    let mut lines = text.split(|byte| *byte == b'\n');
    let declared =
        lines.next().and_then(|line| parse_declarations(str::from_utf8(line).ok()?).ok());
    for (_, target) in declared.unwrap_or_default() {
        for value in lines.clone() {
            let (mut once, mut twice) = (Vec::new(), Vec::new());
            // The result may be beyond the limits on years and digits.
            if target.cast(value, &mut once).and_then(|()| target.cast(&once, &mut twice)).is_some()
            {
                assert_eq!(once, twice, "{target}");
            }
        }
    }
}

/// Seed inputs: program output and command lines.
#[must_use]
pub fn streaming_samples() -> Vec<Vec<u8>> {
    [
        "\x04\x07\0\0\0\0\0\0\0\x03\0\0\0\0\0\0\0abc\x01\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0rest",
        "\x02key\tvalue\nkey\t1\nno tab\n\npartial",
        "\x05reporter:counter:group,name,5\nreporter:status:half way\na traceback\n",
        "\x03a:timestamptz,b:decimal(9,2),c:int,d:time\n2024-02-29T23:59:59.5-01:30\n-1.5e1\n9:30",
        "\x01python3 'my map.py' --flag \"a \\\" b\" c\\ d",
        "\x07a,\"b,\"\"c\"\"\",d\nd\u{e9}j\u{e0} vu",
    ]
    .map(|text| text.as_bytes().to_vec())
    .to_vec()
}

/// The limit on decompressed bytes per input: small files can expand to large ones.
const UNPACKED_BYTES_MAX: u64 = 1 << 20;

fn split(format: Format, start: u64, len: u64, file_len: u64) -> Split {
    Split {
        input: 0,
        location: "fuzz".to_owned(),
        start,
        len,
        file_len,
        format,
        compression: Compression::None,
        encoding: Encoding::Bytes,
    }
}

/// Opens a reader for a split of `text`, at the byte before the split if there is one.
fn reader(text: &[u8], split: &Split) -> Option<Reader> {
    let start = split.start.saturating_sub(1);
    let from = usize::try_from(start).expect("it is within the text");
    let source = Box::new(Bytes::new(text[from..].to_vec()));
    if split.start == 0 && !split.encoding.is_bytes() {
        return Reader::from_start(source, split).ok();
    }
    Some(Reader::over(source, split, start))
}

/// The positions and bytes of the records in a split of `text`; `None` if it is not text.
fn records(text: &[u8], split: &Split) -> Option<Vec<(u64, Vec<u8>)>> {
    let mut reader = reader(text, split)?;
    let mut found = Vec::new();
    // Corrupt compressed data is only detected when it is read.
    while let Some(block) = reader.next_block().ok()? {
        let before = found.len();
        found.extend(block.records().map(|(at, record)| (at, record.to_vec())));
        assert_eq!((found.len() - before) as u64, block.count());
        if found.len() > RECORDS_MAX {
            return None;
        }
    }
    Some(found)
}

/// The limit on records per input.
const RECORDS_MAX: usize = 1 << 20;

/// Checks that a file yields the same records however it is split, and that a compressed one is
/// decompressed or rejected.
///
/// The first byte selects the format and whether the file is inspected; the second, the split
/// point.
///
/// # Panics
///
/// If a check fails, which the fuzzer reports.
pub fn inputs(bytes: &[u8]) {
    let [what, cut, text @ ..] = bytes else {
        return;
    };
    let len = text.len() as u64;
    for compression in [Compression::Gzip, Compression::Zstd, Compression::Lz4, Compression::Bzip2]
    {
        let source = unpack(compression, Box::new(Bytes::new(text.to_vec())));
        if let Ok(source) = source {
            let mut unpacked = Vec::new();
            let _refused = source.take(UNPACKED_BYTES_MAX).read_to_end(&mut unpacked);
        }
    }
    let format = match what % 3 {
        0 => Format::Text,
        1 => Format::JsonLines,
        _ => Format::Csv(CsvOptions::default()),
    };
    let is_csv = matches!(format, Format::Csv(_));
    let mut whole = split(format, 0, len, len);
    if what & 0x80 != 0 {
        whole.encoding = Encoding::Auto;
    }
    let (Some(all), Some(first)) = (records(text, &whole), reader(text, &whole)) else {
        return;
    };
    if whole.encoding.is_bytes() {
        for (at, record) in &all {
            let at = usize::try_from(*at).expect("it is within the text");
            assert!(text[at..].starts_with(record));
        }
    }
    if !first.is_cuttable() {
        return;
    }
    let mut cut = len * u64::from(*cut) / 256;
    if is_csv {
        let rest = &text[usize::try_from(cut).expect("it is within the text")..];
        assert!(record_start(rest, b',').is_none_or(|start| rest[start - 1] == b'\n'));
        let mut starts = all.iter().map(|(start, _)| *start);
        cut = starts.find(|start| *start >= cut).unwrap_or(len);
    }
    let part = |start, end| Split { start, len: end - start, ..whole.clone() };
    let mut parts = records(text, &part(0, cut)).expect("it was just read");
    let mut rest = reader(text, &part(cut, len)).expect("it was just read");
    if cut > 0 {
        while let Some(block) = rest.next_block().expect("it was just read") {
            parts.extend(block.records().map(|(at, record)| (at, record.to_vec())));
        }
    } else {
        parts = all.clone();
    }
    assert_eq!(parts, all, "cut at {cut}");
}

/// Seed inputs.
///
/// # Panics
///
/// Never: in-memory writes cannot fail.
#[must_use]
pub fn input_samples() -> Vec<Vec<u8>> {
    let mut samples: Vec<Vec<u8>> = [
        "\x00\x50a line\nanother\r\n\nthe last has no end",
        "\x01\x40{\"a\":1}\n\n[1,2]\n  \n\"text\"\n",
        "\x02\x00a,b\n\"two\nlines\",\"quote \"\" in it\"\nc,d\n",
    ]
    .map(|text| text.as_bytes().to_vec())
    .to_vec();
    samples.extend(
        [
            &b"\x80\x50\xef\xbb\xbfa mark\nand lines\n"[..],
            b"\x82\x50Gr\xf6\xdfe;H\xf6he\n1,5;2\n\"\xe4\n\";3\n",
            b"\x80\x50\xff\xfea\0 \0b\0\n\0c\0",
            b"\x80\x50old\rends\rof lines",
        ]
        .map(<[u8]>::to_vec),
    );
    let text = b"packed\ntext\n".repeat(20);
    let mut gzip = flate2::write::GzEncoder::new(vec![0, 0], flate2::Compression::fast());
    let mut lz4 = lz4_flex::frame::FrameEncoder::new(vec![0, 0]);
    gzip.write_all(&text).expect("memory takes everything");
    lz4.write_all(&text).expect("memory takes everything");
    let mut zstd = vec![0, 0];
    zstd::stream::copy_encode(&*text, &mut zstd, 1).expect("memory takes everything");
    samples.push(gzip.finish().expect("memory takes everything"));
    samples.push(lz4.finish().expect("memory takes everything"));
    samples.push(zstd);
    samples
}

/// Checks that a Parquet file is rejected or can be read to its end: as lines, and as numbers if it
/// holds numbers.
#[cfg(feature = "parquet")]
pub fn parquet(bytes: &[u8]) {
    crate::input::fuzz_parquet(bytes);
}

/// Seed inputs: valid Parquet files.
#[cfg(feature = "parquet")]
#[must_use]
pub fn parquet_samples() -> Vec<Vec<u8>> {
    crate::input::fuzz_parquet_samples()
}
