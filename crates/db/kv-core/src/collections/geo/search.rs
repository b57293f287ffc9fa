//! Finding the members within an area, and returning or storing them.

use super::geohash::{Point, Shape};
use super::query::{Details, Query, source};
use super::{position, write_distance, write_point};
use crate::collections::budget::Budget;
use crate::collections::members::{Members, Name};
use crate::collections::op::Syntax;
use crate::collections::sorted_set::SortedSet;
use crate::collections::{Args, Direction, Done, Failure, Keyspace, Output, sorted_sets};

/// To test a point against this many edges counts as one more element of the [`Budget`].
const EDGES_PER_ELEMENT: usize = 64;

struct Match {
    member: Vec<u8>,
    score: f64,
    distance: f64,
}

pub(super) fn run(keyspace: &mut Keyspace<'_>, args: &Args<'_>, out: &mut Output) -> Done {
    search(keyspace, args, out, Syntax::Level12)
}

pub(super) fn run_with_polygons(
    keyspace: &mut Keyspace<'_>,
    args: &Args<'_>,
    out: &mut Output,
) -> Done {
    search(keyspace, args, out, Syntax::Level13)
}

fn search(keyspace: &mut Keyspace<'_>, args: &Args<'_>, out: &mut Output, syntax: Syntax) -> Done {
    let set = SortedSet::open(keyspace, source(args))?;
    let query = Query::parse(args, syntax, &mut |member| match position(keyspace, set, member)? {
        None if set.is_some() => Err(Failure::fixed("ERR could not decode requested zset member")),
        point => Ok(point),
    })?;
    let mut matches = Vec::new();
    if let (Some(set), Some(center), Some((shape, unit_meters))) = (set, query.center, &query.area)
    {
        matches = find(keyspace, set, center, shape, &query)?;
        matches.iter_mut().for_each(|it| it.distance /= unit_meters);
    }
    let Some(target) = query.target else {
        return write(&matches, query.details, out);
    };
    let mut members = Members::default();
    for it in matches {
        members
            .push(Name::of(&it.member), if query.stores_distance { it.distance } else { it.score });
    }
    let event = match args[0] {
        b"geosearchstore" => "geosearchstore",
        _ => "georadiusstore",
    };
    sorted_sets::store(keyspace, target, event, members, out)
}

/// The matches in the order of the reply, with distances in meters.
fn find(
    keyspace: &mut Keyspace<'_>,
    set: SortedSet,
    center: Point,
    shape: &Shape,
    query: &Query<'_>,
) -> Result<Vec<Match>, Failure> {
    let count = query.count.unwrap_or(usize::MAX);
    // The sort is stable, so equal distances have one order on all replicas.
    let keep_best = |matches: &mut Vec<Match>| {
        match query.order {
            Some(Direction::Forward) => matches.sort_by(|a, b| a.distance.total_cmp(&b.distance)),
            Some(Direction::Backward) => matches.sort_by(|a, b| b.distance.total_cmp(&a.distance)),
            None => {}
        }
        matches.truncate(count);
    };
    let is_complete = |matches: &[Match]| query.takes_any && matches.len() >= count;
    let (mut matches, mut budget) = (Vec::new(), Budget::default());
    let cost = match shape {
        Shape::Polygon(polygon) => 1 + (polygon.vertex_count() / EDGES_PER_ELEMENT) as u64,
        Shape::Circle { .. } | Shape::Box { .. } => 1,
    };
    for scores in shape.cover(center) {
        if is_complete(&matches) {
            break;
        }
        let ranks =
            set.count_below(keyspace, scores.start)?..set.count_below(keyspace, scores.end)?;
        set.scan(keyspace, ranks, Direction::Forward, |member, score| {
            if budget.spend(cost, member.len()).is_err() {
                return false;
            }
            if let Some(distance) = shape.distance_within(center, Point::of_score(score)) {
                matches.push(Match { member: member.to_vec(), score, distance });
            }
            if matches.len() / 2 > count {
                keep_best(&mut matches);
            }
            !is_complete(&matches)
        })?;
        budget.check()?;
    }
    keep_best(&mut matches);
    Ok(matches)
}

#[expect(clippy::cast_possible_truncation, reason = "a match's score is a hash")]
fn write(matches: &[Match], details: Details, out: &mut Output) -> Done {
    out.array();
    for it in matches {
        out.check()?;
        if details == Details::default() {
            out.bulk(&it.member);
            continue;
        }
        out.array();
        out.bulk(&it.member);
        if details.distance {
            write_distance(it.distance, out);
        }
        if details.hash {
            out.integer(it.score as i64);
        }
        if details.coordinates {
            write_point(Point::of_score(it.score), out);
        }
        out.end();
    }
    out.end();
    Ok(())
}
