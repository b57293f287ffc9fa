//! `docs/guide/three-machines.md`, with each node in its own network namespace and clients on a
//! fourth host. The configuration file and the commands are read from the guide.
//!
//! Needs `unshare`, `ip` and root. The cluster clients are used if installed: `redis` for Python
//! (`KONTIKI_PYTHON` names the interpreter), `ioredis` and `redis` for Node.js (see `NODE_PATH`).

use std::path::Path;
use std::process::Command;
use std::{env, fs};

use crate::chaos::Machines;
use crate::cluster::{Process, kontiki, wait_until};
use crate::tls::said;

const GUIDE: &str = include_str!("../../../../../docs/guide/three-machines.md");

/// Set to the working directory when the test runs inside the namespaces.
const INSIDE: &str = "KONTIKI_GUIDE_DIRECTORY";
const NAMESPACES: [&str; 6] =
    ["--net", "--mount", "--pid", "--fork", "--kill-child", "--mount-proc"];

const REDIS_PY: &str = "
from redis.cluster import RedisCluster
c = RedisCluster('db1', 6379, username='alice', password='hers', ssl=True,
                 ssl_ca_certs='alice/ca.crt', ssl_check_hostname=True)
c.execute_command('KONTIKI.ONCE', 'token', 'SET', 'py', 'works')
print(c.get('py').decode())";

const IOREDIS: &str = "
const tls = { ca: require('fs').readFileSync('alice/ca.crt') };
const c = new (require('ioredis').Cluster)([{ host: 'db2', port: 6379 }], {
    dnsLookup: (host, done) => done(null, host), clusterRetryStrategy: null,
    slotsRefreshTimeout: 60000, redisOptions: { username: 'alice', password: 'hers', tls } });
c.set('io', 'works').then(() => c.get('io')).then(it => { console.log(it); c.disconnect(); });";

const NODE_REDIS: &str = "
const socket = { tls: true, ca: require('fs').readFileSync('alice/ca.crt'),
                 reconnectStrategy: false, connectTimeout: 60000 };
const c = require('redis').createCluster({ rootNodes: [{ url: 'rediss://db3:6379' }],
    defaults: { username: 'alice', password: 'hers', socket } });
c.connect().then(() => c.set('node', 'works')).then(() => c.get('node'))
    .then(it => { console.log(it); process.exit(0); });";

#[test]
fn the_guide_works_on_separate_hosts() {
    if let Some(directory) = env::var_os(INSIDE) {
        return follow_the_guide(Path::new(&directory));
    }
    let mut unshare = Command::new("unshare");
    let probe = unshare.args(NAMESPACES).args([
        "sh",
        "-c",
        "ip link add one type veth peer name two && ip link add hub type bridge",
    ]);
    if !probe.output().is_ok_and(|it| it.status.success()) {
        testkit::peers::skip("no network namespaces, which need root, `unshare` and `ip`");
        return;
    }
    let directory = tempfile::tempdir().unwrap();
    let name = "three_machines::the_guide_works_on_separate_hosts";
    let output = Command::new("unshare")
        .args(NAMESPACES)
        .arg(env::current_exe().unwrap())
        .args([name, "--exact", "--nocapture"])
        .env("KONTIKI_CHAOS_ALONE", "1")
        .env(INSIDE, directory.path())
        .output()
        .unwrap();
    println!("{}", said(&output));
    assert!(output.status.success() && said(&output).contains("1 passed"));
}

/// The first code block of a kind after a heading of the guide.
fn block(heading: &str, kind: &str) -> &'static str {
    let (_, section) = GUIDE.split_once(&format!("## {heading}\n")).unwrap();
    let (_, rest) = section.split_once(&format!("```{kind}\n")).unwrap();
    rest.split_once("```").unwrap().0
}

/// Runs a script in the current directory: on a node's machine, or else on the client host.
fn sh(machine: Option<&str>, script: &str) -> String {
    let binary = Path::new(env!("CARGO_BIN_EXE_kontiki")).parent().unwrap();
    let path = format!("{}:{}", binary.display(), env::var("PATH").unwrap());
    let mut command = Command::new(if machine.is_some() { "ip" } else { "env" });
    command.args(machine.iter().flat_map(|name| ["netns", "exec", name]));
    command.env_clear().env("PATH", path);
    command.env("KONTIKI_NEW_PASSWORD", "hers").env("KONTIKI_PASSWORD", "hers");
    let output = command.args(["sh", "-ec", script]).output().unwrap();
    assert!(output.status.success(), "{script}: {}", said(&output));
    said(&output)
}

fn start_nodes(machines: &Machines) -> Vec<Process> {
    let start = |at: usize| {
        let id = at + 1;
        let config = block("2. Start the nodes", "toml")
            .replace("node-id = 1", &format!("node-id = {id}"))
            .replace("/var/lib/kontiki", &format!("data-{id}"))
            .replace("/etc/kontiki/tls", &format!("db{id}"));
        let (file, log) = (format!("db{id}.toml"), format!("db{id}.log"));
        fs::write(&file, config).unwrap();
        let words = ["serve".to_owned(), format!("--config={file}")];
        Process::spawn(machines.kontiki(at), &words, Path::new(&log))
    };
    let mut nodes: Vec<_> = (0..3).map(start).collect();
    for (node, id) in nodes.iter_mut().zip(1..) {
        let ready = node.wait_for_line("ready");
        assert!(ready.is_some(), "{:?}", fs::read_to_string(format!("db{id}.log")));
    }
    nodes
}

fn follow_the_guide(directory: &Path) {
    // This process runs no other test.
    env::set_current_dir(directory).unwrap();
    let machines = Machines::new(directory, 3).unwrap();
    let hosts = (0..3).map(|at| format!("{} db{}\n", machines.host(at), at + 1));
    fs::write("hosts", hosts.collect::<String>() + "127.0.0.1 localhost\n").unwrap();
    sh(None, "mount --bind hosts /etc/hosts");
    sh(None, block("1. Issue certificates", "sh"));
    let nodes = start_nodes(&machines);

    let mut unauthenticated = kontiki();
    unauthenticated.args([
        "user",
        "add",
        "eve",
        "--admin",
        "--endpoint=db1:7379",
        "--tls-dir=kontiki-ca",
    ]);
    let refusal = said(&unauthenticated.env("KONTIKI_NEW_PASSWORD", "x").output().unwrap());
    assert!(refusal.contains("authentication required"), "{refusal}");

    // Only the node on the same machine answers, and it may be a follower.
    for id in 1..=3 {
        let status = format!("kontiki status --tls-dir db{id} || true");
        wait_until("a leader is named", || {
            sh(Some(&format!("node-{id}")), &status).contains(" leads,")
        });
    }

    let first_user = block("3. Create an administrator", "sh").replace("/etc/kontiki/tls", "db1");
    sh(Some("node-1"), &first_user);
    // The names from `peers` must survive a restart, because the certificates have no addresses.
    drop(nodes);
    let _nodes = start_nodes(&machines);
    let status = block("4. Connect", "sh");
    wait_until("every node answers", || {
        let status = sh(None, &format!("{{\n{status}}} || true"));
        status.matches("follower").count() == 2
    });
    sh(None, status);

    let python = env::var("KONTIKI_PYTHON").unwrap_or_else(|_| "python3".to_owned());
    run_client([&python, "-c"], "import redis.cluster", REDIS_PY);
    run_client(["node", "-e"], "require('ioredis')", IOREDIS);
    run_client(["node", "-e"], "require('redis')", NODE_REDIS);
}

fn run_client([program, option]: [&str; 2], import: &str, script: &str) {
    let run = |script| Command::new(program).args([option, script]).output();
    if !run(import).is_ok_and(|it| it.status.success()) {
        testkit::peers::missing(&format!("{program} cannot {import}"));
        return;
    }
    let output = run(script).unwrap();
    assert_eq!(output.stdout, b"works\n", "{import}: {}", said(&output));
}
