//! `groupby` on Parquet as real processes: its receipt, and a worker that is killed.

use std::fs;

use crate::cluster::Cluster;
use crate::lab::{Lab, eventually, read_lines, succeeded};

/// Writes `in/a.parquet`, and returns the expected lines of [`GROUPBY`].
fn write_table(lab: &Lab) -> Vec<String> {
    let row = |at| format!("{},2,an unused note\n", at % 1_000);
    let rows: String = (0..3_000).map(row).collect();
    let csv = lab.input().join("a.csv");
    fs::write(&csv, format!("key,amount,note\n{rows}")).unwrap();
    let flags = ["--arg", "output=parquet", "--workers", "1", "--reduces", "1"];
    succeeded(&lab.run("convert", &flags));
    fs::remove_file(csv).unwrap();
    let converted = lab.output().join("mr-out-0.parquet");
    fs::rename(converted, lab.input().join("a.parquet")).unwrap();
    fs::remove_dir_all(lab.output()).unwrap();
    let lines = (0..1_000).map(|key| format!("{key},6"));
    let mut lines: Vec<String> = lines.chain(["key,sum(amount)".to_owned()]).collect();
    lines.sort();
    lines
}

const GROUPBY: [&str; 3] = ["--arg=by=key", "--arg=agg=sum(amount)", "--arg=output=csv"];

#[test]
fn a_receipt_covers_the_columns_that_were_read() {
    let lab = Lab::new(0);
    let expected = write_table(&lab);
    let flags = [&GROUPBY[..], &["--workers", "2", "--audit", "1"]].concat();
    succeeded(&lab.run("groupby", &flags));
    assert_eq!(lab.lines(), expected);
    let verify = || {
        let output = lab.program().arg("verify").arg(lab.output()).output();
        output.unwrap().status.code()
    };
    assert_eq!(verify(), Some(0));
    let path = lab.input().join("a.parquet");
    let original = fs::read(&path).unwrap();
    // The dictionary pages of `note` and `amount`, which are too short to be compressed.
    for (stored, code) in [(&b"an unused note"[..], 0), (&2_i64.to_le_bytes(), 1)] {
        let mut windows = original.windows(stored.len());
        let mut altered = original.clone();
        altered[windows.position(|window| window == stored).unwrap()] += 1;
        fs::write(&path, altered).unwrap();
        assert_eq!(verify(), Some(code));
    }
}

#[test]
fn lost_partial_aggregates_are_computed_again() {
    let lab = Lab::new(0);
    let expected = write_table(&lab);
    let cluster = Cluster::new(&lab);
    let first = cluster.worker();
    let [input, output] = [lab.input(), lab.output()].map(|path| path.display().to_string());
    // So many reduce tasks that the worker is killed long before the last.
    let submit = ["submit", "groupby", "--detach", "--reduces", "60"];
    let places = ["--input", &input, "--output", &output];
    let job = cluster.ask(&[&submit[..], &places, &GROUPBY].concat());
    eventually("a map is done", || cluster.logs(job.trim()).contains("done"));
    drop(first);
    let _second = cluster.worker();
    cluster.wait(job.trim());
    assert_eq!(read_lines(&lab.output()), expected);
    succeeded(&lab.program().args(["verify", &output]).output().unwrap());
}

#[test]
fn jobs_that_decode_only_part_of_a_table_have_valid_receipts() {
    let lab = Lab::new(0);
    let expected = write_table(&lab);
    let verify = |output: &std::path::Path| {
        succeeded(&lab.program().arg("verify").arg(output).output().unwrap());
    };
    succeeded(&lab.run("top", &["--arg=by=key", "--arg=n=1", "--arg=output=csv", "--workers=1"]));
    assert_eq!(lab.lines(), ["999,2,an unused note", "key,amount,note"]);
    verify(&lab.output());
    let (input, then) =
        (lab.input().display().to_string(), format!("groupby {}", GROUPBY.join(" ")));
    succeeded(
        &lab.run("join", &["--input", &input, "--then", &then, "--overwrite", "--workers=1"]),
    );
    let tripled: Vec<String> = expected.iter().map(|line| line.replace(",6", ",18")).collect();
    assert_eq!(lab.lines(), tripled);
    let output = lab.output();
    verify(&output.with_file_name(format!("_{}.steps/1", output.file_name().unwrap().display())));
}

#[test]
fn late_codes_in_a_large_table_are_read_as_text() {
    let lab = Lab::new(0);
    let rows = format!("1000,1,{}\n", "x".repeat(200)).repeat(3_000);
    let table = format!("code,part,note\n{rows}1E3,1,x\n1000,1.0,x\n{rows}AB12,b,x\n");
    fs::write(lab.input().join("a.csv"), table).unwrap();
    succeeded(&lab.run("groupby", &["--arg=by=code,part", "--workers=2"]));
    assert_eq!(
        lab.lines(),
        ["1000,1,6000", "1000,1.0,1", "1E3,1,1", "AB12,b,1", "code,part,count"]
    );
    let other = lab.input().with_file_name("b.csv");
    fs::write(&other, "id,name\n1E3,odd\n7,plain\n").unwrap();
    let input = other.display().to_string();
    let join = ["--input", &input, "--arg=on=code=id", "--workers=1", "--overwrite"];
    succeeded(&lab.run("join", &join));
    assert_eq!(lab.lines(), ["1E3,1,x,odd", "code,part,note,name"]);

    let mut cluster = Cluster::new(&lab);
    let _worker = cluster.worker();
    let [input, output] = [lab.input(), lab.output()].map(|path| path.display().to_string());
    let submit = ["submit", "groupby", "--arg=by=code", "--detach", "--overwrite"];
    let job = cluster.ask(&[&submit[..], &["--input", &input, "--output", &output]].concat());
    cluster.wait(job.trim());
    assert_eq!(lab.lines(), ["1000,6001", "1E3,1", "AB12,1", "code,count"]);
    cluster.restart();
    cluster.wait(job.trim());
}
