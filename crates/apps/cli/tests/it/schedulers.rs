//! `--on` against stand-ins for `kubectl` and for Slurm's commands, which run the batch script here.
//!
//! `cargo xtask schedulers` does the same with the real Slurm and Kubernetes.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::process::Command;

use rustix::process::{Pid, Signal, kill_process, kill_process_group};
use serde_json::{Value, json};

use crate::cluster::wait_until;
use crate::workdir::{Workdir, expect_code};

const SBATCH: &str = r#"#!/bin/sh
for arg; do
  case $arg in
    --array=*) count=${arg#--array=1-} ;;
    --output=*) logs=${arg#--output=}; logs=${logs%/*} ;;
    --partition=*) echo "sbatch: error: invalid partition" >&2; exit 1 ;;
  esac
done
# Only the first workers are slow: that leaves time to preempt one, and the job then ends quickly.
if [ -e script ]; then sed 's/--delay-ms=[0-9]*/--delay-ms=0/'; else cat; fi >script.new
mv script.new script
for task in $(seq -f "$$_%g" "$count"); do
  echo "$task RUNNING None" >"tasks/$task"
  (
    TMPDIR=$PWD setsid sh script >"$logs/$task.log" 2>&1 &
    echo $! >>pids
    wait $!
    case $? in 137 | 143) state=PREEMPTED ;; *) state=FAILED ;; esac
    echo "$task $state None" >"$task" && mv "$task" tasks
  ) >/dev/null 2>&1 &
done
"#;
const SQUEUE: &str = "#!/bin/sh\ncat tasks/*\n";
const SCANCEL: &str =
    "#!/bin/sh\nfor pid in $(cat pids); do kill -TERM -$pid; done 2>/dev/null; true\n";
const ON: &str = "--on slurm --advertise 127.0.0.1";

fn cluster() -> Workdir {
    let work = Workdir::new();
    fs::create_dir(work.path("tasks")).unwrap();
    for (name, text) in [("sbatch", SBATCH), ("squeue", SQUEUE), ("scancel", SCANCEL)] {
        let name = format!("bin/{name}");
        work.write(&name, text);
        fs::set_permissions(work.path(&name), fs::Permissions::from_mode(0o755)).unwrap();
    }
    work
}

fn preempt_first_worker(work: &Workdir, signal: Signal) {
    wait_until("its pid is known", || work.read("pids").contains('\n'));
    let pid = work.read("pids").lines().next().unwrap().parse().unwrap();
    kill_process_group(Pid::from_raw(pid).unwrap(), signal).unwrap();
}

fn assert_cleaned_up(work: &Workdir, workers: usize) {
    let tasks = work.list("tasks");
    assert_eq!(tasks.len(), workers, "{}", work.read("log"));
    wait_until("the workers end", || {
        tasks.iter().all(|task| !work.read(&format!("tasks/{task}")).contains("RUNNING"))
    });
    assert!(!work.list("").iter().any(|name| name.starts_with(".kontiki")));
}

#[test]
fn mapreduce_survives_a_preempted_worker_and_admits_only_its_own() {
    let Some(curl) = testkit::peers::program("curl") else {
        return;
    };
    let work = cluster();
    work.write("in.txt", "b\na\n");
    work.write(
        "wait.sh",
        "touch started; until [ -e go ] || [ ! -e wait.sh ]; do sleep 0.05; done; cat",
    );
    let mut job =
        work.start(&format!("mr run {ON} --map 'sh wait.sh' -i in.txt -o out -w 1"), "log");
    wait_until("a task runs", || work.path("started").exists());

    let script = work.read("script");
    let address = script.split("--coordinator=").nth(1).unwrap().split('\'').next().unwrap();
    let mut call = Command::new(curl);
    call.args(["-skI", "--noproxy", "*", "-XPOST", "-Hcontent-type: application/grpc"]);
    let reply = expect_code(
        call.arg(format!("https://{address}/kontiki.mapreduce.v1.Coordinator/List")),
        0,
    );
    assert!(reply.contains("grpc-status: 16"), "{reply}");

    preempt_first_worker(&work, Signal::KILL);
    work.write("go", "");
    assert_eq!(job.wait(), Some(0), "{}", work.read("log"));
    assert_eq!(work.read("out/mr-out-0"), "a\nb\n");
    assert_cleaned_up(&work, 2);
}

#[test]
fn a_program_that_is_preempted_with_its_worker_is_run_again() {
    // It ends early as if it were done, or is killed by the signal.
    for handler in ["trap 'exit 0' TERM", "true"] {
        let work = cluster();
        work.write("in.txt", "b\na\n");
        let wait = "until [ ! -e map.sh ]; do sleep 0.05; done";
        // Its child holds the pipes open, so the worker's signal may come any time later.
        let program = format!("{handler}; ({wait}) & echo $$ >program; wait");
        let script = format!("[ -e program ] && exec cat; {program}");
        work.write("map.sh", &script);
        let run = format!("mr run {ON} --map 'sh map.sh' -i in.txt -o out -w 1 --max-failures 1");
        let mut job = work.start(&run, "log");
        wait_until("a task runs", || {
            work.path("program").exists() && work.read("program").contains('\n')
        });
        let program = Pid::from_raw(work.read("program").trim().parse().unwrap()).unwrap();
        kill_process(program, Signal::TERM).unwrap();
        preempt_first_worker(&work, Signal::TERM);
        assert_eq!(job.wait(), Some(0), "{}", work.read("log"));
        assert_eq!(work.read("out/mr-out-0"), "a\nb\n");
        assert_cleaned_up(&work, 2);
    }
}

#[test]
fn kmeans_survives_a_preempted_worker() {
    let work = cluster();
    work.write("points.csv", &crate::kmeans_resume::points());
    let run = "kmeans run --input points.csv -k 9 --mappers 1 --mini-batch 50 --max-iterations 40";
    work.succeeds(&format!("{run} --output local"));
    let mut job = work.start(&format!("{run} {ON} --delay-ms 250 --output out"), "log");
    wait_until("it iterates", || work.path("out/.checkpoint.json").exists());
    preempt_first_worker(&work, Signal::TERM);
    assert_eq!(job.wait(), Some(0), "{}", work.read("log"));
    assert_eq!(work.read("out/centroids.csv"), work.read("local/centroids.csv"));
    assert_cleaned_up(&work, 2);
}

#[test]
fn the_reason_why_workers_cannot_run_is_reported() {
    let work = cluster();
    work.write("in.txt", "1\n");
    let run = format!("mr run wordcount -i in.txt -o out -w 1 {ON}");
    work.fails(&run.replace("in.txt", "typo"), "matches no file");
    let kmeans = format!("kmeans run --input in.txt -k 1 {ON}");
    work.fails(&format!("{kmeans} --output out --init typo"), "typo");
    work.fails(&format!("{kmeans} --output in.txt/out"), "in.txt/out");
    work.fails(&format!("{run} --scheduler-arg --partition=x"), "invalid partition");
    assert_cleaned_up(&work, 0);
    work.fails(&format!("{run} --worker-program /no/kontiki"), "/no/kontiki");
    assert_cleaned_up(&work, 3);
    assert!(!work.path("out").exists());
}

/// Lists the file `listing`, in which the Job has failed once a pod is deleted.
const KUBECTL: &str = r#"#!/bin/sh
case $* in
  create*) cat >>created ;;
  get*) cat listing ;;
  "logs crashed --container worker"*) echo "out of memory" ;;
  "delete pod"*) echo "$3" >>deleted; sed -i s/False/True/ listing ;;
esac
"#;

#[test]
fn a_sidecar_hides_neither_the_state_nor_the_log_of_its_worker() {
    let work = Workdir::new();
    work.write("bin/kubectl", KUBECTL);
    fs::set_permissions(work.path("bin/kubectl"), fs::Permissions::from_mode(0o755)).unwrap();
    let pod = |name: &str, phase: &str, sidecar: &Value, worker: &Value| {
        let containers =
            json!([{"name": "proxy", "state": sidecar}, {"name": "worker", "state": worker}]);
        let status = json!({"phase": phase, "containerStatuses": containers});
        json!({"kind": "Pod", "metadata": {"name": name}, "status": status})
    };
    let (running, pulling) =
        (json!({"running": {}}), json!({"waiting": {"reason": "ErrImagePull"}}));
    let exited = |code: i32| json!({"terminated": {"exitCode": code, "reason": "Error"}});
    let items = [
        json!({"kind": "Job", "status": {"conditions": [{"type": "Failed", "status": "False"}]}}),
        pod("healthy", "Running", &exited(1), &running),
        pod("early", "Pending", &pulling, &running),
        pod("late", "Pending", &running, &pulling),
        pod("crashed", "Running", &running, &exited(3)),
        pod("preempted", "Running", &running, &exited(143)),
    ];
    work.write("listing", &json!({"items": items}).to_string());
    work.write("in.txt", "a\n");
    let run =
        "mr run wordcount --on kubernetes --image x --advertise 127.0.0.1 -i in.txt -o out -w 5";
    assert_ne!(work.start(run, "log").wait(), Some(0));
    let log = work.read("log");
    for part in ["2 running, 3 waiting (ErrImagePull)", "crashed exited with 3", "out of memory"] {
        assert!(log.contains(part), "{log}");
    }
    assert_eq!(work.read("deleted"), "crashed\npreempted\n");
    assert!(work.read("created").contains(r#""containerName":"worker""#));
}
