//! Parquet's logical types, partition columns and Parquet files as tables. The files in `testdata`
//! were written by `pyarrow` with the script `write.py` there.

use crate::tables::check;
use crate::world::{World, builtin};

pub(crate) fn copy(world: &World, name: &str, to: &str) -> String {
    let path = format!("{}/tests/testdata/{name}.parquet", env!("CARGO_MANIFEST_DIR"));
    world.write(to, std::fs::read(path).unwrap())
}

#[test]
fn logical_types_keep_their_meaning() {
    let world = World::new();
    let input = [copy(&world, "types", "types.parquet")];
    let expected = concat!(
        r#"{"cents":"-0.50","clock":"10:00:00.000000001","floats":["NaN","Infinity","-Infinity"],"#,
        r#""id":"00010203-0405-0607-0809-0a0b0c0d0e0f","local":"2024-03-05 10:00:00.000000","#,
        r#""nested":{"at":["2024-03-05 10:00:00.123456789"],"#,
        r#""by":{"k":"2024-03-05 10:00:00.123456789"}},"ns":"2024-03-05 10:00:00.123456789","#,
        r#""utc":"2024-03-05 10:00:00.123456789 +00:00","whole":12}"#
    );
    assert_eq!(world.lines(&builtin("sort", &[]), &input), [expected]);
}

#[test]
fn partition_directories_are_columns() {
    let world = &mut World::new();
    copy(world, "names", "d/year=2023/city=S%C3%A3o/a.parquet");
    copy(world, "names", "d/year=2024/city=__HIVE_DEFAULT_PARTITION__/id=9/a.parquet");
    let input = [world.path("d").display().to_string()];
    let lines = world.lines(&builtin("sort", &[]), &input);
    assert_eq!(lines[0], "{\"city\":\"S\u{e3}o\",\"id\":1,\"name\":\"Ann\",\"year\":2023}");
    assert_eq!(lines[3], r#"{"city":null,"id":1,"name":"Ann","year":2024}"#);
    let job = builtin("groupby", &[("by", "year"), ("agg", "sum(id)"), ("output", "csv")]);
    check(world, &job, &input, "year,sum(id)\n2023,6\n2024,6\n");
}

/// `names.parquet` is compressed with Brotli.
#[test]
fn parquet_joins_with_parquet_and_csv() {
    let world = &mut World::new();
    let names = copy(world, "names", "names.parquet");
    let towns = world.write("towns.csv", "id,town\n1,Oslo\n2,Rome\n");
    let empty = copy(world, "empty", "empty.parquet");
    let join = builtin("join", &[]);
    let expected = "{\"id\":1,\"name\":\"Ann\",\"town\":\"Oslo\"}\n{\"id\":2,\"name\":\"Bob\",\"town\":\"Rome\"}";
    check(world, &join, &[names.clone(), towns.clone()], expected);
    check(world, &join, &[towns.clone(), names.clone()], "id,town,name\n1,Oslo,Ann\n2,Rome,Bob\n");
    let as_csv = builtin("join", &[("output", "csv")]);
    let expected = "id,name,name_right\n1,Ann,Ann\n2,Bob,Bob\n3,Cy,Cy\n";
    check(world, &as_csv, &[names.clone(), names], expected);
    let left = builtin("join", &[("how", "left")]);
    check(world, &left, &[towns, empty], "id,town,name\n1,Oslo,\n2,Rome,\n");
}

#[test]
fn equal_times_of_different_precision_are_one_key() {
    let world = &mut World::new();
    let inputs = ["times-ms", "times-ns"].map(|name| copy(world, name, &format!("{name}.parquet")));
    let join = builtin("join", &[("output", "csv")]);
    check(world, &join, &inputs, "at\n2024-03-05 10:00:00.123000000 +00:00\n");
    let groupby = builtin("groupby", &[("by", "at"), ("output", "csv")]);
    let expected = "at,count\n1970-01-01 00:00:00.000000001 +00:00,1\n\
                    1970-01-01 00:00:00.001000000 +00:00,1\n\
                    2024-03-05 10:00:00.123000000 +00:00,2\n";
    check(world, &groupby, &inputs, expected);
    let expected = "at,count\n1970-01-01 00:00:00.001 +00:00,1\n2024-03-05 10:00:00.123 +00:00,1\n";
    check(world, &groupby, &inputs[..1], expected);
}

#[test]
fn int96_timestamps_keep_their_nanoseconds() {
    let world = &mut World::new();
    let input = [copy(world, "int96", "int96.parquet")];
    let groupby = builtin("groupby", &[("by", "at"), ("output", "csv")]);
    let expected = "at,count\n,1\n2024-03-05 10:00:00.123456789 +00:00,1\n\
                    2024-03-05 10:00:00.123456790 +00:00,1\n";
    check(world, &groupby, &input, expected);
    let expected = [
        r#"{"all":["1969-12-31 23:59:59.999999999 +00:00"],"at":"2024-03-05 10:00:00.123456789 +00:00"}"#,
        r#"{"all":[],"at":"2024-03-05 10:00:00.123456790 +00:00"}"#,
        r#"{"all":null,"at":null}"#,
    ];
    assert_eq!(world.lines(&builtin("sort", &[]), &input), expected);
}

/// The rows of a table after conversion to Parquet, sorted.
fn through_parquet(world: &mut World, input: String) -> Vec<String> {
    world.partitions = 1;
    let parts = world.run(&builtin("convert", &[("output", "parquet")]), &[input]);
    let converted = [world.write("converted.parquet", &parts[0])];
    world.lines(&builtin("distinct", &[]), &converted)
}

#[test]
fn a_column_with_nan_stays_numeric_through_json_lines() {
    let world = &mut World::new();
    let input = [world.write("a.csv", "v\n10.5\n9.5\nNaN\n-inf\n")];
    let rows = world.run(&builtin("top", &[("by", "v"), ("output", "jsonl")]), &input);
    let rows = world.write("a.jsonl", rows.concat());
    let expected = [r#"{"v":"-Infinity"}"#, r#"{"v":"NaN"}"#, r#"{"v":10.5}"#, r#"{"v":9.5}"#];
    assert_eq!(through_parquet(world, rows), expected);
}

#[test]
fn a_json_key_after_the_sample_becomes_a_parquet_column() {
    let world = &mut World::new();
    world.split_bytes = 4_000;
    let rows = "{\"x\":1}\n".repeat(1_500);
    let rows = format!("{rows}{{\"x\":2,\"y\":5}}\n{rows}{{\"y\":0.5}}\n");
    let input = world.write("a.jsonl", rows);
    let expected = [r#"{"x":1,"y":null}"#, r#"{"x":2,"y":5.0}"#, r#"{"x":null,"y":0.5}"#];
    assert_eq!(through_parquet(world, input), expected);
}
