//! A position on the earth, its score, and distances.
//!
//! A score is a geohash. Each axis is divided into 2^26 intervals, and the score interleaves the bits of the two
//! interval numbers, longitude first. All scores with a common bit prefix therefore form a rectangle, called a *cell*.

#![expect(
    clippy::cast_precision_loss,
    clippy::cast_sign_loss,
    reason = "scores are whole numbers, and casts saturate"
)]

use crate::budget::Budget;
use crate::commands::prelude::*;
use crate::commands::sorted_set::score;

pub(super) const AXIS_BITS: u32 = 26;

pub(super) const LONGITUDE_MAX: f64 = 180.0;

/// The edge of the Web Mercator projection.
pub(super) const LATITUDE_MAX: f64 = 85.051_128_78;

/// The radius of the sphere on which Redis measures.
pub(super) const EARTH_METRES: f64 = 6_372_797.560_856;

/// In degrees.
#[derive(Clone, Copy, Debug)]
pub(super) struct Position {
    pub(super) longitude: f64,
    pub(super) latitude: f64,
}

impl Position {
    pub(super) fn parse(budget: &Budget, longitude: &[u8], latitude: &[u8]) -> CommandResult<Self> {
        let longitude = score::parse(budget, longitude, "value is not a valid float")?;
        let latitude = score::parse(budget, latitude, "value is not a valid float")?;
        budget.charge(Work::Locate)?;
        if longitude.abs() > LONGITUDE_MAX || latitude.abs() > LATITUDE_MAX {
            let message = format!("invalid longitude,latitude pair {longitude:.6},{latitude:.6}");
            budget.charge(Work::AddFloats { digits: message.len() })?;
            return Err(CommandError::new(message));
        }
        Ok(Self { longitude, latitude })
    }

    /// Decodes `score` as a geohash, and returns the centre of its cell. This never fails: a score that is not a valid
    /// geohash decodes to some arbitrary position.
    pub(super) fn from_score(score: f64) -> Self {
        let middle = |part: u64, max: f64| {
            let edge = |part: u64| -max + part as f64 / f64::from(1 << AXIS_BITS) * (2.0 * max);
            f64::midpoint(edge(part), edge(part + 1)).clamp(-max, max)
        };
        let bits = score as u64;
        Self {
            longitude: middle(gather(bits >> 1), LONGITUDE_MAX),
            latitude: middle(gather(bits), LATITUDE_MAX),
        }
    }

    pub(super) fn score(self) -> f64 {
        self.bits(LATITUDE_MAX) as f64
    }

    fn bits(self, latitude_max: f64) -> u64 {
        cell_at(
            part_of(self.longitude, LONGITUDE_MAX, AXIS_BITS) as u64,
            part_of(self.latitude, latitude_max, AXIS_BITS) as u64,
        )
    }

    /// The standard geohash string, as `GEOHASH` returns it. Unlike a score, it covers latitudes up to 90 degrees. As
    /// in Redis, its last character is always `0`.
    pub(super) fn geohash(self) -> Vec<u8> {
        const LETTERS: &[u8; 32] = b"0123456789bcdefghjkmnpqrstuvwxyz";

        let bits = self.bits(90.0);
        (1..=10)
            .map(|nth| LETTERS[(bits >> (2 * AXIS_BITS - 5 * nth)) as usize % LETTERS.len()])
            .chain(*b"0")
            .collect()
    }

    /// The distance on a great circle, by the haversine formula.
    pub(super) fn metres_to(self, other: Self) -> f64 {
        let [from, to] = [self.latitude, other.latitude].map(f64::to_radians);
        let eastward =
            libm::sin((other.longitude.to_radians() - self.longitude.to_radians()) / 2.0);
        if eastward == 0.0 {
            return EARTH_METRES * (to - from).abs();
        }
        let northward = libm::sin((to - from) / 2.0);
        let haversine =
            northward * northward + libm::cos(from) * libm::cos(to) * eastward * eastward;
        2.0 * EARTH_METRES * libm::asin(haversine.clamp(0.0, 1.0).sqrt())
    }

    pub(super) fn reply(self, budget: &Budget) -> Result<Reply, OpError> {
        let coordinate = |degrees| {
            Ok(Reply::Double(
                decimals(budget, degrees, 17)?
                    .trim_end_matches('0')
                    .trim_end_matches('.')
                    .to_owned(),
            ))
        };
        budget.charge_reply(0)?;
        [self.longitude, self.latitude]
            .into_iter()
            .map(coordinate)
            .collect::<Result<_, _>>()
            .map(Reply::Array)
    }
}

/// Divides the range from `-max` to `max` into 2^`bits` equal intervals, and returns the index of the interval that
/// contains `degrees`. If `degrees` is outside the range, the index is out of range too.
pub(super) fn part_of(degrees: f64, max: f64, bits: u32) -> i64 {
    ((degrees + max) / (2.0 * max) * f64::from(1 << bits)).floor() as i64
}

/// The bits of the cell in this `column` and `row`.
pub(super) fn cell_at(column: u64, row: u64) -> u64 {
    let spread =
        |part: u64| (0..=AXIS_BITS).fold(0, |bits, nth| bits | ((part >> nth) & 1) << (2 * nth));
    spread(column) << 1 | spread(row)
}

/// Extracts the bits at even positions, which undoes the interleaving for one axis.
fn gather(bits: u64) -> u64 {
    (0..u32::BITS).fold(0, |part, nth| part | ((bits >> (2 * nth)) & 1) << nth)
}

/// The length of one `unit` in metres.
pub(super) fn parse_unit(unit: &[u8]) -> CommandResult<f64> {
    let units = [("m", 1.0), ("km", 1000.0), ("ft", 0.3048), ("mi", 1609.34)];
    let found = units.into_iter().find(|(name, _)| unit.eq_ignore_ascii_case(name.as_bytes()));
    Ok(found
        .ok_or_else(|| CommandError::new("unsupported unit provided. please use M, KM, FT, MI"))?
        .1)
}

pub(super) fn distance_reply(budget: &Budget, distance: f64) -> Result<Reply, OpError> {
    decimals(budget, distance, 4).map(Reply::bulk)
}

fn decimals(budget: &Budget, number: f64, count: usize) -> Result<String, OpError> {
    budget.charge(Work::PrintDecimals)?;
    let text = format!("{number:.count$}");
    budget.charge_reply(text.len()).map(|()| text)
}
