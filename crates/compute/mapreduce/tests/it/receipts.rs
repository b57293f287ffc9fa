//! Receipts, audits, skipped records.

use std::fs;
use std::process::Command;

use crate::lab::{Lab, failed, program, succeeded};
use crate::objects::stores::Store;

#[test]
fn a_receipt_is_checked_again_offline() {
    let lab = Lab::new(3);
    succeeded(&lab.run("words", &["--workers", "2", "--reduces", "3", "--audit", "1"]));
    let verify = || {
        let mut command = Command::new(program());
        command.arg("verify").arg(lab.output());
        command.output().unwrap()
    };
    let text = succeeded(&verify());
    assert!(text.contains("9 shuffle transfers"), "{text}");
    assert!(text.contains("6 tasks were rerun with identical output"), "{text}");
    let svg = fs::read_to_string(lab.output().join("_kontiki/timeline.svg")).unwrap();
    assert!(svg.contains("audited, the same"));
    let file = lab.output().join("mr-out-1");
    let altered = fs::read_to_string(&file).unwrap().replacen('1', "2", 1);
    fs::write(&file, altered).unwrap();
    let text = failed(&verify());
    assert!(text.contains("mr-out-1 was altered"), "{text}");
}

/// The directory is as commit `fc7205b` left it; its inputs are gone.
#[test]
fn the_receipt_of_an_earlier_program_is_still_checked() {
    let output = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/released/out");
    let verify = |flags: &[&str]| {
        let mut command = Command::new(program());
        command.args(["verify", output]).args(flags).output().unwrap()
    };
    let text = succeeded(&verify(&["--output-only"]));
    assert!(text.contains("6,000 records in"), "{text}");
    let text = String::from_utf8(verify(&[]).stdout).unwrap();
    assert!(text.contains("/data/in/f1.txt no longer exists"), "{text}");
}

#[test]
fn inputs_that_changed_since_are_told_from_output_that_was_altered() {
    let lab = Lab::new(2);
    // A small split size, so that a file is read by several maps.
    succeeded(&lab.run("words", &["--workers", "1", "--split-size", "500"]));
    let verify = |flags: &[&str]| {
        let mut command = Command::new(program());
        command.arg("verify").arg(lab.output()).args(flags);
        let output = command.output().unwrap();
        let text = [output.stdout, output.stderr].concat();
        (output.status.code(), String::from_utf8(text).unwrap())
    };
    let (code, text) = verify(&[]);
    assert_eq!(code, Some(0), "{text}");
    assert!(text.contains("2 input files are unchanged"), "{text}");

    let file = lab.input().join("pg-0.txt");
    let original = fs::read_to_string(&file).unwrap();
    let changed = [original.replacen("waa", "wzz", 1), format!("{original}one more line\n")];
    for changed in changed {
        fs::write(&file, changed).unwrap();
        let (code, text) = verify(&[]);
        assert_eq!(code, Some(1), "{text}");
        let said = format!("the input has changed since:\n  {} has ", file.display());
        assert!(text.contains(&said), "{text}");
        assert!(text.contains("1 input files are unchanged"), "{text}");
        assert_eq!(verify(&["--output-only"]).0, Some(0));
    }
    fs::remove_file(&file).unwrap();
    let (code, text) = verify(&[]);
    assert_eq!(code, Some(1), "{text}");
    assert!(text.contains("pg-0.txt no longer exists"), "{text}");

    let receipt = lab.output().join("_kontiki/receipt.json");
    let text = fs::read_to_string(&receipt).unwrap();
    let at = text.find("\"digest\": \"").unwrap() + 11;
    let zeroed = [&text[..at], &"0".repeat(32), &text[at + 32..]].concat();
    fs::write(&receipt, zeroed).unwrap();
    let (code, text) = verify(&["--output-only"]);
    assert_eq!(code, Some(2), "{text}");
    assert!(text.contains("disagree about the input"), "{text}");
}

#[test]
fn a_changed_header_is_a_changed_input() {
    // One file has several maps, and many files share one.
    for (files, rows) in [(1, 400), (300, 1)] {
        let lab = Lab::new(0);
        let write = |number: usize, header: &str| {
            let text = format!("{header}\n{}", "1,2\n".repeat(rows));
            fs::write(lab.input().join(format!("{number}.csv")), text).unwrap();
        };
        (0..files).for_each(|number| write(number, "a,b"));
        succeeded(&lab.run("groupby", &["--arg", "by=a", "--workers", "1", "--split-size", "500"]));
        let verify = || Command::new(program()).arg("verify").arg(lab.output()).output().unwrap();
        write(files / 2, "a,b");
        succeeded(&verify());
        write(files / 2, "b,a");
        let found = verify();
        let text = String::from_utf8([found.stdout, found.stderr].concat()).unwrap();
        assert_eq!(found.status.code(), Some(1), "{text}");
        assert!(text.contains(&format!("/{}.csv has different contents", files / 2)), "{text}");
    }
}

#[test]
fn a_changed_header_in_an_object_store_is_noticed_and_an_identical_copy_is_not() {
    let store = Store::start(|_| true);
    let lab = Lab::new(0).on_store("s3://lab/out", store.environment());
    let write = |header: &str| store.put("lab/in/a.csv", format!("{header}\n1,2\n3,4\n"));
    write("a,b");
    let job = "run groupby --arg by=a --workers 1 --input s3://lab/in --output s3://lab/out";
    succeeded(&lab.program().args(job.split(' ')).output().unwrap());
    let verify = || lab.program().args(["verify", "s3://lab/out"]).output().unwrap();
    write("a,b");
    succeeded(&verify());
    write("b,a");
    let found = verify();
    assert_eq!(found.status.code(), Some(1), "{found:?}");
    assert!(String::from_utf8_lossy(&found.stdout).contains("a.csv has different contents"));
}

#[test]
fn a_job_that_is_not_deterministic_is_reported() {
    let lab = Lab::new(2);
    let text = failed(&lab.run("random", &["--workers", "2", "--audit", "1"]));
    assert!(text.contains("is not deterministic"), "{text}");
    assert!(!lab.output().join("_SUCCESS").exists());
}

#[test]
fn bad_records_are_skipped_and_counted() {
    let lab = Lab::new(2);
    fs::write(lab.input().join("pg-bad.txt"), "good\npoison\nbetter\n").unwrap();
    let poison = ["--workers", "2", "--arg", "poison=poison"];
    failed(&lab.run("words", &poison));
    let skip = [&poison[..], &["--skip-bad-records", "1", "--overwrite"]].concat();
    let summary = succeeded(&lab.run("words", &skip));
    assert!(summary.contains("1 record skipped"), "{summary}");
    let list = fs::read_to_string(lab.output().join("_kontiki/skipped.jsonl")).unwrap();
    assert!(list.contains(r#"pg-bad.txt","line":2,"error":"#), "{list}");
    assert_eq!(list.lines().count(), 1);
    let expected: Vec<String> = lab.expected_words();
    let expected: Vec<String> =
        expected.into_iter().filter(|line| !line.starts_with("poison")).collect();
    assert_eq!(lab.lines(), expected);
}
