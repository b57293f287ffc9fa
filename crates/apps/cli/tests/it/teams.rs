//! Teams and Kontiki's own services on one cluster: `docs/guide/teams.md`, and what it relies on.

use std::io::{BufRead as _, BufReader, Write as _};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use base64::prelude::{BASE64_STANDARD, Engine as _};
use kv::client::{Client, Consistency, Credentials, Listing, Options};
use kv::store::Names;
use kv_core::database::qualify;
use rustix::process::Signal;
use stdx::Prng;
use testkit::{Redis, peers};

use crate::cluster::{Cluster, LINE_ADDRESS, Process, run, wait_until};
use crate::market::kontiki;
use crate::market_backup::Market;
use crate::shards::shard;
use crate::workdir::expect_code;

const GUIDE: &str = include_str!("../../../../../docs/guide/teams.md");
const PASSWORD: &str = "a password for all";
const NO_DATABASE: &str = "-NOPERM No permissions to access database";

/// A Redis connection whose replies are text.
struct Session(testkit::Client);

impl Session {
    fn of(address: &str) -> Self {
        Self(testkit::Client::connect(address.parse().unwrap()))
    }

    fn signed_in(cluster: &Cluster, user: &str, database: u8) -> Self {
        let mut session = Self::of(&cluster.address(0, 0));
        assert_eq!(testkit::show(&session.0.call(&["AUTH", user, PASSWORD])), "+OK");
        assert_eq!(session.run(&format!("SELECT {database}")), "+OK");
        session
    }

    /// Runs requests, which `|` separates, and returns the last reply.
    fn run(&mut self, requests: &str) -> String {
        let replies = requests.split(" | ").map(|it| self.0.call(&Vec::from_iter(it.split(' '))));
        testkit::show(&Vec::from_iter(replies).pop().unwrap())
    }

    fn get_stored(&mut self, key: &[u8]) -> String {
        testkit::show(&self.0.call_bytes(&[b"GET", key]))
    }
}

/// The guide's commands, in order.
struct Guide<'a> {
    lines: std::vec::IntoIter<String>,
    cluster: &'a Cluster,
    directory: &'a Path,
    user: &'static str,
}

impl<'a> Guide<'a> {
    fn new(cluster: &'a Cluster, source: &Redis, directory: &'a Path) -> Self {
        let blocks = GUIDE.split("```sh\n").skip(1).map(|it| it.split_once("```").unwrap().0);
        let lines = blocks.flat_map(str::lines).map(|line| {
            line.replace("db1:7379", &cluster.grpc(0))
                .replace("db1:6379", &cluster.address(0, 0))
                .replace("old:6379", &source.address().to_string())
                .replace("-h db1", &format!("-e -p {}", cluster.port(0, 0)))
        });
        Self { lines: Vec::from_iter(lines).into_iter(), cluster, directory, user: "" }
    }

    /// The next command, which must have this word.
    fn next(&mut self, word: &str) -> Command {
        let line = self.lines.next().unwrap();
        assert!(line.contains(word), "{line}");
        let programs = Path::new(env!("CARGO_BIN_EXE_kontiki")).parent().unwrap();
        let mut command = Command::new("bash");
        command.args(["-c", &format!("exec env {line} \"$@\""), "-"]).env_clear();
        command.env("PATH", format!("{}:{}", programs.display(), std::env::var("PATH").unwrap()));
        command.envs(
            ["KONTIKI_PASSWORD", "KONTIKI_NEW_PASSWORD", "REDISCLI_AUTH"].map(|it| (it, PASSWORD)),
        );
        command.envs((!self.user.is_empty()).then_some(("KONTIKI_USER", self.user)));
        command.env("KONTIKI_ENDPOINT", self.cluster.endpoints()).env("TMPDIR", self.directory);
        command.current_dir(self.directory).stdin(Stdio::null()).stdout(Stdio::piped());
        command
    }

    fn run(&mut self, word: &str) -> String {
        expect_code(&mut self.next(word), 0)
    }
}

fn start_cluster(directory: &Path, groups: u8, args: &[&str]) -> Cluster {
    let cluster = Cluster::start_with(directory, if groups > 1 { 3 } else { 1 }, args);
    for group in 2..=groups {
        shard(&cluster, &["join", &group.to_string(), "--nodes", "1,2,3"]);
    }
    cluster
}

#[test]
fn the_guide_works_on_one_group() {
    follow_the_guide(1);
}

#[test]
fn the_guide_works_on_three_groups() {
    follow_the_guide(3);
}

fn follow_the_guide(groups: u8) {
    let valkey = std::env::var_os("KONTIKI_VALKEY").map(PathBuf::from);
    let (Some(server), Some(_)) =
        (valkey.or_else(|| peers::program("redis-server")), peers::program("redis-cli"))
    else {
        return;
    };
    let source = Redis::start_program(&server, &["--repl-diskless-sync-delay", "0"]);
    let directory = tempfile::tempdir().unwrap();
    let cluster = start_cluster(directory.path(), groups, &["--line-listen", LINE_ADDRESS]);
    let mut guide = Guide::new(&cluster, &source, directory.path());

    guide.run("add root");
    assert_eq!(guide.lines.next().unwrap(), "export KONTIKI_USER=root");
    guide.user = "root";
    guide.run("add web");
    guide.run("allow web");
    let mut web = Session::signed_in(&cluster, "web", 1);
    guide.run("add shop");
    let shop = Market::start(guide.next("market serve"));
    assert_eq!(shop.sign_in("/sign-up", "anna"), 303);
    assert_eq!(web.run("SET page a | FLUSHDB | SET page b | DBSIZE"), ":1");

    move_in(&mut guide, &source, &mut web);
    let mut billing = Session::signed_in(&cluster, "billing", 2);
    assert_eq!(billing.run("LRANGE jobs 0 -1"), "*2 $1 a $1 b");
    assert_eq!(billing.run("KEYS ?????"), "*1 $5 moved");
    assert_eq!(billing.run("CLUSTER INFO"), "-ERR This instance has cluster support disabled");
    assert!(web.run("CLUSTER INFO").contains("cluster_state"));
    for request in ["SELECT 0", "SELECT 1", "FLUSHALL", "SWAPDB 1 2", "MOVE jobs 1"] {
        assert_eq!(billing.run(request), NO_DATABASE, "{request}");
    }
    check_other_frontends(&cluster, &mut web);

    guide.run("maxmemory-databases");
    let mut root = Session::signed_in(&cluster, "root", 0);
    root.run("CONFIG SET maxmemory 1");
    wait_until("the cache is evicted", || web.run("DBSIZE") == ":0");
    assert_eq!(root.run("CONFIG SET maxmemory 4gb"), "+OK");
    assert_eq!(billing.run("DBSIZE"), ":3");
    let metrics = as_user(&cluster, "root", "/metrics");
    for line in
        ["db_keys{db=\"2\"} 3", "db_commands_total{db=\"1\"}", "db_errors_total{db=\"2\"} 6"]
    {
        assert!(metrics.contains(line), "{line}: {metrics}");
    }
    assert!(as_user(&cluster, "root", "/console/databases").contains("\"keys\":3"));

    guide.run("backup");
    wait_until("writes are admitted", || web.run("SET page later") == "+OK");
    assert_eq!(billing.run("FLUSHDB | SET stray x"), "+OK");
    assert!(guide.run("restore").contains("restored database 2: 3 keys"));
    assert_eq!(
        billing.run("DBSIZE") + &billing.run("LLEN jobs") + &billing.run("PERSIST lock"),
        ":3:2:1"
    );
    assert_eq!(web.run("GET page") + &root.run("SELECT 15 | DBSIZE"), "$5 later:0");

    assert_eq!(root.run("FLUSHALL | SELECT 0 | DBSIZE"), ":0");
    assert_eq!(shop.sign_in("/sign-in", "anna"), 303);
    assert_eq!(guide.lines.next(), None);
}

fn move_in(guide: &mut Guide<'_>, source: &Redis, web: &mut Session) {
    let mut old = Session::of(&source.address().to_string());
    let password = format!(">{PASSWORD}");
    old.0.call(&["ACL", "SETUSER", "billing", "on", &password, "~*", "+@all"]);
    old.run("SET early x | SELECT 1 | SET other x | SELECT 0");
    let log = guide.directory.join("import.log");
    let mut import = Process::spawn(guide.next("import"), &[], &log);
    let said = || std::fs::read_to_string(&log).unwrap();
    assert!(import.wait_for_line("ready:").is_some(), "{}", said());
    old.run("FLUSHALL | RPUSH jobs a b | SET lock x EX 1000 | SET leave x | MOVE leave 1");
    old.run("SELECT 1 | SET other y | SET moved z | MOVE moved 0 | FLUSHDB");
    assert_eq!(web.run("SET busy x | GET page"), "$1 b");
    import.signal(Signal::INT);
    assert_eq!(import.wait(), Some(0), "{}", said());
}

fn as_user(cluster: &Cluster, user: &str, path: &str) -> String {
    let encoded = BASE64_STANDARD.encode(format!("{user}:{PASSWORD}"));
    let header = format!("authorization: Basic {encoded}\r\n");
    testkit::http::get(cluster.port(0, 2), path, &header)
}

/// No protocol shows a user another database, or the state of the shop.
fn check_other_frontends(cluster: &Cluster, web: &mut Session) {
    let (queue, shop) = (qualify(2, b"moved"), Names::Services.stored(b"market/format"));
    let mut root = Session::signed_in(cluster, "root", 0);
    root.0.call(&[
        "ACL",
        "SETUSER",
        "plain",
        "on",
        &format!(">{PASSWORD}"),
        "~*",
        "+@all",
        "-@admin",
        "-select",
    ]);
    assert_eq!(root.run("SET zero x") + &root.get_stored(&queue), "+OK$1 z");
    for key in [&*queue, &shop] {
        assert_eq!(web.get_stored(key), NO_DATABASE);
    }
    assert!(as_user(cluster, "web", "/console/keys?database=1").contains("page"));
    assert!(as_user(cluster, "web", "/console/keys?database=2").starts_with("HTTP/1.1 403"));
    let mut line = TcpStream::connect(cluster.address(0, 3)).unwrap();
    write!(line, "Auth:web:{PASSWORD}\nGet:zero\n").unwrap();
    let mut replies = BufReader::new(line).lines().map(Result::unwrap);
    let reply = replies.find(|it| it.starts_with("zero") || it.contains("permission")).unwrap();
    assert!(reply.contains("no permission to access a database"), "{reply}");
    tokio::runtime::Runtime::new().unwrap().block_on(async {
        let client = |user| {
            let credentials = Some(Credentials::new(user, PASSWORD));
            Client::new(&Options { credentials, ..Options::new(&[cluster.grpc(0)]) }).unwrap()
        };
        let names = async |user| {
            let mut listing = Listing { limit: Some(1), ..Listing::default() };
            let mut names = Vec::new();
            loop {
                let page = client(user).list(&listing).await.unwrap();
                names.extend(page.entries.iter().map(|it| kv_core::database::split(&it.0).0));
                listing.after = page.next;
                if listing.after.is_none() {
                    return names;
                }
            }
        };
        assert_eq!(names("plain").await, [0]);
        assert_eq!(names("root").await, [1, 1, 2, 2, 2, 0]);
        for (user, key) in [("plain", &*queue), ("plain", &shop), ("web", &queue), ("web", b"zero")]
        {
            let refused = client(user).get(key.to_vec(), Consistency::Linearizable).await;
            assert_eq!(refused.unwrap_err().code, tonic::Code::PermissionDenied, "{user}");
        }
        let mut watch = client("plain").watch("", None);
        watch.next().await.unwrap();
        assert_eq!(web.run("SET page b") + &root.run("DEL zero"), "+OK:1");
        let mut changes = Vec::new();
        while changes.is_empty() {
            changes = watch.next().await.unwrap().changes;
        }
        assert_eq!(changes[0].key, "zero");
    });
}

#[test]
fn a_shop_moves_its_state_when_the_cluster_enables_level_13() {
    let directory = tempfile::tempdir().unwrap();
    let dir = directory.path();
    let mut cluster = start_cluster(dir, 1, &["--max-feature-level", "12"]);
    let (address, endpoints) = (cluster.address(0, 0), cluster.endpoints());
    let demo = Market::start(kontiki(dir, &["demo"]));
    demo.run(dir, &["backup", "demo.backup"]);
    let restore = |name: &str, flags: &[&str]| {
        let file = dir.join(name);
        run(&[&["restore", file.to_str().unwrap(), "--endpoint", &endpoints], flags].concat())
    };
    assert!(restore("demo.backup", &[]).status.success());
    let serve = || Market::start(kontiki(dir, &["serve", "--store", &endpoints]));
    let shop = serve();
    assert_eq!(shop.sign_in("/sign-up", "anna"), 303);
    let (items, mut client) = (shop.run(dir, &["export"]), Session::of(&address));
    assert_eq!(client.run("EXISTS market/format"), ":1");
    let refused = String::from_utf8(restore("demo.backup", &["--database", "0"]).stderr).unwrap();
    assert!(refused.contains("has the state of a service"), "{refused}");
    assert!(client.run("ACL SETUSER web db=1").contains("level 13"));
    client.run("MSET market/prices x market/{eu}/rate x accounts/market/total x | RPUSH market/{fan}/list x");

    cluster.interrupt_node(0);
    cluster.start_node_with(0, &[]);
    cluster.wait_ready(0);
    let mut client = Session::of(&address);
    wait_until("the state has moved", || client.run("DBSIZE") == ":4");
    assert_eq!(shop.sign_in("/sign-in", "anna"), 303);
    assert!(restore("demo.backup", &["--database", "0"]).status.success());
    assert_eq!(client.run("DBSIZE"), ":0");
    assert_eq!(client.run("FLUSHALL | SET market/format planted"), "+OK");
    drop(shop);
    let shop = serve();
    assert_eq!(shop.run(dir, &["export"]), items);
    assert!(shop.run(dir, &["audit"]).contains("no inconsistency found"));
    drop(shop);

    let whole = dir.join("whole.backup");
    let whole = whole.to_str().unwrap();
    assert!(run(&["backup", whole, "--endpoint", &endpoints]).status.success());
    assert!(!restore("whole.backup", &["--replace-services"]).status.success());
    client.run("FLUSHALL");
    let refused = String::from_utf8(restore("whole.backup", &[]).stderr).unwrap();
    assert!(refused.contains("--replace-services"), "{refused}");
    assert!(restore("whole.backup", &["--replace-services"]).status.success());
    assert_eq!(serve().run(dir, &["export"]), items);
    expect_code(&mut kontiki(dir, &["restore", whole, "--data-dir", "alone"]), 0);
    let alone = Market::start(kontiki(dir, &["serve", "--data-dir", "alone"]));
    assert_eq!(alone.run(dir, &["export"]), items);
}

#[test]
fn restores_of_several_databases_at_once_keep_them_apart() {
    let directory = tempfile::tempdir().unwrap();
    let cluster = Cluster::start(directory.path(), 1);
    let (mut client, endpoints) = (Session::of(&cluster.address(0, 0)), cluster.endpoints());
    for database in 1..=4 {
        let pairs = (0..1_000 * database).map(|nth| format!("{database}:{nth} x"));
        client.run(&format!("SELECT {database} | MSET {}", Vec::from_iter(pairs).join(" ")));
    }
    let file = directory.path().join("all.backup");
    let file = file.to_str().unwrap();
    assert!(run(&["backup", file, "--endpoint", &endpoints]).status.success());
    let sizes = client.run("INFO keyspace");
    client.run("FLUSHALL");
    std::thread::scope(|scope| {
        for database in ["1", "2", "3", "4"] {
            let words = ["restore", file, "--database", database, "--endpoint", &endpoints];
            scope.spawn(move || {
                let output = run(&words);
                assert!(output.status.success(), "{output:?}");
            });
        }
    });
    assert_eq!(client.run("INFO keyspace"), sizes);
}

const RULES: &str = "db=0|db=1|db=1,2|db=0,3,99|alldbs|resetdbs|+@all|+@all|-@write|-select|\
    (db=2 ~* +get +select)|(db=0,1 ~a* +@all)|db=|db=-1";
const REQUESTS: &str = "SELECT 0|SELECT 1|SELECT 2|SELECT 3|GET a|SET b x|DEL a b|DBSIZE|SCAN 0|\
    RANDOMKEY|FLUSHDB|FLUSHALL|SWAPDB 1 2|SWAPDB 0 3|PING|WATCH a|TTL a|PUBLISH news x|MOVE a 2|\
    COPY a b DB 1";

fn pick(prng: &mut Prng, choices: &'static str) -> &'static str {
    choices.split('|').nth(prng.index(choices.split('|').count())).unwrap()
}

/// Valkey checks only the target of `MOVE` and `COPY`, so these run only in an allowed database.
#[test]
fn rules_about_databases_refuse_what_valkey_refuses() {
    let Some(valkey) = peers::valkey() else {
        return;
    };
    let (theirs, directory) = (Redis::start_program(&valkey, &[]), tempfile::tempdir().unwrap());
    let cluster = Cluster::start(directory.path(), 1);
    let addresses = [theirs.address().to_string(), cluster.address(0, 0)];
    let mut admins = addresses.each_ref().map(|it| Session::of(it));
    let (mut prng, mut refusals) = (Prng::from_seed(1), 0);
    for round in 0..300 {
        let name = format!("user{round}");
        let mut rules = vec!["ACL", "SETUSER", &name, "on", "nopass", "~*", "&*", "+@all"];
        rules.extend((0..=prng.index(3)).map(|_| pick(&mut prng, RULES)));
        let [expected, got] = admins.each_mut().map(|it| testkit::show(&it.0.call(&rules)));
        assert_eq!(got, expected, "{rules:?}");
        if expected != "+OK" {
            continue;
        }
        // The line of `ACL LIST` describes the same user.
        let list = admins[0].0.call(&["ACL", "LIST"]);
        let list = testkit::show(&list);
        let line =
            list.split(" $").find_map(|it| it.split_once(&format!("user {name} "))).unwrap().1;
        assert_eq!(admins[1].run(&format!("ACL SETUSER {name} reset {line}")), "+OK", "{line}");
        let mut users = addresses.each_ref().map(|it| Session::of(it));
        users.iter_mut().for_each(|it| assert_eq!(it.run(&format!("AUTH {name} x")), "+OK"));
        for _ in 0..30 {
            let request = pick(&mut prng, REQUESTS);
            let crosses = request.starts_with("MOVE") || request.starts_with("COPY");
            if crosses && (line.contains('(') || users[0].run("TYPE a").starts_with('-')) {
                continue;
            }
            let refusal =
                |it: &mut Session| Some(it.run(request)).filter(|it| it.starts_with("-NOPERM"));
            let [expected, got] = users.each_mut().map(refusal);
            assert_eq!(got, expected, "{request} as {line}");
            refusals += usize::from(got.is_some_and(|it| it == NO_DATABASE));
        }
    }
    assert!(refusals > 500, "{refusals}");
}
