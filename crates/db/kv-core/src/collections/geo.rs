//! Geospatial indexes: sorted sets whose scores are geohashes.

mod geohash;
mod polygon;
mod query;
mod search;

use self::geohash::Point;
use self::query::{Query, parse_point, parse_unit};
use super::op::{Predecessor, Syntax};
use super::sorted_set::SortedSet;
use super::{Args, Done, Failure, KeySpec, Keyspace, Op, Output, is, sorted_sets};

const TWO: KeySpec = KeySpec::Range(1, 2);

pub(super) const OPS: &[Op] = &[
    Op::write(800, "geoadd", -5, geoadd),
    Op::read(801, "geopos", -2, geopos),
    Op::read(802, "geohash", -2, geohash),
    Op::read(803, "geodist", -4, geodist),
    Op::read(810, "geosearch", -7, search::run_with_polygons)
        .succeeds(&without_polygons(Op::read(804, "geosearch", -7, search::run))),
    Op::write(811, "geosearchstore", -8, search::run_with_polygons)
        .keys(TWO)
        .succeeds(&without_polygons(Op::write(805, "geosearchstore", -8, search::run).keys(TWO))),
    Op::write(806, "georadius", -6, search::run).keys(KeySpec::Found(query::radius_keys)),
    Op::read(807, "georadius_ro", -6, search::run),
    Op::write(808, "georadiusbymember", -5, search::run).keys(KeySpec::Found(query::radius_keys)),
    Op::read(809, "georadiusbymember_ro", -5, search::run),
];

const fn without_polygons(op: Op) -> Predecessor {
    Predecessor {
        op,
        options: &["BYPOLYGON"],
        parses: |args| Query::parse(args, Syntax::Level12, &mut |_| Ok(None)).is_ok(),
    }
}

/// Runs as the `ZADD` of the positions' scores, and emits its event.
fn geoadd(keyspace: &mut Keyspace<'_>, args: &Args<'_>, out: &mut Output) -> Done {
    let is_option = |text: &[u8]| is(text, "NX") || is(text, "XX") || is(text, "CH");
    let options = args[2..].iter().take_while(|text| is_option(text)).count();
    let (head, rest) = args.split_at(2 + options);
    let has = |option: &str| head[2..].iter().any(|text| is(text, option));
    let (positions, remainder) = rest.as_chunks::<3>();
    if positions.is_empty() || !remainder.is_empty() || (has("NX") && has("XX")) {
        return Err(Failure::SYNTAX);
    }
    let mut scores = Vec::with_capacity(positions.len());
    for [longitude, latitude, _] in positions {
        scores.push(parse_point(longitude, latitude)?.score().to_string());
    }
    let mut zadd = head.to_vec();
    for (score, [.., member]) in scores.iter().zip(positions) {
        zadd.extend([score.as_bytes(), member]);
    }
    sorted_sets::zadd(keyspace, &zadd, out)
}

fn position(
    keyspace: &mut Keyspace<'_>,
    set: Option<SortedSet>,
    member: &[u8],
) -> Result<Option<Point>, Failure> {
    let Some(set) = set else { return Ok(None) };
    Ok(set.score(keyspace, member)?.map(Point::of_score))
}

fn geopos(keyspace: &mut Keyspace<'_>, args: &Args<'_>, out: &mut Output) -> Done {
    let set = SortedSet::open(keyspace, args[1])?;
    out.array();
    for member in &args[2..] {
        match position(keyspace, set, member)? {
            Some(point) => write_point(point, out),
            None => out.nil_array(),
        }
        out.check()?;
    }
    out.end();
    Ok(())
}

fn geohash(keyspace: &mut Keyspace<'_>, args: &Args<'_>, out: &mut Output) -> Done {
    let set = SortedSet::open(keyspace, args[1])?;
    out.array();
    for member in &args[2..] {
        match position(keyspace, set, member)? {
            Some(point) => out.bulk(&point.text()),
            None => out.nil(),
        }
    }
    out.end();
    Ok(())
}

fn geodist(keyspace: &mut Keyspace<'_>, args: &Args<'_>, out: &mut Output) -> Done {
    let unit_meters = match args[4..] {
        [] => 1.0,
        [unit] => parse_unit(unit)?,
        _ => return Err(Failure::SYNTAX),
    };
    let set = SortedSet::open(keyspace, args[1])?;
    let from = position(keyspace, set, args[2])?;
    match from.zip(position(keyspace, set, args[3])?) {
        Some((from, to)) => write_distance(from.distance(to) / unit_meters, out),
        None => out.nil(),
    }
    Ok(())
}

/// Writes the coordinates with 17 decimal places, without trailing zeros.
fn write_point(point: Point, out: &mut Output) {
    out.array();
    for degrees in [point.longitude, point.latitude] {
        let text = format!("{degrees:.17}");
        out.decimal(text.trim_end_matches('0').trim_end_matches('.'));
    }
    out.end();
}

/// Writes four decimal places. Redis rounds the scaled number, not the exact one.
fn write_distance(distance: f64, out: &mut Output) {
    let rounded = (distance * 1e4).round_ties_even() / 1e4;
    out.bulk(format!("{rounded:.4}").as_bytes());
}
