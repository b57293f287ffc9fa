//! Rows of Parquet files as lines of JSON.

use std::fs::File;
use std::sync::Arc;

use parquet::basic::{Compression, GzipLevel, ZstdLevel};
use parquet::data_type::{
    ByteArray, ByteArrayType, DoubleType, FixedLenByteArrayType, FloatType, Int32Type, Int64Type,
    Int96, Int96Type,
};
use parquet::file::metadata::{ParquetMetaDataReader, ParquetMetaDataWriter};
use parquet::file::properties::WriterProperties;
use parquet::file::writer::SerializedFileWriter;
use parquet::schema::parser::parse_message_type;

use mapreduce_data::{InputError, InputOptions, Table, plan_splits};

use crate::world::{World, builtin};

/// `groups` row groups of `rows` rows of a number and a name.
fn write(world: &World, groups: i64, rows: i64) -> String {
    write_packed(world, groups, rows, Compression::UNCOMPRESSED)
}

fn write_packed(world: &World, groups: i64, rows: i64, compression: Compression) -> String {
    let path = world.write("a.parquet", "");
    let schema = "message m { required int64 n; required binary name (UTF8); }";
    let schema = Arc::new(parse_message_type(schema).unwrap());
    let properties = WriterProperties::builder().set_compression(compression);
    let properties = Arc::new(properties.build());
    let file = File::create(&path).unwrap();
    let mut writer = SerializedFileWriter::new(file, schema, properties).unwrap();
    for group in 0..groups {
        let numbers: Vec<i64> = (group * rows..(group + 1) * rows).collect();
        let names: Vec<ByteArray> =
            numbers.iter().map(|n| ByteArray::from(format!("name \"{n}\"").as_str())).collect();
        let mut row_group = writer.next_row_group().unwrap();
        let mut column = row_group.next_column().unwrap().unwrap();
        column.typed::<Int64Type>().write_batch(&numbers, None, None).unwrap();
        column.close().unwrap();
        let mut column = row_group.next_column().unwrap().unwrap();
        column.typed::<ByteArrayType>().write_batch(&names, None, None).unwrap();
        column.close().unwrap();
        row_group.close().unwrap();
    }
    writer.close().unwrap();
    path
}

#[test]
fn every_row_is_a_line_of_json_however_row_groups_are_cut() {
    let mut world = World::new();
    let input = [write(&world, 5, 40)];
    let mut expected: Vec<String> =
        (0..200).map(|n| format!("{{\"n\":{n},\"name\":\"name \\\"{n}\\\"\"}}")).collect();
    expected.sort();
    for (split_bytes, splits) in [(1, 5), (1 << 30, 1)] {
        world.split_bytes = split_bytes;
        assert_eq!(world.splits(&input).len(), splits);
        assert_eq!(world.lines(&builtin("sort", &[]), &input), expected);
    }
}

#[test]
fn pages_may_be_packed_in_every_usual_way() {
    let world = World::new();
    let rows = |compression| {
        let input = [write_packed(&world, 2, 500, compression)];
        world.lines(&builtin("sort", &[]), &input)
    };
    let plain = rows(Compression::UNCOMPRESSED);
    assert_eq!(plain.len(), 1_000);
    for compression in [
        Compression::SNAPPY,
        Compression::GZIP(GzipLevel::default()),
        Compression::LZ4,
        Compression::LZ4_RAW,
        Compression::ZSTD(ZstdLevel::default()),
    ] {
        assert_eq!(rows(compression), plain, "{compression}");
    }
}

/// Two row groups of three columns of numbers, the last of which has nulls.
fn write_numbers(world: &World) -> String {
    let path = world.write("numbers.parquet", "");
    let schema = "message m { required float a; required int64 b; optional double c; }";
    let schema = Arc::new(parse_message_type(schema).unwrap());
    let properties = Arc::new(WriterProperties::builder().build());
    let mut writer =
        SerializedFileWriter::new(File::create(&path).unwrap(), schema, properties).unwrap();
    for group in 0..2 {
        let rows: Vec<i64> = (0..3_000).map(|n| group * 3_000 + n).collect();
        let mut row_group = writer.next_row_group().unwrap();
        let a: Vec<f32> = rows.iter().map(|&n| n as f32 / 2.0).collect();
        let mut column = row_group.next_column().unwrap().unwrap();
        column.typed::<FloatType>().write_batch(&a, None, None).unwrap();
        column.close().unwrap();
        let mut column = row_group.next_column().unwrap().unwrap();
        column.typed::<Int64Type>().write_batch(&rows, None, None).unwrap();
        column.close().unwrap();
        // Every seventh is null.
        let levels: Vec<i16> = rows.iter().map(|n| i16::from(n % 7 != 0)).collect();
        let there = rows.iter().filter(|&n| n % 7 != 0);
        let c: Vec<f64> = there.map(|&n| n as f64 * 10.0).collect();
        let mut column = row_group.next_column().unwrap().unwrap();
        column.typed::<DoubleType>().write_batch(&c, Some(&levels), None).unwrap();
        column.close().unwrap();
        row_group.close().unwrap();
    }
    writer.close().unwrap();
    path
}

#[test]
fn numbers_are_read_by_row_groups_without_text() {
    let world = World::new();
    let path = write_numbers(&world);
    let len = std::fs::metadata(&path).unwrap().len();
    let table = Table::inspect(&path, len).unwrap();
    assert!(table.columns.iter().map(|it| &it.name).eq(["a", "b", "c"]));
    assert_eq!(table.groups.len(), 2);
    let mut next = 0;
    for group in 0..2 {
        Table::read(&path, len, group, &[0, 1, 2], |row| {
            let n = f64::from(next);
            assert_eq!(row[..2], [n / 2.0, n]);
            let null = next % 7 == 0;
            assert!(if null { row[2].is_nan() } else { row[2] == n * 10.0 });
            next += 1;
            true
        })
        .unwrap();
    }
    assert_eq!(next, 6_000);
    let mut rows = 0;
    Table::read(&path, len, 1, &[2, 0], |_| {
        rows += 1;
        rows < 5
    })
    .unwrap();
    assert_eq!(rows, 5, "it stops when told");
    assert!(Table::read(&path, len, 2, &[0], |_| true).is_err());
}

#[test]
fn decimals_in_bytes_and_half_floats_are_numbers_also_in_lists() {
    let world = World::new();
    let path = world.write("bytes.parquet", "");
    let schema = "message m {
        required fixed_len_byte_array(4) price (DECIMAL(9,2));
        required fixed_len_byte_array(2) half (FLOAT16);
        repeated fixed_len_byte_array(2) list (FLOAT16);
    }";
    let schema = Arc::new(parse_message_type(schema).unwrap());
    let file = File::create(&path).unwrap();
    let mut writer = SerializedFileWriter::new(file, schema, Arc::default()).unwrap();
    let mut group = writer.next_row_group().unwrap();
    let prices = [123_456_i32, -250].map(|it| it.to_be_bytes().to_vec());
    let halves = [0x3e00_u16, 0xc000].map(|it| it.to_le_bytes().to_vec());
    for (values, is_list) in [(prices, false), (halves.clone(), false), (halves, true)] {
        let values = values.map(|it| ByteArray::from(it).into());
        let levels = |levels: &'static [i16]| is_list.then_some(levels);
        let mut column = group.next_column().unwrap().unwrap();
        let typed = column.typed::<FixedLenByteArrayType>();
        typed.write_batch(&values, levels(&[1, 1]), levels(&[0, 0])).unwrap();
        column.close().unwrap();
    }
    group.close().unwrap();
    writer.close().unwrap();
    let (len, mut found) = (std::fs::metadata(&path).unwrap().len(), Vec::new());
    Table::read(&path, len, 0, &[0, 1], |row| {
        found.extend_from_slice(row);
        true
    })
    .unwrap();
    assert_eq!(found, [1_234.56, 1.5, -2.5, -2.0]);
    let lists = Table::list_columns(&path, len).unwrap();
    assert_eq!(lists, [(2, "list".to_owned(), 1)]);
}

#[test]
fn what_holds_no_numbers_or_is_no_parquet_is_refused() {
    let world = World::new();
    let names = write(&world, 1, 3);
    let table = Table::inspect(&names, 0).unwrap();
    let column = table.columns.iter().find(|it| it.name == "name").unwrap();
    assert_eq!(column.objection.as_deref(), Some("(BYTE_ARRAY) is not numeric"));
    let text = world.write("text.parquet", "1,2\n3,4\n");
    let error = Table::inspect(&text, 8).unwrap_err();
    assert!(matches!(error, InputError::Io { .. }), "{error}");
    let missing = world.path("none.parquet").display().to_string();
    assert!(Table::inspect(&missing, 0).is_err());
}

/// A file of one row group whose only column holds these values.
fn write_column<T: parquet::data_type::DataType>(
    world: &World,
    schema: &str,
    values: &[T::T],
) -> String {
    let path = world.write("one.parquet", "");
    let schema = Arc::new(parse_message_type(schema).unwrap());
    let properties = Arc::new(WriterProperties::builder().build());
    let file = File::create(&path).unwrap();
    let mut writer = SerializedFileWriter::new(file, schema, properties).unwrap();
    let mut group = writer.next_row_group().unwrap();
    let mut column = group.next_column().unwrap().unwrap();
    let levels = vec![1; values.len()];
    column.typed::<T>().write_batch(values, Some(&levels), None).unwrap();
    column.close().unwrap();
    group.close().unwrap();
    writer.close().unwrap();
    path
}

#[test]
fn dates_may_be_any_that_fit() {
    let world = World::new();
    // Nanoseconds of the day, and the Julian day.
    let days = [2_440_588, 2_460_311, 107_360_880, u32::MAX];
    let days = days.map(|day| Int96::from(vec![0, 0, day]));
    let schema = "message m { optional int96 t; }";
    let input = [write_column::<Int96Type>(&world, schema, &days)];
    let lines = world.lines(&builtin("sort", &[]), &input);
    assert_eq!(lines.len(), 4);
    assert!(lines.contains(&"{\"t\":\"1970-01-01 00:00:00.000000000 +00:00\"}".to_owned()));
    assert!(lines.iter().any(|line| line.contains("\"+289")), "{lines:?}");
    let schema = "message m { optional int32 d (DATE); }";
    let input = [write_column::<Int32Type>(&world, schema, &[i32::MAX, 0])];
    let lines = world.lines(&builtin("sort", &[]), &input);
    assert_eq!(lines, ["{\"d\":\"+5881580-07-11\"}", "{\"d\":\"1970-01-01\"}"]);
}

/// Some writers give offset 0 for a missing dictionary.
#[test]
fn a_dictionary_at_byte_0_is_none() {
    let world = World::new();
    let path = write_numbers(&world);
    let bytes = std::fs::read(&path).unwrap();
    let metadata =
        ParquetMetaDataReader::new().parse_and_finish(&bytes::Bytes::from(bytes.clone())).unwrap();
    let mut metadata = metadata.into_builder();
    for group in metadata.take_row_groups() {
        let mut group = group.into_builder();
        for column in group.take_columns() {
            // Those that have a dictionary keep it.
            let column = match column.dictionary_page_offset() {
                Some(_) => column,
                None => column.into_builder().set_dictionary_page_offset(Some(0)).build().unwrap(),
            };
            group = group.add_column_metadata(column);
        }
        metadata = metadata.add_row_group(group.build().unwrap());
    }
    let footer = u32::from_le_bytes(*bytes[bytes.len() - 8..].first_chunk().unwrap());
    let mut changed = bytes[..bytes.len() - 8 - footer as usize].to_vec();
    ParquetMetaDataWriter::new(&mut changed, &metadata.build()).finish().unwrap();
    let changed = [world.write("changed.parquet", changed)];
    let lines = world.lines(&builtin("sort", &[]), &changed);
    assert_eq!(lines, world.lines(&builtin("sort", &[]), &[path]));
}

#[test]
fn some_columns_are_numbers_and_integers_mean_what_they_say() {
    let world = World::new();
    let path = write(&world, 1, 3);
    let len = std::fs::metadata(&path).unwrap().len();
    let table = Table::inspect(&path, len).unwrap();
    let objections = table.columns.iter().map(|column| column.objection.is_some());
    assert_eq!(objections.collect::<Vec<_>>(), [false, true]);
    let mut found = Vec::new();
    Table::read(&path, len, 0, &[0], |row| {
        found.extend_from_slice(row);
        true
    })
    .unwrap();
    assert_eq!(found, [0.0, 1.0, 2.0]);
    assert!(Table::read(&path, len, 0, &[7], |_| true).is_err());
    for (kind, expected) in [("DECIMAL(9,2)", -1.25), ("UINT_32", 4_294_967_171.0)] {
        let schema = format!("message m {{ optional int32 x ({kind}); }}");
        let path = write_column::<Int32Type>(&world, &schema, &[-125]);
        let len = std::fs::metadata(&path).unwrap().len();
        Table::read(&path, len, 0, &[0], |row| {
            assert_eq!(row, [expected], "{kind}");
            true
        })
        .unwrap();
    }
}

#[test]
fn a_nested_column_is_called_that() {
    let world = World::new();
    let schema = "message m { optional group p { required double x; } }";
    let path = write_column::<DoubleType>(&world, schema, &[1.0]);
    let len = std::fs::metadata(&path).unwrap().len();
    let column = Table::inspect(&path, len).unwrap().columns.remove(0);
    assert_eq!(column.name, "p.x");
    assert!(column.objection.unwrap().starts_with("is nested"));
}

/// Corrupts each byte of a small file in turn: reading returns an error or rows, and never panics.
#[test]
fn damage_never_panics() {
    let world = World::new();
    let good = std::fs::read(write(&world, 1, 4)).unwrap();
    for at in 0..good.len() {
        let mut bad = good.clone();
        bad[at] ^= 0x55;
        let path = world.write("bad.parquet", bad);
        let _refused = Table::inspect(&path, 0);
        let input = [path];
        // A job syncs its files, so run one only for every eighth byte.
        if at % 8 == 0 && plan_splits(&input, &InputOptions::default()).is_ok() {
            let _refused = world.try_run(&builtin("sort", &[]), &input);
        }
    }
}
