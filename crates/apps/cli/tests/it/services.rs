//! Every long-running command handles configuration, metrics, logs and SIGTERM the same way.

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::path::Path;
use std::process::{Command, Output};

use rustix::process::Signal;
use serde_json::Value;
use testkit::peers;

use crate::cluster::{Process, free_ports, kontiki, wait_until};
use crate::console::get;
use crate::monitoring::assert_passes;

const MANUAL: &str = concat!(
    include_str!("../../../../../docs/operations/services.md"),
    include_str!("../../../../../docs/operations/metrics.md"),
);

struct Service {
    name: &'static str,
    command: &'static str,
    prefix: &'static str,
    /// `{A}` to `{F}` are free ports.
    file: &'static str,
    /// A line of its metrics once all services run.
    metric: &'static str,
}

/// The workers come first: they start before their servers, and stop before them.
const SERVICES: [Service; 8] = [
    Service {
        name: "mr-worker",
        command: "mr worker",
        prefix: "KONTIKI_MR_WORKER",
        file: "endpoint = ['127.0.0.1:{A}']\nslots = 3\ndir = 'work'",
        metric: "kontiki_mr_worker_slots 3",
    },
    Service {
        name: "miner-worker",
        command: "miner worker",
        prefix: "KONTIKI_MINER_WORKER",
        file: "server = '127.0.0.1:{B}'\nthreads = 1\nkernel = 'portable'",
        metric: "kontiki_miner_worker_threads 1",
    },
    Service {
        name: "mr-coordinator",
        command: "mr coordinator",
        prefix: "KONTIKI_MR_COORDINATOR",
        file: "listen = '127.0.0.1:{A}'\nstore = './jobs'",
        metric: "kontiki_mr_slots 3",
    },
    Service {
        name: "miner",
        command: "miner server",
        prefix: "KONTIKI_MINER",
        file: "listen = {B}\ncheck-one-in = 4",
        metric: "kontiki_miner_workers 1",
    },
    Service {
        name: "serve",
        command: "serve",
        prefix: "KONTIKI",
        file: "data-dir = 'node'\nresp-listen = '127.0.0.1:{C}'\ngrpc-listen = '127.0.0.1:{D}'",
        metric: "kontiki_raft_role{role=\"leader\"} 1",
    },
    Service {
        name: "geo",
        command: "geo serve",
        prefix: "KONTIKI_GEO",
        file: "region = 'eu'\nport = 0\ndata-dir = 'eu'",
        metric: "kontiki_geo_keys 0",
    },
    Service {
        name: "market",
        command: "market serve",
        prefix: "KONTIKI_MARKET",
        file: "listen = '127.0.0.1:0'\nweb = '127.0.0.1:{E}'\npay = ['demo']",
        metric: "kontiki_market_http_responses_total{status=\"4xx\"} 1",
    },
    Service {
        name: "mud",
        command: "mud serve",
        prefix: "KONTIKI_MUD",
        file: "telnet = '127.0.0.1:{F}'\nweb = 'off'",
        metric: "kontiki_mud_restarts_total 1",
    },
];

impl Service {
    fn file_name(&self) -> String {
        format!("{}.toml", self.name)
    }

    /// Writes its file, with an HTTP address that may not be used.
    fn write_file(&self, dir: &Path, first_port: u16) {
        let mut text = self.file.to_owned();
        for (letter, port) in ('A'..='F').zip(first_port..) {
            text = text.replace(&format!("{{{letter}}}"), &port.to_string());
        }
        text += "\nhttp-listen = '0.0.0.0:0'\nlog-json = true\nlog-level = 'info'\n";
        fs::write(dir.join(self.file_name()), text).unwrap();
    }

    /// The binary, with a variable that overrides the file's HTTP address.
    fn binary(&self, dir: &Path, http: Option<u16>) -> Command {
        let variable = format!("{}_HTTP_LISTEN", self.prefix);
        let mut command = kontiki();
        command.envs(http.map(|port| (variable, format!("127.0.0.1:{port}"))));
        // As Kubernetes sets it for a Service of that name.
        command.env("KONTIKI_MUD_GEO_PORT", "tcp://127.0.0.1:1");
        command.current_dir(dir);
        command
    }

    fn check(&self, dir: &Path, http: Option<u16>, flags: &[&str]) -> Output {
        let mut command = self.binary(dir, http);
        command.args(["config", "check", "--service", self.name, &self.file_name()]);
        command.arg("--").args(flags).output().unwrap()
    }

    fn start(&self, dir: &Path, http: u16) -> Process {
        let mut command = self.binary(dir, Some(http));
        command.env(format!("{}_CONFIG", self.prefix), self.file_name());
        let words: Vec<_> = self.command.split(' ').map(str::to_owned).collect();
        Process::spawn(command, &words, &dir.join(format!("{}.log", self.name)))
    }
}

/// The status and the body; status 0 if the port does not answer.
pub(crate) fn fetch(port: u16, path: &str) -> (u16, String) {
    let response = get(port, path, "Host: localhost");
    let (head, body) = response.split_once("\r\n\r\n").unwrap_or_default();
    let status = head.split(' ').nth(1).map_or(0, |it| it.parse().unwrap());
    (status, body.to_owned())
}

#[test]
fn config_check_judges_the_file_the_variables_and_the_flags_and_writes_nothing() {
    let directory = tempfile::tempdir().unwrap();
    let dir = directory.path();
    for service in &SERVICES {
        service.write_file(dir, 1);
        let name = service.name;
        let refused = service.check(dir, None, &[]);
        assert_eq!(refused.status.code(), Some(2), "{name}: {refused:?}");
        let errors = String::from_utf8_lossy(&refused.stderr);
        assert!(errors.contains("--insecure-listen"), "{name}: {errors}");

        let accepted = service.check(dir, Some(9), &["--log-level=error"]);
        assert!(accepted.status.success(), "{name}: {accepted:?}");
        let settings = String::from_utf8(accepted.stdout).unwrap();
        let variable = format!("{}_HTTP_LISTEN", service.prefix);
        for line in [
            &format!("http-listen = \"127.0.0.1:9\"  # {variable}\n"),
            "log-json = true  # file\n",
            "log-level = \"error\"  # flag\n",
        ] {
            assert!(settings.contains(line), "{name}: {settings}");
        }
        // Its output is a file with the same meaning.
        fs::write(dir.join(service.file_name()), &settings).unwrap();
        let again = String::from_utf8(service.check(dir, None, &[]).stdout).unwrap();
        let sources = settings.replace(&variable, "file");
        assert_eq!(again, sources.replace("# flag", "# file"), "{name}");
    }
    assert_eq!(fs::read_dir(dir).unwrap().count(), SERVICES.len());
}

#[test]
fn a_misspelt_variable_is_refused_and_an_unrelated_one_is_not() {
    let dir = tempfile::tempdir().unwrap();
    let run = |words: &[&str], name: &str| {
        let output = kontiki().args(words).current_dir(&dir).env(name, "4").output().unwrap();
        (output.status.code(), String::from_utf8(output.stderr).unwrap())
    };
    for words in [&["serve"][..], &["config", "check"]] {
        let (code, errors) = run(words, "KONTIKI_DATADIR");
        assert!(code == Some(2) && errors.contains("write KONTIKI_DATA_DIR"), "{errors}");
    }
    assert_eq!(fs::read_dir(&dir).unwrap().count(), 0);
    let (code, errors) = run(&["config", "check"], "KONTIKI_VERSION");
    assert!(code == Some(0) && errors.contains("KONTIKI_VERSION is ignored"), "{errors}");
}

#[test]
fn config_check_refuses_a_trace_file_in_a_missing_directory() {
    let dir = tempfile::tempdir().unwrap();
    for (file, code) in [("trace.txt", 0), ("../trace.txt", 0), ("typo/trace.txt", 2)] {
        fs::write(dir.path().join("node.toml"), format!("trace-file = '{file}'")).unwrap();
        let mut command = kontiki();
        command.args(["config", "check", "node.toml"]).current_dir(&dir);
        let output = command.output().unwrap();
        assert_eq!(output.status.code(), Some(code), "{output:?}");
        let errors = String::from_utf8_lossy(&output.stderr);
        assert_eq!(errors.contains("typo does not exist"), code == 2, "{errors}");
    }
}

#[test]
fn every_service_starts_from_a_file_reports_its_state_and_stops_on_sigterm() {
    let Some(promtool) = peers::program("promtool") else {
        return;
    };
    let (directory, port) = (tempfile::tempdir().unwrap(), free_ports(14));
    let dir = directory.path();
    let mut running = Vec::new();
    for (service, http) in SERVICES.iter().zip(port + 6..) {
        service.write_file(dir, port);
        running.push((service, http, service.start(dir, http)));
        if service.name.ends_with("worker") {
            wait_until(service.name, || fetch(http, "/healthz").0 == 200);
            assert_eq!(fetch(http, "/readyz").0, 503, "{}", service.name);
            assert!(fetch(http, "/metrics").1.contains("\nkontiki_ready 0\n"));
        }
    }
    for (service, http, _) in &running {
        wait_until(service.name, || fetch(*http, "/readyz").0 == 200);
    }
    assert_eq!(fetch(port + 4, "/no-such-page").0, 404);
    // The game restarts with the settings that it started with.
    let (game, _, process) = running.last().unwrap();
    fs::write(dir.join(game.file_name()), "not TOML").unwrap();
    process.signal(Signal::USR2);

    for (service, http, _) in &running {
        let mut metrics = String::new();
        wait_until(service.metric, || {
            metrics = fetch(*http, "/metrics").1;
            let has = |line| metrics.lines().any(|it| it == line);
            has(service.metric) && has("kontiki_ready 1")
        });
        assert_eq!(fetch(*http, "/healthz"), (200, "ok\n".to_owned()));
        check_metrics(&metrics, &promtool, &dir.join("metrics"));
    }
    let mut events = 0;
    for (service, _, mut process) in running {
        process.signal(Signal::TERM);
        let code = process.wait();
        let log = fs::read_to_string(dir.join(format!("{}.log", service.name))).unwrap();
        assert_eq!(code, Some(0), "{}: {log}", service.name);
        events += log.lines().map(check_event).count();
    }
    assert!(events > 0);
}

fn check_metrics(metrics: &str, promtool: &Path, file: &Path) {
    fs::write(file, metrics).unwrap();
    let mut check = Command::new(promtool);
    assert_passes(check.args(["check", "metrics"]).stdin(File::open(file).unwrap()));
    let types = metrics.lines().filter_map(|it| it.strip_prefix("# TYPE "));
    let names = types.map(|rest| rest.split(' ').next().unwrap());
    // The geo store's page lists its metrics without their prefix.
    for name in names.filter(|name| !name.starts_with("kontiki_geo_")) {
        let spellings = [format!("`{name}`"), format!("`{name}{{")];
        assert!(spellings.iter().any(|it| MANUAL.contains(it)), "{name}");
    }
}

fn check_event(line: &str) -> Value {
    let event: Value = serde_json::from_str(line).unwrap_or_else(|_| panic!("not JSON: {line}"));
    for field in ["timestamp", "level", "target", "message"] {
        assert!(event[field].is_string(), "{line}");
    }
    event
}

#[test]
fn a_fatal_error_is_an_event_of_the_json_log() {
    let mut command = kontiki();
    command.args(["geo", "serve", "--actors=0"]);
    let output = command.env("KONTIKI_LOG_JSON", "1").output().unwrap();
    assert_eq!(output.status.code(), Some(2));
    let event = check_event(&String::from_utf8(output.stderr).unwrap());
    assert_eq!(event["level"], "ERROR");
    assert!(event["message"].as_str().unwrap().contains("1 to 256"));
}

#[test]
fn a_node_serves_and_stops_while_its_log_is_not_read() {
    let (directory, port) = (tempfile::tempdir().unwrap(), free_ports(3));
    let (_unread, mut log) = io::pipe().unwrap();
    rustix::io::ioctl_fionbio(&log, true).unwrap();
    while log.write(&[b'x'; 512]).is_ok() {}
    rustix::io::ioctl_fionbio(&log, false).unwrap();
    let mut command = kontiki();
    command.args(["serve", "--log-level=debug", "--data-dir=node"]);
    for (name, port) in ["http", "resp", "grpc"].into_iter().zip(port..) {
        command.arg(format!("--{name}-listen=127.0.0.1:{port}"));
    }
    command.current_dir(directory.path());
    command.stdout(log.try_clone().unwrap()).stderr(log);
    let mut node = testkit::Process(command.spawn().unwrap());
    wait_until("it is ready", || fetch(port, "/readyz").0 == 200);
    node.signal("-TERM");
    assert_eq!(node.wait(), Some(0));
}
