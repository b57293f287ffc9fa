//! Inputs and outputs in an object store: the minimal test store, and moto if it is installed.

use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::TcpStream;
use std::process::{Command, Stdio};

use mapreduce_data::storage::{self, Created, Move};
use mapreduce_data::{
    Cancel, InputError, InputOptions, Progress, Reader, find_inputs, len_now, plan_splits,
};
use testkit::Process;

use crate::stores::{self, Store};
use crate::world::{World, builtin, text, word_counts};

/// Larger than one range request.
fn large() -> String {
    text(20, 9 << 20)
}

fn small() -> String {
    text(21, 100_000)
}

/// The URL schemes that a test uses for its objects.
const SCHEMES: &str = "KONTIKI_TEST_SCHEMES";

/// Runs a test in a subprocess, because the environment is process-wide.
fn run_apart(test: &str, environment: &[(&str, String)]) {
    let status = Command::new(std::env::current_exe().unwrap())
        .args(["--exact", test, "--ignored", "--nocapture"])
        .envs(environment.iter().map(|(name, value)| (name, value)))
        .status()
        .unwrap();
    assert!(status.success());
}

#[test]
fn objects_are_read_like_files() {
    let store = Store::start(|_| true);
    store.put("bucket/logs/a.txt", large());
    store.put("bucket/logs/b.log", small());
    store.put("bucket/logs/_SUCCESS", "no input");
    store.put("bucket/logs/_kontiki/receipt.json", "neither");
    store.put("bucket/logs/deep/er/c d.log", "the last one\n");
    store.put("bucket/other", "not under the prefix");
    let mut environment = store.environment();
    environment.push((SCHEMES, "s3 gs az".to_owned()));
    run_apart("objects::against_a_store", &environment);
    assert!(store.requests() > 30, "all of it came from the store");
}

#[test]
fn a_delta_table_in_a_store_is_refused() {
    let store = Store::start(|_| true);
    for key in ["t/_delta_log/0.json", "t/y=1/a.parquet", "plain/a.parquet"] {
        store.put(&format!("bucket/lake/{key}"), "1\n");
    }
    run_apart("objects::lake_in_a_store", &store.environment());
}

#[test]
#[ignore = "started by the test above, which starts the store"]
fn lake_in_a_store() {
    for input in ["", "/t", "/t/y=1/", "/t/*/*.parquet"] {
        let error = find_inputs(&[format!("s3://bucket/lake{input}")]).unwrap_err();
        assert!(error.to_string().contains("lake/t: it is a Delta Lake table"), "{error}");
    }
    assert_eq!(find_inputs(&["s3://bucket/lake/plain".to_owned()]).unwrap().len(), 1);
}

#[test]
fn patterns_stay_in_their_folder_and_folder_markers_are_not_input() {
    let store = Store::start(|_| true);
    for marker in ["d/", "d/old/", "d/none/", "t.parquet/", "blob"] {
        store.put(&format!("bucket/{marker}"), "");
    }
    for key in "d/a.csv d/old/b.csv t.parquet/p blob/c r[1]/x r[1]/_SUCCESS r1/y".split(' ') {
        store.put(&format!("bucket/{key}"), "1\n");
    }
    store.put("bucket/d/empty", "");
    run_apart("objects::selected_in_a_store", &store.environment());
}

#[test]
#[ignore = "started by the test above, which starts the store"]
fn selected_in_a_store() {
    let all = "d/a.csv d/empty d/old/b.csv";
    for (input, expected) in [
        ("d/*.csv", "d/a.csv"),
        ("d/**/*.csv", "d/a.csv d/old/b.csv"),
        ("d/o*", "d/old/b.csv"),
        ("d/*", all),
        ("d/**", all),
        ("d/", all),
        ("d", all),
        ("d/empty", "d/empty"),
        ("t.parquet", "t.parquet/p"),
        ("blob", "blob/c"),
        ("r[1]", "r[1]/x"),
        ("r[1]/x", "r[1]/x"),
        ("r[12]/*", "r1/y"),
    ] {
        let found = find_inputs(&[format!("s3://bucket/{input}")]).unwrap();
        let keys = found.iter().map(|found| &found.location["s3://bucket/".len()..]);
        assert_eq!(keys.collect::<Vec<_>>().join(" "), expected, "{input}");
    }
}

#[test]
fn a_failure_of_the_store_is_not_blamed_on_the_file() {
    let store = Store::start(|request| {
        if request.method == "GET" {
            request.headers.remove("authorization");
        }
        true
    });
    for name in ["a.txt", "a.txt.gz", "a.parquet"] {
        store.put(&format!("bucket/{name}"), "long enough for a footer");
    }
    run_apart("objects::unreadable_in_a_store", &store.environment());
}

#[test]
#[ignore = "started by the test above, which starts the store"]
fn unreadable_in_a_store() {
    for name in ["a.txt", "a.txt.gz", "a.parquet"] {
        let options = InputOptions::default();
        let planned = plan_splits(&[format!("s3://bucket/{name}")], &options);
        let read = planned.and_then(|splits| Reader::open(&splits[0])?.next_block().map(drop));
        let error = read.unwrap_err();
        assert!(!error.is_lasting() && error.advice().is_some(), "{error:?}");
    }
}

#[test]
fn a_wrong_key_is_an_error_that_says_so() {
    let store = Store::start(|_| true);
    store.put("bucket/logs/b.log", small());
    let environment = stores::environment(&store.url(), "another-key");
    run_apart("objects::without_permission", &environment);
    assert_eq!(store.requests(), 0);
}

#[test]
fn outputs_are_written_like_files() {
    let store = Store::start(|_| true);
    let mut environment = store.environment();
    environment.push((SCHEMES, "s3 gs az".to_owned()));
    run_apart("objects::output_in_a_store", &environment);
    assert_eq!(store.get("bucket/s3/result-0").unwrap(), b"small");
    assert_eq!(store.get("bucket/gs/result-1").unwrap(), large().as_bytes());
    assert_eq!(store.get("bucket/s3/tries/0"), None);
}

/// Azure copies are asynchronous. The source is deleted only after the copy completes.
#[test]
fn a_copy_that_the_store_has_not_ended_is_waited_for() {
    for end in ["3 success", "3 failed", "3 aborted"] {
        let store = Store::start(move |request| {
            let later = ("copy-later".to_owned(), end.to_owned());
            request.headers.extend([later]);
            true
        });
        let mut environment = store.environment();
        environment.push((SCHEMES, "az".to_owned()));
        run_apart("objects::output_in_a_store", &environment);
        assert_eq!(store.get("bucket/az/result-0").unwrap(), b"small", "{end:?}");
        assert_eq!(store.get("bucket/az/result-1").unwrap(), small().as_bytes());
        assert_eq!(store.get("bucket/az/tries/0"), None);
    }
}

#[test]
fn the_address_of_s3_alone_is_used_before_the_address_of_all_services() {
    let store = Store::start(|_| true);
    let mut environment = store.environment();
    environment.push(("AWS_ENDPOINT_URL", "https://127.0.0.1:9".to_owned()));
    environment.push(("AWS_ENDPOINT_URL_S3", store.url()));
    environment.push((SCHEMES, "s3".to_owned()));
    run_apart("objects::output_in_a_store", &environment);
    assert_eq!(store.get("bucket/s3/result-0").unwrap(), b"small");
}

#[test]
#[ignore = "started by the tests around it, which start the store"]
fn output_in_a_store() {
    for scheme in std::env::var(SCHEMES).unwrap().split(' ') {
        write_output(scheme);
    }
}

fn write_output(scheme: &str) {
    let output = storage::open(&format!("{scheme}://bucket/{scheme}/")).unwrap();
    assert_eq!(output.create("tries/job", b"1").unwrap(), Created::New);
    assert_eq!(output.create("tries/job", b"2").unwrap(), Created::Existed);
    // Azure's multipart uploads use blocks, which the test store doesn't support.
    let large = if scheme == "az" { small() } else { large() };
    let dir = tempfile::tempdir().unwrap();
    let mut moves = Vec::new();
    for (number, content) in ["small", &large].iter().enumerate() {
        let name = format!("tries/{number}");
        let draft = output.draft(&name, dir.path());
        std::fs::write(&draft, content).unwrap();
        let (progress, cancel) = (Progress::new(), Cancel::new());
        output.deliver(&name, &draft, &progress, &cancel).unwrap();
        moves.push(Move {
            from: name,
            to: format!("result-{number}"),
            bytes: content.len() as u64,
        });
    }
    output.place(&moves).unwrap();
    output.remove(&["tries/job", "tries/none"]).unwrap();
    output.remove_folder("tries").unwrap();
    output.place(&moves).unwrap();
    let mut found = String::new();
    let mut file = output.open("result-1").unwrap().unwrap();
    file.read_to_string(&mut found).unwrap();
    assert!(found == large, "it was read as it was written");
    let names = output.entries("", |_| false).unwrap();
    assert_eq!(names, ["result-0", "result-1"]);
}

#[test]
#[ignore = "started by the tests above, which start the store"]
fn against_a_store() {
    for scheme in std::env::var(SCHEMES).unwrap().split(' ') {
        check_scheme(scheme);
    }
}

fn check_scheme(scheme: &str) {
    let at = |name: &str| format!("{scheme}://bucket/{name}");
    let mut world = World::new();
    world.split_bytes = 3 << 20;
    let job = builtin("wordcount", &[]);
    let run = |inputs: &[String]| world.lines(&job, inputs);
    let (large, small) = (large(), small());
    assert_eq!(run(&[at("logs/b.log")]), word_counts(&small));
    assert_eq!(run(&[at("logs/*.txt")]), word_counts(&large));
    let all = format!("{large}{small}the last one\n");
    assert_eq!(run(&[at("logs")]), word_counts(&all));
    let planned = |input: String| plan_splits(&[input], &InputOptions::default()).unwrap();
    assert_eq!(planned(at("logs/")), planned(at("logs")));
    let local = world.write("b.log", &small);
    let both = format!("{large}{small}");
    assert_eq!(run(&[at("logs/a.txt"), local]), word_counts(&both));
    let len = u64::try_from(small.len()).unwrap();
    assert_eq!(len_now(&at("logs/b.log")).unwrap(), Some(len));
    assert_eq!(len_now(&at("logs")).unwrap(), None, "only a prefix");
    let missing = [at("none")];
    let error = plan_splits(&missing, &InputOptions::default()).unwrap_err();
    assert!(matches!(error, InputError::Missing { .. }), "{error:?}");
}

#[test]
#[ignore = "started by the test above, which starts the store"]
fn without_permission() {
    for scheme in ["s3", "gs", "az"] {
        let inputs = [format!("{scheme}://bucket/logs/b.log")];
        let error = plan_splits(&inputs, &InputOptions::default()).unwrap_err();
        let InputError::Io { location, source } = error else {
            panic!("{error:?}");
        };
        assert_eq!(location, inputs[0]);
        assert!(source.to_string().contains("403"), "{source}");
    }
}

/// `None` where moto is absent.
fn start_moto(port: u16) -> Option<Process> {
    let script = "import sys\nfrom moto.server import ThreadedMotoServer\n\
                  server = ThreadedMotoServer(ip_address='127.0.0.1', port=int(sys.argv[1]))\n\
                  server.start()\nprint('ready', flush=True)\nsys.stdin.read()\n";
    let python = testkit::peers::python(&["moto", "flask", "flask_cors"])?;
    let child = Command::new(python)
        .args(["-c", script, &port.to_string()])
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn();
    let mut moto = Process(child.unwrap());
    // It may print other lines first.
    let lines = BufReader::new(moto.0.stdout.take().unwrap()).lines();
    let ready = lines.map_while(Result::ok).any(|line| line == "ready");
    assert!(ready, "moto exited at startup");
    Some(moto)
}

/// A request whose signature moto does not check.
fn put(port: u16, path: &str, body: &[u8]) {
    let mut stream = TcpStream::connect(("127.0.0.1", port)).unwrap();
    let key = stores::KEY;
    let head = format!(
        "PUT {path} HTTP/1.1\r\nHost: 127.0.0.1:{port}\r\nContent-Length: {}\r\n\
         Connection: close\r\nAuthorization: AWS4-HMAC-SHA256 Credential={key}/20260101/us-east-1/s3/aws4_request\r\n\r\n",
        body.len()
    );
    stream.write_all(head.as_bytes()).unwrap();
    stream.write_all(body).unwrap();
    let mut answer = String::new();
    stream.read_to_string(&mut answer).unwrap();
    assert!(answer.starts_with("HTTP/1.1 200"), "PUT {path}: {answer}");
}

/// The same objects in a third-party store.
#[test]
fn moto_gives_the_same_if_it_is_here() {
    let port = testkit::free_ports(1);
    let Some(moto) = start_moto(port) else {
        return;
    };
    put(port, "/bucket", b"");
    put(port, "/bucket/logs/a.txt", large().as_bytes());
    put(port, "/bucket/logs/b.log", small().as_bytes());
    put(port, "/bucket/logs/_SUCCESS", b"no input");
    put(port, "/bucket/logs/deep/er/c%20d.log", b"the last one\n");
    let mut environment = stores::environment(&format!("http://127.0.0.1:{port}"), stores::KEY);
    environment.push((SCHEMES, "s3".to_owned()));
    run_apart("objects::against_a_store", &environment);
    run_apart("objects::output_in_a_store", &environment);
    drop(moto);
}
