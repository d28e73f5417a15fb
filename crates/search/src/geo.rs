//! Places and circles on the earth.
//!
//! A place's point orders it by a band of latitude, about 5 km wide, and within the band by longitude. A circle is thus
//! covered by one or two ranges per band. Each coordinate has 32 bits, which resolves about a centimetre.
//!
//! ```text
//! | latitude, high 12 bits | longitude, 32 bits | latitude, low 20 bits |
//! ```

use std::ops::RangeInclusive;

use super::arguments::{keyword, parse_number};

/// The radius and the range of latitudes are those of GEOADD and GEODIST.
const EARTH_RADIUS_METRES: f64 = 6_372_797.560_856;
const LATITUDE_MAX: f64 = 85.051_128_78;
const LONGITUDE_MAX: f64 = 180.0;
const LOW_BITS: u32 = 20;
const LOW_MASK: u64 = (1 << LOW_BITS) - 1;
/// Widens a circle's bounding box beyond any rounding error.
const MARGIN_DEGREES: f64 = 1e-5;

#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) struct Place {
    longitude: f64,
    latitude: f64,
}

#[derive(Debug, Clone, PartialEq)]
pub(super) struct Circle {
    centre: Place,
    radius_metres: f64,
}

impl Place {
    /// Reads a longitude and a latitude, separated by a comma or a blank.
    pub(super) fn parse(text: &[u8]) -> Option<Self> {
        let text = text.trim_ascii();
        let split =
            text.iter().position(|&byte| byte == b',').or_else(|| text.iter().position(|&byte| byte == b' '))?;
        Self::of([&text[..split], &text[split + 1..]])
    }

    pub(super) fn point(self) -> u64 {
        let latitude = quantize(self.latitude, LATITUDE_MAX);
        band_point(latitude >> LOW_BITS, self.longitude) | latitude & LOW_MASK
    }

    fn of(coordinates: [&[u8]; 2]) -> Option<Self> {
        let [longitude, latitude] = coordinates.map(|text| parse_number(text.trim_ascii()));
        let place = Self { longitude: longitude?, latitude: latitude? };
        (place.longitude.abs() <= LONGITUDE_MAX && place.latitude.abs() <= LATITUDE_MAX).then_some(place)
    }

    fn of_point(point: u64) -> Self {
        let degrees = |steps: u64, max: f64| steps as f64 / f64::from(u32::MAX) * 2.0 * max - max;
        Self {
            longitude: degrees(point >> LOW_BITS & u64::from(u32::MAX), LONGITUDE_MAX),
            latitude: degrees(point >> (32 + LOW_BITS) << LOW_BITS | point & LOW_MASK, LATITUDE_MAX),
        }
    }
}

impl Circle {
    /// Reads a longitude, a latitude, a radius and its unit.
    pub(super) fn parse([longitude, latitude, radius, unit]: [&[u8]; 4]) -> Option<Self> {
        let unit_metres = match keyword(unit).as_str() {
            "M" => 1.0,
            "KM" => 1000.0,
            "MI" => 1609.34,
            "FT" => 0.3048,
            _ => return None,
        };
        let radius_metres = parse_number(radius).filter(|radius| *radius >= 0.0)? * unit_metres;
        // The centre is rounded like the indexed places, so that a place is at no distance from itself.
        Some(Self { centre: Place::of_point(Place::of([longitude, latitude])?.point()), radius_metres })
    }

    pub(super) fn contains(&self, point: u64) -> bool {
        let centre = self.centre;
        let place = Place::of_point(point);
        distance_metres([centre.longitude, centre.latitude], [place.longitude, place.latitude]) <= self.radius_metres
    }

    /// Ranges of points that cover the circle's bounding box.
    pub(super) fn ranges(&self) -> Vec<RangeInclusive<u64>> {
        let Place { longitude, latitude } = self.centre;
        let height = (self.radius_metres / EARTH_RADIUS_METRES).to_degrees() + MARGIN_DEGREES;
        let mut spans = vec![(-LONGITUDE_MAX, LONGITUDE_MAX)];
        if latitude.abs() + height < 90.0 {
            let sine = height.to_radians().sin() / latitude.to_radians().cos();
            let width = sine.min(1.0).asin().to_degrees() + MARGIN_DEGREES;
            // A box that crosses the antimeridian continues on the other side.
            spans = [-360.0, 0.0, 360.0].map(|turn| (longitude - width + turn, longitude + width + turn)).to_vec();
            spans.retain(|&(west, east)| west <= LONGITUDE_MAX && east >= -LONGITUDE_MAX);
        }
        let band = |latitude| quantize(latitude, LATITUDE_MAX) >> LOW_BITS;
        (band(latitude - height)..=band(latitude + height))
            .flat_map(|band| {
                spans.iter().map(move |&(west, east)| band_point(band, west)..=band_point(band, east) | LOW_MASK)
            })
            .collect()
    }
}

fn band_point(band: u64, longitude: f64) -> u64 {
    (band << 32 | quantize(longitude, LONGITUDE_MAX)) << LOW_BITS
}

/// Maps `-max..=max` to 32 bits. Values outside that range saturate.
fn quantize(degrees: f64, max: f64) -> u64 {
    u64::from(((degrees + max) / (2.0 * max) * f64::from(u32::MAX)).round() as u32)
}

/// The great-circle distance between two places, each a longitude and a latitude in degrees.
pub(super) fn distance_metres([from_longitude, from_latitude]: [f64; 2], [to_longitude, to_latitude]: [f64; 2]) -> f64 {
    let haversine = |degrees: f64| libm::sin(degrees.to_radians() / 2.0).powi(2);
    let narrowing = libm::cos(from_latitude.to_radians()) * libm::cos(to_latitude.to_radians());
    let sum = haversine(to_latitude - from_latitude) + narrowing * haversine(to_longitude - from_longitude);
    2.0 * EARTH_RADIUS_METRES * libm::asin(sum.clamp(0.0, 1.0).sqrt())
}
