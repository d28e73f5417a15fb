//! The area of BYPOLYGON. As in Valkey, an edge is a straight line on a map of longitudes and latitudes, so no edge
//! crosses longitude 180.

use std::rc::Rc;

use libm::{atan2, cos, hypot, sin};

use crate::errors::{GeoError, WireError};
use crate::families::geo::point::Point;
use crate::parse::Argv;

/// § A constant, since replicas must agree on the outcome.
const VERTICES_MAX: usize = 10_000;

/// Three or more vertices. The last is joined to the first.
#[derive(Debug, Clone)]
pub struct Polygon(Rc<[Point]>);

impl Polygon {
    /// Takes a count and so many points.
    pub fn parse(args: &mut Argv<'_>) -> Result<Self, WireError> {
        let count = usize::try_from(args.integer().map_err(|_| GeoError::VertexCount)?).unwrap_or(0);
        if !(3..=args.len() / 2).contains(&count) {
            return Err(GeoError::TooFewVertices.into());
        } else if count > VERTICES_MAX {
            return Err(GeoError::TooManyVertices(VERTICES_MAX).into());
        }
        (0..count).map(|_| Point::parse(args)).collect::<Result<_, _>>().map(Self)
    }

    pub fn edge_count(&self) -> usize {
        self.0.len()
    }

    /// The mean of the vertices on the sphere. Distances are measured from there.
    pub fn center(&self) -> Point {
        let [x, y, z] = self.0.iter().fold([0.0; 3], |[x, y, z], vertex| {
            let longitude = vertex.longitude.to_radians();
            let latitude = vertex.latitude.to_radians();
            [x + cos(latitude) * cos(longitude), y + cos(latitude) * sin(longitude), z + sin(latitude)]
        });
        Point { longitude: atan2(y, x).to_degrees(), latitude: atan2(z, hypot(x, y)).to_degrees() }
    }

    /// The south-western and the north-eastern corner of the box around the polygon.
    pub fn corners(&self) -> [Point; 2] {
        [f64::min, f64::max].map(|outer| {
            self.0.iter().fold(self.0[0], |corner, vertex| Point {
                longitude: outer(corner.longitude, vertex.longitude),
                latitude: outer(corner.latitude, vertex.latitude),
            })
        })
    }

    /// A point is inside if an odd number of edges pass to its east.
    pub fn contains(&self, point: Point) -> bool {
        let edges = self.0.iter().zip(self.0.iter().cycle().skip(1));
        let level = edges.filter(|(from, to)| (from.latitude > point.latitude) != (to.latitude > point.latitude));
        let eastern = level.filter(|(from, to)| {
            let fraction = (point.latitude - from.latitude) / (to.latitude - from.latitude);
            from.longitude + fraction * (to.longitude - from.longitude) > point.longitude
        });
        eastern.count() % 2 == 1
    }
}
