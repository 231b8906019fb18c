//! The area of a search, and the ranges of scores that cover it.

use std::f64::consts::FRAC_PI_2;
use std::ops::{Range, RangeInclusive};

use super::position::{
    AXIS_BITS, EARTH_METRES, LATITUDE_MAX, LONGITUDE_MAX, Position, cell_at, part_of,
};

/// Half the length of the equator.
const HALF_WORLD_METRES: f64 = 20_037_726.37;

/// The margin added to an area's bounds, so that rounding errors cannot exclude a member.
const MARGIN_DEGREES: f64 = 1e-5;

/// A search examines up to nine geohash cells: the one that contains the centre, and its eight neighbours. These are
/// their offsets (east, north), in the order in which Redis returns their members.
const NEIGHBOURS: [(i64, i64); 9] =
    [(0, 0), (0, 1), (0, -1), (1, 0), (-1, 0), (1, 1), (-1, 1), (1, -1), (-1, -1)];

/// The scores of positions that lie exactly on the maximum longitude or the maximum latitude. These scores are above
/// those of all geohash cells, so a search that reaches such an edge must scan them separately.
const ON_THE_EDGE: Range<u64> = 1 << (2 * AXIS_BITS)..4 << (2 * AXIS_BITS);

/// In metres.
#[derive(Clone, Copy, Debug)]
pub(super) enum Shape {
    Circle { radius: f64 },
    Box { half_width: f64, half_height: f64 },
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Area {
    pub(super) centre: Position,
    pub(super) shape: Shape,
}

impl Area {
    /// The distance in metres from the centre to `position`, or `None` if it is outside the area.
    pub(super) fn metres_to(self, position: Position) -> Option<f64> {
        match self.shape {
            Shape::Circle { radius } => {
                Some(self.centre.metres_to(position)).filter(|metres| *metres <= radius)
            }
            Shape::Box { half_width, half_height } => {
                let corner = Position { longitude: self.centre.longitude, ..position };
                let is_within = corner.metres_to(self.centre) <= half_height
                    && position.metres_to(corner) <= half_width;
                is_within.then(|| self.centre.metres_to(position))
            }
        }
    }

    /// Disjoint score ranges that together cover the area.
    pub(super) fn scores(self) -> Vec<Range<u64>> {
        let Position { longitude, latitude } = self.centre;
        let [longitudes, latitudes] = self.bounds();
        let axes = |bits| {
            [
                Axis::new(longitude, &longitudes, LONGITUDE_MAX, bits),
                Axis::new(latitude, &latitudes, LATITUDE_MAX, bits),
            ]
        };
        let bits = (1..=self.finest_bits())
            .rev()
            .find(|bits| axes(*bits).iter().all(Axis::is_covered))
            .unwrap_or(1);

        let [columns, rows] = axes(bits);
        let shift = 2 * (AXIS_BITS - bits);
        let mut ranges = Vec::new();
        for cell in NEIGHBOURS
            .iter()
            .filter_map(|(east, north)| Some(cell_at(columns.part(*east)?, rows.part(*north)?)))
        {
            let range = cell << shift..(cell + 1) << shift;
            if !ranges.contains(&range) {
                ranges.push(range);
            }
        }
        if longitudes.contains(&LONGITUDE_MAX)
            || longitudes.contains(&-LONGITUDE_MAX)
            || latitudes.contains(&LATITUDE_MAX)
        {
            ranges.push(ON_THE_EDGE);
        }
        ranges
    }

    /// The bounding box of the area: its longitudes, which may extend beyond 180 degrees, and its latitudes.
    fn bounds(self) -> [RangeInclusive<f64>; 2] {
        let Position { longitude, latitude } = self.centre;
        let (half_width, half_height) = match self.shape {
            Shape::Circle { radius } => (radius, radius),
            Shape::Box { half_width, half_height } => (half_width, half_height),
        };
        let northward = (half_height / EARTH_METRES).to_degrees() + MARGIN_DEGREES;

        // A metre spans the most degrees of longitude at the latitude nearest to a pole.
        let polar = (latitude.abs() + northward).clamp(0.0, LATITUDE_MAX).to_radians();
        let sine =
            libm::sin((half_width / EARTH_METRES / 2.0).clamp(0.0, FRAC_PI_2)) / libm::cos(polar);
        let eastward = (2.0 * libm::asin(sine.clamp(0.0, 1.0))).to_degrees() + MARGIN_DEGREES;
        [
            longitude - eastward..=longitude + eastward,
            (latitude - northward).clamp(-LATITUDE_MAX, LATITUDE_MAX)
                ..=(latitude + northward).clamp(-LATITUDE_MAX, LATITUDE_MAX),
        ]
    }

    /// The highest geohash precision that a search of this area uses, in bits for each axis. At that precision, a cell
    /// is two to four times as wide as the area's radius.
    ///
    /// The precision is reduced near the poles, where cells are narrower.
    fn finest_bits(self) -> u32 {
        let radius = match self.shape {
            Shape::Circle { radius } => radius,
            Shape::Box { half_width, half_height } => libm::hypot(half_width, half_height),
        };
        let bits = (1..=AXIS_BITS)
            .take_while(|bits| radius * f64::from(1 << bits) < HALF_WORLD_METRES)
            .count();
        bits.saturating_sub(
            [66.0, 80.0].into_iter().filter(|it| self.centre.latitude.abs() > *it).count(),
        ) as u32
    }
}

/// One axis (longitude or latitude) of the geohash grid at some precision. The axis is divided into `count` intervals.
/// `centre` is the interval that contains the search area's centre, and `reached` are the intervals that the area
/// overlaps.
struct Axis {
    count: i64,
    centre: i64,
    reached: RangeInclusive<i64>,
}

impl Axis {
    fn new(centre: f64, bounds: &RangeInclusive<f64>, max: f64, bits: u32) -> Self {
        let count = 1 << bits;
        let [centre, first, last] =
            [centre, *bounds.start(), *bounds.end()].map(|it| part_of(it, max, bits));
        Self { count, centre: centre.min(count - 1), reached: first..=last }
    }

    fn is_covered(&self) -> bool {
        self.centre - self.reached.start() <= 1 && self.reached.end() - self.centre <= 1
    }

    /// The index of the interval that is `step` intervals away from `centre`, or `None` if the search area does not
    /// overlap it.
    fn part(&self, step: i64) -> Option<u64> {
        let part = self.centre + step;
        self.reached.contains(&part).then(|| part.rem_euclid(self.count).unsigned_abs())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[expect(clippy::cast_sign_loss, reason = "no position has a negative score")]
    fn each_position_within_an_area_is_in_exactly_one_of_its_ranges() {
        let mut within = 0;
        for seed in 0..100_000 {
            let mut random = fastrand::Rng::with_seed(seed);
            let degrees = 400.0 / f64::from(1 << random.u32(..28));
            let mut near = |middle: f64, reach: f64| middle + reach * (2.0 * random.f64() - 1.0);
            let on_earth = |longitude: f64, latitude: f64| Position {
                longitude: longitude.clamp(-LONGITUDE_MAX, LONGITUDE_MAX),
                latitude: latitude.clamp(-LATITUDE_MAX, LATITUDE_MAX),
            };

            let centre = on_earth(near(0.0, 200.0), near(0.0, 95.0));
            let longitude = near(centre.longitude, 2.0 * degrees);
            let longitude = if seed % 3 == 0 {
                longitude
            } else {
                (longitude + 180.0).rem_euclid(360.0) - 180.0
            };
            let score = on_earth(longitude, near(centre.latitude, degrees)).score();
            let [half_width, half_height] = [(); 2].map(|()| near(degrees, degrees) * 1e5);
            let shape = if seed % 2 == 0 {
                Shape::Circle { radius: half_width }
            } else {
                Shape::Box { half_width, half_height }
            };

            let area = Area { centre, shape };
            if area.metres_to(Position::from_score(score)).is_some() {
                within += 1;
                assert_eq!(
                    area.scores().iter().filter(|it| it.contains(&(score as u64))).count(),
                    1,
                    "seed {seed}: {area:?}"
                );
            }
        }
        assert!(within > 30_000, "{within}");
    }
}
