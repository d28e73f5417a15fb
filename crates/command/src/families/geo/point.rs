//! Positions and distances on a spherical earth: how they are read, stored as scores, measured and printed.

use kvorum_protocol::{Protocol, Reply};
use libm::{asin, cos, sin};

use crate::errors::{GeoError, WireError};
use crate::families::geo::grid::{Axis, Cell, LATITUDE, LONGITUDE};
use crate::parse::{Argv, Keyword, double_argument};

/// The radius that Redis measures with.
pub const EARTH_RADIUS_METERS: f64 = 6_372_797.560_856;

/// In degrees, within the map.
#[derive(Debug, Clone, Copy)]
pub struct Point {
    pub longitude: f64,
    pub latitude: f64,
}

/// A unit of length.
#[derive(Debug, Clone, Copy)]
pub struct Unit {
    pub meters: f64,
}

impl Point {
    /// Takes a longitude and a latitude.
    pub fn parse(args: &mut Argv<'_>) -> Result<Self, WireError> {
        let longitude = double_argument(args.word()?)?;
        let latitude = double_argument(args.word()?)?;
        if !LONGITUDE.contains(longitude) || !LATITUDE.contains(latitude) {
            return Err(GeoError::InvalidPoint(format!("{longitude:.6},{latitude:.6}")).into());
        }
        Ok(Self { longitude, latitude })
    }

    /// The middle of the score's cell. ZADD can store any score, and each one stands for some point.
    pub fn of_score(score: f64) -> Self {
        let cell = Cell::of_hash((score as i64).cast_unsigned());
        Self { longitude: LONGITUDE.middle_of(cell.column), latitude: LATITUDE.middle_of(cell.row) }
    }

    pub fn score(self) -> f64 {
        Cell { row: LATITUDE.index_of(self.latitude), column: LONGITUDE.index_of(self.longitude) }.hash() as f64
    }

    /// The standard geohash, whose latitudes reach the poles. 52 bits fill ten characters; as in Redis, an eleventh
    /// follows that is always `0`.
    pub fn geohash(self) -> [u8; 11] {
        let row = Axis { limit: 90.0 }.index_of(self.latitude);
        let hash = Cell { row, column: LONGITUDE.index_of(self.longitude) }.hash();
        let digit = |index: usize| if index < 10 { (hash >> (47 - 5 * index)) & 31 } else { 0 };
        std::array::from_fn(|index| b"0123456789bcdefghjkmnpqrstuvwxyz"[digit(index) as usize])
    }

    /// The great-circle distance, by the haversine formula.
    pub fn meters_to(self, other: Self) -> f64 {
        let from = self.latitude.to_radians();
        let to = other.latitude.to_radians();
        let across = sin((other.longitude.to_radians() - self.longitude.to_radians()) / 2.0);
        if across == 0.0 {
            return EARTH_RADIUS_METERS * (to - from).abs();
        }
        let along = sin((to - from) / 2.0);
        // Rounding can take the sum above 1 for opposite points, and the distance would be NaN.
        let haversine = (along * along + cos(from) * cos(to) * across * across).min(1.0);
        2.0 * EARTH_RADIUS_METERS * asin(libm::sqrt(haversine))
    }

    /// Writes the longitude and the latitude, with up to 17 decimals each.
    pub fn reply(self, reply: &mut Reply) {
        reply.array(2);
        for degrees in [self.longitude, self.latitude] {
            let text = format!("{degrees:.17}");
            let text = text.trim_end_matches('0').trim_end_matches('.');
            match reply.protocol() {
                Protocol::Resp2 => reply.bulk(text.as_bytes()),
                Protocol::Resp3 => reply.append_raw(format!(",{text}\r\n").as_bytes()),
            }
        }
    }
}

impl Unit {
    pub const METER: Self = Self { meters: 1.0 };

    pub fn parse(word: &[u8]) -> Result<Self, WireError> {
        match Keyword::new(word).as_bytes() {
            b"m" => Ok(Self::METER),
            b"km" => Ok(Self { meters: 1000.0 }),
            b"ft" => Ok(Self { meters: 0.3048 }),
            b"mi" => Ok(Self { meters: 1609.34 }),
            _ => Err(GeoError::Unit.into()),
        }
    }

    /// Writes a distance in this unit: a bulk string with four decimals, in RESP3 too.
    pub fn reply(self, meters: f64, reply: &mut Reply) {
        let scaled = (meters / self.meters * 10_000.0).round_ties_even() as u64;
        reply.bulk(format!("{}.{:04}", scaled / 10_000, scaled % 10_000).as_bytes());
    }
}
