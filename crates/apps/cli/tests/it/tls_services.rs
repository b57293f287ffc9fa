//! TLS and a cluster's users for the services that have no users of their own: `MapReduce` and
//! k-means.

use std::fs;
use std::path::Path;
use std::time::Duration;

use crate::cluster::{Cluster, Process, kontiki, run, wait_until};
use crate::tls::{Certificates, flag, said};

/// Starts a process whose first output line ends with its address.
fn start(directory: &Path, name: &str, words: &[&str]) -> (Process, String) {
    let words: Vec<String> = words.iter().map(|word| (*word).to_owned()).collect();
    let mut process = Process::start(&words, &directory.join(format!("{name}.log")));
    let line = process.next_line().unwrap();
    let address = line.rsplit(' ').next().unwrap().to_owned();
    (process, address)
}

#[test]
fn jobs_run_over_tls_and_a_refused_client_is_told_why_at_once() {
    let directory = tempfile::tempdir().unwrap();
    let ours = Certificates::new(directory.path(), "ours");
    let others = Certificates::new(directory.path(), "others");
    let (node, ann) = (flag(&ours.node("node")), flag(&ours.client("ann")));
    let path = |name: &str| directory.path().join(name).display().to_string();
    let store = format!("--store={}", path("state"));
    let (_coordinator, address) = start(
        directory.path(),
        "coordinator",
        &["mr", "coordinator", "--listen=127.0.0.1:0", &store, &node],
    );
    let at = format!("--coordinator={address}");
    let work = format!("--dir={}", path("work"));
    let words = ["mr", "worker", "--slots=1", &at, &work, &node].map(str::to_owned);
    let _workers =
        [1, 2].map(|n| Process::start(&words, &directory.path().join(format!("worker-{n}.log"))));
    fs::write(path("input.txt"), "a b a\nb a\n".repeat(1_000)).unwrap();
    let (input, output) = (path("input.txt"), path("output"));
    let submit = |tls: &[&str]| {
        let words = ["mr", "submit", "wordcount", "--input", &input, "--output"];
        run(&[&words[..], &[&output, &at], tls].concat())
    };
    for (tls, trouble) in [
        (vec![], "speaks TLS only"),
        (vec![flag(&others.authority())], "a CA that is not in ca.crt"),
    ] {
        let tls: Vec<_> = tls.iter().map(String::as_str).collect();
        let output = submit(&tls);
        assert_eq!(output.status.code(), Some(2), "{output:?}");
        let said = said(&output);
        assert!(said.contains(trouble) && said.contains("--tls-dir"), "{said}");
    }
    let output = submit(&[&ann]);
    assert_eq!(output.status.code(), Some(0), "{}", said(&output));
    let output = run(&["mr", "list", &at, &ann]);
    assert!(said(&output).contains("succeeded"), "{}", said(&output));
}

#[test]
fn mappers_elsewhere_are_called_encrypted() {
    let directory = tempfile::tempdir().unwrap();
    let ours = Certificates::new(directory.path(), "ours");
    let (node, ann) = (flag(&ours.node("node")), flag(&ours.client("ann")));
    let worker = |name| start(directory.path(), name, &["kmeans", "worker", &node]);
    let (mappers, at): (Vec<_>, Vec<_>) = ["first", "second"].map(worker).into_iter().unzip();
    let points = directory.path().join("points.csv");
    fs::write(&points, "0,0\n0,1\n9,9\n9,8\n").unwrap();
    let (points, at) = (points.display().to_string(), at.join(","));
    let output = directory.path().join("out").display().to_string();
    let job = |tls: &[&str]| {
        let words = ["kmeans", "run", "-k2", "--input", &points, "--output"];
        run(&[&words[..], &[&output, "--mapper-at", &at], tls].concat())
    };
    let failed = job(&[]);
    assert_eq!(failed.status.code(), Some(2), "{failed:?}");
    assert!(said(&failed).contains("speaks TLS only"), "{}", said(&failed));
    let done = job(&[&ann]);
    assert_eq!(done.status.code(), Some(0), "{}", said(&done));
    assert!(said(&done).contains("4 points"), "{}", said(&done));
    drop(mappers);
    wait_until("the result", || Path::new(&output).join("centroids.csv").exists());
}

#[test]
fn a_user_who_loses_permissions_in_the_cluster_is_refused_by_its_services() {
    let directory = tempfile::tempdir().unwrap();
    let ours = Certificates::new(directory.path(), "ours");
    let node = flag(&ours.node("node"));
    let cluster = Cluster::start_with(directory.path(), 3, &[&node]);
    let [root, ann, bob] = ["root", "ann", "bob"].map(|name| flag(&ours.client(name)));
    let anonymous = flag(&ours.authority());
    let path = |name: &str| directory.path().join(name).display().to_string();
    fs::write(path("password"), "a password\n").unwrap();
    let file = format!("--new-password-file={}", path("password"));
    let endpoint = format!("--endpoint={}", cluster.endpoints());
    let change = |words: &[&str]| {
        let output = run(&[&["user"], words, &[&endpoint, &root]].concat());
        assert_eq!(output.status.code(), Some(0), "{}", said(&output));
    };
    change(&["add", "root", "--admin", &file]);
    change(&["add", "ann", "+kontiki.jobs", &file]);
    change(&["add", "bob", &file]);

    let users = format!("--users={}", cluster.endpoints());
    let store = format!("--store={}", path("state"));
    let coordinator = ["mr", "coordinator", "--listen=127.0.0.1:0", &store];
    let coordinator = [&coordinator[..], &[&node, &users]].concat();
    let (_coordinator, address) = start(directory.path(), "coordinator", &coordinator);
    let at = format!("--coordinator={address}");
    let list = |who: &str| said(&run(&["mr", "list", &at, who]));
    assert_eq!(list(&ann), "");
    assert!(list(&bob).contains("no permission to run 'kontiki.jobs'"));
    assert!(list(&anonymous).contains("authentication required"));
    let sign_in = |password: &str| {
        let mut command = kontiki();
        command.args(["mr", "list", &at, &anonymous]);
        command.envs([("KONTIKI_USER", "ann"), ("KONTIKI_PASSWORD", password)]);
        said(&command.output().unwrap())
    };
    assert_eq!(sign_in("a password"), "");
    assert!(sign_in("another").contains("invalid user name or password"));

    let words = ["kmeans", "worker", &node, &users];
    let (_mapper, mapper) = start(directory.path(), "mapper", &words);
    fs::write(path("points.csv"), "0,0\n0,1\n9,9\n9,8\n").unwrap();
    let (points, output) = (path("points.csv"), path("clusters"));
    let cluster_points = |who: &str| {
        let words = ["kmeans", "run", "-k2", "--input", &points, "--output"];
        said(&run(&[&words[..], &[&output, "--mapper-at", &mapper, who]].concat()))
    };
    assert!(cluster_points(&bob).contains("no permission to run 'kontiki.jobs'"));
    assert!(cluster_points(&ann).contains("4 points"));

    // There is no worker, so she waits for her job for as long as she has access.
    fs::write(path("input.txt"), "a b a\n").unwrap();
    let (input, output) = (path("input.txt"), path("words"));
    let words = ["mr", "submit", "wordcount", "--input", &input, "--output"];
    let words = [&words[..], &[&output, &at, &ann]].concat();
    let words: Vec<_> = words.into_iter().map(str::to_owned).collect();
    let log = directory.path().join("submit.log");
    let mut submit = Process::start(&words, &log);
    wait_until("the job is there", || list(&root).contains("wordcount"));
    assert!(!submit.has_ended());
    change(&["remove", "ann"]);
    assert_eq!(submit.wait(), Some(2));
    let log = fs::read_to_string(log).unwrap();
    assert!(log.contains("ann is not a user of the cluster"), "{log}");
    assert!(list(&ann).contains("ann is not a user of the cluster"));
    assert!(list(&root).contains("wordcount"));
}

#[test]
fn a_service_exits_if_the_cluster_with_its_users_is_unreachable() {
    let directory = tempfile::tempdir().unwrap();
    let store = format!("--store={}", directory.path().join("state").display());
    let output = run(&["mr", "coordinator", &store, "--users=127.0.0.1:1"]);
    assert_eq!(output.status.code(), Some(2), "{output:?}");
    let said = said(&output);
    assert!(said.contains("127.0.0.1:1") && said.contains("hint: --users"), "{said}");
}

#[tokio::test]
async fn a_service_waits_for_its_users_less_than_a_client_does_by_default() {
    let addresses = [testkit::free_address()];
    testkit::clock::go_virtual();
    let began = tokio::time::Instant::now();
    let opened = kv::service::Users::open(&addresses, None);
    testkit::clock::within("a failure", opened).await.unwrap_err();
    assert!(began.elapsed() < Duration::from_secs(8));
}
