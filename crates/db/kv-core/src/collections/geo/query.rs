//! The arguments of `GEOSEARCH`, `GEORADIUS` and their variants.

use super::geohash::{Point, Shape};
use super::polygon::Polygon;
use crate::collections::op::Syntax;
use crate::collections::{Args, Direction, Done, Failure, integer, is};
use crate::number::{parse_f64, parse_i64};

/// Finds the position of a member. `None` if the source key is absent.
type Locate<'l> = dyn FnMut(&[u8]) -> Result<Option<Point>, Failure> + 'l;

/// The syntax of a search command.
#[derive(Clone, Copy, Eq, PartialEq)]
enum Form {
    Search,
    SearchStore,
    Radius { can_store: bool },
}

/// The additions to each member in the reply.
#[derive(Clone, Copy, Default, Eq, PartialEq)]
pub(super) struct Details {
    pub(super) distance: bool,
    pub(super) hash: bool,
    pub(super) coordinates: bool,
}

#[derive(Clone, Copy, Eq, PartialEq)]
enum Origin {
    Member,
    Coordinates,
    Centroid,
}

/// A valid search. `center` and `area` are present if the source key exists.
#[derive(Default)]
pub(super) struct Query<'a> {
    origin: Option<Origin>,
    pub(super) center: Option<Point>,
    /// The shape, and the meters in one unit of the reply.
    pub(super) area: Option<(Shape, f64)>,
    pub(super) order: Option<Direction>,
    pub(super) count: Option<usize>,
    /// Any `count` matches will do, not only the nearest.
    pub(super) takes_any: bool,
    pub(super) details: Details,
    pub(super) target: Option<&'a [u8]>,
    pub(super) stores_distance: bool,
}

impl Form {
    fn of(name: &[u8]) -> Self {
        match name {
            b"geosearch" => Self::Search,
            b"geosearchstore" => Self::SearchStore,
            _ => Self::Radius { can_store: !name.ends_with(b"_ro") },
        }
    }
}

/// The key that is searched.
pub(super) fn source<'a>(args: &Args<'a>) -> &'a [u8] {
    args[1 + usize::from(Form::of(args[0]) == Form::SearchStore)]
}

/// The positions of the source, and of the key after the last `STORE` or `STOREDIST`.
pub(super) fn radius_keys(args: &Args<'_>) -> Vec<usize> {
    let (mut at, mut target) = (if is(args[0], "GEORADIUS") { 6 } else { 5 }, None);
    while at + 1 < args.len() {
        if is(args[at], "STORE") || is(args[at], "STOREDIST") {
            at += 1;
            target = Some(at);
        }
        at += 1;
    }
    [1].into_iter().chain(target).collect()
}

impl<'a> Query<'a> {
    pub(super) fn parse(
        args: &Args<'a>,
        syntax: Syntax,
        locate: &mut Locate<'_>,
    ) -> Result<Self, Failure> {
        let (mut query, form) = (Self::default(), Form::of(args[0]));
        let mut rest = match form {
            Form::Search => &args[2..],
            Form::SearchStore => {
                query.target = Some(args[1]);
                &args[3..]
            }
            Form::Radius { .. } if args[0].starts_with(b"georadiusbymember") => {
                query.center = locate(args[2])?;
                if query.center.is_some() {
                    query.area = Some(parse_circle(args[3], args[4])?);
                }
                &args[5..]
            }
            Form::Radius { .. } => {
                query.center = Some(parse_point(args[2], args[3])?);
                query.area = Some(parse_circle(args[4], args[5])?);
                &args[6..]
            }
        };
        while let [name, tail @ ..] = rest {
            rest = match query.set_flag(name, form) {
                true => tail,
                false if syntax == Syntax::Level13 && is(name, "BYPOLYGON") => {
                    query.set_polygon(tail)?
                }
                false => query.set_option(name, tail, form, locate)?,
            };
        }
        query.check(form, args[0])?;
        if query.count.is_some() && !query.takes_any {
            query.order.get_or_insert(Direction::Forward);
        }
        Ok(query)
    }

    /// Returns false unless the word is an option without a value.
    fn set_flag(&mut self, name: &[u8], form: Form) -> bool {
        match name {
            _ if is(name, "WITHDIST") => self.details.distance = true,
            _ if is(name, "WITHHASH") => self.details.hash = true,
            _ if is(name, "WITHCOORD") => self.details.coordinates = true,
            _ if is(name, "ANY") => self.takes_any = true,
            _ if is(name, "ASC") => self.order = Some(Direction::Forward),
            _ if is(name, "DESC") => self.order = Some(Direction::Backward),
            _ if is(name, "STOREDIST") && form == Form::SearchStore => self.stores_distance = true,
            _ => return false,
        }
        true
    }

    /// Consumes the vertices of a polygon, which is both the area and the origin, and returns the
    /// arguments after them.
    fn set_polygon<'r>(&mut self, values: &'r Args<'a>) -> Result<&'r Args<'a>, Failure> {
        let is_first = self.origin.is_none() && self.area.is_none();
        let (count, rest) = match values {
            [count, rest @ ..]
                if !rest.is_empty() && (is_first || self.origin == Some(Origin::Centroid)) =>
            {
                (count, rest)
            }
            _ => return Err(Failure::SYNTAX),
        };
        let count = parse_i64(count).ok_or(Failure::fixed("ERR invalid number of vertices"))?;
        let count = usize::try_from(count).ok().filter(|it| *it >= Polygon::VERTICES_MIN);
        let (numbers, tail) = count
            .and_then(|count| rest.split_at_checked(count.saturating_mul(2)))
            .ok_or(Failure::fixed("ERR GEOSEARCH BYPOLYGON must have at least 3 vertices"))?;
        let pairs = numbers.as_chunks().0.iter();
        let vertices = pairs.map(|[longitude, latitude]| parse_point(longitude, latitude));
        let polygon = Polygon::new(vertices.collect::<Result<_, _>>()?);
        (self.origin, self.center) = (Some(Origin::Centroid), Some(polygon.centroid()));
        self.area = Some((Shape::Polygon(polygon), 1.0));
        Ok(tail)
    }

    /// Consumes the values of an option, and returns the arguments after them.
    fn set_option<'r>(
        &mut self,
        name: &[u8],
        values: &'r Args<'a>,
        form: Form,
        locate: &mut Locate<'_>,
    ) -> Result<&'r Args<'a>, Failure> {
        let can_store = form == Form::Radius { can_store: true };
        let takes_shape =
            !matches!(form, Form::Radius { .. }) && self.origin != Some(Origin::Centroid);
        let is_search = |option: &str| takes_shape && is(name, option);
        let is_box = self.area.as_ref().map(|it| matches!(it.0, Shape::Box { .. }));
        Ok(match values {
            [count, tail @ ..] if is(name, "COUNT") => {
                let count = usize::try_from(integer(count)?).ok().filter(|&it| it > 0);
                self.count = Some(count.ok_or(Failure::fixed("ERR COUNT must be > 0"))?);
                tail
            }
            [key, tail @ ..] if can_store && (is(name, "STORE") || is(name, "STOREDIST")) => {
                (self.target, self.stores_distance) = (Some(*key), is(name, "STOREDIST"));
                tail
            }
            [member, tail @ ..]
                if is_search("FROMMEMBER") && self.origin != Some(Origin::Coordinates) =>
            {
                (self.origin, self.center) = (Some(Origin::Member), locate(member)?);
                tail
            }
            [longitude, latitude, tail @ ..]
                if is_search("FROMLONLAT") && self.origin != Some(Origin::Member) =>
            {
                self.origin = Some(Origin::Coordinates);
                self.center = Some(parse_point(longitude, latitude)?);
                tail
            }
            [radius, unit, tail @ ..] if is_search("BYRADIUS") && is_box != Some(true) => {
                self.area = Some(parse_circle(radius, unit)?);
                tail
            }
            [width, height, unit, tail @ ..] if is_search("BYBOX") && is_box != Some(false) => {
                self.area = Some(parse_box(width, height, unit)?);
                tail
            }
            _ => return Err(Failure::SYNTAX),
        })
    }

    fn check(&self, form: Form, name: &[u8]) -> Done {
        let is_search = !matches!(form, Form::Radius { .. });
        let exactly_one = |options: &str| {
            let name = name.escape_ascii();
            format!("ERR exactly one of {options} can be specified for {name}")
        };
        let message = if self.target.is_some() && self.details != Details::default() {
            let subject = match is_search {
                true => "GEOSEARCHSTORE",
                false => "STORE option in GEORADIUS",
            };
            format!("ERR {subject} is not compatible with WITHDIST, WITHHASH and WITHCOORD options")
        } else if is_search && self.origin.is_none() {
            exactly_one("FROMMEMBER or FROMLONLAT")
        } else if is_search && self.area.is_none() {
            exactly_one("BYRADIUS and BYBOX")
        } else if self.takes_any && self.count.is_none() {
            "ERR the ANY argument requires COUNT argument".to_owned()
        } else {
            return Ok(());
        };
        Err(Failure::new(message))
    }
}

pub(super) fn parse_point(longitude: &[u8], latitude: &[u8]) -> Result<Point, Failure> {
    let longitude = parse_f64(longitude).ok_or(Failure::NOT_A_FLOAT)?;
    let latitude = parse_f64(latitude).ok_or(Failure::NOT_A_FLOAT)?;
    let point = Point { longitude, latitude };
    if !point.is_valid() {
        return Err(Failure::new(format!(
            "ERR invalid longitude,latitude pair {longitude:.6},{latitude:.6}"
        )));
    }
    Ok(point)
}

/// The meters in one unit.
pub(super) fn parse_unit(name: &[u8]) -> Result<f64, Failure> {
    let units = [("M", 1.0), ("KM", 1_000.0), ("FT", 0.3048), ("MI", 1_609.34)];
    let found = units.into_iter().find(|(unit, _)| is(name, unit));
    found
        .map(|(_, meters)| meters)
        .ok_or(Failure::fixed("ERR unsupported unit provided. please use M, KM, FT, MI"))
}

fn parse_circle(radius: &[u8], unit: &[u8]) -> Result<(Shape, f64), Failure> {
    let radius = parse_f64(radius).ok_or(Failure::fixed("ERR need numeric radius"))?;
    if radius < 0.0 {
        return Err(Failure::fixed("ERR radius cannot be negative"));
    }
    let meters = parse_unit(unit)?;
    let radius = radius * meters;
    Ok((Shape::Circle { radius }, meters))
}

fn parse_box(width: &[u8], height: &[u8], unit: &[u8]) -> Result<(Shape, f64), Failure> {
    let width = parse_f64(width).ok_or(Failure::fixed("ERR need numeric width"))?;
    let height = parse_f64(height).ok_or(Failure::fixed("ERR need numeric height"))?;
    if width < 0.0 || height < 0.0 {
        return Err(Failure::fixed("ERR height or width cannot be negative"));
    }
    let meters = parse_unit(unit)?;
    let (width, height) = (width * meters, height * meters);
    Ok((Shape::Box { width, height }, meters))
}
