//! Positions on the Earth, for the geo commands and for search.
//!
//! A position is rounded to a cell of a grid of 2^26 by 2^26 ([`cell`]), whose 52-bit number is its score, so
//! that positions which are near each other in one direction or the other have scores near each other.
//! Numbers are computed step by step as Redis does, because replies show all their digits.

pub mod area;
pub mod cell;

/// A position in degrees.
#[derive(Clone, Copy, PartialEq, Debug)]
pub struct Position {
    /// East of Greenwich.
    pub longitude: f64,
    /// North of the equator.
    pub latitude: f64,
}

/// Metres of the unit with this name.
pub fn metres_of(unit: &[u8]) -> Option<f64> {
    let units = [("m", 1.0), ("km", 1_000.0), ("ft", 0.3048), ("mi", 1_609.34)];
    units.into_iter().find(|(name, _)| unit.eq_ignore_ascii_case(name.as_bytes())).map(|(_, metres)| metres)
}
