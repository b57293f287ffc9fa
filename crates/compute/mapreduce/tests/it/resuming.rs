//! Resuming a streaming job from the checkpoints of its map tasks.

use std::fs;
use std::process::Output;

use crate::lab::{Lab, failed, succeeded};
use crate::objects::stores::Store;

/// Logs and copies its input, but fails at the third file while the file `stop` exists.
const MAPPER: &str = r#"cd "$1"; name=${mapreduce_map_input_file##*/}
if [ $name = pg-2.txt ] && [ -e stop ]; then exit 1; fi
echo $name >>calls; cat"#;

/// Runs the job, and returns the number of files that it mapped.
fn run(lab: &Lab, more: &[&str]) -> (Output, usize) {
    fs::write(lab.path("calls"), "").unwrap();
    let map = format!("--map=sh map.sh {}", lab.path("").display());
    let file = format!("--file={}", lab.path("map.sh").display());
    let flags = [&file, "--reduces=0", "--max-failures=1", "--no-backups", "--overwrite"];
    let output = lab.run(&map, &[&flags, more].concat());
    (output, fs::read_to_string(lab.path("calls")).unwrap().lines().count())
}

fn interrupt(lab: &Lab) {
    fs::write(lab.path("map.sh"), MAPPER).unwrap();
    fs::write(lab.path("stop"), "").unwrap();
    let said = failed(&run(lab, &["--workers=1"]).0);
    assert!(said.contains("add --resume to reuse them"), "{said}");
    fs::remove_file(lab.path("stop")).unwrap();
}

#[test]
fn finished_tasks_are_reused_in_a_directory_and_in_a_store() {
    let store = Store::start(|_| true);
    for lab in [Lab::new(3), Lab::new(3).on_store("s3://lab/out", store.environment())] {
        interrupt(&lab);
        let (output, mapped) = run(&lab, &["--workers=2", "--resume"]);
        succeeded(&output);
        let said = String::from_utf8_lossy(&output.stderr);
        assert!(said.contains("reused 2 of 3 map tasks"), "{said}");
        assert_eq!(mapped, 1);
        let verified = succeeded(&lab.program().args(["verify", &lab.place()]).output().unwrap());
        assert!(verified.contains("120 records out"), "{verified}");
        assert_eq!(run(&lab, &["--workers=1", "--resume"]).1, 3, "the job had finished");
    }
}

#[test]
fn only_intact_results_of_the_same_program_are_reused_and_only_on_request() {
    let lab = Lab::new(3);
    interrupt(&lab);
    assert_eq!(run(&lab, &["--workers=1"]).1, 3);

    interrupt(&lab);
    fs::write(lab.path("map.sh"), format!("{MAPPER} # changed")).unwrap();
    assert_eq!(run(&lab, &["--workers=1", "--resume"]).1, 3);

    interrupt(&lab);
    let files = fs::read_dir(lab.output().join("_kontiki/checkpoint")).unwrap();
    let mut files = files.map(|entry| entry.unwrap().path());
    fs::write(files.find(|it| it.extension().unwrap() == "run").unwrap(), "damaged").unwrap();
    let (output, mapped) = run(&lab, &["--workers=1", "--resume"]);
    succeeded(&output);
    assert_eq!((mapped, lab.lines().len()), (2, 120));
}
