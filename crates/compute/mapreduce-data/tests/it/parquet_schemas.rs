//! Parquet's types pass through a job, and make other files' values comparable.

use std::collections::BTreeMap;
use std::fs::File;
use std::sync::Arc;

use mapreduce_data::{Cancel, FunctionSpec, InputOptions, plan_job};
use parquet::data_type::Int32Type;
use parquet::file::reader::{FileReader as _, SerializedFileReader};
use parquet::file::writer::SerializedFileWriter;
use parquet::schema::parser::parse_message_type;

use crate::parquet_types::copy;
use crate::schemas::typed;
use crate::tables::{check, refused};
use crate::world::{World, builtin};

const PARQUET: (&str, &str) = ("output", "parquet");

fn convert(world: &mut World, job: &FunctionSpec, inputs: &[String], name: &str) -> String {
    world.partitions = 1;
    let bytes = world.run(job, inputs).concat();
    world.write(name, bytes)
}

fn to_parquet(world: &mut World, job: &FunctionSpec, inputs: &[String]) -> String {
    let rows = step(world, job, inputs);
    convert(world, &builtin("convert", &[PARQUET]), &[rows], "result.parquet")
}

/// Runs a job, and writes the manifest and counters that the coordinator leaves for the next one.
pub(crate) fn step(world: &mut World, job: &FunctionSpec, inputs: &[String]) -> String {
    let (splits, options) = (world.splits(inputs), InputOptions::default());
    let planned = plan_job(job, &world.registry, &splits, &options, 1, &Cancel::new()).unwrap().0;
    let planned = planned.resolve(&world.registry).unwrap();
    world.partitions = 1;
    let made = world.try_run(job, inputs).unwrap();
    crate::world::check(&made);
    let rows = world.write("step/mr-out-0", std::fs::read(&made.reduces[0].file).unwrap());
    let counters = made.maps.iter().map(|it| &it.counters).chain([&made.reduces[0].counters]);
    let counters: BTreeMap<_, _> = counters.flat_map(mapreduce_data::Counters::iter).collect();
    let receipt = serde_json::json!({"counters": counters});
    world.write("step/_kontiki/receipt.json", receipt.to_string());
    let manifest = serde_json::json!({
        "table": planned.output_layout(),
        "columns": planned.output_fields(),
        "files": [{"name": "mr-out-0", "bytes": std::fs::metadata(&rows).unwrap().len()}],
    });
    world.write("step/_SUCCESS", "");
    world.write("step/_kontiki/manifest.json", manifest.to_string());
    rows
}

/// The path and the type of each leaf column.
fn columns(path: &str) -> Vec<String> {
    let file = SerializedFileReader::new(File::open(path).unwrap()).unwrap();
    let leaves = file.metadata().file_metadata().schema_descr().columns().iter();
    let describe = |leaf: &parquet::schema::types::ColumnDescPtr| {
        let name = leaf.path().string();
        match leaf.logical_type_ref() {
            Some(parquet::basic::LogicalType::Decimal(it)) => {
                format!("{name} DECIMAL({},{})", it.precision, it.scale)
            }
            Some(logical) => format!("{name} {logical:?}"),
            None => format!("{name} {}", leaf.physical_type()),
        }
    };
    leaves.map(describe).collect()
}

#[test]
fn types_and_values_survive_every_job() {
    let world = &mut World::new();
    let input = [copy(world, "types", "types.parquet")];
    let lines = builtin("sort", &[]);
    let expected = (columns(&input[0]), world.lines(&lines, &input));
    let direct = convert(world, &builtin("convert", &[PARQUET]), &input, "direct.parquet");
    assert_eq!((columns(&direct), world.lines(&lines, &[direct])), expected);
    let keys = "ns,utc,local,clock,floats,whole,cents,id,nested";
    for format in ["jsonl", "csv"] {
        for name in ["top", "sort"] {
            let job = builtin(name, &[("by", "whole"), ("output", format)]);
            let result = to_parquet(world, &job, &input);
            assert_eq!((columns(&result), world.lines(&lines, &[result])), expected, "{name}");
        }
        let job = builtin("join", &[("on", keys), ("output", format)]);
        let result = to_parquet(world, &job, &[input[0].clone(), input[0].clone()]);
        assert_eq!((columns(&result), world.lines(&lines, &[result])), expected);
    }
}

#[test]
fn types_survive_jobs_that_pass_lines_on() {
    let world = &mut World::new();
    let input = [copy(world, "types", "types.parquet")];
    let lines = builtin("sort", &[]);
    let expected = (columns(&input[0]), world.lines(&lines, &input));
    for name in ["distinct", "sort"] {
        for format in ["parquet", "jsonl", "csv"] {
            let top = builtin("top", &[("by", "whole"), ("output", format)]);
            let rows =
                if format == "parquet" { input.clone() } else { [step(world, &top, &input)] };
            let result = to_parquet(world, &builtin(name, &[]), &rows);
            let found = (columns(&result), world.lines(&lines, &[result]));
            assert_eq!(found, expected, "{name} of {format}");
        }
    }
}

#[test]
fn distinct_compares_rows_of_parquet_files_by_value() {
    let world = &mut World::new();
    let mut file = |name: &str, rows: &str, schema: &str| {
        let input = [world.write("a.csv", rows)];
        convert(world, &typed("convert", &[PARQUET], schema), &input, name)
    };
    let inputs = [
        file("old.parquet", "at\n2020-02-03 04:00\n", "at:timestamp(3)"),
        file("new.parquet", "at,team\n2020-02-03 04:00,\n2020-02-03 04:00,B\n", "at:timestamp(9)"),
    ];
    let at = r#"{"at":"2020-02-03 04:00:00.000000000","team":"#;
    let expected = [format!("{at}\"B\"}}"), format!("{at}null}}")];
    assert_eq!(world.lines(&builtin("distinct", &[]), &inputs), expected);
}

#[test]
fn null_and_empty_lists_stay_apart() {
    let world = &mut World::new();
    let input = [copy(world, "int96", "int96.parquet")];
    let result = [convert(world, &builtin("convert", &[PARQUET]), &input, "result.parquet")];
    let lines = builtin("sort", &[]);
    assert_eq!(world.lines(&lines, &result), world.lines(&lines, &input));
}

#[test]
fn the_type_of_an_aggregate_does_not_depend_on_its_value() {
    let world = &mut World::new();
    let csv = [world.write("a.csv", "weight,price,n\n1.0,0.50,1\n2.0,1.50,1\n")];
    let job = typed("convert", &[PARQUET], "price:decimal(12,2)");
    let parquet = [convert(world, &job, &csv, "a.parquet")];
    let args = [("agg", "sum(weight),sum(price),mean(n),max(price),sum(n)"), ("output", "jsonl")];
    let expected = [
        "sum(weight) DOUBLE",
        "sum(price) DECIMAL(38,2)",
        "mean(n) DOUBLE",
        "max(price) DECIMAL(12,2)",
        "sum(n) INT64",
    ];
    assert_eq!(columns(&to_parquet(world, &builtin("groupby", &args), &parquet)), expected);
    let job = typed("groupby", &args, "price:decimal(12,2)");
    assert_eq!(columns(&to_parquet(world, &job, &csv)), expected);
}

#[test]
fn an_empty_result_has_its_columns() {
    let world = &mut World::new();
    let countries = world.write("countries.csv", "country,name,area\nNO,Norway,0.4\n");
    let inputs = [countries, world.write("owners.csv", "tail,owner\nN1,Ann\n")];
    let job = builtin("join", &[("on", "country=tail"), ("output", "jsonl")]);
    let expected = ["country String", "name String", "area DOUBLE", "owner String"];
    assert_eq!(columns(&to_parquet(world, &job, &inputs)), expected);
}

#[test]
fn a_timestamp_in_csv_equals_the_same_in_parquet() {
    let world = &mut World::new();
    let csv = world.write("a.csv", "t,rain\n2024-01-01 10:00:00,1\n2024-01-01T11:00,0\n");
    let job = typed("convert", &[PARQUET], "t:timestamp");
    let parquet = convert(world, &job, core::slice::from_ref(&csv), "a.parquet");
    let join = builtin("join", &[("key", "t"), ("output", "csv")]);
    let expected =
        "t,rain,rain_right\n2024-01-01 10:00:00.000000,1,1\n2024-01-01 11:00:00.000000,0,0\n";
    check(world, &join, &[parquet.clone(), csv.clone()], expected);
    let inputs = [csv, parquet];
    check(world, &join, &inputs, expected);
    let expected = "t,count\n2024-01-01 10:00:00.000000,2\n2024-01-01 11:00:00.000000,2\n";
    check(world, &builtin("groupby", &[("by", "t")]), &inputs, expected);
    world.write("a.csv", "t,rain\n01.01.2024 10:00,1\n");
    refused(world, &join, &inputs, "write it as in 2024-01-31 09:30:00");
}

#[test]
fn a_padded_partition_of_parquet_files_is_text_in_every_row() {
    let world = &mut World::new();
    for month in ["01", "10"] {
        copy(world, "names", &format!("sales/month={month}/0.parquet"));
    }
    let sales = world.path("sales").display().to_string();
    let inputs = [sales, world.write("months.csv", "month,days\n1,31\n2,28\n10,31\n")];
    assert_eq!(world.lines(&builtin("join", &[("key", "month")]), &inputs).len(), 6);
    let rows = world.lines(&builtin("convert", &[("output", "jsonl")]), &inputs[..1]);
    assert_eq!(rows[1], r#"{"id":1,"name":"Ann","month":"10"}"#);
}

#[test]
fn steps_in_csv_tell_text_from_null_as_steps_in_json_do() {
    let world = &mut World::new();
    let values = [Some("a"), Some(""), Some("NA"), Some("\""), Some(" "), None];
    let row = |at: usize| serde_json::json!({"k": values[at / 6], "v": values[at % 6]}).to_string();
    let json = world.write("a.jsonl", Vec::from_iter((0..36).map(row)).join("\n"));
    let parquet =
        convert(world, &builtin("convert", &[PARQUET]), core::slice::from_ref(&json), "a.parquet");
    let csv = world.write("a.csv", "k,v\na,\"\"\n\"\",b\n");
    let count = [("by", "1,2"), ("agg", "count,count(2)"), ("null", "NA"), ("output", "jsonl")];
    for (name, args) in [
        ("convert", &[][..]),
        ("sort", &[("by", "v")]),
        ("top", &[("by", "v"), ("n", "99")]),
        ("groupby", &[("by", "k"), ("agg", "min(v)")]),
        ("join", &[("key", "k"), ("how", "full")]),
    ] {
        for inputs in [[json.clone(), csv.clone()], [parquet.clone(), json.clone()]] {
            let [expected, found] = [["jsonl"; 2], ["csv", "tsv"]].map(|[first, second]| {
                let job = builtin(name, &[args, &[("output", first)]].concat());
                let rows = [step(world, &job, &inputs)];
                let rows = [step(world, &builtin("convert", &[("output", second)]), &rows)];
                [builtin("convert", &count[2..]), builtin("groupby", &count)]
                    .map(|job| world.lines(&job, &rows))
            });
            assert_eq!(found, expected, "{name} of {inputs:?}");
        }
    }
}

#[test]
fn columns_from_csv_keep_their_quoted_nulls_and_markers() {
    let world = &mut World::new();
    let json = world.write("a.jsonl", "{\"k\":1,\"a\":\"\",\"b\":\"NA\"}\n");
    for header in ["k,c,d\n", ""] {
        let inputs = [json.clone(), world.write("b.csv", format!("{header}1,\"\",NA\n"))];
        let rows = [step(world, &builtin("join", &[("output", "csv")]), &inputs)];
        assert!(std::fs::read_to_string(&rows[0]).unwrap().ends_with("1,\"\",NA,\"\",NA\n"));
        let job = builtin("convert", &[("null", "NA"), ("output", "tsv")]);
        assert_eq!(world.lines(&job, &rows)[0], "1\t\"\"\tNA\t\t");
    }
}

#[test]
fn a_lone_empty_text_in_csv_is_refused_and_a_lone_null_is_not() {
    let world = &mut World::new();
    let count = builtin("groupby", &[("agg", "count(1)")]);
    for (name, arg) in [
        ("convert", ("null", "-")),
        ("sort", ("by", "k")),
        ("top", ("by", "k")),
        ("groupby", ("agg", "min(k)")),
        ("join", ("how", "full")),
    ] {
        let job = builtin(name, &[arg, ("output", "csv")]);
        let inputs = ["a.jsonl", "b.jsonl"].map(|it| world.write(it, "{\"k\":\"\"}\n"));
        let rows = [step(world, &job, &inputs)];
        refused(world, &count, &rows, "cannot tell from null");
        refused(world, &builtin("distinct", &[]), &rows, "cannot tell from null");
        let inputs = ["a.jsonl", "b.jsonl"].map(|it| world.write(it, "{\"k\":null}\n"));
        let rows = [step(world, &job, &inputs)];
        assert_eq!(world.lines(&count, &rows), ["0", "count(1)"], "{name}");
    }
}

#[test]
fn legacy_lists_stay_lists() {
    let world = &mut World::new();
    let list = |entry: &str| format!("required group a (LIST) {{ repeated {entry} }}");
    let structs = r#"[{"x":1},{"x":2}]"#;
    for (column, level, first) in [
        (list("int32 array;"), 1, "[1,2]"),
        (list("group array { required int32 x; }"), 1, structs),
        (list("group array (LIST) { repeated int32 array; }"), 2, "[[1,2]]"),
        ("repeated group a { required int32 x; }".to_owned(), 1, structs),
    ] {
        let input = [world.write("a.parquet", "")];
        let schema = Arc::new(parse_message_type(&format!("message m {{ {column} }}")).unwrap());
        let file = File::create(&input[0]).unwrap();
        let mut file = SerializedFileWriter::new(file, schema, Arc::default()).unwrap();
        let mut group = file.next_row_group().unwrap();
        let mut leaf = group.next_column().unwrap().unwrap();
        leaf.typed::<Int32Type>()
            .write_batch(&[1, 2], Some(&[level, level, 0]), Some(&[0, level, 0]))
            .unwrap();
        leaf.close().unwrap();
        group.close().unwrap();
        file.close().unwrap();
        let result = [convert(world, &builtin("convert", &[PARQUET]), &input, "result.parquet")];
        let expected = format!("{{\"a\":{first}}}\n{{\"a\":[]}}\n");
        check(world, &builtin("sort", &[]), &result, &expected);
    }
}
