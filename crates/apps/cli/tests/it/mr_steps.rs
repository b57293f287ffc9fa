//! MapReduce jobs beyond one map and reduce: chains, Parquet output, secondary sort, reused
//! mappers, and jobs that run side by side.

use rustix::process::{Pid, Signal, test_kill_process};

use crate::cluster::wait_until;
use crate::workdir::Workdir;

#[test]
fn each_step_reads_the_one_before() {
    let work = Workdir::new();
    work.write("in.txt", "a b a\nc a b\n");
    let run = "mr run wordcount -i in.txt -o out -w 1 --then 'top --arg by=2 --arg n=2'";
    work.succeeds(&format!(r#"{run} --then "--map 'tr a-z A-Z' --reduces 0""#));
    assert_eq!(work.read("out/mr-out-0"), "A\t3\nB\t2\n");
    work.succeeds("mr verify out");
    work.fails(run, "is not empty");
    work.fails(&format!("{run} --then typo --overwrite"), "step 3 (`typo`)");
    work.fails(&format!("{run} --then 'sort -o x' --overwrite"), "invalid --then");
    work.fails(&format!("{run} --then '--map false' --max-failures 1 --overwrite"), "exit code 1");
    assert_eq!(work.read("out/mr-out-0"), "A\t3\nB\t2\n");
}

#[test]
fn an_interrupted_job_leaves_no_program_running() {
    let work = Workdir::new();
    work.write("in.txt", "a\n");
    work.write("map.sh", "echo $$ >\"$1.part\"; mv \"$1.part\" \"$1\"; exec sleep 600\n");
    let map = "--map 'sh $HERE/map.sh $HERE/pid' --reduces 0";
    let mut job = work.start(&format!("mr run -i in.txt -o out -w 1 {map}"), "log");
    wait_until("the mapper runs", || work.path("pid").exists());
    let mapper = Pid::from_raw(work.read("pid").trim().parse().unwrap()).unwrap();
    job.signal(Signal::INT);
    job.wait();
    wait_until("it has ended", || test_kill_process(mapper).is_err());
}

#[cfg(feature = "parquet")]
#[test]
fn parquet_output_has_one_schema_and_reads_back() {
    let work = Workdir::new();
    // Only the last row, beyond every sample, shows that `x` is not an integer.
    let rows: String = (0..1_500).map(|at| format!("{at},{at},r{},true\n", at % 2)).collect();
    work.write("in.csv", &format!("id,x,name,ok\n{rows}123456789012345678901234,0.5,,\n"));
    work.succeeds("mr run convert --arg output=parquet -i in.csv -o table -w 2");
    assert_eq!(
        work.list("table"),
        ["_SUCCESS", "_kontiki", "mr-out-0.parquet", "mr-out-1.parquet"]
    );
    assert!(work.succeeds("mr verify table").contains("1,501 records out"));
    work.succeeds("mr run convert --arg output=jsonl -i table -o json -w 1");
    let json = work.read("json/mr-out-0");
    let lines: Vec<&str> = json.lines().collect();
    assert_eq!(lines.len(), 1_501);
    assert_eq!(lines[7], r#"{"id":"7","x":7.0,"name":"r1","ok":true}"#);
    assert_eq!(lines[1_500], r#"{"id":"123456789012345678901234","x":0.5,"name":null,"ok":null}"#);

    work.succeeds("mr run groupby --arg by=name --arg output=parquet -i table -o counts -w 1");
    work.succeeds("mr run convert --arg output=csv -i counts -o csv -w 1");
    assert_eq!(work.read("csv/mr-out-0"), "name,count\nr0,750\nr1,750\n,1\n");

    let path = work.path("counts/mr-out-0.parquet");
    let mut bytes = std::fs::read(&path).unwrap();
    bytes[9] ^= 1;
    std::fs::write(path, bytes).unwrap();
    work.fails("mr verify counts", "was altered");
}

#[test]
fn secondary_sort_orders_the_values_of_each_key() {
    let work = Workdir::new();
    work.write("in/a", "u\t10\tc\nv\t1\tx\nu\t\tnone\n");
    work.write("in/b", "u\t9\tb\nu\t-2.5\ta\n");
    for (order, expected) in
        [("number", "a b c none"), ("number-desc", "c b a none"), ("text", "a c b none")]
    {
        work.succeeds(&format!(
            "mr run --map cat --reduce cat --secondary-sort {order} -i in -o {order} -w 1 -r 3"
        ));
        let files = (0..3).map(|at| work.read(&format!("{order}/mr-out-{at}")));
        let file = files.into_iter().find(|text| text.contains("u\t")).unwrap();
        let values = file.lines().filter_map(|line| line.strip_prefix("u\t")?.split('\t').nth(1));
        assert_eq!(values.collect::<Vec<_>>().join(" "), expected, "{order}");
    }
}

#[test]
fn one_mapper_process_reads_several_files() {
    let work = Workdir::new();
    // Files share a task only when there are more than 256.
    for at in 0..258 {
        work.write(&format!("in/{at:03}.csv"), &format!("n\n{at}\n"));
    }
    work.succeeds("mr run --map 'paste -s' --header repeat --reuse-mapper -r 0 -i in -o out -w 1 --slots 4 --no-sync");
    let lines: String = (0..4).map(|at| work.read(&format!("out/mr-out-{at}"))).collect();
    let expected: String = (0..129).map(|at| format!("n\t{}\t{}\n", 2 * at, 2 * at + 1)).collect();
    assert_eq!(lines, expected);
}

#[test]
fn a_short_job_ends_while_a_long_one_occupies_the_only_slot() {
    let work = Workdir::new();
    work.write("in.txt", "a a\n");
    let mut coordinator = work.start("mr coordinator --listen 127.0.0.1:0 --store ./jobs", "log");
    let ready = coordinator.wait_for_line("ready").unwrap();
    let at = ready.replace("ready", "--coordinator");
    let _worker = work.start(&format!("mr worker {at} --slots 1 --dir work"), "log");
    work.write(
        "wait.sh",
        "touch started; until [ -e go ] || [ ! -e wait.sh ]; do sleep 0.05; done; cat",
    );
    let mut long =
        work.start(&format!("mr submit {at} --map 'sh wait.sh' -i in.txt -o long"), "log");
    wait_until("the long job runs", || work.path("started").exists());
    work.succeeds(&format!("mr submit {at} wordcount -i in.txt -o short -r 1"));
    assert_eq!(work.read("short/mr-out-0"), "a\t2\n");
    assert!(!long.has_ended());
    work.write("go", "");
    assert_eq!(long.wait(), Some(0), "{}", work.read("log"));
    work.succeeds("mr verify long");
}

#[test]
fn earlier_steps_are_neither_data_of_the_parent_directory_nor_partitions() {
    let work = Workdir::new();
    work.write("in.txt", "a b a\n");
    work.succeeds("mr run wordcount -i in.txt -o all/day=2 -w 1 --then 'top --arg by=2 --arg n=1'");
    assert_eq!(work.read("all/day=2/mr-out-0"), "a\t2\n");
    work.succeeds("mr run wordcount -i all -o words -w 1 --reduces 1");
    assert_eq!(work.read("words/mr-out-0"), "2\t1\na\t1\n");
}

#[test]
fn a_second_chain_to_the_same_output_is_refused_before_it_writes() {
    let work = Workdir::new();
    work.write("a.txt", "a\n");
    work.write("b.txt", "b\n");
    work.write("map.sh", "touch \"$1/runs\"; until [ -e \"$1/go\" ]; do sleep 0.02; done; cat\n");
    let steps = r#"wordcount -o out -w 1 --then "--map 'sh $HERE/map.sh $HERE' --reduces 0""#;
    let mut first = work.start(&format!("mr run {steps} -i a.txt"), "log");
    wait_until("the second step runs", || work.path("runs").exists());
    work.fails(&format!("mr run {steps} -i b.txt"), "is writing to");
    work.write("go", "");
    assert_eq!(first.wait(), Some(0));
    assert_eq!(work.read("_out.steps/1/mr-out-0"), "a\t1\n");
}
