//! Files as spreadsheets and other programs save them are read correctly, or refused with the
//! cause.

use std::error::Error;
use std::fs;
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use kmeans::output::Results;
use kmeans::{Dataset, Header, Init, Isa, Options, Outcome, Reading};
use parquet::data_type::DoubleType;
use parquet::file::metadata::KeyValue;
use parquet::file::properties::WriterProperties;
use parquet::file::writer::SerializedFileWriter;
use parquet::schema::parser::parse_message_type;

use crate::names;

/// Eight points of three coordinates, in two clusters.
const POINTS: [[f64; 3]; 8] = [
    [1.5, 2.5, 10.25],
    [101.5, 52.5, -40.75],
    [1.25, 2.75, 10.5],
    [102.25, 53.75, -41.5],
    [0.5, 3.5, 9.75],
    [99.5, 50.25, -39.25],
    [2.5, 1.5, 11.25],
    [100.75, 51.5, -40.5],
];

fn lines(cell: impl Fn(f64) -> String, between: &str) -> String {
    let line = |point: &[f64; 3]| point.map(&cell).join(between) + "\n";
    POINTS.iter().map(line).collect()
}

fn plain() -> String {
    lines(|value| value.to_string(), ",")
}

struct World(tempfile::TempDir);

impl World {
    fn new() -> Self {
        Self(tempfile::tempdir().unwrap())
    }

    fn write(&self, name: &str, bytes: impl AsRef<[u8]>) -> PathBuf {
        let path = self.0.path().join(name);
        fs::write(&path, bytes).unwrap();
        path
    }
}

fn run(dataset: &Dataset, parts: usize) -> (Outcome, Vec<u32>) {
    let options = Options { k: 2, mappers: parts, init: Init::First, ..Options::default() };
    kmeans::local::fit(dataset, &options, Isa::detect(), &mut |_| {}).unwrap()
}

fn inspect(path: &Path, reading: &Reading) -> Result<Dataset, String> {
    let dataset = Dataset::inspect_as(&names(&[path.to_path_buf()]), reading);
    dataset.map_err(|error| error.to_string())
}

/// Checks that the file yields the points above, for any split.
#[track_caller]
fn check(world: &World, name: &str, bytes: impl AsRef<[u8]>, reading: &Reading) -> Dataset {
    let expected = inspect(&world.write("plain.csv", plain()), &Reading::default()).unwrap();
    let expected = run(&expected, 1);
    let dataset = inspect(&world.write(name, bytes), reading).unwrap();
    for parts in [1, 3] {
        let found = run(&dataset, parts);
        assert_eq!(found.0.centers, expected.0.centers, "{name}");
        assert_eq!(found.1, expected.1, "{name}");
    }
    dataset
}

#[track_caller]
fn refused(world: &World, name: &str, bytes: impl AsRef<[u8]>, part: &str) {
    let path = world.write(name, bytes);
    let options = Options { k: 2, ..Options::default() };
    let error = crate::fit(&[path], &options).unwrap_err();
    let (mut text, mut cause) = (error.to_string(), error.source());
    while let Some(inner) = cause {
        text = format!("{text}: {inner}");
        cause = inner.source();
    }
    assert!(text.contains(part), "{name}: {text}");
}

#[test]
fn spreadsheets_and_programs_write_the_same_points_in_many_ways() {
    let world = World::new();
    let auto = Reading::default();
    let comma = |value: f64| value.to_string().replace('.', ",");
    let decimal = format!("a;b;c\n{}", lines(comma, ";"));
    let dataset = check(&world, "decimal.csv", &decimal, &auto);
    assert_eq!(dataset.names(), ["a", "b", "c"]);
    let said: Vec<String> = dataset.notes().collect();
    assert!(said[0].ends_with("has decimal commas and `;` between columns"), "{said:?}");
    check(&world, "tabs.txt", lines(comma, "\t"), &auto);
    check(&world, "sep.csv", format!("sep=;\r\n{}", lines(comma, ";")), &auto);

    check(&world, "numbers.csv", format!("0,1,2\n{}", plain()), &auto);
    let quoted = lines(|value| format!("\"{value}\""), ",");
    check(&world, "quoted.csv", format!("\"a\",\"b\",\"c\"\n{quoted}"), &auto);
    check(&world, "marked.csv", format!("\u{feff}{}", plain()), &auto);
    check(&world, "marked.csv", format!("\u{feff}a,b,c\n{}", plain()), &auto);
    let text = format!("a,b,c\r\n{}", plain().replace('\n', "\r\n"));
    let wide: Vec<u8> = text.encode_utf16().flat_map(u16::to_le_bytes).collect();
    check(&world, "wide.csv", [&b"\xff\xfe"[..], &wide].concat(), &auto);
    check(&world, "old.csv", text.replace("\r\n", "\r"), &auto);
    let latin = [b"Gr\xf6\xdfe,H\xf6he,L\xe4nge\n", plain().as_bytes()].concat();
    refused(&world, "latin.csv", &latin, "--encoding");
    let stated = Reading { encoding: "windows-1252".parse().unwrap(), ..auto };
    let dataset = check(&world, "latin.csv", latin, &stated);
    assert_eq!(dataset.names(), ["Gr\u{f6}\u{df}e", "H\u{f6}he", "L\u{e4}nge"]);
}

#[test]
fn what_programs_write_around_the_points_is_left_out() {
    let world = World::new();
    let auto = Reading::default();
    let numbered = |first: usize, quote: &str| -> String {
        let lines = plain();
        let lines = lines.lines().enumerate();
        let line = |(at, line)| format!("{quote}{}{quote},{line}\n", at + first);
        lines.map(line).collect()
    };
    let dataset = check(&world, "pandas.csv", format!(",a,b,c\n{}", numbered(0, "")), &auto);
    assert_eq!(dataset.names(), ["a", "b", "c"]);
    let r = format!("\"\",\"a\",\"b\",\"c\"\n{}", numbered(1, "\""));
    check(&world, "r.csv", r, &auto);
    let lines = numbered(0, "");
    let floats = lines.lines().map(|line| line.replacen(',', ".0,", 1) + "\n");
    let floats = format!(",a,b,c\n{}", String::from_iter(floats));
    check(&world, "floats.csv", floats, &auto);

    let title = format!("Sizes of 2024,,\n,,\na,\"b\n(cm)\",c\n{},,\n,,\n", plain());
    let dataset = check(&world, "title.csv", title, &auto);
    assert_eq!(dataset.names()[1], "b\n(cm)");
    let trailing = format!("a,b,c,\n{}", plain().replace('\n', ",\n"));
    check(&world, "trailing.csv", trailing, &auto);
}

#[test]
fn the_first_line_after_a_mark_is_a_point() {
    let world = World::new();
    let path = world.write("one.csv", "\u{feff}1.5\n101.5\n1.25\n102.25\n");
    let dataset = inspect(&path, &Reading::default()).unwrap();
    for parts in [1, 2] {
        let (outcome, assigned) = run(&dataset, parts);
        assert_eq!(outcome.centers, [1.375, 101.875]);
        assert_eq!(assigned, [0, 1, 0, 1]);
    }
}

/// As written by `pandas.DataFrame.to_parquet` for a frame with a custom index.
#[test]
fn the_row_index_of_a_parquet_file_is_left_out() {
    let world = World::new();
    let path = world.write("frame.parquet", "");
    let schema = "message m { required double a; required double b; required double c; \
                  required double __index_level_0__; }";
    let said = "{\"index_columns\": [\"__index_level_0__\"]}".to_owned();
    let said = KeyValue::new("pandas".to_owned(), said);
    let properties = WriterProperties::builder().set_key_value_metadata(Some(vec![said]));
    let schema = Arc::new(parse_message_type(schema).unwrap());
    let file = fs::File::create(&path).unwrap();
    let mut writer = SerializedFileWriter::new(file, schema, Arc::new(properties.build())).unwrap();
    let mut group = writer.next_row_group().unwrap();
    for at in 0..4 {
        let value = |(row, point): (usize, &[f64; 3])| point.get(at).map_or(row as f64, |v| *v);
        let values: Vec<f64> = POINTS.iter().enumerate().map(value).collect();
        let mut column = group.next_column().unwrap().unwrap();
        let typed = column.typed::<DoubleType>();
        typed.write_batch(&values, None, None).unwrap();
        column.close().unwrap();
    }
    group.close().unwrap();
    writer.close().unwrap();
    let bytes = fs::read(&path).unwrap();
    let dataset = check(&world, "frame.parquet", bytes, &Reading::default());
    assert_eq!(dataset.names(), ["a", "b", "c"]);
    assert_eq!(dataset.notes().count(), 1);
}

#[test]
fn packed_points_are_read_to_the_last_frame() {
    let world = World::new();
    let pack = |text: &[u8]| {
        let mut encoder = lz4_flex::frame::FrameEncoder::new(Vec::new());
        encoder.write_all(text).unwrap();
        encoder.finish().unwrap()
    };
    let text = plain();
    let (first, rest) = text.as_bytes().split_at(30);
    let packed = [pack(first), pack(rest)].concat();
    check(&world, "p.csv.lz4", &packed, &Reading::default());
    check(&world, "p.csv", &packed, &Reading::default());
    // The frame has one block, and its end is missing.
    let cut = &pack(text.as_bytes());
    refused(&world, "p.csv.lz4", &cut[..cut.len() - 4], "is truncated");
}

#[test]
fn columns_are_chosen_and_left_out() {
    let world = World::new();
    let labelled = |label: &str| format!("a,b,c,species\n{}", plain().replace('\n', label));
    let reading = |columns: &str, drop: &str| {
        let words = |text: &str| -> Vec<String> {
            let words = text.split(',').filter(|word| !word.is_empty());
            words.map(str::to_owned).collect()
        };
        Reading { columns: words(columns), drop: words(drop), ..Reading::default() }
    };
    refused(&world, "l.csv", labelled(",setosa\n"), "--drop species");
    for reading in [reading("a,b,c", ""), reading("", "species"), reading("1-3", "")] {
        check(&world, "l.csv", labelled(",setosa\n"), &reading);
        check(&world, "l.csv", labelled(",\"se,\n\ntosa\"\n"), &reading);
    }
    let wrong = inspect(&world.write("l.csv", labelled(",x\n")), &reading("z", "")).unwrap_err();
    assert!(wrong.ends_with("has no column `z`: it has a, b, c, species"), "{wrong}");
    let header = Reading { header: Header::Yes, ..Reading::default() };
    check(&world, "h.csv", format!("1,2,3\n{}", plain()), &header);
    let minus = plain().replace('-', "\u{2212}");
    check(&world, "minus.csv", minus, &Reading::default());
}

#[test]
fn files_may_have_their_columns_in_another_order() {
    let world = World::new();
    let paths = [world.write("a.csv", "x,y\n1,2\n5,6\n"), world.write("b.csv", "y,x\n2,1\n6,5\n")];
    let dataset = Dataset::inspect(&names(&paths)).unwrap();
    let (outcome, assigned) = run(&dataset, 2);
    assert_eq!(outcome.centers, [1.0, 2.0, 5.0, 6.0]);
    assert_eq!(assigned, [0, 1, 0, 1]);
}

#[test]
fn padded_groups_beside_bare_integers_are_thousands_between_semicolons() {
    let world = World::new();
    let centers = |text: &str| {
        run(&inspect(&world.write("p.csv", text), &Reading::default()).unwrap(), 1).0.centers
    };
    assert_eq!(
        centers("a;b\n45.000;1\n1.200;2\n800;3\n"),
        centers("a,b\n45000,1\n1200,2\n800,3\n")
    );
}

#[test]
fn what_is_missing_or_wrong_is_named_with_its_place() {
    let world = World::new();
    let check = |text: &str, part: &str| refused(&world, "p.csv", text, part);
    check("a,b\n1,1\n#N/A,2\n9,9\n8,9\n", "line 3: field 1: `#N/A` is a spreadsheet error");
    check("a\tb\tc\n1\t\t3\n4\t5\t\n", "line 2: field 2 is empty");
    check("1\t2\t3\n4\t5\t6\n7\t\t9\n", "line 3: field 2 is empty");
    check("1,5 2,5\n3,5 4,5\n", "pass --decimal comma");
    check("day,x\n2024-01-05,1\n2024-01-06,2\n", "--drop day");
    check("x,comment\n1,\"a\nb\"\n2,c\n3,d", "--drop comment");
}

#[test]
fn centroids_have_the_names_and_no_invented_digits() {
    let world = World::new();
    let text = "0,1\n1086,348\n1087,347\n1190,244\n1185,249\n1193,241\n26,111\n";
    let reading = Reading { header: Header::Yes, ..Reading::default() };
    let path = world.write("duplicates.csv", text);
    let dataset = inspect(&path, &reading).unwrap();
    let options = Options { k: 6, ..Options::default() };
    let fitted = kmeans::local::fit(&dataset, &options, Isa::detect(), &mut |_| {});
    let (outcome, assigned) = fitted.unwrap();
    let directory = world.0.path().join("out");
    let results = Results::create(&directory, 6, false).unwrap();
    let mut results = results.with_names(dataset.names());
    results.assign(&assigned).unwrap();
    results.finish(&outcome, &options).unwrap();
    let centroids = directory.join("centroids.csv");
    let written = fs::read_to_string(&centroids).unwrap();
    let mut found: Vec<&str> = written.lines().collect();
    found.sort_unstable();
    let mut expected: Vec<&str> = text.lines().skip(1).collect();
    expected.push("\"0\",\"1\"");
    expected.sort_unstable();
    assert_eq!(found, expected);
    let (names, values) = kmeans::read_named(&centroids.display().to_string()).unwrap();
    assert_eq!(names, ["0", "1"]);
    assert_eq!(values, outcome.centers);
}

/// As `numpy.save` writes a data frame's values: in column-major order.
#[test]
fn matrices_may_be_stored_by_columns() {
    let world = World::new();
    let header = "{'descr': '>f8', 'fortran_order': True, 'shape': (8, 3), }\n";
    let mut npy = b"\x93NUMPY\x01\x00".to_vec();
    npy.extend(u16::try_from(header.len()).unwrap().to_le_bytes());
    npy.extend(header.bytes());
    for column in 0..3 {
        npy.extend(POINTS.iter().flat_map(|point| point[column].to_be_bytes()));
    }
    check(&world, "values.npy", &npy, &Reading::default());
    let reading = Reading { drop: vec!["1".to_owned()], ..Reading::default() };
    let path = world.write("values.npy", &npy);
    assert_eq!(inspect(&path, &reading).unwrap().dimension(), 2);
}
