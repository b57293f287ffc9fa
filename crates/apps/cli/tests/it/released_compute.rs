//! The jobs, outputs, models and pools that released versions stored still open, with their contents.
//!
//! `tests/released/COMMIT/compute.tar.zst` is what the binary of that commit left behind, with its
//! coordinator and its pool killed. `compute.expected.json` has the contents. Jobs and receipts name
//! their files by absolute paths, so each archive is unpacked to a fixed place, under a lock.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Command;

use serde_json::Value;

use crate::cluster::{Process, wait_until};
use crate::workdir::{Workdir, expect_code};

/// Checks a pickled estimator. Its arguments are the pickle and what is expected of it.
const ESTIMATOR: &str = "
import json, math, pickle, sys, sklearn.base
model, expected = pickle.load(open(sys.argv[1], 'rb')), json.loads(sys.argv[2])
rows = expected['rows']
assert model.get_params().items() >= expected['params'].items(), model.get_params()
assert model.inertia_ == expected['inertia']
assert model.predict(rows).tolist() == expected['predict']
assert math.isclose(model.score(rows), expected['score']), model.score(rows)
assert len(sklearn.base.clone(model).fit(rows).labels_) == len(rows)
";

/// Checks the values and types of the tables of `76200ece`, given its root and its tables.
const TABLES: &str = "
import json, sys, kontiki
root, expected = sys.argv[1], json.loads(sys.argv[2])
def texts(location, names=None):
    rows = kontiki.Result(location).rows()
    return sorted([str(row[name]) for name in names or row] for row in rows)
def types(location):
    return {it.name: str(it.type) for it in kontiki.Result(location).to_arrow().schema}
for name, digits in ('typed', 38), ('rows', 14):
    assert texts(name) == expected['by_shop_and_day'], texts(name)
    assert [*types(name).values()] == ['string', 'date32[day]', f'decimal128({digits}, 2)']
for row in kontiki.Result(f'{root}/mr/rows').rows():
    assert [type(it).__name__ for it in row.values()] == ['str', 'date', 'Decimal'], row
for name in 'batches', 'open-batches':
    assert texts(f'{root}/mr/{name}') == expected['by_shop'], name
assert texts('open-join', ['id', 'shop', 'town', 'price']) == expected['joined']
stored = __import__('pyarrow.parquet').parquet.read_schema(f'{root}/mr/in/orders/0.parquet')
assert types('open-join').items() >= {it.name: str(it.type) for it in stored}.items(), stored
";

/// An unpacked archive, which no other process uses meanwhile.
struct Release {
    root: String,
    expected: Value,
    work: Workdir,
    _lock: File,
}

impl Release {
    fn unpack(commit: &str) -> Self {
        let released = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/released").join(commit);
        let expected = fs::read(released.join("compute.expected.json")).unwrap();
        let expected: Value = serde_json::from_slice(&expected).unwrap();
        let root = expected["root"].as_str().unwrap().to_owned();
        // Another user's lock file can be read but not written.
        let lock = format!("{root}.lock");
        let lock = File::open(&lock).or_else(|_| File::create(&lock)).unwrap();
        lock.lock().unwrap();
        if Path::new(&root).exists() {
            fs::remove_dir_all(&root).unwrap();
        }
        let archive = zstd::Decoder::new(File::open(released.join("compute.tar.zst")).unwrap());
        tar::Archive::new(archive.unwrap()).unpack(Path::new(&root).parent().unwrap()).unwrap();
        Self { root, expected, work: Workdir::new(), _lock: lock }
    }

    fn text(&self, pointer: &str) -> &str {
        self.expected.pointer(pointer).unwrap().as_str().unwrap()
    }

    /// An expected list or map, as lines.
    fn lines(&self, pointer: &str, separator: char) -> Vec<String> {
        let text = |value: &Value| value.as_str().map_or_else(|| value.to_string(), str::to_owned);
        let found = self.expected.pointer(pointer).unwrap();
        let Some(map) = found.as_object() else {
            return found.as_array().unwrap().iter().map(text).collect();
        };
        sorted(map.iter().map(|(key, value)| format!("{key}{separator}{}", text(value))).collect())
    }

    /// A command in which `$ROOT` stands for the archive's directory.
    fn command(&self, line: &str) -> Command {
        self.work.command(&line.replace("$ROOT", &self.root))
    }

    #[track_caller]
    fn succeeds(&self, line: &str) -> String {
        expect_code(&mut self.command(line), 0)
    }

    /// The files of an output, in order.
    fn files(&self, output: &str) -> Vec<PathBuf> {
        let output = output.replace("$ROOT", &self.root);
        let names = self.work.list(&output).into_iter().filter(|it| it.starts_with("mr-out-"));
        names.map(|name| self.work.path(&output).join(name)).collect()
    }

    fn output(&self, output: &str) -> Vec<String> {
        let text: String =
            self.files(output).iter().map(|it| fs::read_to_string(it).unwrap()).collect();
        text.lines().map(str::to_owned).collect()
    }

    /// Checks that an output verifies until one of its files is altered.
    fn verify_and_alter(&self, output: &str) {
        self.succeeds(&format!("mr verify {output}"));
        let file = &self.files(output)[0];
        fs::write(file, [fs::read(file).unwrap(), b"x\n".to_vec()].concat()).unwrap();
        let said = expect_code(&mut self.command(&format!("mr verify {output}")), 2);
        assert!(said.contains("was altered"), "{said}");
    }

    fn predict(&self, arguments: &str) -> Vec<String> {
        self.succeeds(&format!("kmeans predict {arguments} --output labels"));
        self.work.read("labels").lines().map(str::to_owned).collect()
    }

    /// Opens the killed coordinator's store, and lets a worker finish these jobs.
    fn finish_jobs(&self, finished: &str, unfinished: &[&str]) {
        let line = format!("mr coordinator --listen 127.0.0.1:0 --store {}/mr/jobs", self.root);
        let mut coordinator = self.work.start(&line, "coordinator.log");
        let at = coordinator.wait_for_line("ready").unwrap().replace("ready", "--endpoint");
        let has_succeeded = |job: &str| {
            let list = self.succeeds(&format!("mr list {at}"));
            let line = list.lines().find(|line| line.contains(job)).unwrap();
            assert!(!line.contains("failed"), "{}", self.succeeds(&format!("mr logs {job} {at}")));
            line.contains("succeeded")
        };
        assert!(has_succeeded(finished));
        let _worker =
            self.work.start(&format!("mr worker {at} --slots 1 --dir work"), "worker.log");
        wait_until("the jobs have succeeded", || unfinished.iter().all(|job| has_succeeded(job)));
    }

    /// Makes `python3` the interpreter that has these modules; false if there is none.
    fn use_python(&self, modules: &[&str]) -> bool {
        use std::os::unix::fs::PermissionsExt as _;
        let Some(python) = testkit::peers::python(modules) else { return false };
        let found = Command::new(python).args(["-c", "import sys; print(sys.executable)"]).output();
        let python = String::from_utf8(found.unwrap().stdout).unwrap();
        self.work.write("bin/python3", &format!("#!/bin/sh\nexec '{}' \"$@\"\n", python.trim()));
        fs::set_permissions(self.work.path("bin/python3"), fs::Permissions::from_mode(0o755))
            .unwrap();
        true
    }

    /// Runs a script with the Python package, a path in the archive and some expected values.
    fn python(&self, script: &str, path: &str, pointer: &str) {
        let mut command = Command::new(self.work.path("bin/python3"));
        command.args(["-B", "-c", script, &format!("{}{path}", self.root)]);
        command.arg(self.expected.pointer(pointer).unwrap().to_string());
        command.env("PYTHONPATH", concat!(env!("CARGO_MANIFEST_DIR"), "/../../../python"));
        command.env("KONTIKI_PROGRAM", env!("CARGO_BIN_EXE_kontiki"));
        expect_code(command.current_dir(self.work.path("")), 0);
    }
}

impl Drop for Release {
    fn drop(&mut self) {
        // If this fails, the next run removes it.
        let _kept = fs::remove_dir_all(&self.root);
    }
}

fn sorted(mut lines: Vec<String>) -> Vec<String> {
    lines.sort();
    lines
}

#[test]
fn the_models_and_jobs_of_cbb5205_open() {
    let release = Release::unpack("cbb5205");
    let scaled = "--centroids $ROOT/kmeans/scaled/centroids.csv --input $ROOT/kmeans/new.csv";
    assert_eq!(
        release.predict(&format!("{scaled} --missing mean")),
        release.lines("/kmeans/scaled", ' ')
    );
    let cosine = "--centroids $ROOT/kmeans/cosine/centroids.csv --input $ROOT/kmeans/vectors.csv";
    assert_eq!(release.predict(cosine), release.lines("/kmeans/cosine", ' '));

    release.finish_jobs(release.text("/mr/finished"), &[release.text("/mr/unfinished")]);
    // Its reducer is `uniq -c`, which puts the count first.
    let by_word = |line: &String| line.split_whitespace().rev().collect::<Vec<_>>().join(" ");
    let counts = release.output("$ROOT/mr/open").iter().map(by_word).collect();
    assert_eq!(sorted(counts), release.lines("/mr/counts", ' '));

    release.succeeds("mr run groupby --arg by=1 --arg agg=sum(2) -i $ROOT/mr/done -o sums -w 1");
    assert_eq!(release.output("sums")[1..], release.lines("/mr/sums", ','));
    release.verify_and_alter("$ROOT/mr/done");

    if release.use_python(&["cloudpickle", "sklearn"]) {
        release.python(ESTIMATOR, "/estimator.pickle", "/estimator");
    }
}

#[test]
fn the_pool_of_cbb5205_answers_its_jobs() {
    let release = Release::unpack("cbb5205");
    let line = format!("miner server 127.0.0.1:0 --data-dir {}/pool", release.root);
    let mut server: Process = release.work.start(&line, "server.log");
    let address = server.next_line().unwrap().rsplit(' ').next().unwrap().to_owned();
    let ask = |name: &str| {
        let job = &release.expected["pool"][name];
        let Value::String(answer) = &job["answer"] else { panic!("{job}") };
        let (message, max, key) = (&job["message"], &job["max"], &job["key"]);
        let said =
            release.succeeds(&format!("miner client {address} {message} {max} --job-key {key}"));
        assert_eq!(said.lines().next(), Some(answer.as_str()));
    };
    ask("finished");
    let _worker = release.work.start(&format!("miner worker {address} --threads 2"), "worker.log");
    ask("unfinished");
}

#[test]
fn the_typed_tables_and_batch_jobs_of_76200ece_open() {
    let release = Release::unpack("76200ece");
    if !release.use_python(&["cloudpickle", "pyarrow", "sklearn"]) {
        return;
    }
    release.python(ESTIMATOR, "/estimator.pickle", "/estimator");
    let unfinished =
        ["open-batches", "open-join"].map(|it| release.text(&format!("/tables/unfinished/{it}")));
    release.finish_jobs(release.text("/tables/finished"), &unfinished);
    for name in ["typed", "rows", "open-join"] {
        release.succeeds(&format!(
            "mr run convert --arg output=parquet -i $ROOT/mr/{name} -o {name} -w 1"
        ));
    }
    release.python(TABLES, "", "/tables");
    for name in ["typed", "rows", "batches", "open-batches", "open-join"] {
        release.verify_and_alter(&format!("$ROOT/mr/{name}"));
    }
}

#[test]
fn the_model_and_jobs_of_a777df59_open() {
    let release = Release::unpack("a777df59");
    let model = "--centroids $ROOT/kmeans/model/centroids.csv --input $ROOT/kmeans/new.csv";
    assert_eq!(release.predict(model), release.lines("/kmeans", ' '));

    release.succeeds("mr run --map cat --reduces 0 -i $ROOT/mr/mapped -o mapped -w 1");
    assert_eq!(release.output("mapped"), release.lines("/mr/mapped", ' '));
    release.succeeds("mr run convert --arg output=csv -i $ROOT/mr/batches -o batches -w 1");
    assert_eq!(release.output("batches")[1..], release.lines("/mr/batches", ' '));
    assert_eq!(sorted(release.output("$ROOT/mr/done")), release.lines("/mr/sums", ' '));
    for name in ["mapped", "batches", "done"] {
        release.verify_and_alter(&format!("$ROOT/mr/{name}"));
    }

    if release.use_python(&[]) {
        release.finish_jobs(release.text("/mr/finished"), &[release.text("/mr/unfinished")]);
        assert_eq!(sorted(release.output("$ROOT/mr/open")), release.lines("/mr/sums", ' '));
        release.verify_and_alter("$ROOT/mr/open");
    }
}
