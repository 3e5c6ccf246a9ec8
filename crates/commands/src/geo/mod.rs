//! The geo family: positions on the Earth as scores of a sorted set, found by distance.

pub mod points;
mod polygon;
pub mod search;

use crate::Command;
use crate::error::{CommandError, Outcome};
use crate::table::{Categories, Group};
use protocol::{Reply, Version, format_long_double_fixed};
use stdx::geo::{Position, area, cell};
use store::SortedSetRef;

/// Defaults for every row of the family.
pub(crate) const ROW: Command = Command { categories: Categories::GEO, group: Group::Geo, ..Command::BLANK };

/// Decimals of a distance in a reply, and ten to that power.
const DISTANCE_DECIMALS: usize = 4;
const DISTANCE_UNIT: f64 = 10_000.0;

/// Parses a longitude and a latitude.
fn parse_position(longitude: &[u8], latitude: &[u8]) -> Outcome<Position> {
    let number = |arg| protocol::parse_f64(arg).ok_or(CommandError::NotFloat);
    let position = Position { longitude: number(longitude)?, latitude: number(latitude)? };
    if cell::is_covered(position) {
        return Ok(position);
    }
    let Position { longitude, latitude } = position;
    Err(CommandError::Echo(format!("invalid longitude,latitude pair {longitude:.6},{latitude:.6}")))
}

/// The position of a member, if it is in the set.
fn position_of_member(set: SortedSetRef<'_>, member: &[u8]) -> Option<Position> {
    set.score(member).map(cell::position_of_score)
}

/// Metres of the unit that an argument names.
fn unit(arg: &[u8]) -> Outcome<f64> {
    stdx::geo::metres_of(arg)
        .ok_or(CommandError::Other("unsupported unit provided. please use M, KM, FT, MI"))
}

/// Writes a position as a pair of numbers with all their digits.
fn reply_position(reply: &mut Reply<'_>, position: Position) {
    reply.array(2);
    for degrees in [position.longitude, position.latitude] {
        let mut text = Vec::new();
        format_long_double_fixed(degrees, &mut text);
        match reply.version() {
            Version::Resp2 => reply.bulk(&text),
            Version::Resp3 => {
                reply.raw(b",");
                reply.raw(&text);
                reply.raw(b"\r\n");
            }
        }
    }
}

/// Writes a distance, rounded as Redis's `fixedpoint_d2string` does.
fn reply_distance(reply: &mut Reply<'_>, distance: f64) {
    let units = (distance * DISTANCE_UNIT).round_ties_even() as i64;
    let whole = units / DISTANCE_UNIT as i64;
    let decimals = units % DISTANCE_UNIT as i64;
    reply.bulk(format!("{whole}.{decimals:0DISTANCE_DECIMALS$}").as_bytes());
}
