//! Segments: the parts of a restore point or a full backup that the groups' own nodes upload.
//!
//! A segment is named `segments/HOUR/TIME-NONCE.NUMBER.segment`. `TIME` is that of the point whose
//! data it continues, `HOUR` is that time rounded down, and `NONCE` is random for each attempt at a
//! file. A large cluster has millions of segments, so they are listed for one hour at a time, and
//! never for the catalog.

use std::fmt;

use crate::archive::name::PointId;

const HOUR_MS: u64 = 3_600_000;

/// The identity of a segment. It is displayed as its path in the cluster's folder.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub struct Segment {
    /// Common to the segments of one file. Those of a restore point have the point's nonce.
    pub id: PointId,
    /// Distinguishes the segments of one file.
    pub number: u64,
}

/// The segments that a file's header lists.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct Segments {
    /// The file's own segments. Their items precede those of the file, in this order.
    pub own: Vec<Segment>,
    /// The [sum](Segment::add_to) of the segments of the file's restore point and all its ancestors.
    /// With it, a listing shows whether any is missing.
    pub total: u64,
}

impl Segment {
    /// The folder that has a folder for each hour.
    pub const FOLDER: &str = "segments";

    /// The name of the folder for the segments of a time. These names sort by time.
    #[must_use]
    pub fn hour_of(time_ms: u64) -> String {
        format!("{:013}", time_ms - time_ms % HOUR_MS)
    }

    /// Adds this segment to a checksum of a set of segments, in any order.
    #[must_use]
    pub const fn add_to(&self, sum: u64) -> u64 {
        sum.wrapping_add((self.id.nonce | 1).wrapping_mul(self.id.nonce.wrapping_add(self.number)))
    }

    /// Parses the name of a file in the folder of an hour.
    #[must_use]
    pub fn parse(name: &str) -> Option<Self> {
        let number = name.strip_suffix(".segment")?.split_once('.')?.1.parse().ok()?;
        Some(Self { id: PointId::of_file(name)?, number })
    }
}

impl fmt::Display for Segment {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { id, number } = self;
        write!(f, "{}/{}/{id}.{number}.segment", Self::FOLDER, Self::hour_of(id.time_ms))
    }
}
