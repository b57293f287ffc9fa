//! Resuming a job from the checkpoints of its tasks, and what its tasks get from the output.

use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::process::{Output, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use crate::lab::{Lab, Process, count, eventually, failed, succeeded};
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
    assert!(said.contains("only --resume reuses them"), "{said}");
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

/// Logs and copies its input. From the fourth task of the stage that the file `hold` names, it
/// blocks instead.
const STAGE: &str = r#"cd "$1"; touch "calls/$2$mapreduce_task_partition.$$"
if [ -e "hold-$2" ] && [ $mapreduce_task_partition -ge 3 ]; then exec sleep 60; fi
cat"#;

/// The flags of a job with six tasks in each stage.
fn staged(lab: &Lab) -> (String, Vec<String>) {
    fs::write(lab.path("stage.sh"), STAGE).unwrap();
    lab.tokens("calls", 0);
    let command = |stage| format!("sh stage.sh {} {stage}", lab.path("").display());
    let flags = [
        format!("--reduce={}", command("r")),
        format!("--file={}", lab.path("stage.sh").display()),
        "--reduces=6".to_owned(),
        "--no-backups".to_owned(),
    ];
    (format!("--map={}", command("m")), flags.into())
}

#[test]
fn a_killed_job_with_a_reducer_repeats_only_one_task_of_each_slot() {
    let store = Store::start(|_| true);
    let on_store = |url| Lab::new(6).on_store(url, store.environment());
    let labs = [Lab::new(6), Lab::new(6), on_store("s3://lab/m"), on_store("s3://lab/r")];
    for (lab, (stage, started)) in labs.iter().zip([("m", 5), ("r", 11)].into_iter().cycle()) {
        let (map, flags) = staged(lab);
        let hold = lab.path(&format!("hold-{stage}"));
        fs::write(&hold, "").unwrap();
        let mut command = lab.command(&map, &["--workers=2"]);
        command.args(&flags).env("TMPDIR", lab.path("")).stderr(Stdio::null());
        let run = Process(command.spawn().unwrap());
        eventually("both slots are blocked", || count(&lab.path("calls")) == started);
        drop(run);
        fs::remove_file(hold).unwrap();

        let output = lab.command(&map, &["--workers=3", "--resume"]).args(&flags).output().unwrap();
        succeeded(&output);
        let said = String::from_utf8_lossy(&output.stderr);
        let reused = if stage == "m" { "3 of 6 map tasks\n" } else { "and 3 of 6 reduce tasks" };
        assert!(said.contains(reused), "{said}");
        assert_eq!(count(&lab.path("calls")), 12 + 2, "{stage} in {}", lab.place());
        let verified = succeeded(&lab.program().args(["verify", &lab.place()]).output().unwrap());
        assert!(verified.contains("240 records out"), "{verified}");
    }
}

#[test]
fn a_chain_reuses_a_finished_step_unless_the_order_of_its_values_has_changed() {
    let lab = Lab::new(0);
    let (map, mut flags) = staged(&lab);
    flags.push(format!("--then=--map 'cat - {}' --reduces 0", lab.path("end").display()));
    let run = |text: &str| {
        fs::write(lab.input().join("a.txt"), text).unwrap();
        let more = ["--workers=1", "--resume", "--max-failures=1"];
        let output = lab.command(&map, &more).args(&flags).output().unwrap();
        (output, count(&lab.path("calls")))
    };
    let (output, calls) = run("k\t1\nk\t2\n");
    assert!(failed(&output).contains("No such file"));
    assert_eq!((calls, run("k\t1\nk\t2\n").1), (7, 7));
    fs::write(lab.path("end"), "").unwrap();
    // The shuffle has the same pairs, and so the same digests.
    succeeded(&run("k\t2\nk\t1\n").0);
    assert_eq!(fs::read_to_string(lab.output().join("mr-out-0")).unwrap(), "k\t2\nk\t1\n");
    assert!(!lab.path("_out.steps/1/_kontiki/checkpoint").exists());
}

#[test]
fn a_built_in_job_keeps_its_tasks_on_request() {
    let lab = Lab::new(0);
    fs::write(lab.input().join("a.csv"), "k,n\nx,1\n").unwrap();
    let run = |last: &str| {
        fs::write(lab.input().join("b.csv"), format!("k,n\n{last}\n")).unwrap();
        let flags = ["--arg=by=k", "--arg=agg=sum(n)", "--schema=n:integer", "-w1", "--resume"];
        lab.run("groupby", &flags)
    };
    failed(&run("x,y"));
    let output = run("x,2");
    succeeded(&output);
    assert!(String::from_utf8_lossy(&output.stderr).contains("reused 1 of 2 map tasks"));
    assert_eq!(lab.lines(), ["k,sum(n)", "x,3"]);
}

#[test]
fn an_input_that_is_replaced_during_the_job_fails_it_and_one_that_grows_does_not() {
    for (redirection, is_accepted) in [(">>", true), (">", false)] {
        let lab = Lab::new(2);
        let later = lab.input().join("pg-1.txt");
        let map = format!("--map=sh -c 'seq 999 {redirection} {}; cat'", later.display());
        let output = lab.run(&map, &["--workers=1", "--reduces=0"]);
        if is_accepted {
            succeeded(&output);
            assert_eq!(lab.lines().len(), 80);
        } else {
            let said = failed(&output);
            assert!(said.contains("pg-1.txt: it was replaced or rewritten"), "{said}");
        }
    }
}

#[test]
fn an_edit_that_moves_no_bytes_fails_the_job_and_a_touch_does_not() {
    let (edit, append) = ("sed -i s/old/new/ $2", "echo more >>$2");
    let both = format!("{edit}; {append}");
    for (change, is_accepted) in [("touch $2", true), (append, true), (edit, false), (&both, false)]
    {
        let lab = Lab::new(0);
        // The word is far from the samples of the file, and in the first task's split.
        let (file, rows) = (lab.input().join("a.txt"), "filler\n".repeat(1_000));
        fs::write(&file, format!("{rows}old\n{}", rows.repeat(5))).unwrap();
        let script = format!("cat; mkdir $1/once 2>/dev/null || exit 0; {change}");
        fs::write(lab.path("map.sh"), script).unwrap();
        let paths = [lab.path("map.sh"), lab.path(""), file].map(|it| it.display().to_string());
        let flags = ["--workers=1", "--slots=1", "--reduces=0", "--split-size=16000"];
        let output = lab.run(&format!("--map=sh {}", paths.join(" ")), &flags);
        if is_accepted {
            succeeded(&output);
            assert_eq!(lab.lines().len(), 6_001);
        } else {
            let said = failed(&output);
            assert!(said.contains("a.txt: it was replaced or rewritten"), "{change}: {said}");
            assert!(!lab.output().join("_SUCCESS").exists());
        }
    }
}

#[test]
fn a_last_line_that_is_completed_between_two_attempts_does_not_fail_the_job() {
    let lab = Lab::new(0);
    let file = lab.input().join("a.log");
    fs::write(&file, "first\nsec").unwrap();
    fs::write(lab.path("map.sh"), "cat; mkdir $1/once 2>/dev/null || exit 0; echo ond >>$2")
        .unwrap();
    let paths = [lab.path("map.sh"), lab.path(""), file].map(|it| it.display().to_string());
    let flags = ["--reduce=cat", "--workers=1", "--reduces=1", "--audit=1"];
    succeeded(&lab.run(&format!("--map=sh {}", paths.join(" ")), &flags));
    assert_eq!(lab.lines(), ["first\t", "sec\t"]);
}

#[test]
fn a_worker_fetches_side_files_of_any_size_once() {
    let reads = Arc::new(AtomicU32::new(0));
    let counted = Arc::clone(&reads);
    let store = Store::start(move |request| {
        let is_file = request.path.contains("/files/") || request.path.ends_with("side-file-0");
        let is_start = request.headers.get("range").is_none_or(|it| it.starts_with("bytes=0-"));
        let is_read = request.method == "GET" && is_file && is_start;
        counted.fetch_add(is_read.into(), Ordering::Relaxed);
        true
    });
    let lab = Lab::new(4).on_store("s3://lab/out", store.environment());
    fs::write(lab.path("map.sh"), "wc -c <model").unwrap();
    fs::write(lab.path("model"), vec![7; 33 << 20]).unwrap();
    let files = ["map.sh", "model"].map(|name| format!("--file={}", lab.path(name).display()));
    let flags = [&files[0], &files[1], "--workers=1", "--slots=2", "--reduces=1"];
    succeeded(&lab.run("--map=sh map.sh", &flags));
    assert_eq!(store.get("lab/out/mr-out-0").unwrap(), b"34603008\n".repeat(4));
    assert_eq!(reads.load(Ordering::Relaxed), 2);
}

/// Each file of the lab's input is larger than this, and [`SHRINKING`] makes some smaller.
const OWN_FILES: &str = "--env=mapreduce_job_result_bytes_min=100";
/// Like [`MAPPER`], but keeps only one word of the second and third file.
const SHRINKING: &str = r#"cd "$1"; name=${mapreduce_map_input_file##*/}
if [ $name = pg-4.txt ] && [ -e stop ]; then exit 1; fi
echo $name >>calls; case $name in pg-[12].txt) echo $name ;; *) cat ;; esac"#;

fn interrupt_with_own_files(lab: &Lab) {
    fs::write(lab.path("map.sh"), SHRINKING).unwrap();
    fs::write(lab.path("stop"), "").unwrap();
    failed(&run(lab, &["--workers=1", OWN_FILES]).0);
    fs::remove_file(lab.path("stop")).unwrap();
}

/// The output files of [`SHRINKING`] on five inputs, if one reduce task joins the small results.
fn own_files(lab: &Lab) -> [Vec<u8>; 4] {
    let input = |number| fs::read(lab.input().join(format!("pg-{number}.txt"))).unwrap();
    [input(0), b"pg-1.txt\npg-2.txt\n".to_vec(), input(3), input(4)]
}

#[test]
fn the_file_of_a_map_task_is_published_itself_unless_it_is_damaged() {
    let lab = Lab::new(5);
    interrupt_with_own_files(&lab);
    let stored = |task: &str| {
        let files = fs::read_dir(lab.output().join("_kontiki/checkpoint")).unwrap();
        let mut files = files.map(|entry| entry.unwrap());
        files.find(|it| it.file_name().to_string_lossy().contains(task)).unwrap().path()
    };
    // The open file keeps its inode from being used again.
    let first = fs::File::open(stored("-m0-")).unwrap();
    fs::write(stored("-m3-"), "damaged\n").unwrap();
    let (output, mapped) = run(&lab, &["--workers=2", "--resume", "--audit=0", OWN_FILES]);
    assert!(succeeded(&output).contains("4 files in"));
    assert_eq!(mapped, 2);
    let published = |number| lab.output().join(format!("mr-out-0{number}"));
    assert_eq!([0, 1, 2, 3].map(|number| fs::read(published(number)).unwrap()), own_files(&lab));
    assert_eq!(fs::metadata(published(0)).unwrap().ino(), first.metadata().unwrap().ino());

    interrupt_with_own_files(&lab);
    let verify = || lab.program().args(["verify", &lab.place()]).output().unwrap();
    assert!(succeeded(&verify()).contains("122 records out"), "a failed job changes nothing");
    for flag in ["--no-checkpoints", "--audit=1"] {
        succeeded(&run(&lab, &["--workers=2", flag, OWN_FILES]).0);
        assert!(succeeded(&verify()).contains("122 records out"));
    }
    fs::write(published(2), "altered\n").unwrap();
    assert!(!verify().status.success());
}

#[test]
fn added_tasks_take_their_place_among_the_kept_ones() {
    let lab = Lab::new(5);
    interrupt_with_own_files(&lab);
    let input = |name: &str| lab.input().join(format!("{name}.txt"));
    let long = "a line that makes a file of its own\n".repeat(40);
    for (name, text) in [("a", &long[..]), ("pg-0a", "short\n"), ("pg-0b", &long), ("pg-2b", "x\n")]
    {
        fs::write(input(name), text).unwrap();
    }
    fs::remove_file(input("pg-1")).unwrap();
    let (output, mapped) = run(&lab, &["--workers=2", "--resume", "--audit=1", OWN_FILES]);
    succeeded(&output);
    let read = |path| fs::read_to_string(path).unwrap();
    let text = |name| if name == "pg-2" { "pg-2.txt\n".to_owned() } else { read(input(name)) };
    let expected = ["a", "pg-0", "pg-0a", "pg-0b", "pg-2", "pg-2b", "pg-3", "pg-4"].map(text);
    let files = fs::read_dir(lab.output()).unwrap().map(|entry| entry.unwrap().path());
    let mut files: Vec<_> = files.filter(|it| it.is_file()).collect();
    files.sort();
    assert_eq!(files.into_iter().map(read).collect::<String>(), expected.concat());
    assert_eq!(mapped, 5 + 8, "the audits map every file once more");
}

#[test]
fn a_store_publishes_the_files_of_map_tasks_without_another_upload() {
    let uploads = Arc::new(AtomicU32::new(0));
    let counted = Arc::clone(&uploads);
    let store = Store::start(move |request| {
        let is_upload = request.method == "PUT" && request.path.contains(".list-");
        counted.fetch_add(is_upload.into(), Ordering::Relaxed);
        true
    });
    let lab = Lab::new(5).on_store("s3://lab/out", store.environment());
    interrupt_with_own_files(&lab);
    let (output, mapped) = run(&lab, &["--workers=2", "--resume", "--audit=0", OWN_FILES]);
    succeeded(&output);
    assert_eq!((mapped, uploads.load(Ordering::Relaxed)), (1, 1));
    let published = |number| store.get(&format!("lab/out/mr-out-0{number}")).unwrap();
    assert_eq!([0, 1, 2, 3].map(published), own_files(&lab));
    succeeded(&lab.program().args(["verify", &lab.place()]).output().unwrap());
}
