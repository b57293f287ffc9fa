//! Without any option, the processes of MapReduce and k-means admit only their own system user.
//!
//! Another user is a process with another state directory: it cannot read the owner's certificate.

use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::process::Command;

use crate::cluster::{Process, wait_until};
use crate::workdir::{Workdir, expect_code};

const REFUSED: &str = "not with this system user's certificate";

fn as_user(work: &Workdir, user: &str, line: &str) -> Command {
    let mut command = work.command(line);
    command.env("XDG_STATE_HOME", work.path(user));
    command
}

/// Starts a service, and returns it with the address that it prints.
fn serve(work: &Workdir, user: &str, line: &str) -> (Process, String) {
    let mut process = Process::spawn(as_user(work, user, line), &[], &work.path("log"));
    let address = process.next_line().unwrap().rsplit(' ').next().unwrap().to_owned();
    (process, address)
}

#[track_caller]
fn is_refused(work: &Workdir, line: &str, words: &str) {
    let said = expect_code(&mut as_user(work, "other", line), 2);
    assert!(said.contains(words), "{line}: {said}");
}

/// The flag of a client that trusts the CA in this directory, but has no certificate.
fn anonymous(work: &Workdir, certificates: &str) -> &'static str {
    work.write("anonymous/ca.crt", &work.read(&format!("{certificates}/ca.crt")));
    "--tls-dir anonymous"
}

/// The game keeps its secret there too, and warns if others can enter.
#[test]
fn the_state_directory_is_private() {
    let work = Workdir::new();
    let _coordinator = serve(&work, "ann", "mr coordinator --listen 127.0.0.1:0");
    assert_eq!(fs::metadata(work.path("ann/kontiki")).unwrap().mode() & 0o777, 0o700);
}

#[test]
fn the_coordinator_of_a_local_run_takes_no_other_job() {
    let work = Workdir::new();
    work.write("in.txt", "a\n");
    work.write(
        "wait.sh",
        "touch started; until [ -e go ] || [ ! -e wait.sh ]; do sleep 0.05; done; cat",
    );
    let mut job = work.start("mr run --map 'sh wait.sh' -i in.txt -o out -w 1", "log");
    wait_until("a task runs", || work.path("started").exists());
    // This is what `ps` shows.
    let read = |pid| fs::read_to_string(format!("/proc/{pid}/cmdline")).unwrap();
    let commands: String = job.children().into_iter().map(read).collect();
    let after = |flag| commands.split('\0').skip_while(|word| *word != flag).nth(1).unwrap();
    let submit = format!(
        "mr submit --endpoint {} --map 'touch taken' -i in.txt -o more",
        after("--coordinator")
    );
    is_refused(&work, &submit, REFUSED);
    let flag = anonymous(&work, after("--as-child"));
    // The certificate names no host, so this client gives up before it is refused.
    is_refused(&work, &format!("{submit} {flag}"), "cannot connect");
    work.write("go", "");
    assert_eq!(job.wait(), Some(0), "{}", work.read("log"));
    assert!(!work.path("taken").exists() && !work.path(after("--as-child")).exists());
}

#[test]
fn a_coordinator_and_its_workers_serve_only_their_own_user() {
    let work = Workdir::new();
    work.write("in.txt", "a a\n");
    let (_coordinator, at) =
        serve(&work, "owner", "mr coordinator --listen 127.0.0.1:0 --store jobs");
    let worker = format!("mr worker --endpoint {at} --slots 1 --dir work");
    let submit = format!("mr submit wordcount --endpoint {at} -i in.txt -o out -r 1");
    is_refused(&work, &submit, REFUSED);
    is_refused(&work, &format!("{worker} --patience 0s"), REFUSED);
    let _worker = Process::spawn(as_user(&work, "owner", &worker), &[], &work.path("log"));
    expect_code(&mut as_user(&work, "owner", &submit), 0);
    assert_eq!(work.read("out/mr-out-0"), "a\t2\n");
}

#[test]
fn a_worker_takes_tasks_in_plaintext_only_on_request() {
    let work = Workdir::new();
    work.write("in.txt", "a a\n");
    let line = "mr coordinator --listen 127.0.0.1:0 --store jobs --insecure-listen";
    let (_coordinator, at) = serve(&work, "owner", line);
    let worker = format!("mr worker --endpoint {at} --slots 1 --dir work");
    is_refused(&work, &format!("{worker} --patience 0s"), "with --insecure-listen to trust it");
    let _worker = work.start(&format!("{worker} --insecure-listen"), "log");
    work.succeeds(&format!("mr submit wordcount --endpoint {at} -i in.txt -o out -r 1"));
}

#[test]
fn with_its_own_certificates_a_coordinator_refuses_local_callers_without_one() {
    let work = Workdir::new();
    work.succeeds("cert init --ca ca");
    work.succeeds("cert node 127.0.0.1 --ca ca --out node");
    let line = "mr coordinator --listen 127.0.0.1:0 --store jobs --tls-dir node";
    let (_coordinator, at) = serve(&work, "owner", line);
    let list = format!("mr list --endpoint {at}");
    is_refused(&work, &format!("{list} {}", anonymous(&work, "node")), "authentication required");
    work.succeeds(&format!("{list} --tls-dir node"));
}

#[test]
fn a_worker_of_kmeans_reads_files_only_for_its_own_user() {
    let work = Workdir::new();
    work.write("points.csv", "0,0\n0,2\n9,9\n9,7\n");
    let (_worker, at) = serve(&work, "owner", "kmeans worker");
    let run = "kmeans run -k 2 --init first --input points.csv";
    is_refused(&work, &format!("{run} --mapper-at {at}"), REFUSED);
    for role in ["--mapper-at", "--reducer-at"] {
        expect_code(&mut as_user(&work, "owner", &format!("{run} {role} {at}")), 0);
        assert_eq!(work.read("kmeans-out/centroids.csv"), "0,1\n9,8\n");
    }
}
