//! `kontiki miner` as real processes: the client and miner test scenarios of CMU 15-440, and a
//! server that is killed in the middle of a job.

use std::io::{BufRead as _, BufReader, Read as _};
use std::path::Path;
use std::process::{Child, ChildStderr, Command, Output, Stdio};

use miner_kernels::{Header, Kernel, Message};

/// A peer is lost after 2 s, which is longer than a busy machine stalls a process.
const FAST: [&str; 4] = ["--epoch-ms", "100", "--epoch-limit", "20"];

fn kontiki(words: &[&str]) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_kontiki"));
    command.arg("miner").args(words).args(FAST);
    command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
    command
}

/// A process that does not outlive its test.
struct Process(Child);

impl Drop for Process {
    fn drop(&mut self) {
        // Fails harmlessly if it has already exited.
        let _ended = self.0.kill();
        self.0.wait().unwrap();
    }
}

impl Process {
    fn start(words: &[&str]) -> Self {
        Self(kontiki(words).spawn().unwrap())
    }

    /// Starts a server, and waits until it listens.
    fn server(address: &str, data_dir: Option<&Path>) -> (Self, String) {
        let dir = data_dir.map(|dir| dir.display().to_string());
        let store = dir.iter().flat_map(|dir| ["--data-dir", dir]);
        let words: Vec<&str> = ["server", address].into_iter().chain(store).collect();
        let mut process = Self::start(&words);
        let mut line = String::new();
        BufReader::new(process.0.stdout.take().unwrap()).read_line(&mut line).unwrap();
        let address = line.trim().rsplit(' ').next().unwrap().to_owned();
        assert!(address.contains(':'), "{line}");
        (process, address)
    }

    /// Waits for it to exit, and returns its output and exit code.
    fn ended(mut self) -> (String, Option<i32>) {
        let mut text = String::new();
        self.0.stdout.take().unwrap().read_to_string(&mut text).unwrap();
        (text, self.0.wait().unwrap().code())
    }
}

fn client(address: &str, message: &str, max_nonce: u64) -> Output {
    kontiki(&["client", address, message, &max_nonce.to_string()]).output().unwrap()
}

fn result(message: &str, max_nonce: u64) -> String {
    let kernel = Kernel::all().last().copied().unwrap();
    let best = Message::new(message.as_bytes()).minimum(kernel, 0..=max_nonce).unwrap();
    format!("Result {} {}\n", best.hash, best.nonce)
}

/// Reads progress reports until part of the job is done.
fn wait_for_progress(reports: &mut BufReader<ChildStderr>) {
    loop {
        let mut line = String::new();
        assert!(reports.read_line(&mut line).unwrap() > 0, "the client ended");
        let done = line.split(' ').next().unwrap().parse::<u64>();
        if done.is_ok_and(|done| done > 0) {
            return;
        }
    }
}

#[test]
fn ctest_the_client_prints_the_result() {
    let (_server, address) = Process::server("127.0.0.1:0", None);
    let _worker = Process::start(&["worker", &address, "--threads", "2"]);
    for (message, max_nonce) in
        [("msg", 2), ("msg", 0), ("bradfitz", 9_999), ("two words", 3_000_000)]
    {
        let output = client(&address, message, max_nonce);
        assert_eq!(String::from_utf8(output.stdout).unwrap(), result(message, max_nonce));
        assert_eq!(output.status.code(), Some(0));
    }
}

#[test]
fn ctest_the_client_prints_disconnected() {
    let (server, address) = Process::server("127.0.0.1:0", None);
    let mut waiting = Process::start(&["client", &address, "msg", "100", "--progress"]);
    let mut reports = BufReader::new(waiting.0.stderr.take().unwrap());
    let mut line = String::new();
    reports.read_line(&mut line).unwrap();
    assert!(line.contains("waiting for workers"), "{line}");
    drop(server);
    assert_eq!(waiting.ended(), ("Disconnected\n".to_owned(), Some(1)));
}

#[test]
fn a_client_says_that_it_waits_for_a_worker() {
    let (_server, address) = Process::server("127.0.0.1:0", None);
    let mut waiting = Process::start(&["client", &address, "msg", "100"]);
    let mut line = String::new();
    BufReader::new(waiting.0.stderr.as_mut().unwrap()).read_line(&mut line).unwrap();
    assert_eq!(
        line,
        format!("waiting for workers: start one with `kontiki miner worker {address}`\n")
    );
    let _worker = Process::start(&["worker", &address, "--threads", "1"]);
    assert_eq!(waiting.ended(), (result("msg", 100), Some(0)));
}

/// A client that never reached a server does not report a disconnection.
#[test]
fn a_client_that_finds_no_server_says_so() {
    let unused = testkit::free_address();
    let output = client(&unused, "msg", 100);
    assert_eq!(String::from_utf8(output.stdout).unwrap(), "");
    assert_eq!(output.status.code(), Some(1));
    let errors = String::from_utf8(output.stderr).unwrap();
    let line = format!("error: cannot reach a server at {unused}\n");
    assert!(errors.starts_with(&line), "{errors}");
    assert!(errors.contains("\nhint: is `kontiki miner server`"), "{errors}");
}

#[test]
fn a_key_belongs_to_one_job() {
    let (_server, address) = Process::server("127.0.0.1:0", None);
    let _worker = Process::start(&["worker", &address, "--threads", "1"]);
    let ask = |message: &str| {
        let words = ["client", &address, message, "1000", "--job-key", "mine"];
        kontiki(&words).output().unwrap()
    };
    assert_eq!(ask("one").status.code(), Some(0));
    let other = ask("other");
    assert_eq!((&other.stdout[..], other.status.code()), (&b""[..], Some(2)));
    let errors = String::from_utf8(other.stderr).unwrap();
    assert!(errors.contains("the key belongs to a job"), "{errors}");
}

#[test]
fn mtest_a_worker_that_lost_its_server_exits() {
    let (server, address) = Process::server("127.0.0.1:0", None);
    let words = ["worker", &address, "--threads", "1", "--reconnect", "0.2"];
    let mut worker = Process::start(&words);
    let mut errors = worker.0.stderr.take().unwrap();
    assert_eq!(client(&address, "is it there", 1_000).status.code(), Some(0));
    drop(server);
    assert_eq!(worker.ended(), (String::new(), Some(2)));
    let mut text = String::new();
    errors.read_to_string(&mut text).unwrap();
    assert!(text.contains("is unreachable: trying again for 0.2 s\n"), "{text}");
    assert!(text.contains("because: the server is unreachable\n"), "{text}");
    assert!(text.contains("firewall"), "{text}");
}

#[test]
fn a_worker_with_an_invalid_option_does_not_blame_the_network() {
    let (_server, address) = Process::server("127.0.0.1:0", None);
    let output = Command::new(env!("CARGO_BIN_EXE_kontiki"))
        .args(["miner", "worker", &address, "--epoch-ms", "0"])
        .output()
        .unwrap();
    let text = String::from_utf8_lossy(&output.stderr);
    assert_eq!(output.status.code(), Some(2), "{text}");
    assert!(text.contains("must be between 1 ms and 1 h"), "{text}");
    assert!(!text.contains("firewall"), "{text}");
}

#[test]
fn mtest_a_lost_worker_s_job_goes_to_another() {
    let (_server, address) = Process::server("127.0.0.1:0", None);
    let slow = ["worker", &address, "--threads", "1", "--kernel", "portable"];
    let first = Process::start(&slow);
    let words = ["client", &address, "handed on", "20000000", "--progress"];
    let mut asking = Process::start(&words);
    let mut reports = BufReader::new(asking.0.stderr.take().unwrap());
    wait_for_progress(&mut reports);
    drop(first);
    let _second = Process::start(&["worker", &address, "--threads", "1"]);
    assert_eq!(asking.ended(), (result("handed on", 20_000_000), Some(0)));
}

/// A peer that is stopped closes its connection, so the others need no timeout to notice.
#[test]
fn who_is_interrupted_says_goodbye() {
    let runtime = tokio::runtime::Runtime::new().unwrap();
    runtime.block_on(async {
        let mut config = lsp::Config::default();
        config.core.protocol = lsp::Protocol::Auto;
        config.core.epoch_limit = 1_000;
        let local = "127.0.0.1:0".parse().unwrap();
        let pool = lsp::Server::bind(local, config).await.unwrap();
        let address = pool.local_addr().to_string();
        for words in [&["worker", &address][..], &["client", &address, "msg", "9"]] {
            let process = Process::start(words);
            // Its join or request message.
            let (conn, first) = pool.read().await.unwrap();
            first.unwrap();
            let pid = rustix::process::Pid::from_child(&process.0);
            rustix::process::kill_process(pid, rustix::process::Signal::INT).unwrap();
            let (gone, end) = pool.read().await.unwrap();
            assert_eq!((gone, end), (conn, Err(lsp::ConnError::ClosedByPeer)));
            let code = if words[0] == "worker" { 0 } else { 1 };
            assert_eq!(process.ended(), (String::new(), Some(code)));
        }
    });
}

#[test]
fn a_job_goes_on_after_its_server_was_killed() {
    let dir = tempfile::tempdir().unwrap();
    let (server, address) = Process::server(&testkit::free_address(), Some(dir.path()));
    let slow = ["worker", &address, "--threads", "1", "--kernel", "portable"];
    let _worker = Process::start(&slow);
    let words = ["client", &address, "survivor", "20000000", "--progress", "--job-key", "mine"];
    let mut asking = Process::start(&words);
    let mut reports = BufReader::new(asking.0.stderr.take().unwrap());
    wait_for_progress(&mut reports);
    // Dropping it is SIGKILL.
    drop(server);
    let (_server, again) = Process::server(&address, Some(dir.path()));
    assert_eq!(again, address);
    // The worker reconnects by itself.
    assert_eq!(asking.ended(), (result("survivor", 20_000_000), Some(0)));
}

#[test]
fn blocks_are_mined() {
    let genesis = "0100000000000000000000000000000000000000000000000000000000000000000000003ba3ed\
                   fd7a7b12b27ac72c3e67768f617fc81bc3888a51323a9fb8aa4b1e5e4a29ab5f49ffff001d00000000";
    let block = |words: &[&str]| {
        let command = ["miner", "block"].iter().chain(words);
        let mut kontiki = Command::new(env!("CARGO_BIN_EXE_kontiki"));
        let output = kontiki.args(command).output().unwrap();
        (String::from_utf8(output.stdout).unwrap(), output.status.code())
    };
    let (text, code) = block(&[genesis, "--from", "2083000000", "--threads", "2"]);
    assert!(text.starts_with("nonce  2083236893\n"), "{text}");
    let hash = "000000000019d6689c085ae165831e934ff763ae46a2a6c172b3f1b60a8ce26f";
    assert!(text.contains(hash), "{text}");
    assert_eq!(code, Some(0));
    let (text, code) = block(&[genesis, "--to", "1000000"]);
    assert!(text.starts_with("no nonce from 0 to 1000000"), "{text}");
    assert_eq!(code, Some(1));
    assert_eq!(block(&["00"]).1, Some(2));
}

#[test]
fn a_pool_mines_a_block() {
    let genesis = "0100000000000000000000000000000000000000000000000000000000000000000000003ba3ed\
                   fd7a7b12b27ac72c3e67768f617fc81bc3888a51323a9fb8aa4b1e5e4a29ab5f49ffff001d00000000";
    let (server, address) = Process::server("127.0.0.1:0", None);
    let _workers = [
        Process::start(&["worker", &address, "--threads", "1"]),
        Process::start(&["worker", &address, "--threads", "1"]),
    ];
    let block = |words: &[&str]| {
        let words: Vec<&str> = ["block", genesis].iter().chain(words).copied().collect();
        let output = kontiki(&words).output().unwrap();
        (String::from_utf8(output.stdout).unwrap(), output.status.code())
    };
    let (text, code) = block(&["--server", &address, "--from", "2083000000"]);
    assert!(text.starts_with("nonce  2083236893\n"), "{text}");
    assert_eq!(code, Some(0));
    let (text, code) = block(&["--server", &address, "--to", "100000"]);
    assert!(text.starts_with("no nonce from 0 to 100000"), "{text}");
    assert_eq!(code, Some(1));
    assert_eq!(block(&["--from", "2", "--to", "1"]).1, Some(2));
    assert_eq!(block(&["--server", &address, "--threads", "1"]).1, Some(2));
    drop(server);
    assert_eq!(block(&["--server", &address]), (String::new(), Some(1)));
}

#[test]
fn a_client_that_disappears_leaves_the_pool_to_others() {
    let (_server, address) = Process::server("127.0.0.1:0", None);
    let _worker = Process::start(&["worker", &address, "--threads", "1"]);
    let huge = u64::MAX.to_string();
    let mut gone = Process::start(&["client", &address, "gone", &huge, "--progress"]);
    let mut reports = BufReader::new(gone.0.stderr.take().unwrap());
    wait_for_progress(&mut reports);
    // Dropping it is SIGKILL.
    drop(gone);
    let output = client(&address, "still here", 2_000_000);
    assert_eq!(String::from_utf8(output.stdout).unwrap(), result("still here", 2_000_000));
}

/// The block's validity is checked by independent implementations: see `bench/block-judge`.
#[test]
fn a_block_is_made_of_a_template() {
    let template = tempfile::NamedTempFile::new().unwrap();
    let previous = "0f9188f13cb7b2c71f2a335e3a4fc328bf5beb436012afca590b1a11466e2206";
    let json = format!(
        r#"{{"version": 536870912, "previousblockhash": "{previous}", "transactions": [],
        "coinbasevalue": 5000000000, "curtime": 1296688603, "bits": "207fffff", "height": 1}}"#
    );
    std::fs::write(template.path(), json).unwrap();
    let path = template.path().to_str().unwrap();
    let words = ["--template", path, "--pay-to", "raw(51)"];
    // One nonce only: if it misses the target, the coinbase has to change.
    let nonce = ["--from", "7", "--to", "7"];
    let words = ["block"].iter().chain(&words).chain(&nonce);
    let output = kontiki(&words.copied().collect::<Vec<_>>()).output().unwrap();
    assert!(output.status.success(), "{output:?}");
    let block = String::from_utf8(output.stdout).unwrap();
    let header: Header = block[..160].parse().unwrap();
    assert!(header.target().unwrap().is_met_by(header.hash()));
    assert_eq!(header.nonce(), 7);
    // One transaction; it ends with the reward for the script 51, and a lock time of zero.
    assert_eq!(&block[160..162], "01");
    assert!(block.ends_with("00f2052a01000000015100000000\n"), "{block}");
    // The same, paid to an address of regtest.
    let address = "bcrt1qw508d6qejxtdg4y5r3zarvary0c5xw7kygt080";
    let words = ["block", "--template", path, "--pay-to", address];
    let output = kontiki(&words).output().unwrap();
    let paid = "160014751e76e8199196d454941c45d1b3a323f1433bd600000000\n";
    assert!(output.stdout.ends_with(paid.as_bytes()), "{output:?}");
    assert!(!String::from_utf8_lossy(&output.stderr).contains("warning"));
    let hash = &paid[6..46];
    for (hex, reason) in [
        (hash.to_owned(), "a bare hash"),
        ("ab".repeat(32), "a bare hash"),
        (format!("02{}", "ab".repeat(32)), "a bare public key"),
        (paid[2..44].to_owned(), "not a standard"),
        (format!("0013{}", &hash[2..]), "not a standard"),
        ("deadbeef".to_owned(), "not a standard"),
        ("4d0001ab".to_owned(), "not a standard"),
    ] {
        let output = kontiki(&["block", "--template", path, "--pay-to", &hex]).output().unwrap();
        assert_eq!((output.status.code(), &output.stdout[..]), (Some(2), &b""[..]), "{hex}");
        assert!(String::from_utf8_lossy(&output.stderr).contains(reason), "{output:?}");
    }
    for (given, hex) in [(&format!("raw({hash})")[..], hash), (&paid[2..46], &paid[2..46])] {
        let output = kontiki(&["block", "--template", path, "--pay-to", given]).output().unwrap();
        assert!(output.stdout.ends_with(format!("{hex}00000000\n").as_bytes()), "{output:?}");
    }
    let typing_error = address.replace("w508", "w580");
    let words = ["block", "--template", path, "--pay-to", &typing_error];
    let output = kontiki(&words).output().unwrap();
    assert_eq!(output.status.code(), Some(2));
    let errors = String::from_utf8(output.stderr).unwrap();
    assert!(errors.contains("has a typo"), "{errors}");
    for words in [&["block"][..], &["block", "--template", path]] {
        assert_eq!(kontiki(words).output().unwrap().status.code(), Some(2));
    }
}
