//! Inputs that are not text are refused by name, and a job's metadata is never read as data.

use std::io::Write as _;

use flate2::write::{GzEncoder, ZlibEncoder};
use mapreduce_data::find_inputs;
use rustix::fs::{CWD, FileType, Mode, mknodat};

use crate::world::{World, builtin};

fn gzip(bytes: &[u8]) -> Vec<u8> {
    let mut encoder = GzEncoder::new(Vec::new(), flate2::Compression::default());
    encoder.write_all(bytes).unwrap();
    encoder.finish().unwrap()
}

#[test]
fn binary_formats_are_not_counted_as_words() {
    let world = World::new();
    let mut tar = vec![0; 1_024];
    tar[..5].copy_from_slice(b"a.txt");
    tar[257..262].copy_from_slice(b"ustar");
    let mut zlib = ZlibEncoder::new(Vec::new(), flate2::Compression::default());
    zlib.write_all(&b"salt pepper\n".repeat(50)).unwrap();
    let zlib = zlib.finish().unwrap();
    let cases: [(&str, &[u8], &str); 9] = [
        ("a.tar.gz", &gzip(&tar), "tar archive"),
        ("a.tar", &tar, "tar archive"),
        ("a.orc", b"ORC\n\x06\x12\x04\x08\x03P\0", "ORC"),
        ("a.bin", b"ARROW1\0\0\xff\xff", "Feather"),
        ("a.avro", b"Obj\x01\x04", "Avro"),
        ("a.snappy", b"\0\0\x03R\0\0\0<\xd2\x06,salt", "Snappy"),
        ("a.deflate", &zlib, "zlib"),
        ("a.gz.gz", &gzip(&gzip(b"salt")), "compressed twice"),
        ("a.gz", &gzip(b"PAR1\x15\0"), "Parquet"),
    ];
    let job = builtin("wordcount", &[]);
    for (name, bytes, part) in cases {
        let error = world.try_run(&job, &[world.write(name, bytes)]).unwrap_err();
        assert!(error.to_string().contains(part), "{name}: {error}");
    }
    for name in ["orcs.txt", "example.com.br"] {
        assert_eq!(world.lines(&job, &[world.write(name, "ORC\n")]), ["ORC\t1"]);
    }
}

#[test]
fn pipes_are_refused() {
    let world = World::new();
    world.write("in/a", "a\n");
    let pipe = world.path("in/pipe");
    mknodat(CWD, &pipe, FileType::Fifo, Mode::RWXU, 0).unwrap();
    for input in [pipe, world.path("in"), "/proc/version".into()] {
        let error = find_inputs(&[input.display().to_string()]).unwrap_err();
        assert!(error.to_string().contains("save it to a file"), "{error}");
    }
}

#[test]
fn metadata_next_to_an_output_is_not_input() {
    let world = World::new();
    let data = world.write("one/mr-out-0", "a\n");
    let receipt = world.write("one/_kontiki/receipt.json", "{}\n");
    let at = |name: &str| world.path(name).display().to_string();
    let expanded = vec![world.write("one/_SUCCESS", ""), at("one/_kontiki"), data.clone()];
    let locations = |inputs: &[String]| -> Vec<(u32, String)> {
        let found = find_inputs(inputs).unwrap().into_iter();
        found.map(|found| (found.input, found.location)).collect()
    };
    for inputs in [expanded, vec![at("one/*")], vec![at("one/**/*")]] {
        assert_eq!(locations(&inputs), [(0, data.clone())], "{inputs:?}");
    }
    assert_eq!(locations(&[at("one/_kontiki/*.json")]), [(0, receipt)], "asked for by name");
}

#[test]
fn the_output_of_a_job_that_stopped_while_publishing_is_refused() {
    let world = World::new();
    let part = world.write("out/mr-out-0", "a 1\n");
    let inputs = [part, world.path("out").display().to_string()];
    let find = |input: &String| find_inputs(core::slice::from_ref(input));
    assert!(inputs.iter().all(|input| find(input).is_ok()));
    world.write("out/_kontiki/manifest.json", "{}");
    for input in &inputs {
        let error = find(input).unwrap_err().to_string();
        assert!(error.contains("has no _SUCCESS"), "{error}");
    }
    world.write("out/_SUCCESS", "");
    assert!(inputs.iter().all(|input| find(input).is_ok()));
}
