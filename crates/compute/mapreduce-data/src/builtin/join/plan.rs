//! The arguments of a join, and the columns of its output.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::builtin::Arguments;
use crate::builtin::groupby::Grouping;
use crate::builtin::tables::{self, TableArgs};
use crate::error::{SpecError, TaskError};
use crate::function::InputPlan;
use crate::progress::Cancel;
use crate::split::Split;
use crate::table::{Cell, Column, Dialect, Field, Kind, Row, Scan, Schema, Type, temporal};

/// Appended to a column of the second input whose name is taken.
const SUFFIX: &str = "_right";

#[derive(Debug)]
pub(super) struct JoinArgs {
    table: TableArgs,
    /// The key columns of each input, by name or position; `None` means the first column.
    keys: Option<[Vec<String>; 2]>,
    /// The argument that gave the keys.
    key_argument: &'static str,
    /// For each input, whether its rows without a match are kept.
    kept: [bool; 2],
}

#[derive(Debug, Deserialize, Serialize)]
pub(super) struct JoinPlan {
    pub(super) dialect: Dialect,
    /// The key columns of the output.
    pub(super) keys: Vec<Column>,
    pub(super) sides: [Side; 2],
    has_header: bool,
    /// The names of the keys that are numbers in one input and text in the other.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(super) mixed_keys: Vec<String>,
    /// The keys, by index, that are numbers in one input and padded with zeros to a fixed width in
    /// the other, as in `month=01`.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(super) widths: BTreeMap<usize, usize>,
    /// The delimiters, for a job whose splits do not record their layout.
    pub(super) delimiters: Option<[u8; 2]>,
    /// The input that is [aggregated](super::pushdown) before the shuffle, and how.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) aggregated: Option<(usize, Grouping)>,
}

#[derive(Debug, Default, Deserialize, Serialize)]
pub(super) struct Side {
    /// `None` where no column names are needed, and lines may have any number of fields.
    pub(super) schema: Option<Schema>,
    pub(super) keys: Vec<usize>,
    /// The output names of the other columns.
    pub(super) names: Vec<String>,
    pub(super) is_kept: bool,
    /// The columns that are left out of the output.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub(super) unused: BTreeSet<usize>,
}

impl Side {
    /// The index and the output name of each column besides the keys.
    pub(super) fn others(&self) -> impl Iterator<Item = (usize, &String)> {
        (0..).filter(|at| self.is_other(*at)).zip(&self.names)
    }

    fn is_other(&self, column: usize) -> bool {
        !self.keys.contains(&column) && !self.unused.contains(&column)
    }
}

impl JoinArgs {
    pub(super) fn parse(arguments: &Arguments<'_>) -> Result<Self, SpecError> {
        let key_argument = if arguments.value("on").is_some() { "on" } else { "key" };
        let wrong = |reason| arguments.error(key_argument, reason);
        let keys = match (arguments.value("key"), arguments.value("on")) {
            (None, None) => None,
            (Some(_), Some(_)) => return Err(wrong("cannot be combined with `key`")),
            (Some(text), None) => Some(match tables::list(text).as_slice() {
                [both] => [vec![both.clone()], vec![both.clone()]],
                [left, right] => [vec![left.clone()], vec![right.clone()]],
                _ => return Err(wrong("must be one column, or one for each input; see `on`")),
            }),
            (None, Some(text)) => {
                let pairs = tables::list(text).into_iter().map(|item| {
                    let (left, right) = item.split_once('=').unwrap_or((&item, &item));
                    (left.trim().to_owned(), right.trim().to_owned())
                });
                Some(<[Vec<String>; 2]>::from(pairs.collect::<(Vec<_>, Vec<_>)>()))
            }
        };
        if keys.iter().flatten().flatten().any(|name| name.is_empty() || name == "0") {
            return Err(wrong("must be a column name, or a position counted from 1"));
        }
        let kept = match arguments.value("how").unwrap_or("inner") {
            "inner" => [false, false],
            "left" => [true, false],
            "right" => [false, true],
            "full" | "outer" => [true, true],
            _ => return Err(arguments.error("how", "must be inner, left, right or full")),
        };
        let table = TableArgs::parse(arguments)?;
        Ok(Self { table, keys, key_argument, kept })
    }

    /// The plan of an inner join of delimited lines by position, which needs no schema. Jobs that
    /// were stored without a plan are of this kind.
    pub(super) fn positional_plan(&self) -> Option<JoinPlan> {
        if self.kept != [false; 2] || self.key_argument != "key" || self.table.output.is_some() {
            return None;
        }
        let delimiters = self.table.delimiters.unwrap_or([b'\t'; 2]);
        let side = |at| Some(Side { keys: vec![self.position(at)?], ..Side::default() });
        Some(JoinPlan {
            dialect: Dialect::Csv(delimiters[0]),
            keys: vec![Column { name: String::new(), kind: Kind::Text }],
            sides: [side(0)?, side(1)?],
            has_header: false,
            mixed_keys: Vec::new(),
            widths: BTreeMap::new(),
            delimiters: Some(delimiters),
            aggregated: None,
        })
    }

    /// The value of the argument `delimiter` for these inputs.
    pub(super) fn detect_delimiters(&self, plan: &InputPlan<'_>) -> Result<String, TaskError> {
        let [left, right] = self.scan(plan)?.map(|scan| scan.dialect());
        let name = |dialect| match dialect {
            Some(Dialect::Csv(byte)) if byte != b'\t' => char::from(byte).to_string(),
            _ => "tab".to_owned(),
        };
        let (left, right) = (name(left.or(right)), name(right.or(left)));
        Ok(if left == right { left } else { format!("{left} {right}") })
    }

    pub(super) fn plan(&self, plan: &InputPlan<'_>) -> Result<(Vec<Split>, JoinPlan), TaskError> {
        let [mut left, mut right] = self.scan(plan)?;
        let key_name =
            |scan: &Scan<'_>, at| Some(scan.possible_name(self.position(at)?)?.to_owned());
        let shared = key_name(&left, 0).filter(|name| Some(name) == key_name(&right, 1).as_ref());
        let mut names = [left.names(), right.names()].concat();
        names.extend(shared);
        left.suggest_names(&names);
        right.suggest_names(&names);
        let dialect = self.table.output.or_else(|| left.dialect()).or_else(|| right.dialect());
        if dialect.is_none_or(Dialect::is_csv) {
            left.find_late_keys(plan.scan_bytes, plan.cancel)?;
            right.find_late_keys(plan.scan_bytes, plan.cancel)?;
        }
        let ((left, first), (right, second)) = (left.finish()?, right.finish()?);
        Schema::check_declared(&[&left, &right], plan.types)?;
        let mut schemas = [left, right];
        let keys = self.find_keys(&schemas)?;
        schemas.iter().try_for_each(|schema| schema.check_units(|_| true))?;
        for (left, right) in keys[0].iter().zip(&keys[1]) {
            let (left, right) = (schemas[0].field(*left), schemas[1].field(*right));
            if ![left.kind, right.kind].contains(&Kind::Null)
                && !temporal::have_same_units(&left.temporals, &right.temporals)
            {
                return Err(temporal::mixed_units(&left.name).into());
            }
        }
        let dialect = dialect.unwrap_or(Dialect::Csv(b'\t'));
        let widths = match is_by_text(&schemas, dialect) {
            true => BTreeMap::new(),
            false => align_keys(&mut schemas, &keys, [&first, &second], plan.cancel)?,
        };
        for (schema, splits) in schemas.iter_mut().zip([&first, &second]) {
            tables::settle_types(schema, dialect, splits, plan.cancel)?;
        }
        let plan = self.bind(schemas, keys, widths, dialect);
        Ok(([first, second].concat(), plan))
    }

    /// The position of an input's first key column, unless it is given by name.
    fn position(&self, side: usize) -> Option<usize> {
        let Some(keys) = &self.keys else {
            return Some(0);
        };
        keys[side].first()?.parse::<usize>().ok()?.checked_sub(1)
    }

    fn scan<'a>(&self, plan: &InputPlan<'a>) -> Result<[Scan<'a>; 2], TaskError> {
        let inputs: Vec<&[Split]> = plan.splits.chunk_by(|a, b| a.input == b.input).collect();
        let ([left, right], Some(1)) = (inputs.as_slice(), plan.splits.last().map(|s| s.input))
        else {
            return Err(SpecError::Task(format!(
                "a join needs exactly two inputs that contain files, and has {}: pass one --input \
                 for each side, and quote patterns so that the shell does not expand them",
                inputs.len()
            ))
            .into());
        };
        let scan = |side: usize, splits| {
            let names = self.keys.as_ref().map_or(&[][..], |keys| &keys[side]);
            Scan::read(splits, self.table.options(plan, side, names), plan.cancel)
        };
        Ok([scan(0, left)?, scan(1, right)?])
    }

    /// The indexes of each input's key columns.
    fn find_keys(&self, schemas: &[Schema; 2]) -> Result<[Vec<usize>; 2], SpecError> {
        // By default, the second input's column with the name of the first input's first column.
        let first = schemas[0].names().next().filter(|_| schemas[0].is_named());
        let same = first.filter(|first| schemas[1].names().any(|name| name == *first));
        if let (None, Some(first), None, Some(other)) =
            (&self.keys, first, same, schemas[1].names().next())
            && schemas[1].is_named()
            && !other.eq_ignore_ascii_case(first)
        {
            let reason = format!(
                "must be given, because the second input has no column `{first}`: write \
                 --arg on={first}=COLUMN"
            );
            return Err(SpecError::argument("join", "on", &reason));
        }
        let default = [vec![first.unwrap_or("1").to_owned()], vec![same.unwrap_or("1").to_owned()]];
        let find = |side: usize, input: &str| {
            let names = self.keys.as_ref().unwrap_or(&default)[side].iter();
            let found: Result<Vec<usize>, String> =
                names.map(|name| tables::column(&schemas[side], name, true)).collect();
            found.map_err(|reason| {
                let reason = format!("in the {input} input, {reason}");
                SpecError::argument("join", self.key_argument, &reason)
            })
        };
        Ok([find(0, "first")?, find(1, "second")?])
    }

    fn bind(
        &self,
        schemas: [Schema; 2],
        [left_keys, right_keys]: [Vec<usize>; 2],
        widths: BTreeMap<usize, usize>,
        dialect: Dialect,
    ) -> JoinPlan {
        let has_casts = schemas.iter().any(Schema::has_casts);
        let is_named = schemas.each_ref().map(Schema::is_named);
        let key = |(left, right): (&usize, &usize)| {
            let both = [schemas[0].columns().get(*left), schemas[1].columns().get(*right)];
            let kinds = both.iter().flatten().map(|column| column.kind);
            let named = both[usize::from(!is_named[0] && is_named[1])].or(both[1]);
            Column {
                name: named.map(|column| column.name.clone()).unwrap_or_default(),
                kind: match is_by_text(&schemas, dialect) {
                    true => Kind::Text,
                    false => kinds.fold(Kind::Null, Kind::unify),
                },
            }
        };
        let keys: Vec<Column> = left_keys.iter().zip(&right_keys).map(key).collect();
        let mixed_keys = mixed_keys(&schemas, [&left_keys, &right_keys], &widths);
        let mut taken: BTreeSet<String> = keys.iter().map(|key| key.name.clone()).collect();
        let needs_columns =
            !dialect.is_csv() || self.kept != [false; 2] || self.table.null.is_some() || has_casts;
        let has_header = is_named.contains(&true)
            && schemas.iter().all(|schema| schema.is_named() || schema.columns().is_empty());
        let mut side = |schema: Schema, keys: Vec<usize>, is_kept| {
            let others = schema.names().enumerate().filter(|(at, _)| !keys.contains(at));
            let names = others.map(|(_, name)| {
                let mut name = name.to_owned();
                while !taken.insert(name.clone()) {
                    name.push_str(SUFFIX);
                }
                name
            });
            let names = names.collect();
            let schema = (schema.is_named()
                || schema.has_partitions()
                || schema.has_literals()
                || needs_columns)
                .then_some(schema);
            Side { schema, keys, names, is_kept, unused: BTreeSet::new() }
        };
        let [left, right] = schemas;
        JoinPlan {
            dialect,
            sides: [side(left, left_keys, self.kept[0]), side(right, right_keys, self.kept[1])],
            keys,
            has_header,
            mixed_keys,
            widths,
            delimiters: None,
            aggregated: None,
        }
    }
}

/// Lines without any names or types are joined by their text.
fn is_by_text(schemas: &[Schema; 2], dialect: Dialect) -> bool {
    dialect.is_csv() && !schemas.iter().any(|it| it.is_named() || it.has_casts())
}

/// Makes each pair of key columns comparable. Returns [`JoinPlan::widths`].
fn align_keys(
    schemas: &mut [Schema; 2],
    keys: &[Vec<usize>; 2],
    splits: [&[Split]; 2],
    cancel: &Cancel,
) -> Result<BTreeMap<usize, usize>, TaskError> {
    let mut widths = BTreeMap::new();
    for side in [0, 1] {
        schemas[side].settle_keys(splits[side], &keys[side], cancel)?;
    }
    for (number, (left, right)) in keys[0].iter().zip(&keys[1]).enumerate() {
        let at = [*left, *right];
        let fields = [0, 1].map(|side| schemas[side].field(at[side]));
        let common = fields[0].unify(&fields[1]).data_type;
        for side in [0, 1] {
            let (own, other) = (&fields[side], &fields[1 - side]);
            let is_fixed = own.data_type == Type::Text && schemas[side].is_declared(at[side]);
            if is_fixed {
                continue;
            }
            if common.needs_cast() && own.data_type != common {
                schemas[side].cast(at[side], common.clone());
            } else if (own.kind, other.kind) == (Kind::Text, Kind::Number) {
                let width = schemas[side].padded_width(splits[side], at[side], cancel)?;
                widths.extend(width.map(|width| (number, width)));
            }
        }
    }
    Ok(widths)
}

impl JoinPlan {
    pub(super) fn header(&self) -> Option<Vec<u8>> {
        self.dialect.header(self.names()).filter(|_| self.has_header)
    }

    /// The columns of the output, unless both inputs may have any number of fields.
    pub(super) fn fields(&self) -> Option<Vec<Field>> {
        let [left, right] = &self.sides;
        let unknown = Schema::default();
        left.schema.as_ref().or(right.schema.as_ref())?;
        let schemas = [left, right].map(|side| side.schema.as_ref().unwrap_or(&unknown));
        let key = |(key, (left, right)): (&Column, (&usize, &usize))| {
            let both = schemas[0].output_field(*left).unify(&schemas[1].output_field(*right));
            let data_type = if both.kind == key.kind { both.data_type } else { Type::Inferred };
            Field { name: key.name.clone(), kind: key.kind, data_type, ..both }
        };
        let keys = self.keys.iter().zip(left.keys.iter().zip(&right.keys));
        let mut fields: Vec<Field> = keys.map(key).collect();
        for (side, schema) in schemas.into_iter().enumerate() {
            let others = self.sides[side].others();
            fields.extend(
                others.map(|(at, name)| Field { name: name.clone(), ..schema.output_field(at) }),
            );
            let partials = self.grouping(side).map(Grouping::column_name);
            fields.extend(partials.map(|name| Field {
                name,
                kind: Kind::Text,
                data_type: Type::Text,
                is_literal: true,
                ..Field::default()
            }));
        }
        Some(fields)
    }

    /// The start of every key's fragment that is left out of the shuffle, where only the first
    /// eight bytes of a key are compared quickly.
    pub(super) fn key_prefix(&self) -> Vec<u8> {
        let first = self.keys.first().filter(|_| self.dialect == Dialect::Json);
        first.map_or_else(Vec::new, |key| self.dialect.separator(&key.name))
    }

    /// The fragment that stands for a missing row of one input.
    pub(super) fn nulls(&self, side: usize) -> Vec<u8> {
        let mut fragment = Vec::new();
        for name in &self.sides[side].names {
            self.dialect.push(name, &Cell::NULL, &mut fragment);
        }
        fragment
    }

    /// Appends the values of a row that are not keys.
    pub(super) fn push_others(
        &self,
        at: usize,
        row: &Row<'_>,
        fragment: &mut Vec<u8>,
    ) -> Result<(), String> {
        let side = &self.sides[at];
        let cells = row.cells.iter().enumerate();
        let cells = cells.filter(|(index, _)| side.is_other(*index));
        // Lines without a schema may be longer than the first; they are written as CSV.
        let names = side.names.iter().map(String::as_str).chain(core::iter::repeat(""));
        for (name, (_, cell)) in names.zip(cells) {
            self.dialect.push(name, cell, fragment);
        }
        for (name, cell) in &row.extra {
            let mut name = name.clone();
            while self.names().any(|taken| taken == name) {
                name.to_mut().push_str(["_left", SUFFIX][at]);
            }
            self.dialect.push_extra(&name, cell, fragment)?;
        }
        Ok(())
    }

    pub(super) fn names(&self) -> impl Iterator<Item = &str> {
        let others = self.sides.iter().flat_map(|side| &side.names);
        self.keys.iter().map(|key| &key.name).chain(others).map(String::as_str)
    }
}

/// The first input's names for the keys that are numbers in one input and text in the other.
fn mixed_keys(
    schemas: &[Schema; 2],
    [left, right]: [&[usize]; 2],
    widths: &BTreeMap<usize, usize>,
) -> Vec<String> {
    let name = |(left, right): (&usize, &usize)| {
        let (left, right) = (schemas[0].columns().get(*left)?, schemas[1].columns().get(*right)?);
        let kinds = [left.kind, right.kind];
        (kinds.contains(&Kind::Number) && kinds.contains(&Kind::Text)).then(|| left.name.clone())
    };
    let pairs = left.iter().zip(right).enumerate();
    pairs.filter(|(at, _)| !widths.contains_key(at)).filter_map(|(_, pair)| name(pair)).collect()
}
