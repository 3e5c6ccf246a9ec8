//! Polygons, as in Valkey: edges are straight in longitude and latitude, and never cross the date line.

use super::area::distance;
use super::cell::Cell;
use super::{Position, parse_position};
use crate::error::{CommandError, Outcome};

const VERTICES_MIN: usize = 3;
/// Every member near a polygon is tested against every edge.
const VERTICES_MAX: usize = 65_536;

/// An area whose last vertex is joined to its first.
#[derive(Debug)]
pub(super) struct Polygon {
    vertices: Vec<Position>,
    /// Where distances are measured from.
    center: Position,
}

impl Polygon {
    /// Parses `count` pairs of longitude and latitude, and returns the remaining arguments too.
    pub(super) fn parse<'w, 'a>(count: &[u8], argv: &'w [&'a [u8]]) -> Outcome<(Polygon, &'w [&'a [u8]])> {
        let count = protocol::parse_i64(count).and_then(|count| i32::try_from(count).ok());
        let count = count.ok_or(CommandError::Other("invalid number of vertices"))?.max(0) as usize;
        if !(VERTICES_MIN..=argv.len() / 2).contains(&count) {
            return Err(CommandError::Other("GEOSEARCH BYPOLYGON must have at least 3 vertices"));
        }
        if count > VERTICES_MAX {
            return Err(CommandError::Echo(format!("BYPOLYGON takes at most {VERTICES_MAX} vertices")));
        }
        let (pairs, rest) = argv.split_at(count * 2);
        let vertices = pairs.as_chunks::<2>().0.iter().map(|pair| parse_position(pair[0], pair[1]));
        let vertices = vertices.collect::<Outcome<Vec<_>>>()?;
        Ok((Polygon { center: mean(&vertices), vertices }, rest))
    }

    /// The distance of a position from the centre, if it is inside: a ray to the east then crosses an odd
    /// number of edges.
    pub(super) fn distance_inside(&self, position: Position) -> Option<f64> {
        let Position { longitude, latitude } = position;
        let is_crossed = |(from, to): &(&Position, &Position)| {
            let share = (latitude - from.latitude) / (to.latitude - from.latitude);
            (from.latitude > latitude) != (to.latitude > latitude)
                && longitude < from.longitude + share * (to.longitude - from.longitude)
        };
        let edges = self.vertices.iter().zip(self.vertices.iter().cycle().skip(1));
        (edges.filter(is_crossed).count() % 2 == 1).then(|| distance(self.center, position))
    }

    /// The cells that cover the polygon.
    pub(super) fn cells(&self) -> Vec<Cell> {
        let corner = |extreme: fn(f64, f64) -> f64| {
            self.vertices.iter().fold(self.vertices[0], |corner, vertex| Position {
                longitude: extreme(corner.longitude, vertex.longitude),
                latitude: extreme(corner.latitude, vertex.latitude),
            })
        };
        Cell::covering(corner(f64::min), corner(f64::max))
    }
}

/// The mean of positions on a sphere: the direction of the sum of their unit vectors.
fn mean(positions: &[Position]) -> Position {
    let [x, y, z] = positions.iter().fold([0.0_f64; 3], |[x, y, z], position| {
        let (longitude, latitude) = (position.longitude.to_radians(), position.latitude.to_radians());
        [x + latitude.cos() * longitude.cos(), y + latitude.cos() * longitude.sin(), z + latitude.sin()]
    });
    Position { longitude: y.atan2(x).to_degrees(), latitude: z.atan2(x.hypot(y)).to_degrees() }
}

#[cfg(test)]
mod tests {
    use super::super::cell::score_of;
    use super::*;
    use stdx::Random;

    #[test]
    fn what_is_inside_lies_in_exactly_one_cell() {
        let mut random = Random::seeded(5);
        let mut within = |max: f64| (random.next_u64() as f64 / u64::MAX as f64 * 2.0 - 1.0) * max;
        let mut inside = 0;
        for _ in 0..20_000 {
            let (east, north, size) = (within(180.0), within(85.0), 10f64.powf(within(3.0)));
            let [position, vertices @ ..] = [(); 6].map(|()| Position {
                longitude: (east + within(size)).clamp(-180.0, 180.0),
                latitude: (north + within(size)).clamp(-85.0, 85.0),
            });
            let polygon = Polygon { center: mean(&vertices), vertices: vertices.to_vec() };
            if polygon.distance_inside(position).is_some() {
                inside += 1;
                let holds = |cell: &Cell| (cell.scores().0..cell.scores().1).contains(&score_of(position));
                assert_eq!(polygon.cells().into_iter().filter(holds).count(), 1, "{polygon:?} {position:?}");
            }
        }
        assert!(inside > 1_000, "{inside}");
    }

    #[test]
    fn vertices_are_limited() {
        let argv = vec![&b"0"[..]; 2 * (VERTICES_MAX + 1)];
        let parses = |count: usize| Polygon::parse(count.to_string().as_bytes(), &argv).is_ok();
        assert!(parses(VERTICES_MAX) && !parses(VERTICES_MAX + 1));
    }
}
