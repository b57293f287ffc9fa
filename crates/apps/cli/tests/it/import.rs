//! `kontiki import`, from dump files and from a real Redis.

use std::fs;
use std::process::Command;

use redis::{Connection, Value};
use rustix::process::Signal;
use testkit::Redis;
use tokio::signal::unix::{self, SignalKind};

use crate::cluster::{Cluster, Process, free_ports, wait_until};
use crate::shards::shard;
use crate::tls::Certificates;
use crate::workdir::{Workdir, expect_code};

const REDIS_5: &[u8] = include_bytes!("../../../../db/rdb/tests/fixtures/redis-5.0.rdb");
const REDIS_8: &[u8] = include_bytes!("../../../../db/rdb/tests/fixtures/redis-8.8.rdb");

const DISKLESS: [&str; 4] = ["--repl-diskless-sync-delay", "0", "--repl-backlog-size", "16mb"];

struct Client(Connection);

impl Client {
    fn of(url: String) -> Self {
        Self(redis::Client::open(url).unwrap().get_connection().unwrap())
    }

    fn of_redis(redis: &Redis) -> Self {
        Self::of(format!("redis://{}", redis.address()))
    }

    /// Runs requests, which `|` separates, and returns the last reply as words.
    fn try_run(&mut self, requests: &str) -> redis::RedisResult<String> {
        let mut last = Value::Nil;
        for request in requests.split('|') {
            let mut command = redis::Cmd::new();
            command.arg(request.split(' ').collect::<Vec<_>>());
            last = command.query(&mut self.0)?;
        }
        Ok(words(&last))
    }

    #[track_caller]
    fn run(&mut self, requests: &str) -> String {
        self.try_run(requests).unwrap()
    }

    /// Waits until an import has applied a write.
    fn wait_for(&mut self, requests: &str, expected: &str) {
        wait_until(requests, || self.try_run(requests).is_ok_and(|it| it == expected));
    }
}

fn words(value: &Value) -> String {
    match value {
        Value::Array(items) => items.iter().map(words).collect::<Vec<_>>().join(" "),
        Value::BulkString(bytes) => bytes.escape_ascii().to_string(),
        Value::Int(number) => number.to_string(),
        other => format!("{other:?}"),
    }
}

fn target(cluster: &Cluster) -> String {
    let addresses: Vec<_> = (0..cluster.len()).map(|at| cluster.address(at, 0)).collect();
    format!("--target {}", addresses.join(","))
}

/// Starts an import, and waits until it follows the source.
fn follow(dir: &Workdir, redis: &Redis, cluster: &Cluster) -> Process {
    let line = format!("import redis://{} {}", redis.address(), target(cluster));
    let mut import = dir.start(&line, "import.log");
    let following = import.wait_for_line("following");
    assert!(following.is_some(), "{}", dir.read("import.log"));
    import
}

#[track_caller]
fn assert_says(text: &str, parts: &[&str]) {
    for part in parts {
        assert!(text.contains(part), "{part:?} is not in: {text}");
    }
}

#[test]
fn a_file_is_verified_first_and_overwrites_nothing_unasked() {
    let dir = Workdir::new();
    let cluster = Cluster::start(&dir.path("cluster"), 1);
    let (mut client, target) = (Client::of(cluster.resp_url(0)), target(&cluster));
    fs::write(dir.path("5.rdb"), REDIS_5).unwrap();
    fs::write(dir.path("8.rdb"), REDIS_8).unwrap();
    fs::write(dir.path("cut.rdb"), &REDIS_8[..REDIS_8.len() - 20]).unwrap();
    client.run("SET mine 1|SET hash:small old");
    dir.fails(&format!("import 5.rdb {target}"), "not empty: it has 2 keys");
    dir.fails(&format!("import cut.rdb --flush {target}"), "truncated");
    let lost = ["key \"array\" in database 3: a value of the type array", "XADD IDMP"];
    assert_says(
        &expect_code(&mut dir.command(&format!("import 8.rdb --dry-run {target}")), 1),
        &lost,
    );
    assert_eq!(client.run("DBSIZE"), "2");

    let mut piped = dir.command(&format!("import - --merge {target}"));
    let said = expect_code(piped.stdin(fs::File::open(dir.path("5.rdb")).unwrap()), 0);
    assert_eq!(
        said,
        "loaded 24 keys\nset standalone-databases to 3,4, so that their clients see a standalone server as before\n"
    );
    assert_eq!(client.run("HGETALL hash:small"), "a 1 2 b");
    assert_eq!(client.run("GET mine"), "1");

    assert_says(
        &expect_code(&mut dir.command(&format!("import 8.rdb --flush {target}")), 1),
        &lost,
    );
    for (request, expected) in [
        ("DBSIZE", "22"),
        ("LINDEX list:large 129", "item-130"),
        ("XPENDING stream workers", "3 1-5 3-0 one 2 two 1"),
        ("HPEXPIRETIME expiry:large FIELDS 2 b c", "4102444900002 -1"),
        ("PERSIST expiring", "1"),
        ("FCALL one 0", "1"),
        ("SELECT 3|XAUTOCLAIM released g c 60000 0 JUSTID", "0-0 1-1 "),
    ] {
        assert_eq!(client.run(request), expected, "{request}");
    }
}

/// Writes that must not be lost or repeated, in two databases and across hash slots.
fn write_round(source: &mut Client, round: usize) {
    source.run(&format!(
        "SELECT 0|INCR counter|RPUSH queue a{round} b{round}|LMOVE queue done LEFT RIGHT\
         |MULTI|APPEND text {round}|SELECT 1|HINCRBYFLOAT hash f 0.5|EXEC\
         |SADD set a{round} b{round}|SPOP set|SET moved{round} v|MOVE moved{round} 2\
         |XADD events MAXLEN ~ 5 LIMIT 1000 * n {round}|XREADGROUP GROUP g c COUNT 1 STREAMS events >\
         |SET brief{round} v PX 1|PFADD sketch {round}|PUBLISH channel m\
         |EVAL return(redis.call('zincrby','ranks',0.25,'m')) 0"
    ));
}

#[test]
fn a_live_import_survives_a_failover_and_a_broken_link() {
    let Some(redis) = Redis::start_with(&DISKLESS) else {
        return;
    };
    let (dir, mut source) = (Workdir::new(), Client::of_redis(&redis));
    let mut cluster = Cluster::start(&dir.path("cluster"), 3);
    shard(&cluster, &["join", "2", "--nodes", "1,2,3"]);
    // Several chunks of every part of a stream, and of a list.
    let fill = "for i=1,5000 do redis.call('xadd','log',i,'f',i) redis.call('rpush','big',i) end";
    redis::cmd("EVAL").arg(fill).arg(0).exec(&mut source.0).unwrap();
    source.run(
        "XGROUP CREATE log g 0|XREADGROUP GROUP g a COUNT 4500 STREAMS log >|XDEL log 7\
         |XREADGROUP GROUP g b COUNT 9 STREAMS log >|PEXPIREAT big 4102444800000\
         |SELECT 1|XGROUP CREATE events g 0 MKSTREAM|SELECT 5|SET swapped v",
    );
    write_round(&mut source, 0);
    let mut import = follow(&dir, &redis, &cluster);
    let mut client = Client::of(cluster.resp_url(2));
    for round in 1..16 {
        write_round(&mut source, round);
        match round {
            // The importer is connected to the first node.
            4 => cluster.kill_node(0),
            8 => drop(source.run("SWAPDB 5 6|SELECT 0|SETEX session 9000 v|RENAME big renamed")),
            12 => drop(source.run("CLIENT KILL TYPE replica")),
            _ => {}
        }
    }
    let library = "#!lua name=lib\nredis.register_function('f', function() return 7 end)";
    redis::cmd("FUNCTION").arg("LOAD").arg(library).exec(&mut source.0).unwrap();
    assert!(import.wait_for_line("resumed").is_some(), "{}", dir.read("import.log"));
    import.signal(Signal::INT);
    assert_eq!(import.wait(), Some(0), "{}", dir.read("import.log"));
    assert_says(&import.wait_for_line("compared").unwrap(), &["keys: 0 differences"]);
    for request in [
        "SELECT 0|MGET counter text",
        "LRANGE done 0 -1",
        "LRANGE renamed 0 -1",
        "XPENDING log g",
        "XINFO GROUPS log|XLEN log",
        "DBSIZE",
        "FCALL f 0",
        "SELECT 1|SORT set ALPHA",
        "XRANGE events - +",
        "SELECT 2|DBSIZE",
        "SELECT 6|KEYS *",
    ] {
        client.wait_for(request, &source.run(request));
    }
    let deadline: u64 = client.run("SELECT 0|PEXPIRETIME renamed").parse().unwrap();
    assert!(deadline.abs_diff(4_102_444_800_000) < 60_000, "{deadline}");
}

#[test]
fn whatever_is_left_out_or_differs_is_named() {
    let options =
        ["--repl-diskless-sync", "no", "--databases", "20", "--rename-command", "append", "glue"];
    let Some(redis) = Redis::start_with(&options) else {
        return;
    };
    let (dir, mut source) = (Workdir::new(), Client::of_redis(&redis));
    let cluster = Cluster::start(&dir.path("cluster"), 1);
    source.run(
        "SELECT 19|SET far v|SELECT 0|SETRANGE long 17000000 v\
         |EVAL return(redis.call('sadd','huge',redis.call('get','long'))) 0|MSET string v gone v timed v\
         |RPUSH list a|SADD set a|ZADD zset 1 a|HSET hash f v|XADD stream 1 f v\
         |XGROUP CREATE stream g 0|XREADGROUP GROUP g c STREAMS stream >",
    );
    let mut import = follow(&dir, &redis, &cluster);
    let mut client = Client::of(cluster.resp_url(0));
    source.run("MULTI|GLUE glued x|SET beside v|EXEC");
    client.wait_for("GET beside", "v");
    client.run(
        "MSET string w extra v|DEL gone|EXPIRE timed 9000|LSET list 0 b|SADD set b|SREM set a\
         |ZADD zset 2 a|HSET hash f w|XACK stream g 1|SELECT 9|SET stray v",
    );
    import.signal(Signal::TERM);
    assert_eq!(import.wait(), Some(1), "{}", dir.read("import.log"));
    let differing = "string extra gone timed list set zset hash stream stray huge glued";
    let differing: Vec<_> =
        differing.split(' ').map(|it| format!("differs: key \"{it}\"")).collect();
    let log = dir.read("import.log");
    assert_says(&log, &differing.iter().map(String::as_str).collect::<Vec<_>>());
    assert_says(
        &log,
        &[
            "not imported: key \"far\" in database 19",
            "not imported: key \"huge\" in database 0: an element of 17000001 bytes exceeds",
            "not imported: GLUE \"glued\" in database 0: ERR unknown command",
            "incomplete: 3 items not imported, 12 differences found",
        ],
    );
}

#[test]
fn a_source_that_cannot_continue_leaves_the_copy_usable() {
    let Some(redis) =
        Redis::start_with(&[&DISKLESS[..], &["--enable-debug-command", "yes"]].concat())
    else {
        return;
    };
    let (dir, mut source) = (Workdir::new(), Client::of_redis(&redis));
    let cluster = Cluster::start(&dir.path("cluster"), 1);
    source.run("SET session v EX 9000");
    let address = redis.address();
    dir.fails(
        &format!("import redis://{address} --target {address} --flush"),
        "not a Kontiki node",
    );
    let mut import = follow(&dir, &redis, &cluster);
    source.run("DEBUG CHANGE-REPL-ID|CLIENT KILL TYPE replica");
    assert_eq!(import.wait(), Some(2));
    assert_says(&dir.read("import.log"), &["cannot continue the replication stream"]);
    let mut client = Client::of(cluster.resp_url(0));
    assert_eq!(client.run("KEYS *"), "session");
    assert!(client.run("TTL session").parse::<u64>().unwrap() < 9_060);
}

#[test]
fn a_source_that_restarts_empty_at_the_cut_over_deletes_nothing() {
    let Some(redis) = Redis::start_with(&DISKLESS) else {
        return;
    };
    let dir = Workdir::new();
    let cluster = Cluster::start(&dir.path("cluster"), 1);
    let mut client = Client::of(cluster.resp_url(0));
    let line = format!("import redis://{} {}", redis.address(), target(&cluster));
    let mut import = dir.start(&format!("{line} --timeout 10s"), "import.log");
    import.wait_for_line("following").unwrap();
    // This command makes the comparison repair all keys.
    Client::of_redis(&redis).run("ZADD z 0 a 0 b|ZREMRANGEBYLEX z - [a|SET kept v");
    client.wait_for("GET kept", "v");
    // The importer must see the signal before it notices the restart.
    import.signal(Signal::STOP);
    let _restarted = redis.restart_empty();
    import.signal(Signal::INT);
    import.signal(Signal::CONT);
    assert_eq!(import.wait(), Some(2), "{}", dir.read("import.log"));
    assert_eq!(client.run("DBSIZE"), "2");
}

#[test]
fn a_closed_terminal_ends_the_import_with_true_expiry_times() {
    let Some(redis) = Redis::start_with(&DISKLESS) else {
        return;
    };
    let dir = Workdir::new();
    let cluster = Cluster::start(&dir.path("cluster"), 1);
    Client::of_redis(&redis).run("SET session v EX 9000");
    // Under `nohup`, children inherit an ignored SIGHUP. A handled one is reset to the default.
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let _hangup = runtime.block_on(async { unix::signal(SignalKind::hangup()).unwrap() });
    let mut import = follow(&dir, &redis, &cluster);
    import.signal(Signal::HUP);
    assert_eq!(import.wait(), Some(2), "{}", dir.read("import.log"));
    let mut client = Client::of(cluster.resp_url(0));
    assert_eq!(client.run("KEYS *"), "session");
    assert!(client.run("TTL session").parse::<u64>().unwrap() < 9_060);
}

#[test]
fn both_sides_may_need_tls_and_a_password() {
    let dir = Workdir::new();
    let certificates = Certificates::new(&dir.path(""), "pki");
    let (node, client) = (certificates.node("node"), certificates.client("importer"));
    let (node, client, port) = (node.display(), client.display(), free_ports(1));
    let options = format!(
        "--tls-port {port} --tls-cert-file {node}/tls.crt --tls-key-file {node}/tls.key \
         --tls-ca-cert-file {node}/ca.crt --tls-auth-clients no"
    );
    let Some(redis) = Redis::start_with(&options.split(' ').chain(DISKLESS).collect::<Vec<_>>())
    else {
        return;
    };
    let tls = format!("--tls-dir={node}");
    let cluster = Cluster::start_with(&dir.path("cluster"), 1, &[&tls, "--tls-optional"]);
    Client::of_redis(&redis).run(
        "SET k v|ACL SETUSER copy on >s3/cret ~* +psync +replconf +info +select +@read\
         |ACL SETUSER default off",
    );
    let mut ours = Client::of(cluster.resp_url(0));
    ours.run("ACL SETUSER loader on >password ~* +@all");
    let import = |login: &str, options: &str| -> Command {
        let mut command = dir.command(&format!(
            "import rediss://{login}@localhost:{port} {} --tls-dir {} --user loader --no-follow \
             --flush {options}",
            target(&cluster),
            certificates.authority().display()
        ));
        command.env("KONTIKI_PASSWORD", "password");
        command
    };
    let trust = format!("--source-tls-dir {client}");
    let said = expect_code(&mut import("copy:wrong-s3cret", &trust), 2);
    assert!(said.contains("WRONGPASS") && !said.contains("s3cret"), "{said}");
    let said = expect_code(&mut import("copy:s3%2Fcret", &trust), 0);
    assert_says(&said, &["compared 1 key: 0 differences"]);
    let mut by_system = import("copy", "");
    by_system.env("KONTIKI_SOURCE_PASSWORD", "s3/cret");
    assert_says(&expect_code(&mut by_system, 2), &["UnknownIssuer"]);
    expect_code(by_system.env("SSL_CERT_FILE", format!("{node}/ca.crt")), 0);
}

#[test]
fn the_source_waits_for_the_importer_but_does_not_fail_over_to_it() {
    let Some(redis) = Redis::start_with(&DISKLESS) else {
        return;
    };
    let dir = Workdir::new();
    let cluster = Cluster::start(&dir.path("cluster"), 1);
    let (mut source, mut client) = (Client::of_redis(&redis), Client::of(cluster.resp_url(0)));
    let _import = follow(&dir, &redis, &cluster);
    assert_eq!(source.run("SET k 1|WAIT 1 0"), "1");
    assert_eq!(client.run("GET k"), "1");
    source.run("SET k 2");
    client.wait_for("GET k", "2");
    source.run("FAILOVER TIMEOUT 500");
    wait_until("the failover is given up", || {
        source.run("INFO replication").contains("no-failover")
    });
    source.run("SET k 3");
    client.wait_for("GET k", "3");
}
