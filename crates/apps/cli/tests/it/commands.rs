//! The client commands against a node.

use std::collections::BTreeSet;
use std::io::Write as _;
use std::process::{Output, Stdio};

use crate::cluster::{Cluster, Process, kontiki, log_of, wait_until};
use crate::shards::shard;

struct Shell {
    endpoint: String,
}

impl Shell {
    /// Runs a command; returns its exit code and what it printed.
    fn run(&self, words: &[&str]) -> (Option<i32>, String, String) {
        self.run_with_input(words, b"")
    }

    fn run_with_input(&self, words: &[&str], input: &[u8]) -> (Option<i32>, String, String) {
        let mut child = kontiki()
            .args(words)
            .args(["--endpoint", &self.endpoint])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .unwrap();
        child.stdin.take().unwrap().write_all(input).unwrap();
        let Output { status, stdout, stderr } = child.wait_with_output().unwrap();
        let text = |bytes| String::from_utf8(bytes).unwrap();
        (status.code(), text(stdout), text(stderr))
    }

    #[track_caller]
    fn check(&self, words: &[&str], code: i32, printed: &str) {
        let (found, out, errors) = self.run(words);
        assert_eq!((found, out.as_str()), (Some(code), printed), "{words:?}: {errors}");
    }
}

#[test]
fn every_command_does_what_it_says() {
    let directory = tempfile::tempdir().unwrap();
    let cluster = Cluster::start(directory.path(), 1);
    let shell = Shell { endpoint: cluster.endpoints() };

    shell.check(&["get", "name"], 1, "");
    shell.check(&["put", "name", "Kon"], 0, "");
    shell.check(&["append", "name", "-Tiki"], 0, "8\n");
    shell.check(&["get", "name"], 0, "Kon-Tiki\n");
    shell.check(&["get", "name", "--raw"], 0, "Kon-Tiki");
    shell.check(&["get", "name", "--stale"], 0, "Kon-Tiki\n");
    let bounded = ["get", "name", "--max-staleness", "500ms"];
    shell.check(&bounded, 0, "Kon-Tiki\n");
    let (_, _, errors) = shell.run(&["get", "name", "--verbose"]);
    assert_eq!(errors, "version 2, never expires\n");

    shell.check(&["cas", "name", "raft", "--expect", "boat"], 1, "");
    shell.check(&["cas", "name", "raft", "--expect", "Kon-Tiki"], 0, "");
    shell.check(&["cas", "name", "Ra", "--expect-version", "3"], 0, "");
    shell.check(&["cas", "name", "x", "--expect-absent"], 1, "");
    shell.check(&["cas", "other", "x", "--expect-absent"], 0, "");
    let (code, _, errors) = shell.run(&["cas", "name", "x"]);
    assert_eq!(code, Some(2), "an expectation is required: {errors}");
    shell.check(&["cas", "name", "x", "--expect", "Ra", "--expect-absent"], 2, "");

    let (code, ..) = shell.run_with_input(&["put", "stdin", "-"], b"two\nlines");
    assert_eq!(code, Some(0));
    shell.check(&["list"], 0, "name\tRa\nother\tx\nstdin\ttwo\\nlines\n");
    shell.check(&["list", "--keys-only", "--limit", "2"], 0, "name\nother\n");
    shell.check(&["list", "--keys-only", "--after", "name"], 0, "other\nstdin\n");
    shell.check(&["list", "st"], 0, "stdin\ttwo\\nlines\n");
    shell.check(&["list", "st", "--raw"], 0, "stdin\ttwo\nlines\n");
    shell.check(&["del", "name", "other", "missing"], 0, "2\n");
    shell.check(&["del", "missing"], 1, "0\n");
    shell.check(&["put", "soon", "gone", "--expire", "-1"], 2, "");

    let (code, table, errors) = shell.run(&["status"]);
    assert_eq!(code, Some(0), "{errors}");
    assert!(table.contains("node 1 leads") && table.contains("leader"), "{table}");
    let (_, json, _) = shell.run(&["status", "--json"]);
    assert!(json.contains("\"leader\": 1") && json.contains("\"wal_bytes\""), "{json}");
    cluster.stop();
}

#[test]
fn a_script_compares_and_then_does_one_thing_or_the_other() {
    let directory = tempfile::tempdir().unwrap();
    let cluster = Cluster::start(directory.path(), 1);
    let shell = Shell { endpoint: cluster.endpoints() };
    shell.check(&["put", "stock", "1"], 0, "");
    let script = b"value(\"stock\") > \"0\"\n\nincr stock -1\nput order/7 'paid in full'\n\n\
        get stock\nget --prefix order/\ndel none\n";
    let run = |input: &[u8]| shell.run_with_input(&["txn"], input);
    let (code, printed, errors) = run(script);
    assert_eq!((code, &*printed), (Some(0), "SUCCESS\n\n0\n\nOK\n"), "{errors}");
    let (code, printed, errors) = run(script);
    let expected = "FAILURE\n\nstock\n0\n\norder/7\npaid in full\n\n0\n";
    assert_eq!((code, &*printed), (Some(1), expected), "{errors}");

    let file = directory.path().join("script");
    std::fs::write(&file, "\nappend stock 5\nincr order/7\n").unwrap();
    let (code, printed, _) = shell.run(&["txn", file.to_str().unwrap()]);
    assert_eq!(code, Some(0));
    assert!(
        printed.starts_with("SUCCESS\n\n2\n\nERROR ") && printed.contains("not an integer"),
        "{printed}"
    );
    let (code, _, errors) = run(b"stock > 0\n\nget stock\n");
    assert_eq!(code, Some(2));
    assert!(errors.contains("line 1"), "{errors}");

    // As Windows saves it (BOM and CRLF, in UTF-8 or UTF-16), and with CR alone.
    let script = "\u{feff}exists(\"stock\")\r\n\r\nput a caf\u{e9}\r\nget a\r\n";
    let wide: Vec<u8> = script.encode_utf16().flat_map(u16::to_le_bytes).collect();
    let old_mac = script.replace('\n', "");
    for saved in [script.as_bytes(), &wide, old_mac.as_bytes()] {
        assert_eq!(run(saved).1, "SUCCESS\n\nOK\n\na\ncaf\u{e9}\n");
    }
    let (code, _, errors) = run(b"\nput a caf\xe9\n");
    assert_eq!(code, Some(2));
    assert!(errors.contains("line 2 of the script is not UTF-8"), "{errors}");
    cluster.stop();
}

#[test]
fn a_reader_that_has_had_enough_is_no_error() {
    let directory = tempfile::tempdir().unwrap();
    let cluster = Cluster::start(directory.path(), 1);
    let shell = Shell { endpoint: cluster.endpoints() };
    let large = vec![b'x'; 1 << 20];
    assert_eq!(shell.run_with_input(&["put", "large", "-"], &large).0, Some(0));
    let mut child = kontiki()
        .args(["get", "large", "--endpoint", &shell.endpoint])
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    // Closed before anything is read.
    drop(child.stdout.take());
    assert_eq!(child.wait().unwrap().code(), Some(0));
    cluster.stop();
}

#[test]
fn an_endpoint_that_is_another_port_is_named_as_such() {
    let directory = tempfile::tempdir().unwrap();
    let cluster = Cluster::start(directory.path(), 1);
    for (frontend, what) in [(0, "a port for Redis clients"), (2, "a port for HTTP")] {
        let shell = Shell { endpoint: format!("127.0.0.1:{}", cluster.port(0, frontend)) };
        for words in [&["get", "a", "--timeout", "1"][..], &["put", "a", "b"], &["status"]] {
            let (code, _, errors) = shell.run(words);
            assert_eq!(code, Some(2), "{words:?}: {errors}");
            assert!(errors.contains(what), "{words:?}: {errors}");
            assert!(!errors.contains("unknown"), "{words:?}: {errors}");
        }
    }
    let shell = Shell { endpoint: format!("http://{}/", cluster.grpc(0)) };
    shell.check(&["put", "a", "b"], 0, "");
    shell.check(&["get", "a"], 0, "b\n");
}

#[test]
fn a_read_without_a_majority_only_says_that_there_is_no_answer() {
    let directory = tempfile::tempdir().unwrap();
    let mut cluster = Cluster::start(directory.path(), 3);
    cluster.kill_node(1);
    cluster.kill_node(2);
    let shell = Shell { endpoint: cluster.grpc(0) };
    let mut errors = String::new();
    // The leader's lease lets it serve reads alone for a moment.
    wait_until("its lease is over", || {
        let (code, _, said) = shell.run(&["get", "a", "--timeout", "1"]);
        errors = said;
        code == Some(2)
    });
    assert!(errors.contains("hint: are the nodes running"), "{errors}");
    for about_writes in ["unknown", "executed"] {
        assert!(!errors.contains(about_writes), "{errors}");
    }
}

#[test]
fn a_member_that_comes_back_without_its_data_is_reported_by_the_others() {
    let directory = tempfile::tempdir().unwrap();
    let mut cluster = Cluster::start(directory.path(), 3);
    cluster.kill_node(2);
    let says = |what| log_of(directory.path(), 0).contains(what);
    wait_until("it is missed", || says("is unreachable"));
    std::fs::remove_dir_all(cluster.data_dir(2)).unwrap();
    cluster.start_node(2);
    wait_until("its loss is told", || says("n3 has lost its data"));
}

#[test]
fn a_watch_prints_a_line_for_every_change() {
    let directory = tempfile::tempdir().unwrap();
    let cluster = Cluster::start(directory.path(), 1);
    let shell = Shell { endpoint: cluster.endpoints() };
    shell.check(&["put", "a/1", "one"], 0, "");
    let words = ["watch", "a/", "--json", "--from", "1", "--endpoint"];
    let mut args: Vec<String> = words.map(str::to_owned).into();
    args.push(cluster.endpoints());
    let mut watch = Process::start(&args, &directory.path().join("watch.log"));
    let mut expect = |end: &str| {
        let line = watch.wait_for_line("{\"revision\":").unwrap();
        assert!(line.ends_with(end), "{line}");
    };
    expect(r#","type":"put","key":"a/1","value":"one"}"#);
    shell.check(&["put", "b", "other"], 0, "");
    shell.check(&["del", "a/1"], 0, "1\n");
    expect(r#","type":"delete","key":"a/1"}"#);
}

#[test]
fn a_watch_of_several_groups_goes_on_where_a_line_says() {
    let directory = tempfile::tempdir().unwrap();
    let cluster = Cluster::start(directory.path(), 1);
    let shell = Shell { endpoint: cluster.endpoints() };
    shard(&cluster, &["join", "2", "--nodes", "1"]);
    let watch = |from: &str, log| {
        let words = ["watch", "key-", "--json", "--from", from, "--endpoint"];
        let mut args: Vec<String> = words.map(str::to_owned).into();
        args.push(cluster.endpoints());
        Process::start(&args, &directory.path().join(log))
    };
    let next = |watch: &mut Process| {
        let line = watch.wait_for_line("{\"revision\":").unwrap();
        let line: serde_json::Value = serde_json::from_str(&line).unwrap();
        let text = |name: &str| line[name].as_str().unwrap().to_owned();
        (text("key"), text("from"), line["group"].as_u64().unwrap())
    };
    let mut first = watch("1", "first.log");
    for number in 0..12 {
        shell.check(&["put", &format!("key-{number}"), "x"], 0, "");
    }
    let printed: Vec<_> = (0..12).map(|_| next(&mut first)).collect();
    let groups: BTreeSet<_> = printed.iter().map(|(.., group)| *group).collect();
    assert_eq!(groups, BTreeSet::from([1, 2]));
    let mut again = watch(&printed[5].1, "again.log");
    let expected: BTreeSet<_> = printed[5..].iter().map(|(key, ..)| key.clone()).collect();
    let found: BTreeSet<_> = (5..12).map(|_| next(&mut again).0).collect();
    assert_eq!(found, expected);
}

#[test]
fn get_of_a_collection_says_how_to_read_it() {
    let directory = tempfile::tempdir().unwrap();
    let cluster = Cluster::start(directory.path(), 1);
    let shell = Shell { endpoint: cluster.endpoints() };
    wait_until("the hash is written", || {
        let mut redis = std::net::TcpStream::connect(cluster.address(0, 0)).unwrap();
        redis.write_all(b"HSET hash f v\r\nQUIT\r\n").unwrap();
        std::io::read_to_string(redis).unwrap().starts_with(':')
    });
    let (code, _, errors) = shell.run(&["get", "hash"]);
    assert_ne!(code, Some(0));
    assert!(errors.contains("not a string"), "{errors}");
    assert!(errors.contains("redis-cli TYPE"), "{errors}");
}
