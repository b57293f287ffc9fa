//! Jobs over inputs in an object store, by real processes: the result is that of the same files on
//! the disk.

use std::ffi::OsStr;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use crate::cluster::Cluster;

#[path = "../../../../compute/mapreduce-data/tests/it/stores.rs"]
mod stores;

fn testdata(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../../compute/kmeans/tests/testdata").join(name)
}

/// Runs `kontiki` with the store's environment; panics with its output if it fails.
fn run(store: &stores::Store, words: &[&str], output: impl AsRef<OsStr>) {
    let mut command = Command::new(env!("CARGO_BIN_EXE_kontiki"));
    command.args(words).arg("--output").arg(output);
    command.envs(store.environment()).stdin(Stdio::null());
    let ended = command.output().unwrap();
    let stderr = String::from_utf8_lossy(&ended.stderr);
    assert!(ended.status.success(), "{words:?}: {stderr}");
}

#[test]
fn kmeans_reads_objects_of_every_format() {
    let store = stores::Store::start(|_| true);
    let csv = fs::read(testdata("iris.csv")).unwrap();
    store.put("data/iris/points.csv", csv);
    store.put("data/iris.parquet", fs::read(testdata("iris.parquet")).unwrap());
    store.put("data/start.csv", fs::read(testdata("iris-start.csv")).unwrap());
    let directory = tempfile::tempdir().unwrap();
    let local = testdata("iris.csv").display().to_string();
    let centroids = |input: &str, name: &str| {
        let output = directory.path().join(name);
        let words = ["kmeans", "run", "--input", input, "-k", "3", "--mappers", "2"];
        run(&store, &[&words[..], &["--init", "s3://data/start.csv"]].concat(), &output);
        let text = fs::read_to_string(output.join("centroids.csv")).unwrap();
        // Parquet has column names.
        text.strip_prefix("a,b,c,d\n").unwrap_or(&text).to_owned()
    };
    let expected = centroids(&local, "local");
    assert_eq!(centroids("s3://data/iris/", "prefix"), expected);
    assert_eq!(centroids("s3://data/iris.parquet", "parquet"), expected);
    assert!(store.requests() > 10);
}

#[test]
fn mapreduce_counts_words_of_objects() {
    let store = stores::Store::start(|_| true);
    let text = "to be or not to be\n".repeat(5_000);
    store.put("data/logs/a.txt", text.clone());
    store.put("data/logs/b.txt", "be\n");
    store.put("data/more/c", "to be\n");
    store.put("data/last", "not\n");
    let directory = tempfile::tempdir().unwrap();
    let output = directory.path().join("out");
    let words = ["mr", "run", "wordcount", "--input", "s3://data/logs/*.txt"];
    // One job may read from all of them.
    let others = ["gs://data/more/", "az://data/last"];
    let more = ["--workers", "2", "--split-size", "16 KiB", "--reduces", "1"];
    run(&store, &[&words[..], &others, &more].concat(), &output);
    let counted = fs::read_to_string(output.join("mr-out-0")).unwrap();
    assert_eq!(counted, "be\t10002\nnot\t5001\nor\t5000\nto\t10001\n");
}

/// A job's metadata files next to its output are not read as input.
#[test]
fn output_in_one_store_is_input_for_another() {
    let store = stores::Store::start(|_| true);
    store.put("data/text", "to be or not to be\n");
    let words = ["mr", "run", "wordcount", "--workers", "1", "--input"];
    run(&store, &[&words[..], &["s3://data/text"]].concat(), "gs://data/first/");
    let counted = store.get("data/first/mr-out-0").unwrap();
    assert_eq!(counted, b"be\t2\nnot\t1\nor\t1\nto\t2\n");
    run(&store, &[&words[..], &["gs://data/first"]].concat(), "az://data/second");
    let counted = store.get("data/second/mr-out-0").unwrap();
    assert_eq!(counted, b"1\t2\n2\t2\nbe\t1\nnot\t1\nor\t1\nto\t1\n");
}

/// The error is one line, and names the input as it was given.
#[test]
fn a_missing_object_is_named() {
    let store = stores::Store::start(|_| true);
    store.put("data/there", "1,2\n");
    let mut command = Command::new(env!("CARGO_BIN_EXE_kontiki"));
    command.args(["kmeans", "run", "--input", "s3://data/none.csv", "-k", "3"]);
    let ended = command.envs(store.environment()).output().unwrap();
    let stderr = String::from_utf8_lossy(&ended.stderr);
    assert_eq!(ended.status.code(), Some(2), "{stderr}");
    assert!(stderr.contains("the input s3://data/none.csv matches no file"), "{stderr}");
}

/// One backup needs a multipart upload, and one fits into a single request.
#[test]
fn a_cluster_is_backed_up_to_a_store_and_restored_from_it() {
    let store = stores::Store::start(|_| true);
    let directory = tempfile::tempdir().unwrap();
    let cluster = Cluster::start(directory.path(), 1);
    let client = redis::Client::open(cluster.resp_url(0)).unwrap();
    let mut connection = client.get_connection().unwrap();
    let kontiki = |words: &[&str], code: i32| {
        let mut command = Command::new(env!("CARGO_BIN_EXE_kontiki"));
        command.args(words).envs(store.environment());
        if words[1] != "check" {
            command.args(["--endpoint", &cluster.grpc(0)]);
        }
        let ended = command.stdin(Stdio::null()).output().unwrap();
        let stderr = String::from_utf8_lossy(&ended.stderr).into_owned();
        assert_eq!(ended.status.code(), Some(code), "{words:?}: {stderr}");
        stderr
    };
    let mut prng = stdx::Prng::from_seed(1);
    for (url, count) in [("s3://data/deep/small", 1_u8), ("gs://data/large", 24)] {
        for key in 0..count {
            let value: Vec<u8> =
                (0..128 << 10).flat_map(|_| prng.next_u64().to_le_bytes()).collect();
            let mut set = redis::cmd("SET");
            set.arg(key).arg(value).exec(&mut connection).unwrap();
        }
        kontiki(&["backup", url], 0);
        assert!(kontiki(&["backup", url], 2).contains("exists"));
        kontiki(&["backup", "check", url], 0);
        redis::cmd("FLUSHALL").exec(&mut connection).unwrap();
        kontiki(&["restore", url], 0);
        let size: u8 = redis::cmd("DBSIZE").query(&mut connection).unwrap();
        assert_eq!(size, count);
    }
    assert!(store.get("data/large").unwrap().len() > 24 << 20);
    assert!(kontiki(&["restore", "s3://data/none"], 2).contains("does not exist"));
}

#[test]
fn kmeans_writes_to_a_store_with_the_credentials_of_a_profile() {
    let store = stores::Store::start(|_| true);
    let work = crate::workdir::Workdir::new();
    work.write("points.csv", "x\n0\n10\n2\n");
    let mut keys = String::from("[lab]\n");
    for (name, value) in store.environment() {
        keys += &format!("{} = {value}\n", name.to_lowercase());
    }
    work.write(".aws/credentials", &keys);
    work.write(".aws/config", &format!("[profile lab]\nendpoint_url = {}\n", store.url()));
    let run = |line: &str| {
        let mut command = work.command(line);
        command.env_clear().env("HOME", work.path("")).env("AWS_PROFILE", "lab");
        // If the profile were not read, the client would still ask no other server.
        command.env("AWS_METADATA_ENDPOINT", store.url());
        crate::workdir::expect_code(&mut command, 0)
    };
    let fit = "kmeans run --input points.csv -k 2 --init first --mappers 1 --output s3://data/fit";
    run(&format!("{fit} --scale minmax"));
    assert!(store.get("data/fit/centroids.model.json").is_some());
    run(fit);
    assert_eq!(store.get("data/fit/centroids.model.json"), None);
    assert_eq!(store.get("data/fit/centroids.csv").unwrap(), b"x\n1\n10\n");
    let predicted =
        run("kmeans predict --input points.csv --centroids s3://data/fit/centroids.csv");
    assert!(predicted.starts_with("0\n1\n0\n"), "{predicted}");
}
