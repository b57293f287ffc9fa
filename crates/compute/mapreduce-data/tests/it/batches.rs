//! `groupby` and `join` read Parquet by columns. They must see what `convert` sees in the same rows
//! as JSON, however the pages are encoded.

use std::collections::BTreeSet;
use std::fs::File;
use std::sync::Arc;

use mapreduce_data::{
    Cancel, InputOptions, MapTask, Progress, Registry, TaskError, find_record, plan_job,
    read_columns_like, run_map,
};
use parquet::basic::Compression;
use parquet::data_type::{
    BoolType, ByteArray, ByteArrayType, DataType, DoubleType, FixedLenByteArrayType, FloatType,
    Int32Type, Int64Type,
};
use parquet::file::properties::{EnabledStatistics, WriterProperties, WriterVersion};
use parquet::file::writer::{SerializedFileWriter, SerializedRowGroupWriter};
use parquet::schema::parser::parse_message_type;
use stdx::Prng;

use crate::parquet_schemas::step;
use crate::tables::{check, total};
use crate::world::{World, builtin};

const ROWS: usize = 1_300;
const SCHEMA: &str = "message m {
    required int64 id; optional binary name (UTF8); required binary code (UTF8);
    optional int32 day (DATE); optional int64 cents (DECIMAL(18, 2)); optional double x;
    optional float y; optional boolean flag; optional int64 at (TIMESTAMP_MICROS);
    optional int32 count (UINT_32); optional binary never (UTF8);
    optional fixed_len_byte_array(7) price (DECIMAL(15, 3));
}";

/// Writes a column in which `nulls` of ten rows are null; `None` for a required column.
fn column<T: DataType>(
    group: &mut SerializedRowGroupWriter<'_, File>,
    prng: &mut Prng,
    nulls: Option<usize>,
    mut value: impl FnMut(&mut Prng) -> T::T,
) {
    let level = |_| i16::from(prng.index(10) >= nulls.unwrap_or(0));
    let levels: Vec<i16> = (0..ROWS).map(level).collect();
    let present = levels.iter().filter(|level| **level == 1);
    let values: Vec<T::T> = present.map(|_| value(prng)).collect();
    let mut column = group.next_column().unwrap().unwrap();
    let levels = nulls.map(|_| &levels[..]);
    let written = column.typed::<T>().write_batch(&values, levels, None);
    written.unwrap();
    column.close().unwrap();
}

fn write(world: &World, properties: WriterProperties) -> String {
    let path = world.write("a.parquet", "");
    let schema = Arc::new(parse_message_type(SCHEMA).unwrap());
    let file = File::create(&path).unwrap();
    let mut writer = SerializedFileWriter::new(file, schema, Arc::new(properties)).unwrap();
    let (prng, mut ids) = (&mut Prng::from_seed(5), 0..);
    let text = |prng: &mut Prng| {
        let pieces = ["a", "\u{e9}", ",", "\"", "12", " "];
        let text: String = (0..prng.index(5)).map(|_| pieces[prng.index(6)]).collect();
        ByteArray::from(text.as_str())
    };
    let integer = |prng: &mut Prng| prng.next_u64().cast_signed() >> (10 + prng.index(54));
    let small = |prng: &mut Prng| i32::try_from(integer(prng) >> 30).unwrap();
    for _ in 0..2 {
        let mut group = writer.next_row_group().unwrap();
        column::<Int64Type>(&mut group, prng, None, |_| ids.next().unwrap());
        column::<ByteArrayType>(&mut group, prng, Some(2), text);
        column::<ByteArrayType>(&mut group, prng, None, text);
        column::<Int32Type>(&mut group, prng, Some(1), small);
        column::<Int64Type>(&mut group, prng, Some(1), integer);
        column::<DoubleType>(&mut group, prng, Some(0), |prng| match prng.index(50) {
            0 => f64::NAN,
            _ => integer(prng) as f64 / 1000.0,
        });
        column::<FloatType>(&mut group, prng, Some(5), |prng| small(prng) as f32 / 7.0);
        column::<BoolType>(&mut group, prng, Some(3), |prng| prng.chance(1, 2));
        column::<Int64Type>(&mut group, prng, Some(1), integer);
        column::<Int32Type>(&mut group, prng, Some(1), small);
        column::<ByteArrayType>(&mut group, prng, Some(10), text);
        column::<FixedLenByteArrayType>(&mut group, prng, Some(1), |prng| {
            (integer(prng) >> 5).to_be_bytes()[1..].to_vec().into()
        });
        group.close().unwrap();
    }
    writer.close().unwrap();
    path
}

#[test]
fn every_encoding_gives_the_values_of_the_rows_as_json() {
    let world = World::new();
    let ids: String = (0..2 * ROWS).map(|id| id.to_string() + "\n").collect();
    let ids = world.write("ids.csv", format!("id\n{ids}"));
    for version in [WriterVersion::PARQUET_1_0, WriterVersion::PARQUET_2_0] {
        // A full dictionary falls back to other encodings within a column chunk.
        for (dictionary_bytes, format) in [(0, "csv"), (600, "jsonl"), (1 << 20, "csv")] {
            let properties = WriterProperties::builder()
                .set_writer_version(version)
                .set_compression(Compression::SNAPPY)
                .set_dictionary_enabled(dictionary_bytes > 0)
                .set_dictionary_page_size_limit(dictionary_bytes)
                .set_write_batch_size(100)
                .set_data_page_row_count_limit(300);
            let inputs = [write(&world, properties.build()), ids.clone()];
            let expected = world.lines(&builtin("convert", &[("output", format)]), &inputs[..1]);
            let found = world.lines(&builtin("join", &[("output", format)]), &inputs);
            assert!(found == expected, "{version:?}, {dictionary_bytes}");
        }
    }
}

#[test]
fn aggregates_are_those_of_the_same_rows_as_json() {
    let mut world = World::new();
    // One task reads both row groups, whose dictionaries differ.
    world.split_bytes = 1 << 30;
    let parquet = [write(&world, WriterProperties::default())];
    let json = world.run(&builtin("convert", &[("output", "jsonl")]), &parquet);
    let json = [world.write("a.jsonl", json.concat())];
    let agg = "count,count(never),sum(cents),sum(x),mean(y),min(y),max(id),max(day),min(count)";
    for by in ["flag", "day,flag", "y", "name,code,flag"] {
        let job = builtin("groupby", &[("by", by), ("agg", agg), ("output", "csv")]);
        assert!(world.lines(&job, &parquet) == world.lines(&job, &json), "{by}");
    }
}

#[test]
fn top_finds_the_same_rows_by_columns_as_row_by_row() {
    let mut world = World::new();
    (world.split_bytes, world.partitions) = (1 << 30, 1);
    let input = [write(&world, WriterProperties::default())];
    let columns = ["id", "name", "day", "cents", "x", "y", "flag", "at", "count", "never", "price"];
    for (at, by) in columns.into_iter().enumerate() {
        for (order, n) in [("desc", ["1", "70", "2000"][at % 3]), ("asc", ["3", "1"][at % 2])] {
            let job = builtin("top", &[("by", by), ("order", order), ("n", n)]);
            // A cast makes the job decode every row.
            let by_rows = job.with_setting(mapreduce_data::settings::SCHEMA, "code:text");
            assert!(world.run(&job, &input) == world.run(&by_rows, &input), "{by} {order} {n}");
        }
    }
}

#[test]
fn top_skips_row_groups_and_pages_in_every_encoding() {
    let mut world = World::new();
    (world.split_bytes, world.partitions) = (1 << 30, 1);
    // The second batch of a row group starts with a page of 256 rows, or within one of 300.
    for (version, dictionary_bytes, page_rows, statistics) in [
        (WriterVersion::PARQUET_1_0, 0, 256, EnabledStatistics::Chunk),
        (WriterVersion::PARQUET_1_0, 600, 300, EnabledStatistics::None),
        (WriterVersion::PARQUET_2_0, 600, 300, EnabledStatistics::Page),
        (WriterVersion::PARQUET_2_0, 1 << 20, 256, EnabledStatistics::Chunk),
    ] {
        let properties = WriterProperties::builder()
            .set_writer_version(version)
            .set_statistics_enabled(statistics)
            .set_dictionary_enabled(dictionary_bytes > 0)
            .set_dictionary_page_size_limit(dictionary_bytes)
            .set_write_batch_size(page_rows)
            .set_data_page_row_count_limit(page_rows);
        let input = [write(&world, properties.build())];
        for (by, order, n) in [("id", "desc", "2"), ("cents", "asc", "3")] {
            let job = builtin("top", &[("by", by), ("order", order), ("n", n)]);
            let by_rows = job.with_setting(mapreduce_data::settings::SCHEMA, "code:text");
            assert!(world.run(&job, &input) == world.run(&by_rows, &input), "{version:?} {by} {n}");
        }
    }
}

#[test]
fn a_join_writes_less_for_a_groupby_and_changes_no_result_or_counter() {
    let world = &mut World::new();
    let facts = write(world, WriterProperties::default());
    let text = "name,code,weight,count\na,p,1,0\na,q,2,1\n12,p,3,1\n\",\",,4,\n,r,5,2\nzz,s,6,3\n";
    let csv = [world.write("b.csv", text)];
    world.partitions = 1;
    let bytes = world.run(&builtin("convert", &[("output", "parquet")]), &csv).concat();
    let mut inputs = [facts, world.write("b.parquet", bytes)];
    let many = "count,count(y),sum(price),mean(y),sum(x),min(cents),max(day),max(x)";
    for (on, how, by, agg, is_eager) in [
        ("name", "inner", "weight", many, true),
        ("count", "inner", "code,flag,code_right,count", many, true),
        ("name", "inner", "y,never", "count,max(y)", true),
        ("name", "inner", "name", "count", true),
        ("name", "inner", "flag", "sum(weight)", true),
        ("name", "inner", "flag", "sum(weight),sum(price)", false),
        ("name", "full", "weight", many, false),
        ("name,count", "inner", "weight", many, false),
    ] {
        for _ in 0..2 {
            inputs.reverse();
            let join = builtin("join", &[("on", on), ("how", how)]);
            let groupby = builtin("groupby", &[("by", by), ("agg", agg)]);
            let [narrow, whole] = [join.narrowed_for(&groupby).unwrap(), join].map(|join| {
                let counters = ["first", "second"].map(|side| {
                    ["", " with an empty key", " whose key has no match"]
                        .map(|what| format!("join:rows of the {side} input{what}"))
                });
                let made = world.try_run(&join, &inputs).unwrap();
                let counts: Vec<i64> =
                    counters.as_flattened().iter().map(|name| total(&made, name)).collect();
                let rows = step(world, &join, &inputs);
                (std::fs::read_to_string(&rows).unwrap(), world.lines(&groupby, &[rows]), counts)
            });
            assert_eq!((narrow.1, narrow.2), (whole.1, whole.2), "{on} {how} {by} {agg}");
            assert!(narrow.0.len() < whole.0.len());
            assert_eq!(narrow.0.contains("_kontiki("), is_eager, "{on} {how} {by} {agg}");
        }
    }
}

#[test]
fn flat_columns_beside_nested_ones_keep_their_meaning() {
    let world = &mut World::new();
    let input = [crate::parquet_types::copy(world, "types", "types.parquet")];
    let flat = builtin("groupby", &[("by", "ns,clock,whole,cents,id")]);
    let expected = concat!(
        r#"{"ns":"2024-03-05 10:00:00.123456789","clock":"10:00:00.000000001","whole":12,"#,
        r#""cents":-0.5,"id":"00010203-0405-0607-0809-0a0b0c0d0e0f","count":1}"#
    );
    check(world, &flat, &input, expected);
    let expected = r#"{"floats":["NaN","Infinity","-Infinity"],"count":1}"#;
    check(world, &builtin("groupby", &[("by", "floats")]), &input, expected);
}

#[test]
fn a_bad_row_is_found_and_skipped_and_the_input_can_be_verified() {
    let world = World::new();
    let splits = world.splits(&[crate::parquet_types::copy(&world, "names", "a.parquet")]);
    let (registry, cancel, options) = (Registry::new(), Cancel::new(), InputOptions::default());
    let job = builtin("groupby", &[("agg", "sum(name)")]);
    let (job, splits) = plan_job(&job, &registry, &splits, &options, 1, &cancel).unwrap();
    let mut task = MapTask {
        task: 0,
        split: splits[0].clone(),
        job: job.resolve(&registry).unwrap(),
        partitions: 1,
        memory_bytes: world.memory_bytes,
        dir: world.path("map"),
        skip: BTreeSet::new(),
        compression: world.compression,
    };
    for row in 1..=3 {
        let error = run_map(&task, &Progress::new(), &cancel).unwrap_err();
        let TaskError::User { record: Some(record), .. } = error else {
            panic!("{error}");
        };
        assert_eq!(find_record(&splits, record).unwrap().unwrap().line, row);
        task.skip.insert(record);
    }
    let made = run_map(&task, &Progress::new(), &cancel).unwrap();
    assert!(made.skipped.iter().eq(&task.skip));
    let columns = task.job.columns_read();
    let now =
        read_columns_like(&splits[0], columns.as_deref(), &|now| now.digest == made.input_digest)
            .unwrap();
    assert_eq!((now.records, now.bytes, now.digest), (3, made.input_bytes, made.input_digest));
}

/// The digest is from the receipt of `groupby --arg by=name` when it still hashed every column.
#[test]
fn a_digest_of_all_columns_is_still_recognized() {
    let world = World::new();
    let splits = world.splits(&[crate::parquet_types::copy(&world, "names", "a.parquet")]);
    let digest = "d60ba15ad28698b9ded13b603b01dffa".parse().unwrap();
    for columns in [None, Some(&["name".to_owned()][..])] {
        let now = read_columns_like(&splits[0], columns, &|now| now.digest == digest).unwrap();
        assert_eq!((now.records, now.bytes, now.digest), (3, 187, digest));
    }
}
