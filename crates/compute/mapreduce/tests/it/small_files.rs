//! Thousands of small files, which share tasks.

use std::fs;
use std::process::Command;

use crate::lab::{Lab, failed, program, read_lines, succeeded};

const FILES: usize = 1_000;

/// Each file has a unique word, and one that all files share.
fn lab() -> Lab {
    let lab = Lab::new(0);
    for number in 0..FILES {
        let text = format!("all\nword{}\n", letters(number));
        fs::write(lab.input().join(format!("{number:04}.txt")), text).unwrap();
    }
    lab
}

fn letters(number: usize) -> String {
    let letter = |n: usize| char::from(b'a' + u8::try_from(n % 26).unwrap());
    [letter(number / 676), letter(number / 26), letter(number)].iter().collect()
}

fn bytes_of(lab: &Lab, name: &str) -> u64 {
    fs::metadata(lab.output().join("_kontiki").join(name)).unwrap().len()
}

#[test]
fn they_share_tasks_and_a_receipt_that_fits_them() {
    let lab = lab();
    let summary = succeeded(&lab.run("words", &["--workers", "2", "--audit", "0.01"]));
    assert!(summary.contains("250 maps"), "{summary}");
    assert_eq!(lab.lines().len(), FILES + 1);
    assert!(lab.lines().contains(&format!("all\t{FILES}")));
    assert!(bytes_of(&lab, "inputs.json") < 100 * FILES as u64);

    let verify = || {
        let mut command = Command::new(program());
        let output = command.arg("verify").arg(lab.output()).output().unwrap();
        let text = [output.stdout, output.stderr].concat();
        (output.status.code(), String::from_utf8(text).unwrap())
    };
    let (code, text) = verify();
    assert_eq!(code, Some(0), "{text}");
    assert!(text.contains("1000 input files are unchanged"), "{text}");

    // The file that changed is named, not those that were read with it.
    fs::write(lab.input().join("0123.txt"), "all\nwordxyz\n").unwrap();
    fs::write(lab.input().join("0500.txt"), "longer than it was\n").unwrap();
    fs::remove_file(lab.input().join("0900.txt")).unwrap();
    let (code, text) = verify();
    assert_eq!(code, Some(1), "{text}");
    assert!(text.contains("997 input files are unchanged"), "{text}");
    assert!(text.contains("0123.txt has different contents"), "{text}");
    assert!(text.contains("0500.txt has 19 bytes, and had 12"), "{text}");
    assert!(text.contains("0900.txt no longer exists"), "{text}");
}

#[test]
fn functions_are_still_told_which_file_a_record_is_from() {
    let lab = lab();
    succeeded(&lab.run("index", &["--workers", "2"]));
    let name = |number: usize| lab.input().join(format!("{number:04}.txt"));
    let expected = format!("word{}\t1 {}", letters(777), name(777).display());
    assert!(lab.lines().contains(&expected));

    let output = lab.path("names");
    let mut command = lab.program();
    command
        .args(["run", "--workers", "2", "--map", "sh -c 'echo $mapreduce_map_input_file; cat >&2'"])
        .arg("--input")
        .arg(lab.input())
        .arg("--output")
        .arg(&output);
    succeeded(&command.output().unwrap());
    let names: Vec<String> = (0..FILES).map(|n| name(n).display().to_string()).collect();
    assert_eq!(read_lines(&output), names);
}

#[test]
fn a_bad_record_is_found_in_its_file_and_left_out_if_that_is_allowed() {
    let lab = lab();
    let file = lab.input().join("0321.txt");
    fs::write(&file, "all\npoison\nall\n").unwrap();
    let poison = ["--workers", "2", "--arg", "poison=poison"];
    let text = failed(&lab.run("words", &poison));
    let place = format!("{}, line 2: this record is poison", file.display());
    assert!(text.contains(&place), "{text}");
    let skip = [&poison[..], &["--skip-bad-records", "1"]].concat();
    succeeded(&lab.run("words", &skip));
    assert!(lab.lines().contains(&format!("all\t{}", FILES + 1)));
}
