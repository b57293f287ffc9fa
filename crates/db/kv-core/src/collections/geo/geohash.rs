//! Positions as 52-bit geohashes, distances on a sphere, and the score ranges that cover an area.
//!
//! Results are stored and must be identical on all replicas, so trigonometry comes from `libm`, not
//! from the platform. The constants and the order of operations give Redis's results.

use std::ops::Range;

use libm::{asin, cos, sin};

use super::polygon::Polygon;

const LONGITUDE_MAX: f64 = 180.0;
/// The limit of the Web Mercator projection.
const LATITUDE_MAX: f64 = 85.051_128_78;
const EARTH_RADIUS_METERS: f64 = 6_372_797.560_856;
const HALF_EQUATOR_METERS: f64 = 20_037_726.37;
pub(super) const RADIANS_PER_DEGREE: f64 = std::f64::consts::PI / 180.0;
/// The bits of each coordinate in a score.
const DEPTH_MAX: u32 = 26;

/// A position in degrees.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct Point {
    pub(super) longitude: f64,
    pub(super) latitude: f64,
}

/// The extent of a search area. Lengths are in meters.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum Shape {
    Circle { radius: f64 },
    Box { width: f64, height: f64 },
    Polygon(Polygon),
}

/// A cell of the grid that has `2^depth` columns and rows.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
struct Cell {
    column: u32,
    row: u32,
    depth: u32,
}

impl Point {
    /// Returns true if the position can be indexed.
    pub(super) fn is_valid(self) -> bool {
        self.longitude.abs() <= LONGITUDE_MAX && self.latitude.abs() <= LATITUDE_MAX
    }

    /// The sorted-set score of a valid position.
    pub(super) fn score(self) -> f64 {
        Cell::containing(self, DEPTH_MAX, LATITUDE_MAX).hash() as f64
    }

    /// The center of the cell that a score stands for. Any score gives a valid position.
    #[expect(
        clippy::cast_possible_truncation,
        clippy::cast_sign_loss,
        reason = "the cast saturates"
    )]
    pub(super) fn of_score(score: f64) -> Self {
        let cell = Cell::of_hash(score as u64);
        let (low, high) = (cell.south_west(), cell.north_east());
        let middle = |low: f64, high: f64, max: f64| ((low + high) / 2.0).clamp(-max, max);
        Self {
            longitude: middle(low.longitude, high.longitude, LONGITUDE_MAX),
            latitude: middle(low.latitude, high.latitude, LATITUDE_MAX),
        }
    }

    /// The standard geohash, whose latitudes reach the poles: ten characters, padded with a `0`.
    pub(super) fn text(self) -> [u8; 11] {
        const ALPHABET: &[u8; 32] = b"0123456789bcdefghjkmnpqrstuvwxyz";
        let hash = Cell::containing(self, DEPTH_MAX, 90.0).hash();
        std::array::from_fn(|index| match 47_usize.checked_sub(index * 5) {
            Some(shift) => ALPHABET[usize::from((hash >> shift).to_le_bytes()[0] & 0x1f)],
            None => b'0',
        })
    }

    /// The great-circle distance in meters, by the haversine formula.
    pub(super) fn distance(self, other: Self) -> f64 {
        let half_sine = |from: f64, to: f64| sin((radians(to) - radians(from)) / 2.0);
        let across = half_sine(self.longitude, other.longitude);
        if across == 0.0 {
            return self.meridian_distance(other);
        }
        let along = half_sine(self.latitude, other.latitude);
        let cosines = cos(radians(self.latitude)) * cos(radians(other.latitude));
        let haversine = along * along + cosines * across * across;
        // Rounding can exceed 1 for antipodes.
        2.0 * EARTH_RADIUS_METERS * asin(haversine.min(1.0).sqrt())
    }

    fn meridian_distance(self, other: Self) -> f64 {
        EARTH_RADIUS_METERS * (radians(other.latitude) - radians(self.latitude)).abs()
    }
}

impl Shape {
    /// The distance of a point from the center, if it lies within the shape.
    pub(super) fn distance_within(&self, center: Point, point: Point) -> Option<f64> {
        match *self {
            Self::Polygon(ref polygon) => polygon.contains(point).then(|| center.distance(point)),
            Self::Circle { radius } => Some(center.distance(point)).filter(|&it| it <= radius),
            Self::Box { width, height } => {
                let abreast = Point { longitude: center.longitude, latitude: point.latitude };
                let is_within = point.meridian_distance(center) <= height / 2.0
                    && point.distance(abreast) <= width / 2.0;
                is_within.then(|| center.distance(point))
            }
        }
    }

    /// At most nine disjoint ranges of scores that cover the shape: the center's cell, and those of
    /// its neighbors that the shape reaches. Their order is that of an unsorted reply.
    pub(super) fn cover(&self, center: Point) -> Vec<Range<f64>> {
        const STEPS: [(i32, i32); 9] =
            [(0, 0), (0, 1), (0, -1), (1, 0), (-1, 0), (1, 1), (-1, 1), (1, -1), (-1, -1)];
        let ((low, high), radius) = self.extent(center);
        let mut cell = Cell::containing(center, depth(radius, center), LATITUDE_MAX);
        let (outer_low, outer_high) =
            (cell.step(-1, -1).south_west(), cell.step(1, 1).north_east());
        let is_too_small = outer_low.longitude > low.longitude
            || outer_low.latitude > low.latitude
            || outer_high.longitude < high.longitude
            || outer_high.latitude < high.latitude;
        if is_too_small && cell.depth > 1 {
            cell = Cell::containing(center, cell.depth - 1, LATITUDE_MAX);
        }
        if let Self::Polygon(_) = self {
            cell = cell.grown_to_cover(low, high);
        }
        let (inner_low, inner_high) = (cell.south_west(), cell.north_east());
        let mut ranges = Vec::new();
        for (east, north) in STEPS {
            let is_beyond = (east < 0 && inner_low.longitude < low.longitude)
                || (east > 0 && inner_high.longitude > high.longitude)
                || (north < 0 && inner_low.latitude < low.latitude)
                || (north > 0 && inner_high.latitude > high.latitude);
            let scores = cell.step(east, north).scores();
            if (cell.depth == 1 || !is_beyond) && !ranges.contains(&scores) {
                ranges.push(scores);
            }
        }
        ranges
    }

    /// The south-west and north-east corners of the bounding box, and the radius of a circle around
    /// the center that contains the shape.
    fn extent(&self, center: Point) -> ((Point, Point), f64) {
        match *self {
            Self::Circle { radius } => (bounds(center, radius, radius), radius),
            Self::Box { width, height } => {
                let (across, along) = (width / 2.0, height / 2.0);
                (bounds(center, across, along), (across * across + along * along).sqrt())
            }
            Self::Polygon(ref polygon) => {
                let (low, high) = polygon.bounds();
                let corners = [
                    low,
                    high,
                    Point { latitude: high.latitude, ..low },
                    Point { latitude: low.latitude, ..high },
                ];
                let distances = corners.into_iter().map(|corner| center.distance(corner));
                ((low, high), distances.fold(0.0, f64::max))
            }
        }
    }
}

/// The corners of the box that reaches this many meters across and along the meridian.
fn bounds(center: Point, across: f64, along: f64) -> (Point, Point) {
    let along = along / EARTH_RADIUS_METERS / RADIANS_PER_DEGREE;
    // A meter spans the most longitude at the edge that is nearer to a pole.
    let edge = center.latitude.abs() + along;
    let across = across / EARTH_RADIUS_METERS / cos(radians(edge)) / RADIANS_PER_DEGREE;
    let corner = |sign: f64| Point {
        longitude: center.longitude + sign * across,
        latitude: center.latitude + sign * along,
    };
    (corner(-1.0), corner(1.0))
}

/// The depth at which a cell is about as large as a circle.
fn depth(radius: f64, center: Point) -> u32 {
    let doubled = std::iter::successors(Some(radius), |meters| Some(meters * 2.0));
    let doublings = (0..DEPTH_MAX + 3).zip(doubled);
    let doublings = doublings.take_while(|&(_, meters)| meters < HALF_EQUATOR_METERS);
    let levels = doublings.last().map_or(0, |(level, _)| level);
    // Cells are narrower near the poles.
    let latitude = center.latitude.abs();
    let polar = u32::from(latitude > 66.0) + u32::from(latitude > 80.0);
    levels.saturating_sub(polar).clamp(1, DEPTH_MAX)
}

impl Cell {
    #[expect(
        clippy::cast_possible_truncation,
        clippy::cast_sign_loss,
        reason = "an index is rounded down, and at most 2^26"
    )]
    fn containing(point: Point, depth: u32, latitude_max: f64) -> Self {
        let cells = f64::from(1_u32 << depth);
        let index = |degrees: f64, max: f64| ((degrees + max) / (2.0 * max) * cells) as u32;
        Self {
            column: index(point.longitude, LONGITUDE_MAX),
            row: index(point.latitude, latitude_max),
            depth,
        }
    }

    /// The cell or ancestor whose neighbors cover a box. The centroid of a polygon that spans much
    /// of the world can be far from the middle of its box, or beyond the grid.
    fn grown_to_cover(self, low: Point, high: Point) -> Self {
        let last = (1 << self.depth) - 1;
        let mut cell = Self { column: self.column.min(last), row: self.row.min(last), ..self };
        loop {
            let (outer_low, outer_high) = (cell.corner(-1.0), cell.corner(2.0));
            let covers = outer_low.longitude <= low.longitude
                && outer_low.latitude <= low.latitude
                && outer_high.longitude >= high.longitude
                && outer_high.latitude >= high.latitude;
            if covers || cell.depth == 1 {
                return cell;
            }
            cell = Self { column: cell.column / 2, row: cell.row / 2, depth: cell.depth - 1 };
        }
    }

    fn of_hash(hash: u64) -> Self {
        Self { column: even_bits(hash >> 1), row: even_bits(hash), depth: DEPTH_MAX }
    }

    /// The Morton code: the bits of column and row, interleaved.
    fn hash(self) -> u64 {
        spread(self.column) << 1 | spread(self.row)
    }

    fn scores(self) -> Range<f64> {
        let score = |hash: u64| (hash << (2 * (DEPTH_MAX - self.depth))) as f64;
        score(self.hash())..score(self.hash() + 1)
    }

    /// A neighbor. The grid wraps around in both directions.
    fn step(self, east: i32, north: i32) -> Self {
        let moved = |index: u32, by: i32| match by {
            0 => index,
            _ => index.wrapping_add_signed(by) % (1 << self.depth),
        };
        Self { column: moved(self.column, east), row: moved(self.row, north), depth: self.depth }
    }

    fn south_west(self) -> Point {
        self.corner(0.0)
    }

    fn north_east(self) -> Point {
        self.corner(1.0)
    }

    fn corner(self, offset: f64) -> Point {
        let cells = f64::from(1_u32 << self.depth);
        let degrees =
            |index: u32, max: f64| (f64::from(index) + offset) / cells * (2.0 * max) - max;
        Point {
            longitude: degrees(self.column, LONGITUDE_MAX),
            latitude: degrees(self.row, LATITUDE_MAX),
        }
    }
}

pub(super) fn radians(degrees: f64) -> f64 {
    degrees * RADIANS_PER_DEGREE
}

/// `MASKS[k]` selects alternate groups of `2^k` bits.
const MASKS: [u64; 6] = [
    0x5555_5555_5555_5555,
    0x3333_3333_3333_3333,
    0x0f0f_0f0f_0f0f_0f0f,
    0x00ff_00ff_00ff_00ff,
    0x0000_ffff_0000_ffff,
    0x0000_0000_ffff_ffff,
];

/// Moves bit `n` to bit `2n`.
fn spread(index: u32) -> u64 {
    let widen = |bits: u64, level: usize| (bits | bits << (1 << level)) & MASKS[level];
    (0..5).rev().fold(index.into(), widen)
}

/// The inverse of [`spread`].
fn even_bits(hash: u64) -> u32 {
    let narrow = |bits: u64, level: usize| (bits | bits >> (1 << level)) & MASKS[level + 1];
    u32::try_from((0..5).fold(hash & MASKS[0], narrow)).expect("the last mask has 32 bits")
}
