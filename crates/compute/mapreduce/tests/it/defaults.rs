//! What a job leaves out, leaves behind and shows to other users of its machine.

use std::fs;
use std::io::{BufRead as _, BufReader};
use std::process::{Command, Stdio};

use crate::lab::{Lab, Process, eventually, failed, succeeded};
use crate::objects::stores::Store;

/// `run` with one worker and this mapper, which is a shell script.
fn streaming(lab: &Lab, script: &str) -> Command {
    let mut command = lab.program();
    command.args(["run", "-w1", "-iin", "-oout", "--map", &format!("sh -c '{script}'")]);
    command.current_dir(lab.path(""));
    command
}

#[test]
fn truncated_files_are_skipped_listed_and_counted() {
    let lab = Lab::new(0);
    let words: String = (0..50_000).map(|word| format!("{word}\n")).collect();
    fs::write(lab.input().join("cut"), words).unwrap();
    succeeded(&Command::new("gzip").arg(lab.input().join("cut")).output().unwrap());
    let cut = fs::File::options().write(true).open(lab.input().join("cut.gz")).unwrap();
    cut.set_len(cut.metadata().unwrap().len() - 500).unwrap();
    fs::write(lab.input().join("good"), "word\n").unwrap();
    assert!(failed(&lab.run("wordcount", &["-w1"])).contains("--skip-bad-files N"));
    fs::write(lab.input().join("cut.parquet"), "PAR1 and no footer").unwrap();
    let said = failed(&lab.run("wordcount", &["-w1", "--skip-bad-files=1"]));
    assert!(said.contains("more than 1 bad files"), "{said}");

    succeeded(&lab.run("wordcount", &["-w1", "--skip-bad-files=2"]));
    assert_eq!(lab.lines(), ["word\t1"]);
    let read = |name: &str| fs::read_to_string(lab.output().join("_kontiki").join(name));
    let list = read("skipped.jsonl").unwrap();
    assert!(list.contains(r#"cut.gz","error":"#) && list.contains(r#"cut.parquet","#), "{list}");
    assert!(read("receipt.json").unwrap().contains(r#""skipped_files": 2"#));
    succeeded(&lab.program().arg("verify").arg(lab.output()).output().unwrap());

    for name in ["cut.gz", "cut.parquet"] {
        fs::remove_file(lab.input().join(name)).unwrap();
    }
    succeeded(&lab.run("wordcount", &["-w1", "--overwrite"]));
    assert!(read("skipped.jsonl").is_err());
}

#[test]
fn a_parquet_file_with_a_damaged_page_is_skipped() {
    let lab = Lab::new(0);
    let good = include_bytes!("../../../kmeans/tests/testdata/iris.parquet");
    let mut damaged = good.to_vec();
    damaged[good.len() / 4..][..300].fill(0xff);
    fs::write(lab.input().join("damaged.parquet"), damaged).unwrap();
    fs::write(lab.input().join("good.parquet"), good).unwrap();
    let convert = ["-w1", "--arg=output=jsonl"];
    assert!(failed(&lab.run("convert", &convert)).contains("--skip-bad-files N"));
    succeeded(&lab.run("convert", &[&convert[..], &["--skip-bad-files=1"]].concat()));
    assert_eq!(lab.lines().len(), 150);
    let list = fs::read_to_string(lab.output().join("_kontiki/skipped.jsonl")).unwrap();
    assert!(list.contains(r#"damaged.parquet","error":"#), "{list}");
}

/// A table with 64 KiB for each key.
fn table(keys: &mut dyn Iterator<Item = usize>) -> String {
    let row = |key: usize| format!("{key},{}\n", "x".repeat(64 << 10));
    format!("key,text\n{}", keys.map(row).collect::<String>())
}

#[test]
fn a_large_table_for_an_object_store_is_reduced_in_parallel_too() {
    let store = Store::start(|_| true);
    let lab = Lab::new(0).on_store("s3://lab/out", store.environment());
    fs::write(lab.input().join("a.csv"), table(&mut (0..260).rev())).unwrap();
    succeeded(&lab.run("sort", &["-w1", "--slots=2", "--arg=by=key"]));
    assert!(store.get("lab/out/mr-out-0").unwrap() == table(&mut (0..260)).as_bytes());
    assert!(store.get("lab/out/mr-out-1").is_none());
    let receipt = store.get("lab/out/_kontiki/receipt.json").unwrap();
    let receipt: mapreduce::core::Receipt = serde_json::from_slice(&receipt).unwrap();
    assert_eq!(receipt.reduces.iter().filter(|it| it.done.output.records > 1).count(), 2);
    succeeded(&lab.program().args(["verify", "s3://lab/out"]).output().unwrap());
}

#[test]
fn a_large_table_is_reduced_in_parallel_and_published_as_one_file() {
    let lab = Lab::new(0);
    fs::write(lab.input().join("a.csv"), table(&mut (0..260).rev())).unwrap();
    let summary = succeeded(&lab.run("sort", &["-w1", "--slots=2", "--arg=by=key"]));
    assert!(summary.contains("1 file in"), "{summary}");
    let file = lab.output().join("mr-out-0");
    assert!(fs::read_to_string(&file).unwrap() == table(&mut (0..260)));
    let receipt = fs::read(lab.output().join("_kontiki/receipt.json")).unwrap();
    let receipt: mapreduce::core::Receipt = serde_json::from_slice(&receipt).unwrap();
    assert_eq!(receipt.reduces.iter().filter(|it| it.done.output.records > 1).count(), 2);
    let verify = || lab.program().arg("verify").arg(lab.output()).output().unwrap();
    succeeded(&verify());
    fs::write(file, "key,text\n").unwrap();
    assert!(String::from_utf8_lossy(&verify().stderr).contains("was altered"));
}

#[test]
fn no_program_outlives_its_task_or_its_killed_worker() {
    let lab = Lab::new(1);
    // The first attempt kills its worker. Both leave a child behind.
    let script = "sleep 600 >/dev/null 2>&1 & echo $! >>children; \
                  if mkdir first; then kill -s KILL $PPID; wait; fi; cat";
    succeeded(&streaming(&lab, script).output().unwrap());
    let children = fs::read_to_string(lab.path("children")).unwrap();
    assert!(children.lines().count() >= 2, "{children}");
    for child in children.lines() {
        // A container's first process may never reap an orphan.
        let stat = || fs::read_to_string(format!("/proc/{child}/stat"));
        eventually("the child has ended", || !stat().is_ok_and(|it| it.contains("(sleep) S")));
    }
}

#[test]
fn the_console_shows_commands_paths_and_errors_only_with_its_secret() {
    let lab = Lab::new(1);
    // The first attempt fails, and the second lasts as long as the test's directory.
    let script = "if mkdir first; then echo private-row >&2; exit 1; fi; touch second; \
                  while [ -e second ]; do sleep 0.05; done";
    let mut command = streaming(&lab, script);
    let command = command.arg("--http-listen=127.0.0.1:0").stderr(Stdio::piped());
    let mut run = Process(command.stdout(Stdio::null()).spawn().unwrap());
    let mut lines = BufReader::new(run.0.stderr.take().unwrap()).lines().map(Result::unwrap);
    let url = lines.find(|line| line.contains("The console is at")).unwrap();
    let (address, secret) = url.split_once("/?secret=").unwrap();
    let port = address.rsplit(':').next().unwrap().parse().unwrap();
    let get = |query: &str| testkit::http::get(port, &format!("/console/{query}"), "");
    eventually("the second attempt runs", || lab.path("second").exists());

    let rebound = "GET /console/state HTTP/1.0\r\nHost: site.example\r\n\r\n";
    let rebound = testkit::http::exchange(("127.0.0.1", port), rebound).unwrap();
    assert!(rebound.contains(" 403 "), "{rebound}");
    let state = get("state");
    let job = state.split(r#""id":""#).nth(1).unwrap().split('"').next().unwrap();
    let pages = |secret: &str| {
        let query = |name: &str| get(&format!("{name}?job={job}&secret={secret}"));
        ["state", "job", "timeline"].map(query).concat()
    };
    eventually("the owner sees the error", || pages(secret).contains("private-row"));
    let (private, public) = (pages(secret), [pages(""), pages(&"0".repeat(64))].concat());
    assert!(public.contains(": failed") && public.contains("403 Forbidden"), "{public}");
    for text in ["private-row", "mkdir", &lab.place()] {
        assert!(private.contains(text) && !public.contains(text), "{text}: {public}");
    }
    fs::remove_file(lab.path("second")).unwrap();
    let rest = Vec::from_iter(lines);
    assert!(run.0.wait().unwrap().success(), "{rest:?}");
}
