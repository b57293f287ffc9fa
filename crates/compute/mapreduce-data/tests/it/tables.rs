//! Headers, encodings and errors of tables, and the checks that all tests of table jobs share.

use mapreduce_data::{FunctionSpec, StreamingSpec, settings};

use crate::world::{World, builtin};

pub(crate) const TOWNS: &str = "id,town\n1,Oslo\n2,Rome\n3,Bern\n";
pub(crate) const CUSTOMERS: &str = "id,name\n1,Ann\n2,Bob\n3,Cy\n,Nobody\n,Unknown\n";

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

pub(crate) fn sorted(text: &str) -> Vec<&str> {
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
pub(crate) fn refused(world: &World, job: &FunctionSpec, inputs: &[String], part: &str) {
    let error = world.try_run(job, inputs).unwrap_err();
    let cause = std::error::Error::source(&error).map(ToString::to_string);
    let text = format!("{error}: {}", cause.unwrap_or_default());
    assert!(text.contains(part), "{text}");
}

pub(crate) fn streaming(map: &str, settings: &[(&str, &str)]) -> FunctionSpec {
    let env = settings.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned()));
    FunctionSpec::Streaming(StreamingSpec {
        map: map.to_owned(),
        env: env.collect(),
        ..StreamingSpec::default()
    })
}

/// The sum of a counter over all tasks of a job.
pub(crate) fn counter(world: &World, job: &FunctionSpec, inputs: &[String], name: &str) -> i64 {
    total(&world.try_run(job, inputs).unwrap(), name)
}

pub(crate) fn total(made: &mapreduce_data::local::LocalOutput, name: &str) -> i64 {
    let maps = made.maps.iter().map(|map| &map.counters);
    let all = maps.chain(made.reduces.iter().map(|reduce| &reduce.counters));
    all.filter_map(|counters| counters.value(name)).sum()
}

#[test]
fn the_output_of_a_table_job_is_a_table() {
    for (left, format) in [("id,note\n1,\"one\ntwo\"\n2,b\n3,c\n", "csv"), (TOWNS, "jsonl")] {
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
    let inputs = [world.write("mr-out-0", "1,\"one\ntwo\",x\n"), world.write("t.csv", TOWNS)];
    assert_eq!(output(world, &builtin("join", &[]), &inputs), "1,\"one\ntwo\",x,Oslo\n");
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
    refused(&world, &join, &[towns.clone(), towns.clone(), towns.clone()], "and has 3");
    let job = builtin("join", &[("key", "city")]);
    refused(&world, &job, &two, "no column `city`; the columns are [id, town]");
    let ragged = [world.write("r.csv", "id,a\n1,x\n2,y,z\n"), towns];
    refused(&world, &join, &ragged, "expected 2 fields delimited by ',', found 3");
    refused(&world, &builtin("groupby", &[("agg", "sum(town)")]), &one, "`Oslo` is not a number");
    refused(&world, &builtin("groupby", &[("agg", "median(id)")]), &one, "`agg`");
    let late = [world.write("l.csv", format!("n\n{}oops\n", "1\n".repeat(1_500)))];
    refused(&world, &builtin("top", &[("by", "n")]), &late, "`oops` is not a number");
}

#[test]
fn a_json_array_and_mixed_decimal_separators_are_refused_with_their_cause() {
    let world = World::new();
    let sum = builtin("groupby", &[("agg", "sum(n)")]);
    for (name, text, cause) in [
        ("line.json", "[{\"n\":1},{\"n\":2}]", "a JSON array"),
        ("indented.json", "[\n  {\n    \"n\": 1\n  }\n]\n", "a JSON array"),
        ("comma.csv", "town;n\nOslo;1,5\nRome;2.5\n", "write numbers as in -1234.5"),
    ] {
        refused(&world, &sum, &[world.write(name, text)], cause);
    }
}

#[test]
fn a_header_is_not_counted_as_a_row() {
    let world = &mut World::new();
    let count = builtin("groupby", &[]);
    let input = [world.write("a.csv", "name,city\nann,oslo\n")];
    refused(world, &count, &input, "--header skip");
    check(world, &count.with_setting(settings::HEADER, "skip"), &input, "count\n1\n");
    check(world, &count.with_setting(settings::HEADER, "none"), &input, "count\n2\n");
    let parts = [world.write("mr-out-0", "name,n\n"), world.write("mr-out-1", "ann,1\n")];
    check(world, &count, &parts, "count\n1\n");
}

#[test]
fn a_header_below_titles_is_found_and_the_titles_are_counted() {
    let mut world = World::new();
    let plain = world.write("plain.csv", "id,town,size\n3,Bern,1\n");
    let table = "id,town,size\n1,Oslo,7\n2,Rome,9\n";
    let name = "table:rows above a header that were skipped as titles";
    for titles in ["Report,,\n,,\n", "Report\n\n", "# From: a, b, c\n# Rows: 2\n"] {
        let titled = world.write("titled.csv", format!("{titles}{table}"));
        let inputs = [plain.clone(), titled];
        check(&mut world, &builtin("groupby", &[]), &inputs, "count\n3\n");
        let join = builtin("join", &[("how", "right")]);
        let joined = "id,town,size,town_right,size_right\n1,,,Oslo,7\n2,,,Rome,9\n";
        check(&mut world, &join, &inputs, joined);
        let top = builtin("top", &[("by", "size")]);
        check(&mut world, &top, &inputs[1..], table);
        let count = titles.lines().filter(|line| !line.is_empty()).count();
        assert_eq!(counter(&world, &top, &inputs, name), i64::try_from(count).unwrap());
    }
    for data in ["#1,a,2\n#2,b,3\n4,c,5\n", "1,,\n2,b,3\n4,c,5\n", "#,a,b\n1,x,2\n2,y,3\n3,z,4\n"] {
        let input = [world.write("data.csv", data)];
        check(&mut world, &builtin("groupby", &[]), &input, "count\n3\n");
    }
}

#[test]
fn text_in_another_encoding_after_the_sample_is_not_replaced() {
    let mut world = World::new();
    let ascii = format!("k,v\n{}", "abcdefgh,1\n".repeat(7_000));
    let late = world.write("a.csv", [ascii.as_bytes(), b"M\xfcller,2\n"].concat());
    let inputs = [late, world.write("b.csv", "k,w\nM\u{fc}ller,5\n")];
    let json = ("output", "jsonl");
    let cause = format!("at byte {}: the text is not utf-8", ascii.len() + 1);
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
    refused(&world, &builtin("join", &[]), &inputs, &cause);
    world.input.encoding = mapreduce_data::Encoding::Bytes;
    refused(&world, &groupby, &inputs[..1], "`M\\xfcller` is not UTF-8");
    let name = "join:keys without a match that are not UTF-8 (see --encoding)";
    assert_eq!(counter(&world, &builtin("join", &[]), &inputs, name), 1);
    world.input.encoding = "windows-1252".parse().unwrap();
    let found = world.lines(&groupby, &inputs[..1]);
    assert_eq!(found[0], "{\"k\":\"M\u{fc}ller\",\"count\":1}");
}

#[test]
fn a_row_of_one_blank_value_is_not_a_blank_line() {
    let world = &mut World::new();
    let input = [world.write("a.jsonl", "{\"k\":null}\n{\"k\":\"a\"}\n{\"k\":\"  \"}\n")];
    let csv = output(world, &builtin("convert", &[("output", "csv")]), &input);
    assert_eq!(csv, "k\n\"\"\na\n\"  \"\n");
    let input = [world.write("a.csv", csv)];
    check(
        world,
        &builtin("groupby", &[]).with_setting(settings::HEADER, "skip"),
        &input,
        "count\n3\n",
    );
    let input = [world.write("b.csv", "k,v\n1,\n")];
    check(world, &builtin("groupby", &[("agg", "max(v)")]), &input, "max(v)\n\"\"\n");
}

#[test]
fn a_stray_quote_merges_no_rows() {
    let world = &mut World::new();
    let job = builtin("groupby", &[("agg", "count,sum(n)"), ("output", "jsonl")]);
    for (name, rows) in [
        ("a.tsv", "t\tn\n\"Giliap\t1\nb\t2\nThe \"Best\" film\t4\n"),
        ("a.csv", "t,n\n\"Giliap,1\nb,2\n\"c, d\",4\n"),
        ("c.csv", "t,u,n\n\"a\nb\",\"c,1\n\"d\",e,2\nf,g,4\n"),
        ("b.csv", "t;n\n\"Giliap;1\nb;2\n\"c; d\";4\n"),
        ("a.txt", "t,n\n\"a, x\nb\",1\nc,2\nd,4\n"),
    ] {
        let input = [world.write(name, rows)];
        check(world, &job, &input, r#"{"count":3,"sum(n)":7}"#);
    }
}

#[test]
fn a_quote_after_a_backslash_is_read_or_named() {
    let world = &mut World::new();
    let job = builtin("convert", &[("output", "jsonl")]);
    let input = [world.write("a.csv", "t,n\n\"say \\\"hi\\\"\",1\n")];
    check(world, &job, &input, r#"{"t":"say \"hi\"","n":1}"#);
    let input = [world.write("b.csv", "t,n\na,1\n\"5\\\", new\",1\n")];
    refused(world, &job, &input, "write a quote inside a field as");
}

#[test]
fn a_heading_may_occur_in_its_own_column() {
    let world = &mut World::new();
    let input = [world.write("a.csv", "word,count\nthe,90\nword,300\nof,1000\n")];
    let job = builtin("top", &[("by", "2"), ("n", "1")]);
    check(world, &job, &input, "word,count\nof,1000\n");
}

#[test]
fn a_name_that_files_spell_in_different_cases_is_refused() {
    let world = &mut World::new();
    let inputs = [
        world.write("a.csv", "region,amount\nN,1\n"),
        world.write("b.csv", "Region,Amount\nS,2\n"),
    ];
    let job = builtin("groupby", &[("agg", "sum(amount)")]);
    refused(world, &job, &inputs, "`Amount` is a different column");
    let both = [world.write("c.csv", "Amount,amount\n1,2\n")];
    check(world, &job, &both, "sum(amount)\n2\n");
}

#[test]
fn the_null_text_may_be_quoted() {
    let world = &mut World::new();
    let input = [world.write("a.csv", "\"k\",\"v\"\n\"a\",\"1\"\n\"b\",\"NA\"\n")];
    let job = builtin("groupby", &[("agg", "count(v),sum(v)"), ("null", "NA")]);
    check(world, &job, &input, "count(v),sum(v)\n1,1\n");
}

#[test]
fn a_late_boolean_or_array_is_not_the_largest_number() {
    let world = World::new();
    for late in ["true", "[1]"] {
        let rows = format!("{}{{\"v\":{late}}}\n", "{\"v\":1}\n".repeat(1_200));
        let input = [world.write("a.jsonl", rows)];
        for job in [builtin("groupby", &[("agg", "max(v)")]), builtin("top", &[("by", "v")])] {
            refused(&world, &job, &input, "is not a number");
        }
    }
}

#[test]
fn half_of_a_surrogate_pair_is_named() {
    let world = World::new();
    let input = [world.write("a.jsonl", "{\"a\":1}\n{\"a\":1,\"b\":\"\\ud83d\"}\n")];
    let job = builtin("convert", &[("output", "csv")]);
    refused(&world, &job, &input, "half of a surrogate pair");
}

#[test]
fn a_mapper_never_takes_a_skipped_header_for_a_row() {
    let world = World::new();
    let job = streaming("cat", &[(settings::HEADER, "skip")]);
    for above in ["sep=;\n", "\r\n"] {
        let input = [world.write("a.csv", format!("{above}name;v\na;1\n"))];
        refused(&world, &job, &input, "is above its header");
    }
}

#[test]
fn a_line_job_keeps_the_rows_of_a_table_job_whole() {
    let world = &mut World::new();
    world.partitions = 1;
    let rows = "\"b\nx\",1\n\"a\nz\",2\n";
    let manifest = serde_json::json!({
        "table": {"dialect": mapreduce_data::table::Dialect::Csv(b','), "has_header": false},
        "files": [{"name": "mr-out-0", "bytes": rows.len()}],
    });
    world.write("step/_SUCCESS", "");
    world.write("step/_kontiki/manifest.json", manifest.to_string());
    let input = [world.write("step/mr-out-0", rows)];
    let found = output(world, &builtin("sort", &[]), &input);
    assert_eq!(found, "\"a\nz\",2\n\"b\nx\",1\n");
}
