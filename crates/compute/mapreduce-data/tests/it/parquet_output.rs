//! A job that writes Parquet stores the rows that it would write as JSON Lines, for tables of
//! generated types.

use std::fs::File;
use std::sync::Arc;

use arrow_array::types::{Float32Type, Int64Type};
use arrow_array::{
    ArrayRef, BinaryArray, BooleanArray, Date32Array, Decimal128Array, Float32Array, Float64Array,
    Int8Array, Int64Array, ListArray, MapArray, RecordBatch, StringArray, StructArray,
    Time64MicrosecondArray, TimestampMillisecondArray, UInt64Array,
};
use arrow_buffer::{NullBuffer, OffsetBuffer};
use arrow_schema::{DataType, Field};
use parquet::arrow::ArrowWriter;
use parquet::file::properties::{WriterProperties, WriterVersion};
use stdx::Prng;

use crate::world::{World, builtin};

const ROWS: usize = 150;

/// Few distinct values, so that rows repeat and keys tie. A fifth of them are null.
fn pick<T: Copy>(prng: &mut Prng, rows: usize, values: &[T]) -> Vec<Option<T>> {
    (0..rows).map(|_| prng.chance(4, 5).then(|| values[prng.index(values.len())])).collect()
}

fn leaf(prng: &mut Prng, rows: usize) -> ArrayRef {
    let decimal = |prng: &mut Prng, values: &[i128], precision, scale| {
        let array = Decimal128Array::from(pick(prng, rows, values));
        Arc::new(array.with_precision_and_scale(precision, scale).unwrap())
    };
    match prng.index(12) {
        0 => Arc::new(BooleanArray::from(pick(prng, rows, &[true, false]))),
        1 => Arc::new(Int8Array::from(pick(prng, rows, &[i8::MIN, 0, 9, 10]))),
        2 => Arc::new(UInt64Array::from(pick(prng, rows, &[u64::MAX, 1 << 63, 7]))),
        3 => Arc::new(Float32Array::from(pick(prng, rows, &[0.1, f32::NAN, 1e20, -7.5]))),
        4 => Arc::new(Float64Array::from(pick(prng, rows, &[0.1, -f64::NAN, f64::NAN, 1e-9]))),
        5 => Arc::new(StringArray::from(pick(prng, rows, &["", "a\"\n", "\u{e9}", "1"]))),
        6 => Arc::new(BinaryArray::from(pick(prng, rows, &[&b""[..], b"\xff\0"]))),
        7 => Arc::new(Date32Array::from(pick(prng, rows, &[-1, 19_000, i32::MAX]))),
        8 => Arc::new(Time64MicrosecondArray::from(pick(prng, rows, &[0, 86_399_999_999]))),
        9 => {
            let moments =
                TimestampMillisecondArray::from(pick(prng, rows, &[-1, 1 << 40, 1 << 52]));
            Arc::new(moments.with_timezone("UTC"))
        }
        10 => decimal(prng, &[-5, 0, 123_456], 9, 2),
        _ => decimal(prng, &[-5, 10_i128.pow(30), 20], 38, 4),
    }
}

fn array(prng: &mut Prng, rows: usize, depth: usize) -> ArrayRef {
    let nulls = Some((0..rows).map(|_| prng.chance(4, 5)).collect::<NullBuffer>());
    let lengths: Vec<usize> = (0..rows).map(|_| prng.index(3)).collect();
    let (items, offsets) =
        (lengths.iter().sum(), OffsetBuffer::<i32>::from_lengths(lengths.clone()));
    let field = |name, array: &ArrayRef| Field::new(name, array.data_type().clone(), true);
    match if depth == 0 { 0 } else { prng.index(6) } {
        0 | 1 => leaf(prng, rows),
        2 => {
            let items = array(prng, items, depth - 1);
            Arc::new(ListArray::new(Arc::new(field("item", &items)), offsets, items, nulls))
        }
        3 => {
            let members = [array(prng, rows, depth - 1), array(prng, rows, depth - 1)];
            let fields = vec![field("z", &members[0]), field("a", &members[1])];
            Arc::new(StructArray::new(fields.into(), members.into(), nulls))
        }
        4 => {
            let keys = lengths.iter().flat_map(|length| ["k", "b"].into_iter().take(*length));
            let ends: Vec<u32> = offsets.iter().map(|it| it.unsigned_abs()).collect();
            Arc::new(
                MapArray::new_from_strings(keys, &array(prng, items, depth - 1), &ends).unwrap(),
            )
        }
        _ => {
            let vector = |length: &usize| Some(vec![Some(0.25); 150 * length]);
            Arc::new(ListArray::from_iter_primitive::<Float32Type, _, _>(
                lengths.iter().map(vector),
            ))
        }
    }
}

fn write(
    world: &World,
    name: &str,
    columns: Vec<(&str, ArrayRef)>,
    version: WriterVersion,
) -> String {
    let (batch, path) = (RecordBatch::try_from_iter(columns).unwrap(), world.write(name, ""));
    let properties = WriterProperties::builder()
        .set_writer_version(version)
        .set_dictionary_enabled(version == WriterVersion::PARQUET_1_0)
        .set_max_row_group_row_count(Some(ROWS * 2 / 3));
    let file = File::create(&path).unwrap();
    let mut writer = ArrowWriter::try_new(file, batch.schema(), Some(properties.build())).unwrap();
    writer.write(&batch).unwrap();
    writer.close().unwrap();
    path
}

/// The rows of a job's Parquet files as JSON Lines, in order.
fn stored(world: &World, job: &str, args: &[(&str, &str)], inputs: &[String]) -> String {
    let files = world.run(&builtin(job, &[args, &[("output", "parquet")]].concat()), inputs);
    let files = files.iter().enumerate().map(|(at, it)| world.write(&format!("{at}.parquet"), it));
    json(world, "convert", &[], &Vec::from_iter(files))
}

fn json(world: &World, job: &str, args: &[(&str, &str)], inputs: &[String]) -> String {
    let files = world.run(&builtin(job, &[args, &[("output", "jsonl")]].concat()), inputs);
    String::from_utf8(files.concat()).unwrap()
}

fn sorted(text: &str) -> Vec<&str> {
    let mut lines: Vec<&str> = text.lines().collect();
    lines.sort_unstable();
    lines
}

#[test]
fn every_job_stores_the_rows_that_it_writes_as_json() {
    let mut world = World::new();
    world.partitions = 2;
    for seed in 0..24 {
        let prng = &mut Prng::from_seed(seed);
        let version = [WriterVersion::PARQUET_1_0, WriterVersion::PARQUET_2_0][prng.index(2)];
        let columns = vec![("key", leaf(prng, ROWS)), ("value", array(prng, ROWS, 3))];
        let keys = write(&world, "keys.parquet", vec![("key", columns[0].1.slice(0, 3))], version);
        let is_binary = *columns[0].1.data_type() == DataType::Binary;
        let inputs = [write(&world, "table.parquet", columns, version), keys];
        let by = [("by", "key"), ("n", "40")];
        for (job, args) in [("convert", &by[..0]), ("sort", &by[..1]), ("top", &by)] {
            if is_binary && job != "convert" {
                let error = world.try_run(&builtin(job, args), &inputs[..1]).err().unwrap();
                assert!(error.to_string().contains("its values are binary"), "{error}");
                continue;
            }
            let expected = json(&world, job, args, &inputs[..1]);
            assert_eq!(stored(&world, job, args, &inputs[..1]), expected, "{job}, seed {seed}");
        }
        let all = json(&world, "convert", &[], &inputs[..1]);
        let mut expected = sorted(&all);
        expected.dedup();
        assert_eq!(sorted(&stored(&world, "distinct", &[], &inputs[..1])), expected, "seed {seed}");
        // As a key, a number loses its trailing zeros in JSON, so only the values are compared.
        let joined = world.run(&builtin("join", &[("how", "full"), ("output", "jsonl")]), &inputs);
        let values = |text: &str| {
            let values = text.lines().map(|it| it.split_once(",\"value\":").unwrap().1.to_owned());
            let mut values: Vec<String> = values.collect();
            values.sort_unstable();
            values
        };
        let found = stored(&world, "join", &[("how", "full")], &inputs);
        assert_eq!(
            values(&found),
            values(str::from_utf8(&joined.concat()).unwrap()),
            "seed {seed}"
        );
    }
}

#[test]
fn equal_numbers_in_files_of_different_types_are_one_distinct_row() {
    let world = World::new();
    let version = WriterVersion::PARQUET_1_0;
    let whole =
        write(&world, "a.parquet", vec![("x", Arc::new(Int64Array::from(vec![1, 2])))], version);
    let floats = write(
        &world,
        "b.parquet",
        vec![("x", Arc::new(Float64Array::from(vec![1.0, 0.5])))],
        version,
    );
    let found = stored(&world, "distinct", &[], &[whole, floats]);
    assert_eq!(sorted(&found), [r#"{"x":0.5}"#, r#"{"x":1.0}"#, r#"{"x":2.0}"#]);
}

#[test]
fn doubles_in_one_file_do_not_round_the_integers_of_another() {
    let world = World::new();
    let file = |name, values| write(&world, name, vec![("x", values)], WriterVersion::PARQUET_1_0);
    let whole = file("a.parquet", Arc::new(Int64Array::from(vec![(1 << 53) + 1])) as ArrayRef);
    for (double, expected) in [
        (0.5, [r#"{"x":0.5}"#, r#"{"x":9007199254740993.0}"#]),
        (f64::INFINITY, [r#"{"x":"9007199254740993"}"#, r#"{"x":"Infinity"}"#]),
    ] {
        let inputs = [whole.clone(), file("b.parquet", Arc::new(Float64Array::from(vec![double])))];
        let by = [("by", "x")];
        for (job, args) in [("convert", &by[..0]), ("distinct", &[]), ("sort", &by), ("top", &by)] {
            assert_eq!(sorted(&stored(&world, job, args, &inputs)), expected, "{job}");
        }
    }
}

#[test]
fn numbers_that_no_type_holds_are_stored_as_text() {
    let world = World::new();
    let long = "0.12345678901234567891";
    let forty = "0.1234567890123456789012345678901234567891";
    for values in [[long, "1e-70"], [long, "NaN"], [forty, "0.5"], ["0.5", "1e-400"]] {
        let input = [world.write("a.csv", format!("x,y\n{},1\n{},1\n", values[0], values[1]))];
        let expected = values.map(|x| format!(r#"{{"x":"{x}","y":1}}"#));
        assert_eq!(sorted(&stored(&world, "convert", &[], &input)), expected);
    }
}

/// The first pass reads the key in larger batches than the second reads the wide rows.
#[test]
fn top_finds_its_rows_among_wide_ones() {
    let mut world = World::new();
    world.split_bytes = 1 << 30;
    let path = world.write("wide.parquet", "");
    let wide = (0..3_000).map(|id| Some(vec![Some(id); 600]));
    let batch = RecordBatch::try_from_iter([
        (
            "key",
            Arc::new(Int64Array::from_iter_values((0..3_000).map(|id| -(id - 1_900_i64).abs())))
                as ArrayRef,
        ),
        ("wide", Arc::new(ListArray::from_iter_primitive::<Int64Type, _, _>(wide))),
    ]);
    let batch = batch.unwrap();
    let mut writer =
        ArrowWriter::try_new(File::create(&path).unwrap(), batch.schema(), None).unwrap();
    writer.write(&batch).unwrap();
    writer.close().unwrap();
    let expected = format!("{{\"key\":0,\"wide\":[{}]}}\n", ["1900"; 600].join(","));
    assert_eq!(json(&world, "top", &[("by", "key"), ("n", "1")], &[path]), expected);
}
