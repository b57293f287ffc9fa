//! File ranges and preprocessing as protobuf messages.

use mapreduce_data::Compression;

use crate::input::cells::Cells;
use crate::input::npy::{Kind, Matrix, Order};
use crate::input::text::{Lines, TextFormat};
use crate::input::transform::{Transform, Weighting};
use crate::input::{Decimal, Distance, Format, Missing, Segment, table};
use crate::remote::proto;

const TEXT: u32 = 31;
const NPY: u32 = 32;
const PARQUET: u32 = 33;
const TABLE: u32 = 34;

/// Indexed by wire code.
const MISSING: [Missing; 3] = [Missing::Refuse, Missing::Skip, Missing::Mean];

/// Indexed by wire code.
const COMPRESSIONS: [Compression; 5] =
    [Compression::None, Compression::Gzip, Compression::Zstd, Compression::Lz4, Compression::Bzip2];

/// Indexed by wire code.
const LINES: [Lines; 3] = [Lines::Apart, Lines::Whole, Lines::Quoted];

fn number_of<T: PartialEq>(known: &[T], value: &T) -> u32 {
    let place = (0..).zip(known).find(|(_, known)| *known == value);
    place.expect("all are listed").0
}

fn to_numbers(places: &[usize]) -> Vec<u32> {
    let number = |&place: &usize| u32::try_from(place).expect("a file has fewer columns");
    places.iter().map(number).collect()
}

fn to_places(numbers: &[u32]) -> Vec<usize> {
    numbers.iter().map(|&number| number as usize).collect()
}

/// Describes a part, without the numbers that identify it.
pub(super) fn part_to_proto(segments: &[Segment], transform: &Transform) -> proto::Part {
    let mut part = proto::Part {
        segments: segments.iter().map(to_proto).collect(),
        dimension: u32::try_from(transform.dimension()).expect("checked against its limit"),
        shift: transform.shift.clone(),
        ..proto::Part::default()
    };
    if !transform.is_plain() {
        part.preprocessing = Some(proto::Preprocessing {
            missing: number_of(&MISSING, &transform.missing),
            means: transform.means.clone(),
            normalize: transform.distance == Distance::Cosine,
            factors: transform.factors.clone(),
            weighting: transform
                .weighting
                .map(|Weighting { factor, unit }| proto::Weighting { factor, unit }),
        });
    }
    part
}

/// The preprocessing of a part; `None` if it is invalid.
pub(super) fn transform_from_proto(part: &proto::Part) -> Option<Transform> {
    let mut transform = Transform::identity(part.shift.len());
    transform.shift.clone_from(&part.shift);
    if let Some(preprocessing) = &part.preprocessing {
        transform.missing = *MISSING.get(preprocessing.missing as usize)?;
        transform.means.clone_from(&preprocessing.means);
        transform.factors.clone_from(&preprocessing.factors);
        transform.weighting = preprocessing
            .weighting
            .map(|proto::Weighting { factor, unit }| Weighting { factor, unit });
        if preprocessing.normalize {
            transform.distance = Distance::Cosine;
        }
    }
    transform.is_valid().then_some(transform)
}

pub(super) fn to_proto(segment: &Segment) -> proto::Segment {
    let bare = proto::Segment {
        location: segment.location.clone(),
        start: segment.start,
        length: segment.length,
        size: segment.size,
        ..proto::Segment::default()
    };
    match &segment.format {
        Format::Text(text) => text_to_proto(text, bare),
        Format::Table(range) => proto::Segment {
            format: TABLE,
            table: serde_json::to_string(range).expect("a range is plain data"),
            ..bare
        },
        Format::Npy(matrix) => proto::Segment {
            format: NPY,
            kind: matrix.kind.name(),
            data: match matrix.order {
                Order::Rows => 0,
                Order::Columns { data } => data,
            },
            columns: to_numbers(&matrix.take),
            width: u32::try_from(matrix.width).expect("it was checked"),
            ..bare
        },
        Format::Parquet { group, before, width, columns, lengths } => proto::Segment {
            format: PARQUET,
            group: *group,
            before: *before,
            columns: to_numbers(columns),
            lengths: to_numbers(lengths),
            width: u32::try_from(*width).expect("a file has fewer columns"),
            ..bare
        },
    }
}

fn text_to_proto(text: &TextFormat, bare: proto::Segment) -> proto::Segment {
    let mut segment = proto::Segment {
        format: TEXT,
        compression: number_of(&COMPRESSIONS, &text.compression),
        header: text.header,
        encoding: text.encoding.to_string(),
        lines: number_of(&LINES, &text.lines),
        ..bare
    };
    if let Some(cells) = &text.cells {
        segment.columns = to_numbers(&cells.take);
        segment.width = u32::try_from(cells.width).expect("a line has fewer cells");
        segment.delimiter = cells.delimiter.map_or(0, u32::from);
        segment.decimal_comma = cells.decimal == Decimal::Comma;
        segment.skips_totals = cells.skips_totals;
    }
    segment
}

fn text_from_proto(segment: &proto::Segment) -> Option<TextFormat> {
    let take = to_places(&segment.columns);
    let width = segment.width as usize;
    let delimiter = u8::try_from(segment.delimiter).ok()?;
    let cells = Cells {
        delimiter: (delimiter > 0).then_some(delimiter),
        decimal: if segment.decimal_comma { Decimal::Comma } else { Decimal::Point },
        width,
        take,
        skips_totals: segment.skips_totals,
    };
    if cells.take.iter().any(|&at| at >= width) {
        return None;
    }
    Some(TextFormat {
        encoding: segment.encoding.parse().ok()?,
        cells: (width > 0).then_some(cells),
        lines: *LINES.get(segment.lines as usize)?,
        compression: *COMPRESSIONS.get(segment.compression as usize)?,
        header: segment.header,
    })
}

/// Decodes and validates a segment of points with this dimension.
pub(super) fn from_proto(segment: &proto::Segment, dimension: usize) -> Option<Segment> {
    let columns = to_places(&segment.columns);
    let lengths = to_places(&segment.lengths);
    let coordinates: usize = lengths.iter().map(|&length| length.max(1)).sum();
    let parquet = |width, columns, lengths| Format::Parquet {
        group: segment.group,
        before: segment.before,
        width,
        columns,
        lengths,
    };
    let format = match segment.format {
        TEXT => Format::Text(text_from_proto(segment)?),
        TABLE => {
            let range: table::Range = serde_json::from_str(&segment.table).ok()?;
            Format::Table(Box::new(range.has_dimension(dimension).then_some(range)?))
        }
        NPY => {
            let width = segment.width as usize;
            let data = segment.data;
            let fits = columns.len() == dimension && columns.iter().all(|&at| at < width);
            let is_after = segment.start >= data && segment.size >= data;
            if !fits || !is_after {
                return None;
            }
            Format::Npy(Matrix {
                kind: Kind::from_name(&segment.kind)?,
                order: if data > 0 { Order::Columns { data } } else { Order::Rows },
                width,
                take: columns,
            })
        }
        PARQUET if lengths.is_empty() && columns.len() == dimension => {
            parquet(segment.width as usize, columns, Vec::new())
        }
        PARQUET if columns.len() == lengths.len() && coordinates == dimension => {
            parquet(segment.width as usize, columns, lengths)
        }
        _ => return None,
    };
    segment.start.checked_add(segment.length)?;
    Some(Segment {
        location: segment.location.clone(),
        size: segment.size,
        format,
        start: segment.start,
        length: segment.length,
    })
}
