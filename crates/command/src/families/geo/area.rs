//! The area of a search, and the few cells of the grid that cover it.

use std::f64::consts::FRAC_PI_2;
use std::ops::{Range, RangeInclusive};

use libm::{asin, cos, hypot, sin};
use smallvec::SmallVec;

use crate::families::geo::grid::{Cell, LATITUDE, LEVEL_MAX, LONGITUDE};
use crate::families::geo::point::{EARTH_RADIUS_METERS, Point};
use crate::families::geo::polygon::Polygon;

/// Half of the equator on the Mercator map.
const HALF_MAP_METERS: f64 = 20_037_726.37;
/// The center's cell and its neighbours, as steps north and east. An unsorted search answers in this order, as Redis
/// does.
const STEPS: [(i64, i64); 9] = [(0, 0), (1, 0), (-1, 0), (0, 1), (0, -1), (1, 1), (1, -1), (-1, 1), (-1, -1)];

#[derive(Debug, Clone)]
pub struct Area {
    pub center: Point,
    pub shape: Shape,
}

/// Lengths are in meters. They may be infinite, but not negative.
#[derive(Debug, Clone)]
pub enum Shape {
    Circle { radius: f64 },
    Box { half_width: f64, half_height: f64 },
    Polygon(Polygon),
}

impl Area {
    /// The distance of `point` from the center, if the point lies in the area.
    pub fn meters_to(&self, point: Point) -> Option<f64> {
        match self.shape {
            Shape::Circle { radius } => Some(self.center.meters_to(point)).filter(|meters| *meters <= radius),
            Shape::Polygon(ref polygon) => polygon.contains(point).then(|| self.center.meters_to(point)),
            Shape::Box { half_width, half_height } => {
                let corner = Point { longitude: self.center.longitude, latitude: point.latitude };
                let is_inside = corner.meters_to(self.center) <= half_height && point.meters_to(corner) <= half_width;
                is_inside.then(|| self.center.meters_to(point))
            }
        }
    }

    /// Ranges of scores that do not overlap, and that hold every place in the area.
    pub fn covering_scores(&self) -> SmallVec<Range<f64>, 9> {
        let (rows, columns) = self.bounds();
        let last = (1 << LEVEL_MAX) - 1;
        let row = i64::from(LATITUDE.index_of(self.center.latitude).min(last));
        let column = i64::from(LONGITUDE.index_of(self.center.longitude).min(last));
        // How many cells of a level the bounds reach to either side of the center's cell.
        let reach = |bounds: &RangeInclusive<i64>, center: i64, level: u32| {
            let steps = |index: i64| (index >> (LEVEL_MAX - level)) - (center >> (LEVEL_MAX - level));
            steps(*bounds.start())..=steps(*bounds.end())
        };
        let is_near = |steps: RangeInclusive<i64>| -1 <= *steps.start() && *steps.end() <= 1;
        let covers = |level: &u32| is_near(reach(&rows, row, *level)) && is_near(reach(&columns, column, *level));
        // Redis starts a level coarser in a cell on the map's border. The level decides the order of an unsorted
        // search.
        let finest = self.finest_level();
        let is_on_border =
            [row, column].iter().any(|index| [0, (1 << finest) - 1].contains(&(index >> (LEVEL_MAX - finest))));
        // At level 1 a cell and its neighbours are the whole map.
        let level = (2..=finest).rev().skip(is_on_border.into()).find(covers).unwrap_or(1);
        let north_steps = reach(&rows, row, level);
        let east_steps = reach(&columns, column, level);
        let mut scores = SmallVec::new();
        for (north, east) in STEPS {
            if level > 1 && !(north_steps.contains(&north) && east_steps.contains(&east)) {
                continue;
            }
            // Places on the map's northern and eastern edge have one more row and column, next to the last.
            let indexes = |center: i64, step: i64| {
                let index = ((center >> (LEVEL_MAX - level)) + step).rem_euclid(1 << level) as u32;
                index..=index + u32::from(index + 1 == 1 << level)
            };
            for cell in
                indexes(row, north).flat_map(|row| indexes(column, east).map(move |column| Cell { row, column }))
            {
                if !scores.contains(&cell.scores(level)) {
                    scores.push(cell.scores(level));
                }
            }
        }
        scores
    }

    /// The rows and columns at level 26 that the area can touch. Columns go on beyond the map, where it wraps around.
    fn bounds(&self) -> (RangeInclusive<i64>, RangeInclusive<i64>) {
        let [south_west, north_east] = match self.shape {
            Shape::Circle { radius } => self.corners(radius, radius),
            Shape::Box { half_width, half_height } => self.corners(half_width, half_height),
            Shape::Polygon(ref polygon) => polygon.corners(),
        };
        let count = 1 << LEVEL_MAX;
        let row = |degrees: f64| i64::from(LATITUDE.index_of(degrees)).min(count - 1);
        let column =
            |degrees: f64| ((degrees + LONGITUDE.limit) / (2.0 * LONGITUDE.limit) * count as f64).floor() as i64;
        // A place on the eastern edge is kept with the last column, so a bound on that edge includes the column before.
        let columns = column(south_west.longitude) - 1..=column(north_east.longitude);
        (row(south_west.latitude)..=row(north_east.latitude), columns)
    }

    /// The south-western and the north-eastern corner of a box around the center. They may lie beyond the map.
    fn corners(&self, half_width: f64, half_height: f64) -> [Point; 2] {
        let Point { longitude, latitude } = self.center;
        let height_degrees = (half_height / EARTH_RADIUS_METERS).to_degrees();
        // The area spans the most longitudes where it is nearest to a pole.
        let polar_latitude = (latitude.abs() + height_degrees).min(LATITUDE.limit);
        let sine = sin((half_width / EARTH_RADIUS_METERS / 2.0).min(FRAC_PI_2)) / cos(polar_latitude.to_radians());
        let width_degrees = (2.0 * asin(sine.min(1.0))).to_degrees();
        [-1.0, 1.0].map(|sign| Point {
            longitude: longitude + sign * width_degrees,
            latitude: latitude + sign * height_degrees,
        })
    }

    /// A level whose cells are at least as large as the area. Cells are narrower near the poles.
    fn finest_level(&self) -> u32 {
        let meters = match self.shape {
            Shape::Circle { radius } => radius,
            Shape::Box { half_width, half_height } => hypot(half_width, half_height),
            // Its bounds alone decide.
            Shape::Polygon(_) => return LEVEL_MAX,
        };
        let doublings = (0..32).take_while(|count| meters * f64::from(1u32 << count) < HALF_MAP_METERS).count();
        let polar = [66.0, 80.0].iter().filter(|degrees| self.center.latitude.abs() > **degrees).count();
        (doublings.saturating_sub(1 + polar) as u32).min(LEVEL_MAX)
    }
}

#[cfg(test)]
mod tests {
    use kvorum_keyspace::Dice;

    use super::*;

    #[test]
    fn every_place_in_an_area_is_covered_exactly_once() {
        let mut dice = Dice::new(1);
        let mut around = |middle: f64, spread: f64| middle + spread * (dice.below(2_000_001) as f64 / 1e6 - 1.0);
        let on_map = |longitude: f64, latitude: f64| Point {
            longitude: longitude.clamp(-LONGITUDE.limit, LONGITUDE.limit),
            latitude: latitude.clamp(-LATITUDE.limit, LATITUDE.limit),
        };
        let mut inside_count = 0;
        for round in 0..4000 {
            // Many centers and places fall on the map's edges.
            let center = on_map(around(0.0, 200.0), around(0.0, 95.0));
            let meters = libm::exp2(around(12.0, 14.0));
            let shapes = [
                Shape::Circle { radius: meters },
                Shape::Box { half_width: meters, half_height: meters * around(1.0, 1.0) },
            ];
            let area = Area { center, shape: shapes[round % 2].clone() };
            let scores = area.covering_scores();
            let degrees = (meters / EARTH_RADIUS_METERS).to_degrees();
            for _ in 0..30 {
                let longitude = around(center.longitude, 2.0 * degrees / cos(center.latitude.to_radians()));
                let wrapped = (longitude + 180.0).rem_euclid(360.0) - 180.0;
                let score =
                    on_map(if round % 3 == 0 { longitude } else { wrapped }, around(center.latitude, degrees)).score();
                if area.meters_to(Point::of_score(score)).is_some() {
                    assert_eq!(scores.iter().filter(|range| range.contains(&score)).count(), 1, "{score} in {area:?}");
                    inside_count += 1;
                }
            }
        }
        assert!(inside_count > 30_000, "{inside_count}");
    }

    #[test]
    fn a_small_area_is_covered_by_a_small_part_of_the_map() {
        let area = Area { center: Point { longitude: 13.4, latitude: 52.5 }, shape: Shape::Circle { radius: 1000.0 } };
        let covered: f64 = area.covering_scores().iter().map(|range| range.end - range.start).sum();
        // A cell at level 26 is 0.36 m by 0.28 m here, so this is 50 square kilometers.
        assert!(covered < 5e8, "{covered}");
    }
}
