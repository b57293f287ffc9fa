//! A search area with straight edges in the plane of longitude and latitude, as Valkey has it.

use libm::{atan2, cos, sin};

use super::geohash::{Point, RADIANS_PER_DEGREE, radians};

/// At least three vertices. The last is joined to the first, and edges may cross.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Polygon(Vec<Point>);

impl Polygon {
    pub(super) const VERTICES_MIN: usize = 3;

    pub(super) fn new(vertices: Vec<Point>) -> Self {
        assert!(vertices.len() >= Self::VERTICES_MIN);
        Self(vertices)
    }

    pub(super) const fn vertex_count(&self) -> usize {
        self.0.len()
    }

    /// The mean of the vertices on the sphere, from which distances are measured.
    pub(super) fn centroid(&self) -> Point {
        let (mut x, mut y, mut z) = (0.0, 0.0, 0.0_f64);
        for vertex in &self.0 {
            let (longitude, latitude) = (radians(vertex.longitude), radians(vertex.latitude));
            x += cos(latitude) * cos(longitude);
            y += cos(latitude) * sin(longitude);
            z += sin(latitude);
        }
        Point {
            longitude: atan2(y, x) / RADIANS_PER_DEGREE,
            latitude: atan2(z, (x * x + y * y).sqrt()) / RADIANS_PER_DEGREE,
        }
    }

    /// The south-west and north-east corners of the bounding box.
    pub(super) fn bounds(&self) -> (Point, Point) {
        let corner = |pick: fn(f64, f64) -> f64| {
            self.0.iter().fold(self.0[0], |corner, vertex| Point {
                longitude: pick(corner.longitude, vertex.longitude),
                latitude: pick(corner.latitude, vertex.latitude),
            })
        };
        (corner(f64::min), corner(f64::max))
    }

    /// The even-odd rule: a ray from the point to the east crosses an odd number of edges.
    pub(super) fn contains(&self, point: Point) -> bool {
        let previous = self.0.last().into_iter().chain(&self.0);
        let crossings = self.0.iter().zip(previous).filter(|(from, to)| {
            let (east, north) = (to.longitude - from.longitude, to.latitude - from.latitude);
            (from.latitude > point.latitude) != (to.latitude > point.latitude)
                && point.longitude
                    < east * (point.latitude - from.latitude) / north + from.longitude
        });
        !crossings.count().is_multiple_of(2)
    }
}
