//! Text as saved by real-world programs gives the same result as plain text.

use std::io::Write as _;

use mapreduce_data::{Encoding, InputError, TaskError, UserError};
use stdx::Prng;

use crate::world::{World, builtin, word_counts};

fn utf16(text: &str) -> Vec<u8> {
    let units = text.encode_utf16().flat_map(u16::to_le_bytes);
    [0xff, 0xfe].into_iter().chain(units).collect()
}

#[test]
fn encodings_and_line_ends_do_not_matter_however_files_are_cut() {
    let mut world = World::new();
    let text: String = (0..400).map(|n| format!("Stra\u{df}e {} caf\u{e9} {n}\n", n % 7)).collect();
    let latin: Vec<u8> = text.chars().map(|c| u8::try_from(c).unwrap()).collect();
    let expected = word_counts(&text);
    let mut maps = Vec::new();
    for (name, bytes) in [
        ("plain", text.as_bytes().to_vec()),
        ("marked", [b"\xef\xbb\xbf", text.as_bytes()].concat()),
        ("latin", latin),
        ("utf16", utf16(&text)),
        ("windows", text.replace('\n', "\r\n").into_bytes()),
        ("old", text.replace('\n', "\r").into_bytes()),
    ] {
        world.input.encoding = if name == "latin" { "latin1" } else { "auto" }.parse().unwrap();
        let input = [world.write(name, bytes)];
        for split_bytes in [1 << 20, 700] {
            world.split_bytes = split_bytes;
            let found = world.lines(&builtin("wordcount", &[]), &input);
            assert_eq!(found, expected, "{name} by {split_bytes}");
        }
        maps.push(world.splits(&input).len());
    }
    assert!(maps[..3].iter().all(|maps| *maps > 10), "{maps:?}");
    assert_eq!(maps[3], 1, "UTF-16 is read from its start");
}

#[test]
fn a_conversion_is_counted_and_other_bytes_pass_unchanged() {
    let world = World::new();
    let input = [world.write("a", b"Gr\xf6\xdfe\n"), world.write("b", utf16("x y\n"))];
    let made = world.try_run(&builtin("wordcount", &[]), &input).unwrap();
    assert_eq!(world.run(&builtin("wordcount", &[]), &input[..1]).concat(), b"Gr\xf6\xdfe\t1\n");
    let counters = made.maps.iter().flat_map(|map| map.counters.iter());
    let names: Vec<&str> = counters.map(|(name, _)| name).collect();
    assert_eq!(names, ["input:files written in utf-16le"]);
}

#[test]
fn a_stated_encoding_is_believed() {
    let mut world = World::new();
    let input = [world.write("a", b"\xc6 \xc6\n")];
    let count = |world: &World| world.lines(&builtin("wordcount", &[]), &input);
    world.input.encoding = "windows-1251".parse().unwrap();
    assert_eq!(count(&world), ["\u{416}\t2"]);
    world.input.encoding = Encoding::Bytes;
    assert_eq!(world.run(&builtin("wordcount", &[]), &input).concat(), b"\xc6\t2\n");
}

#[test]
fn packing_is_known_by_content() {
    let world = World::new();
    let text = b"to be or to\n";
    let mut bzip2 = bzip2::write::BzEncoder::new(Vec::new(), bzip2::Compression::fast());
    bzip2.write_all(text).unwrap();
    let bzip2 = bzip2.finish().unwrap();
    let mut gzip = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
    gzip.write_all(text).unwrap();
    let gzip = gzip.finish().unwrap();
    let mut lz4 = lz4_flex::frame::FrameEncoder::new(Vec::new());
    lz4.write_all(text).unwrap();
    let lz4 = lz4.finish().unwrap();
    for (name, bytes) in [
        ("a.bz2", [&bzip2[..], &bzip2].concat()),
        ("b", bzip2.repeat(2)),
        ("c.txt", gzip.repeat(2)),
        ("d.lz4", lz4.repeat(2)),
        ("unpacked.gz", text.repeat(2)),
    ] {
        let input = [world.write(name, &bytes)];
        let found = world.lines(&builtin("wordcount", &[]), &input);
        assert_eq!(found, ["be\t2", "or\t2", "to\t4"], "{name}");
    }
    for (name, bytes, part) in [
        ("cut.bz2", &bzip2[..bzip2.len() - 4], "is truncated"),
        ("cut.gz", &gzip[..gzip.len() - 4], "is truncated"),
        // Truncated after its only block.
        ("cut.lz4", &lz4[..lz4.len() - 4], "is truncated"),
        ("a.xlsx", &b"PK\x03\x04...."[..], "save the sheet as CSV"),
        ("a.xz", b"\xfd7zXZ\0..", "xz -dk"),
    ] {
        let input = [world.write(name, bytes)];
        let error = world.try_run(&builtin("wordcount", &[]), &input).unwrap_err();
        let text = match error {
            TaskError::Input(InputError::Io { source, .. }) => source.to_string(),
            other => other.to_string(),
        };
        assert!(text.contains(part), "{name}: {text}");
    }
}

fn join(world: &World, args: &[(&str, &str)], left: &[u8], right: &[u8]) -> Vec<String> {
    let input = [world.write("left.csv", left), world.write("right.csv", right)];
    let output = world.run(&builtin("join", args), &input).concat();
    let mut lines: Vec<String> =
        String::from_utf8(output).unwrap().split_inclusive('\n').map(str::to_owned).collect();
    lines.sort();
    lines
}

#[test]
fn joined_files_may_be_saved_in_any_way() {
    let world = World::new();
    let check = |left: &str, right: &str, expected: &[&str]| {
        assert_eq!(join(&world, &[], left.as_bytes(), right.as_bytes()), expected);
    };
    check("\"Smith, J\",10\n", "\"Smith, J\",Oslo\n", &["\"Smith, J\",10,Oslo\n"]);
    check("\u{feff}1,Ann\n2,Bob\n", "1,Oslo\n2,Rome\n", &["1,Ann,Oslo\n", "2,Bob,Rome\n"]);
    check(
        "id;name\n1;Ann\n2;Bob\n",
        "id;city\n1;Oslo\n2;Rome\n",
        &["1;Ann;Oslo\n", "2;Bob;Rome\n", "id;name;city\n"],
    );
    check(
        "1;Ann;\"a\"\n2;Bob;b\n",
        "1,\"x;y\"\n2,\"say \"\"hi\"\"\"\n",
        &["1;Ann;\"a\";\"x;y\"\n", "2;Bob;b;\"say \"\"hi\"\"\"\n"],
    );
    check("1,a\n,\n\n", "1,b\n,\n,\n", &["1,a,b\n"]);
    let key = [("key", "2")];
    let joined = join(&world, &key, b"a,1\nb,2\n\n", b"x,1\n");
    assert_eq!(joined, ["1,a,x\n"]);
    let chosen = [("delimiter", "tab |")];
    assert_eq!(join(&world, &chosen, b"1\ta,b\n", b"1|c\n"), ["1\ta,b\tc\n"]);
}

#[test]
fn quoted_line_ends_stay_in_their_field_however_files_are_cut() {
    let mut world = World::new();
    let mut prng = Prng::from_seed(5);
    let (mut left, mut right, mut expected) = (String::new(), String::new(), Vec::new());
    for n in 0..300 {
        let address = match prng.index(4) {
            0 => format!("\"{n} Main St\nOslo\""),
            1 => format!("\"say \"\"{n}\"\",\r\n\nor not\""),
            2 => format!("{n}\" pipe"),
            _ => format!("plain {n}"),
        };
        left.push_str(&format!("{n},{address}\n"));
        right.push_str(&format!("{n},Ann\n"));
        expected.push(format!("{n},{address},Ann\n"));
    }
    expected.sort();
    let expected = expected.concat();
    for split_bytes in [1 << 20, 1_000, 64, 7] {
        world.split_bytes = split_bytes;
        let found = join(&world, &[], left.as_bytes(), right.as_bytes());
        // The lines of a multi-line record are sorted separately.
        let mut lines: Vec<&str> = expected.split_inclusive('\n').collect();
        lines.sort_unstable();
        assert_eq!(found, lines, "by {split_bytes}");
    }
    assert!(world.splits(&[world.write("left.csv", &left)]).len() > 100);
}

#[test]
fn words_of_letters_keep_their_marks() {
    let world = World::new();
    let hindi = "\u{939}\u{93f}\u{928}\u{94d}\u{926}\u{940}";
    let text = format!("{hindi} {hindi}! cafe\u{301} caf\u{e9}\n");
    for name in ["a.txt", "a.csv"] {
        let input = [world.write(name, &text)];
        let found = world.lines(&builtin("wordcount", &[("words", "letters")]), &input);
        assert_eq!(found, ["caf\u{e9}\t2".to_owned(), format!("{hindi}\t2")]);
    }
}

#[test]
fn letters_of_an_unnamed_encoding_are_refused() {
    let world = World::new();
    let input = [world.write("a.txt", b"tea\ncaf\xe9 caf\xe8 caf\xe9\n")];
    for job in ["wordcount", "inverted-index"] {
        let error = world.try_run(&builtin(job, &[("words", "letters")]), &input).err().unwrap();
        let TaskError::User { record: Some(4), source: UserError::Input(error) } = error else {
            panic!("{job} does not name the second line: {error:?}");
        };
        assert!(error.contains("is not UTF-8") && error.contains("--encoding"), "{error}");
    }
}

#[test]
fn grep_refuses_a_line_whose_encoding_could_decide_the_match() {
    let world = World::new();
    let cases: [(&[u8], &[&str]); 6] = [
        (b"a\x95\x32\x82\x36b", &["a\u{20000}b", "^a.b$"]),
        (b"a\x8f\xb0\xa1b", &["a\u{4e02}b"]),
        (b"caf\xe9 \xe9cole", &[r"\bcaf\b", r"\bcole"]),
        (b"un caf\xe9 noir", &["caf\u{e9}", "caf. n", "(?i)CAF\u{c9}", r"\b\w{4} n", "^[^x]+r$"]),
        (b"\xb6\xab\xbe\xa9 1", &["\u{4e1c}\u{4eac} 1", "^.. 1"]),
        (b"\x83\x65\x83\x58 1", &["\u{30c6}\u{30b9} 1|x", "X"]),
    ];
    for (line, patterns) in cases {
        let input = [world.write("a.txt", [b"tea\n", line, b"\n"].concat())];
        for pattern in patterns {
            let error = world.try_run(&builtin("grep", &[("pattern", pattern)]), &input).err();
            let Some(TaskError::User { record: Some(4), source: UserError::Input(error) }) = error
            else {
                panic!("{pattern} does not name the second line: {error:?}");
            };
            assert!(error.contains("is not UTF-8") && error.contains("--encoding"), "{error}");
        }
    }
}

#[test]
fn grep_reads_other_bytes_if_their_encoding_does_not_matter() {
    let mut world = World::new();
    let input = [world.write("a.txt", b"ERROR 1 timeout\ncaf\xe9\nERROR 2 timeout \xff\n")];
    let count = |world: &World, pattern| {
        let output = world.run(&builtin("grep", &[("pattern", pattern)]), &input).concat();
        output.split_inclusive(|byte| *byte == b'\n').count()
    };
    for (pattern, lines) in [
        ("ERROR.*timeout", 2),
        (r"\bERROR \d", 2),
        ("th\u{e9}", 0),
        ("(?-u)caf.$", 1),
        ("caf", 1),
        (r"(?-u)\bcaf\b", 1),
    ] {
        assert_eq!(count(&world, pattern), lines, "{pattern}");
    }
    world.input.encoding = "windows-1252".parse().unwrap();
    assert_eq!(count(&world, "caf\u{e9}"), 1);
}

#[test]
fn a_quote_that_never_closes_takes_no_lines_with_it() {
    let mut world = World::new();
    let text = "1,a\n2,\"b\n3,c\n4,d\n";
    let input = [world.write("a.csv", text)];
    for split_bytes in [1 << 20, 6] {
        world.split_bytes = split_bytes;
        let found = world.lines(&builtin("sort", &[]), &input);
        assert_eq!(found, ["1,a", "2,\"b", "3,c", "4,d"]);
    }
}
