//! `sort`: all lines in byte order, or the rows of a table by some columns, across all output files.
//!
//! Each partition takes a range of keys. The ranges come from a sample of the inputs that is drawn
//! once, before the first task, and kept in the arguments.

use std::sync::Arc;

use crate::builtin::Arguments;
use crate::error::{SpecError, TaskError, UserError};
use crate::function::{
    Emit, InputPlan, Job, Mapper, Output, Partitioner, Record, Reducer, TaskContext, Values,
};
use crate::input::Reader;
use crate::progress::Cancel;
use crate::run::prefix;
use crate::spec::Args;
use crate::split::{Compression, Format, Split};

mod table;

/// The sort key of the record at a position, if it has one.
type KeyOf = Box<dyn FnMut(u64, &[u8]) -> Option<Vec<u8>>>;
/// Prepares to find the keys in a split.
type OpenKeys<'a> = &'a dyn Fn(&Split) -> Result<KeyOf, TaskError>;

/// Range boundaries are truncated to this length.
const BOUNDARY_BYTES_MAX: usize = 64;
/// The number of sampled input positions: the minimum, the number per partition, and the maximum.
const PLACES_MIN: u64 = 64;
const PLACES_EACH: u64 = 8;
const PLACES_MAX: u64 = 4_096;
/// The bytes of records that are sampled at each position.
const PLACE_BYTES: u64 = 8 << 10;

pub(crate) fn make(arguments: &Arguments<'_>) -> Result<Arc<dyn Job>, SpecError> {
    let boundaries = match arguments.value("boundaries") {
        None | Some("") => Vec::new(),
        Some(text) => {
            let parsed: Option<Vec<Vec<u8>>> = text.split(',').map(from_hex).collect();
            let parsed = parsed.filter(|keys| keys.is_sorted());
            parsed.ok_or_else(|| {
                arguments
                    .error("boundaries", "must be sorted keys in hexadecimal, with commas between")
            })?
        }
    };
    let boundaries = Arc::new(boundaries);
    Ok(match table::TableSort::parse(arguments, &boundaries)? {
        Some(sort) => Arc::new(sort),
        None => Arc::new(Sort { boundaries }),
    })
}

#[derive(Debug)]
struct Sort {
    /// The first keys of all partitions but the first.
    boundaries: Arc<Vec<Vec<u8>>>,
}

impl Job for Sort {
    fn mapper(&self, _: &TaskContext) -> Result<Box<dyn Mapper>, UserError> {
        Ok(Box::new(Line))
    }

    fn reducer(&self, _: &TaskContext) -> Result<Box<dyn Reducer>, UserError> {
        Ok(Box::new(Line))
    }

    fn partitioner(&self) -> Box<dyn Partitioner> {
        Box::new(Ranges::new(&self.boundaries))
    }

    fn plan_inputs(&self, plan: &InputPlan<'_>) -> Result<(Vec<Split>, Args), TaskError> {
        table::plan_lines(plan)
    }

    fn prepare(
        &self,
        splits: &[Split],
        partitions: u32,
        cancel: &Cancel,
    ) -> Result<Args, TaskError> {
        boundaries(splits, partitions, cancel, &|_| Ok(Box::new(|_, line| Some(line.to_vec()))))
    }
}

/// The argument that divides the keys into ranges of about equal size.
fn boundaries(
    splits: &[Split],
    partitions: u32,
    cancel: &Cancel,
    open: OpenKeys<'_>,
) -> Result<Args, TaskError> {
    let mut sample = sample(splits, partitions, cancel, open)?;
    sample.sort_unstable();
    let mut boundaries = Vec::new();
    for partition in 1..u64::from(partitions) {
        let at = sample.len() as u64 * partition / u64::from(partitions);
        let Some(key) = sample.get(usize::try_from(at).unwrap_or(usize::MAX)) else {
            break;
        };
        boundaries.push(hex::encode(&key[..key.len().min(BOUNDARY_BYTES_MAX)]));
    }
    Ok(Args::from([("boundaries".to_owned(), boundaries.join(","))]))
}

/// Samples keys from across the inputs.
fn sample(
    splits: &[Split],
    partitions: u32,
    cancel: &Cancel,
    open: OpenKeys<'_>,
) -> Result<Vec<Vec<u8>>, TaskError> {
    let total: u64 = splits.iter().map(|split| split.len).sum();
    let places = (u64::from(partitions) * PLACES_EACH).clamp(PLACES_MIN, PLACES_MAX);
    let places_in = |bytes: u64| {
        let share = u128::from(places) * u128::from(bytes);
        u64::try_from(share.div_ceil(u128::from(total.max(1)))).unwrap_or(places)
    };
    let (mut sample, mut passed) = (Vec::new(), 0);
    for split in splits {
        passed += split.len;
        // Of many small files, only those that contain a place are read.
        if places_in(passed) == places_in(passed - split.len) {
            continue;
        }
        let share = places_in(split.len);
        let is_small = split.len < share * PLACE_BYTES;
        let packed = match split.compression {
            Compression::None if !is_small && split.start == 0 => {
                !Reader::open(split)?.is_cuttable()
            }
            Compression::None => is_small,
            // A compressed file can only be read from its start.
            _ => true,
        };
        let mut key_of = open(split)?;
        for place in 0..if packed { 1 } else { share } {
            cancel.check()?;
            let mut part = split.clone();
            if !packed {
                part.start += split.len / share * place;
                part.len = PLACE_BYTES;
                if place > 0 {
                    // The sample may start inside quotes; lines sample as well as records.
                    part.format = line_format(&split.format);
                }
            }
            let most = if packed { share * PLACE_BYTES } else { PLACE_BYTES };
            take_keys(&part, most, &mut key_of, &mut sample)?;
        }
    }
    Ok(sample)
}

fn line_format(format: &Format) -> Format {
    match format {
        Format::Csv(_) => Format::Text,
        other => other.clone(),
    }
}

fn take_keys(
    part: &Split,
    most: u64,
    key_of: &mut KeyOf,
    sample: &mut Vec<Vec<u8>>,
) -> Result<(), TaskError> {
    let mut reader = Reader::open(part)?;
    let mut taken = 0;
    while let Some(block) = reader.next_block()? {
        for (position, line) in block.records() {
            let key = key_of(position, line);
            sample.extend(key.map(|key| key[..key.len().min(BOUNDARY_BYTES_MAX)].to_vec()));
            taken += line.len() as u64 + 1;
            if taken >= most {
                return Ok(());
            }
        }
    }
    Ok(())
}

fn from_hex(text: &str) -> Option<Vec<u8>> {
    hex::decode(text).ok()
}

struct Ranges {
    heads: Vec<u64>,
    boundaries: Arc<Vec<Vec<u8>>>,
}

impl Ranges {
    fn new(boundaries: &Arc<Vec<Vec<u8>>>) -> Self {
        let heads = boundaries.iter().map(|key| prefix(key)).collect();
        Self { heads, boundaries: Arc::clone(boundaries) }
    }
}

impl Partitioner for Ranges {
    #[inline]
    fn partition(&self, key: &[u8], partitions: u32) -> u32 {
        let head = prefix(key);
        // Boundaries that share the key's first eight bytes are compared in full.
        let mut at = self.heads.partition_point(|boundary| *boundary < head);
        while at < self.heads.len()
            && self.heads[at] == head
            && self.boundaries[at].as_slice() <= key
        {
            at += 1;
        }
        u32::try_from(at).unwrap_or(u32::MAX).min(partitions - 1)
    }
}

struct Line;

impl Mapper for Line {
    #[inline]
    fn map(&mut self, record: &Record<'_>, out: &mut dyn Emit) -> Result<(), UserError> {
        out.emit(record.bytes, b"")?;
        Ok(())
    }
}

impl Reducer for Line {
    #[inline]
    fn reduce(
        &mut self,
        key: &[u8],
        values: &mut dyn Values,
        out: &mut dyn Output,
    ) -> Result<(), UserError> {
        while values.next()?.is_some() {
            out.write_line(key)?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_go_to_their_range() {
        let keys = ["b", "longer-than-8-a", "longer-than-8-b"];
        let keys: Vec<Vec<u8>> = keys.iter().map(|key| key.as_bytes().to_vec()).collect();
        let ranges = Ranges::new(&Arc::new(keys));
        let expected = [
            ("", 0),
            ("a", 0),
            ("b", 1),
            ("b\0", 1),
            ("longer-than-8-", 1),
            ("longer-than-8-a", 2),
            ("longer-than-8-az", 2),
            ("longer-than-8-b", 3),
            ("z", 3),
        ];
        for (key, partition) in expected {
            assert_eq!(ranges.partition(key.as_bytes(), 4), partition, "{key}");
        }
        assert_eq!(ranges.partition(b"z", 2), 1, "there are no more partitions");
    }

    #[test]
    fn boundaries_survive_as_text() {
        let bytes = [0, 1, 0xab, 0xff];
        assert_eq!(from_hex(&hex::encode(bytes)), Some(bytes.to_vec()));
        assert_eq!(from_hex("0"), None);
        assert_eq!(from_hex("0g"), None);
    }
}
