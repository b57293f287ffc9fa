//! Jobs as steps of a pipeline: tables, side files, standard error, and replacing an output.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Output, Stdio};

use crate::lab::{Lab, failed, succeeded};

/// Runs a job in the lab's directory, into `out`.
fn run(lab: &Lab, words: &[&str]) -> Output {
    let mut command = lab.program();
    command.current_dir(lab.path("")).stdin(Stdio::null());
    command.args(["run", "--workers", "2", "--output", "out"]);
    command.args(words).output().unwrap()
}

fn verify(lab: &Lab) {
    succeeded(&lab.program().arg("verify").arg(lab.output()).output().unwrap());
}

/// Every file under a directory.
fn files(dir: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let mut found = BTreeMap::new();
    for entry in fs::read_dir(dir).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            found.extend(files(&path));
        } else {
            found.insert(path.clone(), fs::read(path).unwrap());
        }
    }
    found
}

#[test]
fn a_failed_overwrite_leaves_the_earlier_output_intact() {
    let lab = Lab::new(1);
    succeeded(&run(&lab, &["words", "--input", "in", "--reduces", "3"]));
    let before = files(&lab.output());
    let again = |map| run(&lab, &["--map", map, "--input", "in", "--overwrite"]);
    let text = failed(&again("sh -c 'echo broken >&2; exit 1'"));
    assert!(text.contains("_kontiki/pending/history.jsonl"), "{text}");
    assert!(text.contains("`sh -c 'echo broken >&2; exit 1'` ended"), "{text}");
    let after = files(&lab.output());
    for (path, bytes) in &before {
        assert!(after.get(path) == Some(bytes), "{}", path.display());
    }
    verify(&lab);
    succeeded(&again("echo new"));
    verify(&lab);
    assert!(lab.lines().iter().all(|line| line == "new"));
    assert_eq!(files(&lab.output()).len(), before.len() - 1, "one part fewer, and no remains");
    let history = lab.output().join("_kontiki/history.jsonl");
    assert_ne!(fs::read(&history).unwrap(), before[&history]);
}

#[test]
fn a_map_only_job_ships_its_files_and_keeps_standard_error() {
    let lab = Lab::new(0);
    fs::create_dir(lab.path("code")).unwrap();
    let script = "#!/bin/sh\necho starting >&2\ntail -n +2 | sed -f rules\n";
    fs::write(lab.path("code/map.sh"), script).unwrap();
    fs::write(lab.path("code/rules"), "s/,/;/\n").unwrap();
    let rows: String = (0..20).rev().map(|n| format!("E,{n}") + "\n").collect();
    fs::write(lab.path("sales.csv"), format!("region,amount\n{rows}")).unwrap();
    let job = "--map ./map.sh --file code/map.sh --file code/rules --reduces 0 --header repeat \
               --input sales.csv";
    let said = succeeded(&run(&lab, &job.split(' ').collect::<Vec<_>>()));
    let part = |at| fs::read_to_string(lab.output().join(format!("mr-out-{at}"))).unwrap();
    assert_eq!(part(0) + &part(1), rows.replace(',', ";"));
    verify(&lab);
    assert!(said.contains("/_kontiki/logs/run"), "{said}");
    let logs = files(&lab.output().join("_kontiki/logs"));
    assert!(logs.len() >= 2 && logs.values().all(|text| text == b"starting\n"), "{logs:?}");
}

#[test]
fn a_join_reads_tables() {
    let lab = Lab::new(0);
    fs::write(lab.path("a.csv"), "name,id\nAnn,1\nBob,2\n").unwrap();
    fs::write(lab.path("b.jsonl"), "{\"id\":1,\"town\":\"Oslo\"}\n").unwrap();
    let job = ["join", "--arg", "on=id", "--arg", "how=left", "--input", "a.csv", "b.jsonl"];
    succeeded(&run(&lab, &job));
    assert_eq!(lab.lines(), ["1,Ann,Oslo", "2,Bob,", "id,name,town"]);
    verify(&lab);
}

#[test]
fn what_cannot_work_is_refused_before_the_job_starts() {
    let lab = Lab::new(1);
    for (job, part) in [
        ("words --input /dev/stdin", "save the data to a file"),
        ("words --input in --reduces 0", "map-only"),
        ("--map cat --file missing.py --input in", "cannot read --file missing.py"),
        ("join --input in", "exactly two inputs"),
    ] {
        let text = failed(&run(&lab, &job.split(' ').collect::<Vec<_>>()));
        assert!(text.contains(part), "{text}");
        assert!(!lab.output().exists(), "{job}");
    }
}

#[test]
fn a_step_knows_the_header_and_delimiter_of_the_one_before() {
    let lab = Lab::new(0);
    let chain = |job: &str, then: &str, table: &str| {
        fs::write(lab.path("a.csv"), table).unwrap();
        let words = job.split(' ').chain(["--input", "a.csv", "--then", then, "--overwrite"]);
        succeeded(&run(&lab, &words.collect::<Vec<_>>()));
        lab.lines()
    };
    let json = "convert --arg output=jsonl";
    let found = chain("groupby --arg by=k --arg agg=max(v)", json, "k,v\na,x\n");
    assert_eq!(found, [r#"{"k":"a","max(v)":"x"}"#]);
    let found = chain("groupby --arg by=k", json, "k\nk\n");
    assert_eq!(found, [r#"{"k":"k","count":1}"#]);
    let found = chain("groupby --arg by=k", json, "k,v\n\"a\tb\",1\n\"c\td\",2\n");
    assert_eq!(found, [r#"{"k":"a\tb","count":1}"#, r#"{"k":"c\td","count":1}"#]);
    fs::write(lab.path("b.csv"), "id,m\n2,b\n").unwrap();
    let found = chain("join --input b.csv", "groupby", "id,n\n1,a\n");
    assert_eq!(found, ["0", "count"]);
}

#[test]
fn a_step_knows_the_nulls_and_types_of_the_one_before() {
    let lab = Lab::new(0);
    fs::write(lab.path("a.csv"), "tail,speed,model\nN1,NA,3.1\nN2,432,3.10\nN3,NA,3.1\n").unwrap();
    fs::write(lab.path("b.csv"), "tail,owner\nN1,Ann\nN2,Bob\nN3,Ann\n").unwrap();
    let join = "join --arg key=tail --arg null=NA --schema model:text --input a.csv b.csv";
    let then = [
        "--then=groupby --arg by=model --arg agg=count(speed) --arg output=parquet",
        "--then=sort --arg by=model --arg order=desc --arg output=csv --reduces 1",
    ];
    succeeded(&run(&lab, &join.split(' ').chain(then).collect::<Vec<_>>()));
    let rows = fs::read_to_string(lab.output().join("mr-out-0")).unwrap();
    assert_eq!(rows, "model,count(speed)\n3.10,1\n3.1,0\n");
    verify(&lab);
}

#[test]
fn outputs_whose_headers_differ_are_not_matched_by_position() {
    let lab = Lab::new(0);
    let rows: String = (0..20).map(|n| format!("x{n},y{n}\n")).collect::<Vec<_>>().concat();
    fs::write(lab.path("t.csv"), format!("a,b\n{rows}")).unwrap();
    let job = |line: &str| run(&lab, &line.split(' ').collect::<Vec<_>>());
    for (by, name) in [("a,b", "ab"), ("a,b", "same"), ("b,a", "ba")] {
        succeeded(&job(&format!("groupby --arg by={by} --reduces 3 --input t.csv")));
        fs::rename(lab.output(), lab.path(name)).unwrap();
    }
    let text = failed(&job("groupby --arg by=a --input ab --input ba"));
    assert!(text.contains("has other columns than"), "{text}");
    succeeded(&job("groupby --arg by=a --input ab --input same"));
    assert_eq!(lab.lines().iter().filter(|it| it.ends_with(",2")).count(), 20);
}
