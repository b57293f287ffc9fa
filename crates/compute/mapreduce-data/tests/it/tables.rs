//! Table jobs give the results of SQL, whatever the formats and however the inputs are split.

use std::collections::BTreeMap;

use mapreduce_data::{FunctionSpec, Registry, StreamingSpec, settings};
use stdx::Prng;

use crate::world::{World, builtin};

const TOWNS: &str = "id,town\n1,Oslo\n2,Rome\n3,Bern\n";
const CUSTOMERS: &str = "id,name\n1,Ann\n2,Bob\n3,Cy\n,Nobody\n,Unknown\n";
const ORDERS: &str = "order,customer_id,total\n10,1,5.5\n11,2,7\n12,,9\n13,4,1\n";

/// The concatenated output. It must have the same lines for any size of splits.
#[track_caller]
pub(crate) fn output(world: &mut World, job: &FunctionSpec, inputs: &[String]) -> String {
    let [small, large] = [11, 1 << 20].map(|bytes| {
        world.split_bytes = bytes;
        String::from_utf8(world.run(job, inputs).concat()).unwrap()
    });
    assert_eq!(sorted(&small), sorted(&large));
    large
}

fn sorted(text: &str) -> Vec<&str> {
    let mut lines: Vec<&str> = text.lines().collect();
    lines.sort_unstable();
    lines
}

/// Checks that the output is this header, once and first, and these rows in any order.
#[track_caller]
pub(crate) fn check(world: &mut World, job: &FunctionSpec, inputs: &[String], expected: &str) {
    let found = output(world, job, inputs);
    assert_eq!(sorted(&found), sorted(expected));
    if !expected.starts_with('{') {
        assert_eq!(found.lines().next(), expected.lines().next());
    }
}

#[track_caller]
fn refused(world: &World, job: &FunctionSpec, inputs: &[String], part: &str) {
    let error = world.try_run(job, inputs).unwrap_err();
    let cause = std::error::Error::source(&error).map(ToString::to_string);
    let text = format!("{error}: {}", cause.unwrap_or_default());
    assert!(text.contains(part), "{text}");
}

fn streaming(map: &str, settings: &[(&str, &str)]) -> FunctionSpec {
    let env = settings
        .iter()
        .map(|(name, value)| ((*name).to_owned(), (*value).to_owned()));
    FunctionSpec::Streaming(StreamingSpec {
        map: map.to_owned(),
        env: env.collect(),
        ..StreamingSpec::default()
    })
}

#[test]
fn empty_keys_match_nothing_and_outer_joins_keep_their_rows() {
    let world = &mut World::new();
    let inputs = [
        world.write("c.csv", CUSTOMERS),
        world.write("o.csv", ORDERS),
    ];
    let inner = "id,name,order,total\n1,Ann,10,5.5\n2,Bob,11,7\n";
    let (left, right) = ("3,Cy,,\n,Nobody,,\n,Unknown,,\n", ",,12,9\n4,,13,1\n");
    for key in [
        ("key", "1,2"),
        ("key", "id,customer_id"),
        ("on", "ID=customer_id"),
    ] {
        check(world, &builtin("join", &[key]), &inputs, inner);
    }
    for (how, more) in [
        ("left", [left, ""]),
        ("right", ["", right]),
        ("full", [left, right]),
    ] {
        let job = builtin("join", &[("on", "id=customer_id"), ("how", how)]);
        check(world, &job, &inputs, &format!("{inner}{}", more.concat()));
    }
    let made = world
        .try_run(&builtin("join", &[("key", "1,2")]), &inputs)
        .unwrap();
    let name = "join:rows of the first input with an empty key";
    assert_eq!(made.maps[0].counters.value(name), Some(2));
}

#[test]
fn files_are_matched_by_column_name() {
    let world = &mut World::new();
    world.write("months/1.csv", "id,name\n1,Ann\n");
    world.write("months/2.csv", "\u{feff}sep=;\r\n\r\nname;id\r\nBob;2\r\n");
    world.write("months/3.jsonl", "{\"name\":\"Cy, Jr\",\"id\":3.0}\n");
    world.write("months/4.csv", "name,id\n");
    world.write("months/5.csv", "");
    let months = world.path("months").display().to_string();
    let inputs = [
        months,
        world.write("t.csv", "town,id\nOslo,1\nRome,2\nBern,3\n"),
    ];
    let expected = "id,name,town\n1,Ann,Oslo\n2,Bob,Rome\n3,\"Cy, Jr\",Bern\n";
    check(world, &builtin("join", &[]), &inputs, expected);
    world.write("months/6.csv", "key,name\n4,Di\n");
    refused(
        world,
        &builtin("join", &[]),
        &inputs,
        "6.csv has no column `id`",
    );
}

#[test]
fn json_lines_stay_json() {
    let world = &mut World::new();
    let mut rows = "{\"id\":1,\"town\":\"a\\\"b\",\"n\":[1,{\"x\":2}]}\n".to_owned();
    rows.push_str("{\"id\":null}\n{\"id\":\"2\",\"big\":123456789012345678901234567890}\n");
    let inputs = [world.write("a.jsonl", rows), world.write("t.csv", TOWNS)];
    let expected = r#"{"id":"1","town":"a\"b","n":[1,{"x":2}],"big":null,"town_right":"Oslo"}
{"id":"2","town":null,"n":null,"big":123456789012345678901234567890,"town_right":"Rome"}"#;
    check(world, &builtin("join", &[]), &inputs, expected);
}

#[test]
fn a_key_that_appears_late_in_json_is_not_dropped() {
    let world = World::new();
    let rows = "{\"id\":9}\n".repeat(1_500) + "{\"id\":1,\"late\":true}\n";
    let inputs = [world.write("a.jsonl", rows), world.write("t.csv", TOWNS)];
    let found = world.lines(&builtin("join", &[]), &inputs);
    assert_eq!(found, [r#"{"id":1,"late":true,"town":"Oslo"}"#]);
    refused(
        &world,
        &builtin("join", &[("output", "csv")]),
        &inputs,
        "the key `late`",
    );
}

#[test]
fn keys_may_have_several_columns_and_codes_stay_text() {
    let world = &mut World::new();
    let inputs = [
        world.write("a.csv", "zip,day,n\n007,1,1\n7,1,2\n007,2,3\n"),
        world.write("b.tsv", "day\tzip\tm\n1.0\t007\t.5\n"),
    ];
    let job = builtin("join", &[("on", "zip,day"), ("output", "jsonl")]);
    check(
        world,
        &job,
        &inputs,
        r#"{"zip":"007","day":1,"n":1,"m":0.5}"#,
    );
}

#[test]
fn headers_above_text_are_found_by_their_names() {
    let world = &mut World::new();
    let mut join = |left: &str, right: &str, job: &FunctionSpec, expected: &str| {
        let inputs = [world.write("a.csv", left), world.write("b.csv", right)];
        check(world, job, &inputs, expected);
    };
    let plain = builtin("join", &[]);
    let (people, cities) = ("name,city\nann,oslo\n", "city,land\noslo,no\n");
    let by_name = builtin("join", &[("key", "city")]);
    join(people, cities, &by_name, "city,name,land\noslo,ann,no\n");
    join(
        people,
        "name,pet\nann,cat\n",
        &plain,
        "name,city,pet\nann,oslo,cat\n",
    );
    join(
        "ann,oslo\nbob,rome\n",
        "cy,dog\nann,cat\n",
        &plain,
        "ann,oslo,cat\n",
    );
    let forced = plain.with_setting(settings::HEADER, "skip");
    join(
        "k,2024\n1,2\n",
        "j,2025\n1,3\n",
        &forced,
        "k,2024,2025\n1,2,3\n",
    );
}

#[test]
fn the_output_of_a_table_job_is_a_table() {
    for (left, format) in [
        ("id,note\n1,\"one\ntwo\"\n2,b\n3,c\n", "csv"),
        (TOWNS, "jsonl"),
    ] {
        let world = &mut World::new();
        let inputs = [world.write("a.csv", left), world.write("b.csv", CUSTOMERS)];
        let parts = world.run(&builtin("join", &[("output", format)]), &inputs);
        for (at, part) in parts.iter().enumerate() {
            world.write(&format!("step/mr-out-{at}"), part);
        }
        let step = [world.path("step").display().to_string()];
        let top = builtin("top", &[("by", "id"), ("order", "asc"), ("output", "csv")]);
        let expected = match format {
            "csv" => "id,note,name\n1,\"one\ntwo\",Ann\n2,b,Bob\n3,c,Cy\n",
            _ => "id,town,name\n1,Oslo,Ann\n2,Rome,Bob\n3,Bern,Cy\n",
        };
        assert_eq!(output(world, &top, &step), expected);
        if format == "csv" {
            let job = streaming("head -n 1", &[(settings::HEADER, "repeat")]);
            let lines = world.lines(&job, &step);
            assert!(lines.iter().all(|line| line == "id,note,name"), "{lines:?}");
        }
    }
}

#[test]
fn a_line_break_survives_in_a_file_without_an_extension() {
    let world = &mut World::new();
    let inputs = [
        world.write("mr-out-0", "1,\"one\ntwo\",x\n"),
        world.write("t.csv", TOWNS),
    ];
    assert_eq!(
        output(world, &builtin("join", &[]), &inputs),
        "1,\"one\ntwo\",x,Oslo\n"
    );
    // The quotes in word counts are not CSV quotes.
    let counts = [world.write("counts", "\"The\t5\nend\"\t7\nof\t6\n")];
    let top = builtin("top", &[("by", "2"), ("n", "2")]);
    assert_eq!(output(world, &top, &counts), "end\"\t7\nof\t6\n");
}

#[test]
fn mistakes_are_named() {
    let world = World::new();
    let towns = world.write("t.csv", TOWNS);
    let (one, two) = ([towns.clone()], [towns.clone(), towns.clone()]);
    let join = builtin("join", &[]);
    refused(&world, &join, &one, "exactly two inputs");
    refused(
        &world,
        &join,
        &[towns.clone(), towns.clone(), towns.clone()],
        "and has 3",
    );
    let job = builtin("join", &[("key", "city")]);
    refused(
        &world,
        &job,
        &two,
        "no column `city`; the columns are [id, town]",
    );
    let ragged = [world.write("r.csv", "id,a\n1,x\n2,y,z\n"), towns];
    refused(
        &world,
        &join,
        &ragged,
        "expected 2 fields delimited by ',', found 3",
    );
    refused(
        &world,
        &builtin("groupby", &[("agg", "sum(town)")]),
        &one,
        "`Oslo` is not a number",
    );
    refused(
        &world,
        &builtin("groupby", &[("agg", "median(id)")]),
        &one,
        "`agg`",
    );
    let late = [world.write("l.csv", format!("n\n{}oops\n", "1\n".repeat(1_500)))];
    refused(
        &world,
        &builtin("top", &[("by", "n")]),
        &late,
        "`oops` is not a number",
    );
}

#[test]
fn a_join_stored_without_a_plan_still_runs() {
    let world = World::new();
    let inputs = [world.write("a", "1;a\n2;b\n"), world.write("b", "1,c\n")];
    let (splits, cancel) = (world.splits(&inputs), mapreduce_data::Cancel::new());
    let job = mapreduce_data::prepare(&builtin("join", &[]), &Registry::new(), &splits, 1, &cancel);
    let job = job.unwrap();
    assert_eq!(job, builtin("join", &[("delimiter", "; ,")]));
    let job = job.resolve(&Registry::new()).unwrap();
    let task = |(task, split): (u32, &mapreduce_data::Split)| mapreduce_data::MapTask {
        task,
        split: split.clone(),
        job: std::sync::Arc::clone(&job),
        partitions: 1,
        memory_bytes: world.memory_bytes,
        dir: world.path(&format!("map-{task}")),
        skip: std::collections::BTreeSet::new(),
        compression: world.compression,
    };
    let progress = mapreduce_data::Progress::new();
    let maps = (0..).zip(&splits).map(task);
    let maps: Vec<_> = maps
        .map(|task| mapreduce_data::run_map(&task, &progress, &cancel).unwrap())
        .collect();
    let reduce = mapreduce_data::ReduceTask {
        partition: 0,
        job,
        partitions: 1,
        memory_bytes: world.memory_bytes,
        dir: world.path("reduce"),
        output: world.path("result"),
        options: mapreduce_data::OutputOptions::default(),
    };
    let mut source = mapreduce_data::local::LocalSource::new(0, &maps);
    mapreduce_data::run_reduce(&reduce, &mut source, &progress, &cancel).unwrap();
    assert_eq!(std::fs::read_to_string(&reduce.output).unwrap(), "1;a;c\n");
}

#[test]
fn groupby_follows_sql() {
    let world = &mut World::new();
    world.write(
        "d/year=2023/a.csv",
        "k,x,s\na,0.1,q\na,0.2,p\nb,,r\n,10,NA\n",
    );
    world.write("d/year=2024/a.csv", "x,s,k\n9,z,\n-1.5,y,a\n");
    let input = [world.path("d").display().to_string()];
    let agg = ("agg", "count, count(x),sum(x),mean(x),min(x),max(x),min(s)");
    let expected = "k,count,count(x),sum(x),mean(x),min(x),max(x),min(s)\n\
                    a,3,3,-1.2,-0.39999999999999997,-1.5,0.2,p\nb,1,0,,,,,r\n,2,2,19,9.5,9,10,z\n";
    check(
        world,
        &builtin("groupby", &[("by", "k"), agg, ("null", "NA")]),
        &input,
        expected,
    );
    let by_year = builtin("groupby", &[("by", "year"), ("output", "jsonl")]);
    check(
        world,
        &by_year,
        &input,
        "{\"year\":2023,\"count\":4}\n{\"year\":2024,\"count\":2}",
    );
    let empty = [world.write("empty.csv", "x,y\n")];
    check(
        world,
        &builtin("groupby", &[("agg", "count,sum(x)")]),
        &empty,
        "count,sum(x)\n0,\n",
    );
}

#[test]
fn groupby_and_top_agree_with_a_plain_loop() {
    let mut world = World::new();
    world.split_bytes = 5_000;
    let mut prng = Prng::from_seed(9);
    let rows: Vec<(usize, i64)> = (0..4_000)
        .map(|_| {
            (
                prng.index(300),
                i64::try_from(prng.index(2_000)).unwrap() - 1_000,
            )
        })
        .collect();
    let line = |(key, x): &(usize, i64)| format!("k{key},{x}\n");
    let input = [world.write(
        "a.csv",
        format!("k,x\n{}", rows.iter().map(line).collect::<String>()),
    )];
    let mut groups: BTreeMap<usize, Vec<i64>> = BTreeMap::new();
    for (key, x) in &rows {
        groups.entry(*key).or_default().push(*x);
    }
    let group = |(key, all): (&usize, &Vec<i64>)| {
        format!(
            "k{key},{},{}",
            all.iter().sum::<i64>(),
            all.iter().min().unwrap()
        )
    };
    let mut expected: Vec<String> = groups.iter().map(group).collect();
    expected.push("k,sum(x),min(x)".to_owned());
    expected.sort();
    let job = builtin("groupby", &[("by", "k"), ("agg", "sum(x),min(x)")]);
    assert_eq!(world.lines(&job, &input), expected);
    for (order, sign) in [("asc", 1), ("desc", -1)] {
        let mut rows = rows.clone();
        rows.sort_by_key(|row| (sign * row.1, line(row)));
        let expected: String = rows.iter().take(25).map(line).collect();
        let job = builtin("top", &[("by", "x"), ("n", "25"), ("order", order)]);
        assert_eq!(
            world.run(&job, &input)[0],
            format!("k,x\n{expected}").as_bytes()
        );
    }
}

#[test]
fn groups_beyond_a_mappers_memory_are_merged_later() {
    let mut world = World::new();
    world.split_bytes = 1 << 30;
    let key = |at: usize| format!("{:k>500}", at % 20_000);
    let rows: String = (0..40_000).map(|at| key(at) + ",1.5\n").collect();
    let input = [world.write("a.csv", format!("k,x\n{rows}"))];
    let job = builtin("groupby", &[("by", "k"), ("agg", "sum(x)")]);
    let made = world.try_run(&job, &input).unwrap();
    assert!(made.maps[0].emitted_records > 20_000);
    let lines = world.lines(&job, &input);
    assert_eq!(lines.len(), 20_001);
    assert!(lines[1..].iter().all(|line| line.ends_with(",3")));
}

#[test]
fn aggregates_are_exact_beyond_fixed_point() {
    let world = &mut World::new();
    let big = "k,999999999999999999\n".repeat(400);
    let rows = "1,1e-30\n1.0,\"2.50\"\n1e0,-7\n1,1e40\n1,2.5\n1,-1e40\n";
    let input = [
        world.write("a.csv", format!("k,x\n{rows}")),
        world.write("b.csv", format!("k,x\n{}", big.replace('k', "2"))),
    ];
    let job = builtin("groupby", &[("by", "k"), ("agg", "sum(x),min(x),max(x)")]);
    let expected = [
        "1,-1.999999999999999999999999999999,-1e40,1e40",
        "2,399999999999999999600,999999999999999999,999999999999999999",
        "k,sum(x),min(x),max(x)",
    ];
    for bytes in [2_000, 1 << 20] {
        world.split_bytes = bytes;
        assert_eq!(world.lines(&job, &input), expected);
    }
}

#[test]
fn numbers_are_not_silently_ordered_as_text() {
    let world = &mut World::new();
    let input = [world.write("a.csv", "n,price\n9,9 kr\nNA,1 kr\n12,12 kr\n")];
    let job = builtin("groupby", &[("agg", "max(n)")]);
    refused(world, &job, &input, "`NA` is not a number");
    let job = builtin("groupby", &[("agg", "max(n)"), ("null", "NA")]);
    check(world, &job, &input, "max(n)\n12\n");
    let made = world
        .try_run(&builtin("top", &[("by", "price")]), &input)
        .unwrap();
    let name = "table:splits in which `price` was compared as text";
    assert_eq!(made.maps[0].counters.value(name), Some(1));
}

#[test]
fn formatted_dates_and_numbers_are_not_ordered_as_text() {
    let mut world = World::new();
    let top = builtin("top", &[("by", "x")]);
    let max = builtin("groupby", &[("agg", "max(x)")]);
    let dates =
        "31.01.2024|1/31/2024 9:30 AM|31-Jan-1999|January 31, 2024|1/31/24|31.01.24|1-Jan-24";
    let numbers = "1,250.50|9,5|-3 \u{20ac}|$9|(40.25)|40-|\u{2212}4|#DIV/0!|+5.5|+20|+3%";
    for value in dates.split('|').chain(numbers.split('|')) {
        let csv = world.write("a.csv", format!("id,x\n1,7\n2,\"{value}\"\n"));
        let json = world.write("a.jsonl", format!("{{\"id\":1,\"x\":\"{value}\"}}\n"));
        let cause = format!("cannot be ordered: it has values like `{value}`");
        for input in [[csv], [json]] {
            refused(&world, &top, &input, &cause);
            refused(&world, &max, &input, &cause);
        }
    }
    let signed = [world.write("a.csv", "id,x\n1,+4712345\n2,-3\n")];
    refused(&world, &top, &signed, "without a plus sign");
    // Among words, such a value is one more word.
    let words = "1,$9\n2,a\n3,b";
    for (rows, last) in [
        ("1,2024/01/31", "2024/01/31"),
        ("1,1.2.3\n2,007", "1.2.3"),
        ("1,1.2.10", "1.2.10"),
        ("1,+4712345\n2,+4798765", "+4798765"),
        (words, "b"),
    ] {
        let input = [world.write("a.csv", format!("id,x\n{rows}\n"))];
        check(&mut world, &max, &input, &format!("max(x)\n{last}\n"));
    }
}

#[test]
fn a_header_is_not_counted_as_a_row() {
    let world = &mut World::new();
    let count = builtin("groupby", &[]);
    let input = [world.write("a.csv", "name,city\nann,oslo\n")];
    check(world, &count, &input, "count\n1\n");
    check(
        world,
        &count.with_setting(settings::HEADER, "none"),
        &input,
        "count\n2\n",
    );
    let parts = [
        world.write("mr-out-0", "name,n\n"),
        world.write("mr-out-1", "ann,1\n"),
    ];
    check(world, &count, &parts, "count\n1\n");
}

#[test]
fn a_header_below_titles_is_refused_instead_of_read_as_data() {
    let mut world = World::new();
    let plain = world.write("plain.csv", "id,town,size\n3,Bern,1\n");
    let table = "id,town,size\n1,Oslo,7\n2,Rome,9\n";
    let cause = "header seems to be `id,town,size`";
    for titles in [
        "Report,,\n,,\n",
        "Report\n\n",
        "# From: a, b, c\n# Rows: 2\n",
    ] {
        let titled = world.write("titled.csv", format!("{titles}{table}"));
        let inputs = [plain.clone(), titled];
        refused(&world, &builtin("groupby", &[]), &inputs, cause);
        refused(&world, &builtin("join", &[]), &inputs, cause);
        refused(
            &world,
            &builtin("top", &[("by", "size")]),
            &inputs[1..],
            cause,
        );
    }
    for data in [
        "#1,a,2\n#2,b,3\n4,c,5\n",
        "1,,\n2,b,3\n4,c,5\n",
        "#,a,b\n1,x,2\n2,y,3\n3,z,4\n",
    ] {
        let input = [world.write("data.csv", data)];
        check(&mut world, &builtin("groupby", &[]), &input, "count\n3\n");
    }
}

#[test]
fn top_puts_nulls_last_and_orders_text() {
    let world = &mut World::new();
    let input = [world.write("a.csv", "s,n\n,1\nab,2\na,3\nb,4\n")];
    assert_eq!(
        output(world, &builtin("top", &[("by", "s")]), &input),
        "s,n\nb,4\nab,2\na,3\n,1\n"
    );
}

#[test]
fn mappers_see_each_row_once_however_many_there_are() {
    let world = &mut World::new();
    let input = [world.write("t.csv", TOWNS)];
    let rows = "1,Oslo\n2,Rome\n3,Bern\n";
    for job in [
        streaming("tail -n +2", &[]),
        streaming("tail -n +2", &[(settings::HEADER, "repeat")]),
        streaming("cat", &[(settings::HEADER, "skip")]),
        builtin("distinct", &[]).with_setting(settings::HEADER, "skip"),
    ] {
        assert_eq!(
            sorted(&output(world, &job, &input)),
            sorted(rows),
            "{job:?}"
        );
    }
    world.split_bytes = 11;
    let job = streaming(
        "printenv mapreduce_map_input_columns",
        &[(settings::HEADER, "skip")],
    );
    assert_eq!(
        world.lines(&job, &input),
        ["id,town"; 3],
        "it is split, too"
    );
}

#[test]
fn mappers_get_rows_in_one_format() {
    let world = &mut World::new();
    let inputs = [
        world.write("a.csv", "id,s\n1,\"x\ny\"\n"),
        world.write("b.jsonl", "{\"s\":\"z\",\"id\":2}\n"),
    ];
    let job = streaming("cat", &[(settings::ROWS, "jsonl")]);
    check(
        world,
        &job,
        &inputs,
        "{\"id\":1,\"s\":\"x\\ny\"}\n{\"id\":2,\"s\":\"z\"}",
    );
    let job = streaming(
        "cat",
        &[(settings::ROWS, "csv"), (settings::HEADER, "repeat")],
    );
    assert_eq!(world.lines(&job, &inputs[1..]), ["s,id", "z,2"]);
}

#[test]
fn listed_keys_are_counted_and_keep_their_place_among_other_pairs() {
    let mut world = World::new();
    (world.partitions, world.split_bytes) = (1, 1 << 30);
    let long = "a key of more than 15 bytes";
    let lines = format!("\ta\tb c\ta\n\t{long}\t\ta\t{long}\n\t\na\tx\n\ta\n");
    let job = streaming("cat", &[(settings::COUNT_KEYS, "true")]);
    let found = world.run(&job, &[world.write("lists", lines)]).concat();
    let expected = format!("a\t3\na\tx\na\t1\n{long}\t2\nb c\t1\n");
    assert_eq!(String::from_utf8(found).unwrap(), expected);

    // These fill the table, so the first key is emitted twice.
    let keys = (0..90)
        .chain([0])
        .map(|at| format!("\t{at:02}{}\n", "k".repeat(100_000)));
    let input = [world.write("long", keys.collect::<String>())];
    let found = String::from_utf8(world.run(&job, &input).concat()).unwrap();
    assert_eq!(
        found.lines().filter(|line| line.ends_with("k\t1")).count(),
        91
    );
}

#[test]
fn a_map_only_job_keeps_lines_and_their_order() {
    let mut world = World::new();
    world.split_bytes = 500;
    let text: String = (0..1_000).rev().map(|n| n.to_string() + "\t\n").collect();
    let input = [world.write("a", &text)];
    let maps = world.splits(&input).len().to_string();
    let parts = world.run(&streaming("cat", &[(settings::MAP_ONLY, &maps)]), &input);
    assert!(parts.iter().all(|part| !part.is_empty()));
    assert_eq!(parts.concat(), text.as_bytes());
}

/// The sum of a counter over all tasks of a job.
fn counter(world: &World, job: &FunctionSpec, inputs: &[String], name: &str) -> i64 {
    let made = world.try_run(job, inputs).unwrap();
    let maps = made.maps.iter().map(|map| &map.counters);
    let all = maps.chain(made.reduces.iter().map(|reduce| &reduce.counters));
    all.filter_map(|counters| counters.value(name)).sum()
}

#[test]
fn text_in_another_encoding_after_the_sample_is_not_replaced() {
    let mut world = World::new();
    let ascii = format!("k,v\n{}", "abcdefgh,1\n".repeat(7_000));
    let late = world.write("a.csv", [ascii.as_bytes(), b"M\xfcller,2\n"].concat());
    let inputs = [late, world.write("b.csv", "k,w\nM\u{fc}ller,5\n")];
    let json = ("output", "jsonl");
    let cause = format!("at byte {}: `M\\xfcller` is not UTF-8", ascii.len());
    let groupby = builtin("groupby", &[("by", "k"), json]);
    for job in [
        &groupby,
        &builtin("groupby", &[("agg", "min(k)"), json]),
        &builtin("top", &[("by", "v"), json]),
        &builtin("convert", &[json]),
        #[cfg(feature = "parquet")]
        &builtin("convert", &[("output", "parquet")]),
    ] {
        refused(&world, job, &inputs[..1], &cause);
    }
    refused(&world, &builtin("join", &[json]), &inputs, &cause);
    let name = "join:keys without a match that are not UTF-8 (see --encoding)";
    assert_eq!(counter(&world, &builtin("join", &[]), &inputs, name), 1);
    world.input.encoding = "windows-1252".parse().unwrap();
    let found = world.lines(&groupby, &inputs[..1]);
    assert_eq!(found[0], "{\"k\":\"M\u{fc}ller\",\"count\":1}");
}

#[test]
fn text_after_an_empty_sample_is_reported_when_it_is_ordered() {
    let world = World::new();
    let name = "table:splits in which `v` was compared as text";
    for (last, expected) in [("\"9,5\"", 1), ("9.5", 0)] {
        let input = [world.write("a.csv", format!("k,v\n{}2,{last}\n", "1,\n".repeat(1_500)))];
        for job in [
            builtin("top", &[("by", "v")]),
            builtin("groupby", &[("agg", "max(v)")]),
        ] {
            assert_eq!(counter(&world, &job, &input, name), expected, "{job:?}");
        }
    }
}

#[test]
fn a_row_of_one_blank_value_is_not_a_blank_line() {
    let world = &mut World::new();
    let input = [world.write("a.jsonl", "{\"k\":null}\n{\"k\":\"a\"}\n{\"k\":\"  \"}\n")];
    let csv = output(world, &builtin("convert", &[("output", "csv")]), &input);
    assert_eq!(csv, "k\n\"\"\na\n\"  \"\n");
    let input = [world.write("a.csv", csv)];
    check(world, &builtin("groupby", &[]), &input, "count\n3\n");
    let input = [world.write("b.csv", "k,v\n1,\n")];
    check(
        world,
        &builtin("groupby", &[("agg", "max(v)")]),
        &input,
        "max(v)\n\"\"\n",
    );
}

#[test]
fn a_join_of_numbers_with_text_is_reported() {
    let world = World::new();
    let name = "join:`id` was compared as text because one input has text in it";
    for (last, expected) in [("X9", 1), ("9", 0)] {
        let left = world.write("a.csv", format!("id,a\n1,1\n{last},2\n"));
        let inputs = [left, world.write("b.csv", "id,b\n1.0,p\n")];
        assert_eq!(
            counter(&world, &builtin("join", &[]), &inputs, name),
            expected
        );
    }
}
