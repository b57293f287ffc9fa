//! Parquet output keeps every digit of decimals.

use std::fs::File;
use std::sync::Arc;

use parquet::data_type::Int64Type;
use parquet::file::reader::{FileReader as _, SerializedFileReader};
use parquet::file::writer::SerializedFileWriter;
use parquet::schema::parser::parse_message_type;
use parquet::schema::printer::print_schema;

use crate::parquet_types::copy;
use crate::world::{World, builtin};

fn write(world: &World, name: &str, kind: &str, values: &[i64]) -> String {
    let path = world.write(name, "");
    let schema = parse_message_type(&format!("message m {{ required int64 x ({kind}); }}"));
    let (file, schema) = (File::create(&path).unwrap(), Arc::new(schema.unwrap()));
    let mut writer = SerializedFileWriter::new(file, schema, Arc::default()).unwrap();
    let mut group = writer.next_row_group().unwrap();
    let mut column = group.next_column().unwrap().unwrap();
    let written = column.typed::<Int64Type>().write_batch(values, None, None);
    written.unwrap();
    column.close().unwrap();
    group.close().unwrap();
    writer.close().unwrap();
    path
}

#[test]
fn the_output_has_a_decimal_type_that_holds_every_file() {
    let mut world = World::new();
    world.partitions = 1;
    let largest = 999_999_999_999_999_999;
    let cents = write(&world, "a.parquet", "DECIMAL(18,2)", &[largest, -5, 0]);
    let fine = write(&world, "b.parquet", "DECIMAL(12,5)", &[-1_250_000]);
    let whole = write(&world, "c.parquet", "DECIMAL(10,0)", &[7]);
    let text = world.write("d.csv", "x\n1.5\n");
    let cases = [
        (vec![&cents], "DECIMAL(18,2)", "9999999999999999.99 -0.05 0.00"),
        (vec![&whole], "DECIMAL(10,0)", "7"),
        (vec![&fine, &whole], "DECIMAL(15,5)", "-12.50000 7.00000"),
        (vec![&cents, &fine], "DECIMAL(21,5)", "9999999999999999.99000 -0.05000 0.00000 -12.50000"),
        (vec![&fine, &text], "DOUBLE", "-12.5 1.5"),
    ];
    for (inputs, kind, values) in cases {
        let inputs: Vec<String> = inputs.into_iter().cloned().collect();
        check(&world, &inputs, kind, values);
    }
}

#[test]
fn text_is_a_decimal_only_if_a_double_would_change_it() {
    let mut world = World::new();
    world.partitions = 1;
    let long = "12345678901234567890.123456789";
    let cases = [
        ("1234567890123456.71 -.5 7", "DECIMAL(18,2)", "1234567890123456.71 -0.50 7.00"),
        ("9007199254740993 0.5", "DECIMAL(17,1)", "9007199254740993.0 0.5"),
        (long, "DECIMAL(29,9)", long),
        ("0.30000000000000004 1.50000000000000000", "DOUBLE", "0.30000000000000004 1.5"),
        ("0.10000000000000001", "DOUBLE", "0.1"),
        ("1234567890123456.71 1e-3", "DECIMAL(19,3)", "1234567890123456.710 0.001"),
        ("1.23456789012345671e15 25E+1", "DECIMAL(18,2)", "1234567890123456.71 250.00"),
        // As `numpy.savetxt` writes these doubles.
        ("1.000000000000000056e-01 1.000000000000000091e+25", "DOUBLE", "0.1 1e+25"),
    ];
    for (given, kind, values) in cases {
        let input = world.write("a.csv", format!("x\n{}\n", given.replace(' ', "\n")));
        check(&world, &[input], kind, values);
    }
}

#[test]
fn an_exponent_in_one_file_does_not_round_the_decimals_of_another() {
    let mut world = World::new();
    world.partitions = 1;
    let exact = write(&world, "a.parquet", "DECIMAL(18,2)", &[999_999_999_999_999_999]);
    let inputs = [exact, world.write("b.csv", "x\n1e-3\n")];
    check(&world, &inputs, "DECIMAL(19,3)", "9999999999999999.990 0.001");
}

#[test]
fn a_column_without_values_keeps_its_type() {
    let mut world = World::new();
    world.partitions = 1;
    let input = [copy(&world, "empty", "empty.parquet")];
    let bytes = world.run(&builtin("convert", &[("output", "parquet")]), &input);
    let output = File::open(world.write("converted.parquet", bytes.concat())).unwrap();
    let file = SerializedFileReader::new(output).unwrap();
    let id = file.metadata().file_metadata().schema_descr().column(0);
    assert_eq!(id.physical_type(), parquet::basic::Type::INT64);
}

/// The two steps of `groupby --arg output=parquet`.
#[test]
fn a_sum_of_decimals_keeps_its_digits() {
    let mut world = World::new();
    world.partitions = 1;
    let input = write(&world, "a.parquet", "DECIMAL(18,2)", &[999_999_999_999_999_999, 2]);
    let job = builtin("groupby", &[("agg", "sum(x)"), ("output", "jsonl")]);
    let rows = String::from_utf8(world.run(&job, &[input]).concat()).unwrap();
    let rows = world.write("rows.jsonl", rows.replace("sum(x)", "x"));
    check(&world, &[rows], "DECIMAL(19,2)", "10000000000000000.01");
}

/// Converts the column `x` to Parquet, and checks its type and its values.
fn check(world: &World, inputs: &[String], kind: &str, values: &str) {
    let bytes = world.run(&builtin("convert", &[("output", "parquet")]), inputs);
    let output = [world.write("converted.parquet", bytes.concat())];
    let file = SerializedFileReader::new(File::open(&output[0]).unwrap()).unwrap();
    let mut schema = Vec::new();
    print_schema(&mut schema, file.metadata().file_metadata().schema());
    let schema = String::from_utf8(schema).unwrap();
    assert!(schema.contains(kind), "{values}: {schema}");
    let rows = world.run(&builtin("convert", &[("output", "csv")]), &output);
    let expected = format!("x\n{}\n", values.replace(' ', "\n"));
    assert_eq!(String::from_utf8(rows.concat()).unwrap(), expected);
}
