//! `kontiki import` from sources that are busy or unreachable, or whose writes replay inexactly.

use std::collections::BTreeMap;
use std::io::{BufRead as _, BufReader, Write as _};
use std::net::{TcpListener, TcpStream};

use redis::{Connection, FromRedisValue};
use rustix::process::Signal;
use testkit::Redis;

use crate::cluster::{Cluster, Process, free_ports, wait_until};
use crate::workdir::{Workdir, expect_code};

fn connect(url: String) -> Connection {
    redis::Client::open(url).unwrap().get_connection().unwrap()
}

fn call<T: FromRedisValue>(connection: &mut Connection, line: &str) -> T {
    let mut command = redis::Cmd::new();
    command.arg(line.split(' ').collect::<Vec<_>>());
    command.query(connection).unwrap()
}

/// An import that follows a Redis.
struct Following {
    import: Process,
    source: Connection,
    target: Connection,
    _redis: Redis,
    _cluster: Cluster,
    dir: Workdir,
}

impl Following {
    /// The source replicates `MSET` under a name whose arguments the target rejects.
    fn start(flags: &str) -> Option<Self> {
        let options = "--repl-diskless-sync no --databases 32 --rename-command mset xdelex";
        let redis = Redis::start_with(&options.split(' ').collect::<Vec<_>>())?;
        let dir = Workdir::new();
        let cluster = Cluster::start(&dir.path("cluster"), 1);
        let (address, target) = (redis.address(), cluster.address(0, 0));
        let line = format!("import redis://{address} --target {target} {flags}");
        let mut import = dir.start(&line, "import.log");
        let following = import.wait_for_line("following");
        assert!(following.is_some(), "{}", dir.read("import.log"));
        Some(Self {
            import,
            source: connect(format!("redis://{address}")),
            target: connect(cluster.resp_url(0)),
            _redis: redis,
            _cluster: cluster,
            dir,
        })
    }

    fn write(&mut self, lines: &str) {
        for line in lines.split('|') {
            call::<()>(&mut self.source, line);
        }
    }

    /// Returns the importer's standard error.
    fn cut_over(&mut self, code: i32) -> String {
        self.import.signal(Signal::INT);
        let (status, log) = (self.import.wait(), self.dir.read("import.log"));
        assert_eq!(status, Some(code), "{log}");
        log
    }

    fn assert_same(&mut self, line: &str) {
        let expected: redis::Value = call(&mut self.source, line);
        assert_eq!(call::<redis::Value>(&mut self.target, line), expected);
    }
}

#[test]
fn a_refused_connection_is_not_blamed_on_credentials() {
    let line = format!("import redis://127.0.0.1:{} --dry-run", free_ports(1));
    let said = expect_code(&mut Workdir::new().command(&line), 2);
    assert!(said.contains("host and port"), "{said}");
    assert!(!said.contains("password") && !said.contains("TLS"), "{said}");
}

#[test]
fn the_replica_of_a_redis_cluster_is_a_source() {
    let member = |bus: u16| {
        let options = format!("--cluster-enabled yes --cluster-port {bus} --repl-diskless-sync no");
        Redis::start_with(&options.split(' ').collect::<Vec<_>>())
    };
    let bus = free_ports(2);
    let (Some(primary), Some(replica)) = (member(bus), member(bus + 1)) else {
        return;
    };
    let (port, source) = (primary.address().port(), replica.address());
    let mut writer = connect(format!("redis://{}", primary.address()));
    let mut reader = connect(format!("redis://{source}"));
    let id: String = call(&mut writer, "CLUSTER MYID");
    call::<()>(&mut writer, "CLUSTER ADDSLOTSRANGE 0 16383");
    call::<()>(&mut reader, &format!("CLUSTER MEET 127.0.0.1 {port} {bus}"));
    for node in [&mut writer, &mut reader] {
        wait_until("the cluster is up", || {
            call::<String>(node, "CLUSTER INFO").contains("cluster_state:ok")
        });
    }
    call::<()>(&mut writer, "SET key value");
    call::<()>(&mut reader, &format!("CLUSTER REPLICATE {id}"));
    wait_until("the replica has the key", || {
        call::<String>(&mut reader, "INFO replication").contains("master_link_status:up")
    });
    let dir = Workdir::new();
    let cluster = Cluster::start(&dir.path("cluster"), 1);
    let line = format!("import redis://{source} --target {}", cluster.address(0, 0));
    let mut import = dir.start(&line, "import.log");
    let following = import.wait_for_line("following");
    assert!(following.is_some(), "{}", dir.read("import.log"));
    // The final comparison reads the key at the replica.
    import.signal(Signal::INT);
    assert_eq!(import.wait(), Some(0), "{}", dir.read("import.log"));
    let value: String = call(&mut connect(cluster.resp_url(0)), "GET key");
    assert_eq!(value, "value");
}

#[test]
fn a_url_as_the_target_is_refused_and_not_repeated() {
    let line = "import dump.rdb --target redis://:secret@127.0.0.1:1";
    let said = expect_code(&mut Workdir::new().command(line), 2);
    assert!(said.contains("not a URL") && !said.contains("secret"), "{said}");
}

#[test]
fn small_values_are_compared_in_bulk_unless_the_source_denies_their_sizes() {
    for rule in ["+memory", "-memory"] {
        let Some(mut it) = Following::start("--compare-all") else {
            return;
        };
        let fill = "for i = 1, 1000 do redis.call('setex', 's' .. i, 9000, i) \
            redis.call('hset', 'h' .. i, 'f', i) redis.call('rpush', 'l' .. i, i) end";
        (redis::cmd("EVAL").arg(fill).arg(0).exec(&mut it.source)).unwrap();
        it.write(&format!("ACL SETUSER default {rule}|SET last 1"));
        wait_until("the target has caught up", || call(&mut it.target, "EXISTS last"));
        for line in "APPEND s1 x|PERSIST s2|HSET h3 g 1|DEL l4 l5|SADD l5 5".split('|') {
            call::<()>(&mut it.target, line);
        }
        let log = it.cut_over(1);
        let keys = log.lines().filter_map(|line| line.strip_prefix("differs: key \""));
        let mut keys: Vec<_> = keys.filter_map(|rest| rest.split('"').next()).collect();
        keys.sort_unstable();
        assert_eq!(keys, ["h3", "l4", "l5", "s1", "s2"], "{log}");
        let stats: String = call(&mut it.source, "INFO commandstats");
        let detailed = if rule == "+memory" { 1 } else { 1_000 };
        assert!(stats.contains(&format!("hlen:calls={detailed},")), "{stats}");
    }
}

/// Waits for the target, then lets the source evict once it needs more than `headroom` bytes.
fn limit_memory(it: &mut Following, headroom: u64) {
    it.write("SET last 1");
    wait_until("the target has caught up", || call(&mut it.target, "EXISTS last"));
    let memory: redis::InfoDict = call(&mut it.source, "INFO memory");
    let limit = memory.get::<u64>("used_memory").unwrap() + headroom;
    it.write(&format!("CONFIG SET maxmemory-policy allkeys-random|CONFIG SET maxmemory {limit}"));
}

#[test]
fn no_key_is_lost_to_eviction_while_large_collections_are_compared() {
    let Some(mut it) = Following::start("--compare-all") else {
        return;
    };
    it.write("CONFIG SET list-compress-depth 1");
    // Each kind of value is twice the headroom.
    let fill = "local i, long = ARGV[1], string.rep('x', 200000) \
        redis.call('rpush', 'compressed' .. i, 'a', long, 'b') redis.call('rpush', 'one', long) \
        redis.call('hset', 'h' .. i, 'f', long) redis.call('xadd', 'x' .. i, '*', 'f', long) \
        for j = 1, 5 do redis.call('sadd', 's' .. i, j .. string.rep('x', 40000)) end";
    for nth in 0..120 {
        let mut script = redis::cmd("EVAL");
        script.arg(fill).arg(0).arg(nth).exec(&mut it.source).unwrap();
    }
    limit_memory(&mut it, 12 << 20);
    let log = it.cut_over(0);
    assert_eq!(call::<u64>(&mut it.source, "DBSIZE"), 482, "{log}");
}

#[test]
fn a_key_that_the_source_evicts_during_the_comparison_survives_in_the_target() {
    let Some(mut it) = Following::start("--compare-all") else {
        return;
    };
    // After `ZREMRANGEBYLEX` the importer copies again whatever differs.
    it.write("ZADD z 1 a 2 b|ZREMRANGEBYLEX z [a [a");
    for nth in 0..200 {
        it.write(&format!("SETRANGE s{nth} 50000 x"));
    }
    limit_memory(&mut it, 300_000);
    let log = it.cut_over(1);
    assert!(log.contains("the source evicted"), "{log}");
    assert_eq!(call::<u64>(&mut it.target, "DBSIZE"), 202, "{log}");
}

#[test]
fn a_flood_of_differences_is_cut_short() {
    let Some(mut it) = Following::start("") else {
        return;
    };
    let pairs: Vec<_> = (0..1_010).map(|it| format!("k{it} v")).collect();
    call::<()>(&mut it.target, &format!("MSET {}", pairs.join(" ")));
    let log = it.cut_over(1);
    assert_eq!(log.matches("differs: ").count(), 1_000);
    let (_, end) = log.split_once("only counted").unwrap();
    assert!(end.contains("1,010 differences"), "{end}");
}

#[test]
fn the_keys_of_a_refused_command_and_those_derived_from_them_are_copied_again() {
    let Some(mut it) = Following::start("") else {
        return;
    };
    it.write(
        "RPUSH retyped a|XDELEX new 1 retyped 2|COPY new copy DB 1|PEXPIREAT new 4102444800000\
         |SELECT 2|SET gone v|XDELEX brief 1 other 2|RENAME brief gone|DEL other\
         |SELECT 3|XDELEX first 1 second 2|RENAME first second|PEXPIRE second 50000|SELECT 0",
    );
    let log = it.cut_over(0);
    assert!(log.contains("refused: XDELEX \"new\""), "{log}");
    assert!(log.contains("copied again: key \"copy\""), "{log}");
    for line in [
        "MGET new retyped",
        "DBSIZE",
        "SELECT 1",
        "GET copy",
        "SELECT 2",
        "GET gone",
        "DBSIZE",
        "SELECT 3",
        "GET second",
        "SELECT 0",
    ] {
        it.assert_same(line);
    }
    let date_ms: u64 = call(&mut it.target, "PEXPIRETIME new");
    assert!(date_ms.abs_diff(4_102_444_800_000) < 60_000, "{date_ms}");
}

#[test]
fn without_the_comparison_a_refused_command_is_a_loss() {
    let Some(mut it) = Following::start("--no-compare") else {
        return;
    };
    it.write("XDELEX a 1 b 2");
    let log = it.cut_over(1);
    assert!(log.contains("not imported: XDELEX \"a\""), "{log}");
}

#[test]
fn a_key_that_leaves_for_a_database_above_15_is_a_loss() {
    let Some(mut it) = Following::start("") else {
        return;
    };
    it.write("SET a 1|MOVE a 20|SET b 1|COPY b b DB 20|SELECT 1|SET c 1|SWAPDB 1 21");
    let log = it.cut_over(1);
    for command in ["MOVE", "COPY", "SWAPDB"] {
        assert!(log.contains(&format!("not imported: {command}")), "{log}");
    }
}

#[test]
fn commands_between_databases_share_transactions_and_keep_their_order() {
    let Some(mut it) = Following::start("") else {
        return;
    };
    let moves: Vec<_> =
        (0..200).map(|n| format!("SET k{n} a|COPY k{n} c{n}|MOVE k{n} 1")).collect();
    it.write(&format!(
        "MULTI|SELECT 2|{}|SELECT 1|APPEND k0 b|SELECT 0|SET x a|SELECT 1|COPY k0 x DB 0 REPLACE\
         |SELECT 0|APPEND x c|EXEC",
        moves.join("|")
    ));
    wait_until("the last write", || {
        call::<Option<String>>(&mut it.target, "GET x").is_some_and(|it| it == "abc")
    });
    let info: redis::InfoDict = call(&mut it.target, "INFO commandstats");
    let calls: String = info.get("cmdstat_exec").unwrap();
    let calls = calls.split(['=', ',']).nth(1).unwrap();
    assert!(calls.parse::<u32>().unwrap() < 100, "{calls} transactions");
    let log = it.cut_over(0);
    assert!(!log.contains("copied again"), "{log}");
}

#[test]
fn a_database_is_flushed_beside_more_keys_than_an_atomic_flush_allows() {
    let Some(mut it) = Following::start("--no-compare") else {
        return;
    };
    let fill = "for n = 1, 50001 do redis.call('set', n, '') end";
    let filled = redis::cmd("EVAL").arg(fill).arg(0).exec(&mut it.source);
    filled.unwrap();
    it.write("SELECT 1|SET old 1|FLUSHDB|SET new 1");
    it.cut_over(0);
    call::<()>(&mut it.target, "SELECT 1");
    it.assert_same("KEYS *");
    // It does not take a call for every ten keys of the other database.
    let (mut cursor, mut calls) = (None, 0);
    while cursor != Some(0) {
        let line = format!("SCAN {}", cursor.unwrap_or(0));
        cursor = Some(call::<(u64, Vec<String>)>(&mut it.target, &line).0);
        calls += 1;
    }
    assert!(calls < 10, "{calls}");
}

/// Redis searches from the start and removes `d`. A binary search finds `e`.
#[test]
fn a_range_of_members_with_unequal_scores_ends_as_at_the_source() {
    let Some(mut it) = Following::start("") else {
        return;
    };
    it.write("ZADD z 1 d 2 z 3 a 4 b 5 e|ZREMRANGEBYLEX z [d [e");
    let log = it.cut_over(0);
    assert!(log.contains("copied again: key \"z\""), "{log}");
    it.assert_same("ZRANGE z 0 -1");
}

/// The source writes four times its limit for a replica's buffer while the target is suspended.
#[test]
fn the_stream_is_drained_while_the_dump_loads() {
    let Some(redis) = Redis::start_with(&["--repl-diskless-sync-delay", "600"]) else {
        return;
    };
    let mut source = connect(format!("redis://{}", redis.address()));
    let limit = ["SET", "client-output-buffer-limit", "replica 8mb 0 0"];
    redis::cmd("CONFIG").arg(&limit).exec(&mut source).unwrap();
    call::<()>(&mut source, "SET counter 0");
    let dir = Workdir::new();
    let cluster = Cluster::start(&dir.path("cluster"), 1);
    let (address, target) = (redis.address(), cluster.address(0, 0));
    let line = format!("import redis://{address} --target {target} --timeout 600");
    let mut import = dir.start(&line, "import.log");
    assert!(import.wait_for_line("copying").is_some());
    cluster.signal(0, Signal::STOP);
    call::<()>(&mut source, "CONFIG SET repl-diskless-sync-delay 0");
    wait_until("the dump is sent", || {
        call::<String>(&mut source, "INFO replication").contains("state=online")
    });
    let message = format!("PUBLISH channel {}", "x".repeat(2 << 20));
    for _ in 0..16 {
        call::<()>(&mut source, &message);
        call::<()>(&mut source, "INCR counter");
        wait_until("the replica's buffer drains", || {
            let list: String = call(&mut source, "CLIENT LIST TYPE replica");
            let bytes = list.split(' ').find_map(|it| it.strip_prefix("omem="));
            bytes.unwrap().parse::<u64>().unwrap() < 4 << 20
        });
    }
    cluster.signal(0, Signal::CONT);
    assert!(import.wait_for_line("following").is_some());
    import.signal(Signal::INT);
    assert_eq!(import.wait(), Some(0), "{}", dir.read("import.log"));
    let stats: String = call(&mut source, "INFO stats");
    assert!(stats.contains("sync_full:1\r\nsync_partial_ok:0"), "{stats}");
    assert_eq!(call::<u64>(&mut connect(cluster.resp_url(0)), "GET counter"), 16);
}

/// What Valkey 9.1 replicates when `f` has expired but is not deleted yet. `HPEXPIREAT` skipped it,
/// and the copy lacks it, so its counter starts again.
const STREAM: [&str; 7] = [
    "SELECT 0",
    "HSET h f 5 g 5",
    "HPEXPIREAT h 1700000000000 FIELDS 1 f",
    "COPY h copy",
    "HPEXPIREAT h 4102444800000 FIELDS 2 f g",
    "HINCRBY copy f 1",
    "PEXPIREAT copy 4102444800000",
];

/// The state of that source: the key, a field, its value and its deadline.
const FIELDS: [(&str, &str, &str, i64); 3] =
    [("h", "g", "5", 4_102_444_800_000), ("copy", "f", "1", -1), ("copy", "g", "5", -1)];

/// The `DUMP` payload of each key.
type Dumps = BTreeMap<&'static str, Vec<u8>>;

/// Has an empty cluster encode [`FIELDS`].
fn dumps(client: &mut Connection) -> Dumps {
    for (key, field, value, date_ms) in FIELDS {
        call::<()>(client, &format!("HSET {key} {field} {value}"));
        if date_ms > 0 {
            call::<()>(client, &format!("HPEXPIREAT {key} {date_ms} FIELDS 1 {field}"));
        }
    }
    let dumps = ["h", "copy"].map(|key| (key, call(client, &format!("DUMP {key}"))));
    call::<()>(client, "FLUSHALL");
    dumps.into()
}

fn bulk(text: &str) -> String {
    format!("${}\r\n{text}\r\n", text.len())
}

fn array(items: impl IntoIterator<Item = String>) -> String {
    let items: Vec<_> = items.into_iter().collect();
    format!("*{}\r\n{}", items.len(), items.concat())
}

/// The replies of that source. The Redis of the tests has no field expiry.
fn answer(words: &[&str], dumps: &Dumps) -> Vec<u8> {
    let stream = STREAM.map(|line| array(line.split(' ').map(bulk))).concat();
    let find = |key: &str, field: &str| FIELDS.into_iter().find(|it| (it.0, it.1) == (key, field));
    let reply = match words {
        ["PSYNC", ..] => {
            let dump = b"+FULLRESYNC id 0\r\n$18\r\nREDIS0011\xff\0\0\0\0\0\0\0\0";
            return [dump, stream.as_bytes()].concat();
        }
        ["DUMP", key] => {
            let payload = &dumps[*key];
            let head = format!("${}\r\n", payload.len());
            return [head.as_bytes(), payload, b"\r\n"].concat();
        }
        ["REPLCONF", "ACK", _] => String::new(),
        ["INFO", _] => {
            bulk(&format!("redis_version:7.2.4\nmaster_repl_offset:{}\ndb0:keys=2", stream.len()))
        }
        ["SCAN", ..] => array([bulk("0"), array(["h", "copy"].map(bulk))]),
        ["SELECT", _] => "-ERR DB index is out of range\r\n".to_owned(),
        ["TYPE", _] => "+hash\r\n".to_owned(),
        ["EXISTS", _] => ":1\r\n".to_owned(),
        ["PEXPIRETIME", "copy"] => ":4102444800000\r\n".to_owned(),
        ["PEXPIRETIME", _] => ":-1\r\n".to_owned(),
        ["HSCAN", key, ..] => {
            let fields = FIELDS.into_iter().filter(|it| it.0 == *key);
            array([bulk("0"), array(fields.flat_map(|it| [it.1, it.2]).map(bulk))])
        }
        ["HMGET", key, fields @ ..] => {
            let found = fields.iter().map(|field| find(key, field));
            array(found.map(|it| it.map_or_else(|| "$-1\r\n".to_owned(), |it| bulk(it.2))))
        }
        ["HPEXPIRETIME", key, _, _, fields @ ..] => {
            let found = fields.iter().map(|field| find(key, field));
            array(found.map(|it| format!(":{}\r\n", it.map_or(-2, |it| it.3))))
        }
        _ => "+OK\r\n".to_owned(),
    };
    reply.into_bytes()
}

/// Answers requests until the importer closes the connection.
fn serve(mut stream: &TcpStream, dumps: &Dumps) -> Option<()> {
    let mut lines = BufReader::new(stream).lines().map_while(Result::ok);
    loop {
        let count = lines.next()?[1..].parse().unwrap();
        let words: Option<Vec<_>> = (0..count).map(|_| lines.nth(1)).collect();
        let words = words?;
        let words: Vec<_> = words.iter().map(String::as_str).collect();
        stream.write_all(&answer(&words, dumps)).ok()?;
    }
}

#[test]
fn a_field_that_the_source_skipped_as_expired_does_not_live_on() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    let dir = Workdir::new();
    let cluster = Cluster::start(&dir.path("cluster"), 1);
    let mut client = connect(cluster.resp_url(0));
    let dumps = dumps(&mut client);
    std::thread::spawn(move || {
        for stream in listener.incoming() {
            let dumps = dumps.clone();
            std::thread::spawn(move || serve(&stream.unwrap(), &dumps));
        }
    });
    let target = cluster.address(0, 0);
    let said = dir.succeeds(&format!("import redis://{address} --target {target} --no-follow"));
    assert_eq!(said.matches("copied again:").count(), 2, "{said}");
    for (key, expected) in [("h", [None, Some(5)]), ("copy", [Some(1), Some(5)])] {
        let values: Vec<Option<u64>> = call(&mut client, &format!("HMGET {key} f g"));
        assert_eq!(values, expected, "{key}");
    }
    assert!(call::<i64>(&mut client, "TTL copy") > 0);
}

#[test]
fn the_keys_of_a_killed_import_get_their_expiry_times() {
    let Some(mut it) = Following::start("--compare-all") else { return };
    it.write("FLUSHALL|SET session 1 EX 600");
    wait_until("the key arrives", || call::<i64>(&mut it.target, "TTL session") > 1 << 32);
    it.import.signal(Signal::KILL);
    it.import.wait();
    wait_until("the importer's keys are gone", || call::<u64>(&mut it.target, "DBSIZE") == 1);
    assert!((1..=600).contains(&call::<i64>(&mut it.target, "TTL session")));
}

#[test]
fn the_sources_settings_are_copied_unless_the_cluster_has_its_own() {
    let Some(redis) = Redis::start() else { return };
    let (dir, mut source) = (Workdir::new(), connect(format!("redis://{}", redis.address())));
    let cluster = Cluster::start(&dir.path("cluster"), 1);
    let mut target = connect(cluster.resp_url(0));
    let settings = "maxmemory 100mb maxmemory-policy allkeys-lru notify-keyspace-events Ex";
    call::<()>(&mut source, &format!("CONFIG SET {settings}"));
    call::<()>(&mut target, "CONFIG SET maxmemory 2000000000");
    let line = format!("import redis://{} --target {}", redis.address(), cluster.address(0, 0));
    let said = dir.succeeds(&format!("{line} --no-follow"));
    assert!(said.contains("kept the cluster's maxmemory, 2000000000"), "{said}");
    for name in ["maxmemory-policy", "notify-keyspace-events"] {
        let expected: Vec<String> = call(&mut source, &format!("CONFIG GET {name}"));
        assert_eq!(call::<Vec<String>>(&mut target, &format!("CONFIG GET {name}")), expected);
    }
}

/// The watchdog has died too, as with its machine.
#[test]
fn status_warns_of_held_deadlines_and_expiry_can_be_enabled_without_the_source() {
    let dir = Workdir::new();
    let cluster = Cluster::start(&dir.path("cluster"), 1);
    let mut target = connect(cluster.resp_url(0));
    call::<()>(&mut target, "SET kontiki:import:expiry-held marker");
    call::<()>(&mut target, "SET session 1 PX 35000000600000");
    let run = |line: String, code| {
        let output = dir.command(&line).output().unwrap();
        let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        assert_eq!(output.status.code(), Some(code), "{line}: {text}");
        text
    };
    let status = || format!("status --strict --endpoint {}", cluster.grpc(0));
    assert!(run(status(), 1).contains("kontiki import --enable-expiry"));
    run(format!("import --enable-expiry --target {}", cluster.address(0, 0)), 0);
    run(status(), 0);
    assert!((1..=600).contains(&call::<i64>(&mut target, "TTL session")));
}

#[test]
fn a_key_that_expired_too_early_is_named_if_the_source_is_lost_before_it_is_copied_again() {
    let Some(mut it) = Following::start("--timeout 3s") else { return };
    assert!(it.import.wait_for_line("ready").is_some());
    // Without `DUMP`, the importer cannot copy a key again.
    it.write("ACL SETUSER default -dump|SET brief 1 PX 1000|SET session 1 EX 600");
    wait_until("the key arrives", || call(&mut it.target, "EXISTS session"));
    call::<()>(&mut it.target, "PEXPIRE session 0");
    it.write("EXPIRE session 900|SET last 1");
    wait_until("the target has caught up", || call(&mut it.target, "EXISTS last"));
    redis::cmd("SHUTDOWN").arg("NOSAVE").exec(&mut it.source).unwrap_err();
    let (status, log) = (it.import.wait(), it.dir.read("import.log"));
    assert_eq!(status, Some(2), "{log}");
    assert!(log.contains("unverified: key \"session\""), "{log}");
}
