//! `groupby` and `join` against models, on generated tables with nulls, skew and irregular lines.

use std::collections::BTreeMap;
use std::fmt::Write as _;

use stdx::Prng;

use crate::world::{World, builtin};

struct Row {
    key: Option<String>,
    part: usize,
    cents: Option<i64>,
}

/// A tenth of the rows have one key, and a tenth have none.
fn rows(seed: u64, count: usize, keys: usize) -> Vec<Row> {
    let mut prng = Prng::from_seed(seed);
    let row = |_| {
        let key = match (prng.index(10), prng.index(keys)) {
            (0, _) => None,
            (1, _) if count > 5_000 => Some("frequent".to_owned()),
            (2, number) => Some(format!("a key of more than 15 bytes: {number}")),
            (3, number) => Some(format!("k,{number}")),
            (_, number) => Some(format!("k{number}")),
        };
        let cents = i64::try_from(prng.index(20_000)).unwrap() - 10_000;
        let cents = prng.chance(9, 10).then_some(cents);
        let part = prng.index(2);
        Row { key, part, cents }
    };
    (0..count).map(row).collect()
}

fn field(key: Option<&str>) -> String {
    match key {
        Some(key) if key.contains(',') => format!("\"{key}\""),
        key => key.unwrap_or_default().to_owned(),
    }
}

/// Without trailing zeros, as sums are written.
fn amount(cents: Option<i64>) -> String {
    cents.map_or_else(String::new, |cents| (cents as f64 / 100.0).to_string())
}

/// Blank lines and trailing delimiters interrupt the batches.
fn csv(rows: &[Row]) -> String {
    let mut text = "key,part,amount\n".to_owned();
    for (at, row) in rows.iter().enumerate() {
        let (key, amount) = (field(row.key.as_deref()), amount(row.cents));
        let end = match at % 700 {
            350 if at > 1_000 => ",\n",
            351 => "\n\n",
            _ => "\n",
        };
        write!(text, "{key},{},{amount}{end}", row.part).unwrap();
    }
    text
}

/// The table as CSV, and as Parquet if the build has it.
fn files(world: &mut World, name: &str, rows: &[Row]) -> Vec<String> {
    let mut files = vec![world.write(&format!("{name}.csv"), csv(rows))];
    if cfg!(feature = "parquet") {
        let partitions = core::mem::replace(&mut world.partitions, 1);
        let bytes = world.run(&builtin("convert", &[("output", "parquet")]), &files);
        files.push(world.write(&format!("{name}.parquet"), bytes.concat()));
        world.partitions = partitions;
    }
    files
}

/// The output's lines, with numbers spelled as in CSV: Parquet has `1.0` for `1`.
fn normalized(lines: Vec<String>) -> Vec<String> {
    let plain = |line: String| format!("{line},").replace(".0,", ",");
    let mut lines: Vec<String> = lines.into_iter().map(plain).collect();
    lines.sort();
    lines
}

#[test]
fn groups_beyond_the_memory_are_those_of_a_model() {
    let mut world = World::new();
    (world.split_bytes, world.memory_bytes) = (1 << 30, 4 << 20);
    let rows = rows(1, 50_000, 20_000);
    let mut groups: BTreeMap<_, Vec<Option<i64>>> = BTreeMap::new();
    for row in &rows {
        let group = groups.entry((row.key.as_deref(), row.part));
        group.or_default().push(row.cents);
    }
    let agg = "count,min(amount),sum(part),sum(amount),count(amount),max(amount)";
    let lines = groups.iter().map(|((key, part), all)| {
        let cents = || all.iter().flatten().copied();
        let sum = cents().reduce(|sum, term| sum + term);
        let [min, sum, max] = [cents().min(), sum, cents().max()].map(amount);
        let (key, rows, count) = (field(*key), all.len(), cents().count());
        format!("{key},{part},{rows},{min},{},{sum},{count},{max}", part * rows)
    });
    let expected = normalized(lines.chain([format!("key,part,{agg}")]).collect());
    let job = builtin("groupby", &[("by", "key,part"), ("agg", agg), ("output", "csv")]);
    for file in files(&mut world, "a", &rows) {
        let input = [file];
        let first = world.try_run(&job, &input).unwrap();
        let made = &first.maps[0];
        assert!(made.emitted_records > groups.len() as u64 && made.spills > 0);
        let outputs = first.reduces.iter().map(|reduce| std::fs::read(&reduce.file).unwrap());
        let found = crate::world::sorted_lines(&outputs.collect::<Vec<_>>());
        assert!(normalized(found) == expected, "{input:?}");
        // Every attempt uses different hash seeds.
        assert_eq!(world.try_run(&job, &input).unwrap().maps, first.maps);
    }
}

#[test]
fn joins_are_those_of_nested_loops() {
    let mut world = World::new();
    world.split_bytes = 20_000;
    let (left, right) = (rows(2, 600, 300), rows(3, 6_000, 400));
    let (lefts, rights) = (files(&mut world, "a", &left), files(&mut world, "b", &right));
    let values = |row: &Row| format!("{},{}", row.part, amount(row.cents));
    let key = |row: &Row| field(row.key.as_deref());
    let is_match = |a: &Row, b: &Row| a.key.is_some() && a.key == b.key;
    let mut inner = vec!["key,part,amount,part_right,amount_right".to_owned()];
    for a in &left {
        let matches = right.iter().filter(|b| is_match(a, b));
        inner.extend(matches.map(|b| format!("{},{},{}", key(a), values(a), values(b))));
    }
    let only_left = left.iter().filter(|a| !right.iter().any(|b| is_match(a, b)));
    let only_left: Vec<_> = only_left.map(|a| format!("{},{},,", key(a), values(a))).collect();
    let only_right = right.iter().filter(|b| !left.iter().any(|a| is_match(a, b)));
    let only_right: Vec<_> = only_right.map(|b| format!("{},,,{}", key(b), values(b))).collect();
    let cases = [
        ("inner", inner.clone()),
        ("left", [&inner[..], &only_left].concat()),
        ("right", [&inner[..], &only_right].concat()),
        ("full", [&inner[..], &only_left, &only_right].concat()),
    ];
    for (how, expected) in cases {
        let (job, expected) =
            (builtin("join", &[("how", how), ("output", "csv")]), normalized(expected));
        for (left, right) in lefts.iter().zip(&rights) {
            let found = world.lines(&job, &[left.clone(), right.clone()]);
            assert!(normalized(found) == expected, "{how}, {left}");
        }
    }
}
