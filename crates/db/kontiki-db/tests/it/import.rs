//! The procedures of `kontiki import` for a running source, against real servers.

use std::fs::{self, File};
use std::io::{self, BufRead as _, BufReader, Write as _};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::path::PathBuf;
use std::thread;
use std::time::{Duration, Instant};

use redis::{Connection, FromRedisValue, RedisResult, Value};
use testkit::{DEADLINE, Process, Redis, eventually, free_ports, peers};

use crate::cluster::{Cluster, connect};

const FAR_MS: u64 = 4_102_444_800_000;

/// A key of each shard of a [`Sharded`] source has one of these hash tags.
const TAGS: [&str; 3] = ["{b}", "{c}", "{a}"];
const SLOTS: [&str; 3] = ["0 5460", "5461 10922", "10923 16383"];

/// Valkey, or else Redis.
fn server(options: &str) -> Option<Redis> {
    let valkey = std::env::var_os("KONTIKI_VALKEY").map(PathBuf::from);
    let program = valkey.or_else(|| peers::program("redis-server"))?;
    let options = format!("--repl-diskless-sync no {options}");
    Some(Redis::start_program(&program, &Vec::from_iter(options.split_whitespace())))
}

struct Client(Connection);

impl Client {
    fn of(redis: &Redis) -> Self {
        Self(connect(redis.address().port(), DEADLINE).unwrap())
    }

    /// Runs commands, which `|` separates, and returns the last reply. `||` is a literal `|`.
    fn try_run<T: FromRedisValue>(&mut self, lines: &str) -> RedisResult<T> {
        let lines = lines.replace("||", "\n");
        let command = |line: &str| {
            let mut command = redis::Cmd::new();
            command.arg(Vec::from_iter(line.replace('\n', "|").split(' ')));
            command
        };
        let mut commands = Vec::from_iter(lines.split('|').map(command));
        let last = commands.pop().unwrap();
        commands.iter().try_for_each(|it| it.exec(&mut self.0))?;
        last.query(&mut self.0)
    }

    #[track_caller]
    fn get<T: FromRedisValue>(&mut self, lines: &str) -> T {
        self.try_run(lines).unwrap()
    }

    #[track_caller]
    fn run(&mut self, lines: &str) {
        self.get::<()>(lines);
    }

    #[track_caller]
    fn until(&mut self, lines: &str, part: &str) {
        eventually(lines, || self.try_run::<String>(lines).is_ok_and(|it| it.contains(part)));
    }

    /// Writes keys that expire in the far future.
    fn fill(&mut self, prefix: &str, count: usize) {
        let mut pipeline = redis::pipe();
        for at in 0..count {
            pipeline.cmd("SET").arg(format!("{prefix}{at}")).arg(at).arg("PXAT").arg(FAR_MS);
        }
        pipeline.exec(&mut self.0).unwrap();
    }
}

struct Import {
    process: Process,
    target: Client,
    cluster: Cluster,
}

impl Import {
    /// `login` is empty, or ends with `@`. The cluster has two shards.
    fn start(source: &Redis, login: &str, flags: &str) -> Self {
        let cluster = Cluster::start(1, "", Vec::new());
        cluster.run("shard join 2").unwrap();
        let (source, port) = (source.address(), cluster.port);
        let line = format!("import redis://{login}{source} --target 127.0.0.1:{port} {flags}");
        let log = File::create(cluster.dir.path().join("import.log")).unwrap();
        let child = cluster.command(&line).stdout(log.try_clone().unwrap()).stderr(log).spawn();
        let target = Client(connect(port, DEADLINE).unwrap());
        Self { process: Process(child.unwrap()), target, cluster }
    }

    fn log(&self) -> String {
        fs::read_to_string(self.cluster.dir.path().join("import.log")).unwrap()
    }

    /// Waits until this many lines begin with a text.
    #[track_caller]
    fn until(&mut self, count: usize, start: &str) {
        eventually(start, || {
            let (has_ended, log) = (self.process.has_ended(), self.log());
            let is_found = log.lines().filter(|it| it.starts_with(start)).count() >= count;
            assert!(is_found || !has_ended, "{start}: {log}");
            is_found
        });
    }

    #[track_caller]
    fn ends(&mut self, code: i32, parts: &[&str]) -> String {
        let (status, log) = (self.process.wait(), self.log());
        assert!(status == Some(code) && parts.iter().all(|it| log.contains(it)), "{log}");
        log
    }

    #[track_caller]
    fn cut_over(&mut self, code: i32, parts: &[&str]) -> String {
        self.process.signal("-INT");
        self.ends(code, parts)
    }

    #[track_caller]
    fn has_true_deadline(&mut self, key: &str) {
        let date_ms: u64 = self.target.get(&format!("PEXPIRETIME {key}"));
        assert!(date_ms.abs_diff(FAR_MS) < 60_000, "{key}: {date_ms}");
    }
}

#[test]
fn the_cut_over_neither_scans_nor_rewrites_the_keys_that_did_not_change() {
    let Some(redis) = server("") else { return };
    let mut source = Client::of(&redis);
    source.fill("k", 2_500);
    source.run("ACL SETUSER copy on >pw ~* +psync +replconf +info +select +@read");
    let mut import = Import::start(&redis, "copy:pw@", "");
    import.until(1, "following");
    let words = fs::read_to_string(format!("/proc/{}/cmdline", import.process.0.id())).unwrap();
    assert!(words.contains("redis://copy@") && !words.contains(":pw"), "{words}");
    // These move held deadlines while the scan that enables expiry runs.
    (0..100).for_each(|at| source.run(&format!("RENAME k{at} renamed{at}")));
    import.until(1, "ready:");
    import.has_true_deadline("k2499");
    import.cluster.run("status --strict").unwrap();
    source.run("CONFIG RESETSTAT|APPEND k100 x|DEL k101|MOVE k102 3|SADD set a");
    let log = import.cut_over(0, &["changed key", "compared 2,500 keys: 0 differences"]);
    assert!(!log.contains("copied again") && !log.contains("checking all"), "{log}");
    let stats: String = source.get("INFO commandstats");
    assert!(!stats.contains("cmdstat_scan"), "{stats}");
    (0..100).for_each(|at| import.has_true_deadline(&format!("renamed{at}")));
    assert_eq!(import.target.get::<String>("GET k100"), "100x");
    assert_eq!(import.target.get::<u64>("DBSIZE"), 2_499);
}

#[test]
fn a_write_to_the_cluster_after_its_key_was_compared_is_a_difference() {
    let Some(redis) = server("") else { return };
    Client::of(&redis).fill("k", 3);
    let mut import = Import::start(&redis, "", "");
    import.until(1, "ready:");
    import.target.run("APPEND k0 x|SELECT 9|SET stray 1");
    // With several shards, the cut-over could overtake this key's invalidation.
    eventually("the change is noticed", || {
        Client::of(&redis).get::<String>("INFO commandstats").contains("cmdstat_strlen")
    });
    import.cut_over(1, &["changed key", "key \"k0\"", "key \"stray\"", "2 differences"]);
}

#[test]
fn a_key_that_expires_before_its_extension_arrives_is_copied_again_while_following() {
    let Some(redis) = server("") else { return };
    let mut source = Client::of(&redis);
    let mut import = Import::start(&redis, "", "");
    import.until(1, "ready:");
    // A machine that stalls for the whole time to live needs another attempt.
    eventually("an extension in time", || {
        let _: Value = source.get("DEL session|HSET session user 7|PEXPIRE session 1500|WAIT 1 0");
        import.process.signal("-STOP");
        let is_extended = source.get(&format!("PEXPIREAT session {FAR_MS}"));
        eventually("the key expires", || !import.target.get::<bool>("EXISTS session"));
        import.process.signal("-CONT");
        is_extended
    });
    import.until(1, "copied again: key \"session\"");
    import.target.until("HGET session user", "7");
    import.cut_over(0, &["0 differences"]);
    import.has_true_deadline("session");
}

/// Relays a connection, and asks the server for an unknown section instead of `INFO keyspace`.
fn hide_keyspace(client: &TcpStream, server: &TcpStream) -> io::Result<()> {
    let (mut requests, mut server, mut line) = (BufReader::new(client), server, Vec::new());
    while requests.read_until(b'\n', &mut line)? > 0 {
        server.write_all(if line == b"keyspace\r\n" { b"missing!\r\n" } else { &line })?;
        line.clear();
    }
    server.shutdown(Shutdown::Both)
}

#[test]
fn a_source_whose_info_lacks_the_keyspace_is_copied_whole() {
    let Some(redis) = server("") else { return };
    let mut source = Client::of(&redis);
    source.fill("k", 30);
    source.run("SELECT 5|SET other 1|ACL SETUSER default -psync -sync");
    let (listener, address) = (TcpListener::bind("127.0.0.1:0").unwrap(), redis.address());
    let hosted = listener.local_addr().unwrap();
    thread::spawn(move || {
        for client in listener.incoming().map_while(Result::ok) {
            let server = TcpStream::connect(address).unwrap();
            let (mut from, mut to) = (server.try_clone().unwrap(), client.try_clone().unwrap());
            server.set_nodelay(true).and_then(|()| client.set_nodelay(true)).unwrap();
            thread::spawn(move || io::copy(&mut from, &mut to));
            thread::spawn(move || hide_keyspace(&client, &server));
        }
    });
    let cluster = Cluster::start(1, "", Vec::new());
    let line = format!("import redis://{hosted} --target 127.0.0.1:{} --no-follow", cluster.port);
    cluster.run(&line).unwrap();
    let mut target = Client(connect(cluster.port, DEADLINE).unwrap());
    assert_eq!(target.get::<u64>("DBSIZE"), 30);
    assert_eq!(target.get::<String>("SELECT 5|GET other"), "1");
}

/// A Redis Cluster of three shards, the first of which has a replica.
struct Sharded {
    nodes: Vec<Option<Redis>>,
    clients: Vec<Client>,
}

impl Sharded {
    fn start(options: &str) -> Option<Self> {
        let bus = free_ports(4);
        let start = |at| {
            let cluster = "--cluster-enabled yes --cluster-require-full-coverage no";
            server(&format!("{cluster} --cluster-port {} {options}", bus + at))
        };
        let nodes: Vec<_> = (0..4).map(start).collect::<Option<_>>()?;
        let mut clients = Vec::from_iter(nodes.iter().map(Client::of));
        for (at, client) in clients.iter_mut().enumerate() {
            client.run(&format!("CLUSTER SET-CONFIG-EPOCH {}", at + 1));
            if let Some(slots) = SLOTS.get(at) {
                client.run(&format!("CLUSTER ADDSLOTSRANGE {slots}"));
            }
        }
        for (at, client) in clients.iter_mut().enumerate() {
            for (node, bus) in nodes.iter().zip(bus..).take(at) {
                client.run(&format!("CLUSTER MEET 127.0.0.1 {} {bus}", node.address().port()));
            }
        }
        for client in &mut clients {
            client.until("CLUSTER INFO", "cluster_slots_ok:16384");
            client.until("CLUSTER INFO", "cluster_state:ok");
        }
        let id: String = clients[0].get("CLUSTER MYID");
        clients[3].run(&format!("CLUSTER REPLICATE {id}"));
        clients[3].until("INFO replication", "master_link_status:up");
        // Only a node that the others know can be promoted.
        let id: String = clients[3].get("CLUSTER MYID");
        clients.iter_mut().for_each(|it| it.until("CLUSTER NODES", &id));
        TAGS.iter().zip(&mut clients).for_each(|(tag, client)| client.fill(tag, 20));
        Some(Self { nodes: nodes.into_iter().map(Some).collect(), clients })
    }

    fn import(&self, login: &str, flags: &str) -> Import {
        Import::start(self.nodes[1].as_ref().unwrap(), login, flags)
    }

    fn replicate(&mut self) {
        self.clients[0].run("SET {b}replicated yes");
        self.clients[3].until("READONLY|GET {b}replicated", "yes");
    }

    fn kill_and_promote(&mut self) {
        self.nodes[0] = None;
        self.clients[3].run("CLUSTER FAILOVER TAKEOVER");
    }
}

#[test]
fn a_redis_cluster_is_followed_through_a_failover_that_loses_writes() {
    let Some(mut source) = Sharded::start("") else { return };
    let rules = "~* +psync +replconf +info +select +@read +cluster||info +cluster||nodes +readonly";
    source.clients.iter_mut().for_each(|it| it.run(&format!("ACL SETUSER copy on >pw {rules}")));
    let mut import = source.import("copy:pw@", "");
    import.until(1, "ready:");
    source.clients[2].run("FLUSHALL|SET {a}new 1");
    source.clients[0].run("INCR {b}counter");
    source.replicate();
    // The importer gets writes that the replica does not.
    source.clients[3].run("CONFIG SET masteruser nobody masterauth wrong|CLIENT KILL TYPE master");
    source.clients[0].run("INCRBY {b}counter 100|DEL {b}0|SET {b}lost yes");
    import.target.until("GET {b}lost", "yes");
    source.kill_and_promote();
    source.clients[3].run("INCR {b}counter");
    import.cut_over(0, &["3 shards", "undid writes", "compared 43 keys: 0 differences"]);
    let values: Vec<Option<u64>> = import.target.get("MGET {b}counter {b}lost {a}0 {a}new {c}1");
    assert_eq!(values, [Some(2), None, None, Some(1), Some(1)]);
    import.has_true_deadline("{b}0");
}

#[test]
fn a_planned_failover_of_a_redis_cluster_loses_and_repeats_nothing() {
    let Some(mut source) = Sharded::start("--repl-ping-replica-period 3600") else { return };
    let mut import = source.import("", "");
    import.until(1, "ready:");
    source.clients[0].run("INCR {b}counter");
    let mut asked: Option<Instant> = None;
    eventually("the replica is promoted", || {
        // Redis abandons a manual failover after five seconds.
        if asked.is_none_or(|it| it.elapsed() > Duration::from_secs(6)) {
            asked =
                source.clients[3].try_run::<()>("CLUSTER FAILOVER").ok().map(|()| Instant::now());
        }
        source.clients[3].get::<String>("INFO").contains("role:master")
    });
    source.clients[3].run("INCR {b}counter");
    import.until(2, "ready:");
    let log = import.cut_over(0, &["new primary", "changed key", "61 keys: 0 differences"]);
    assert!(!log.contains("copied again"), "{log}");
    assert_eq!(import.target.get::<u64>("GET {b}counter"), 2);
}

#[test]
fn a_cut_over_does_not_wait_for_a_frozen_primary_that_was_replaced() {
    let Some(mut source) = Sharded::start("") else { return };
    let mut import = source.import("", "--timeout 600s");
    import.until(1, "ready:");
    source.replicate();
    source.clients[0].run("CLIENT PAUSE 600000 ALL");
    import.process.signal("-INT");
    import.until(1, "cutting over");
    source.clients[3].run("CLUSTER FAILOVER TAKEOVER");
    import.ends(0, &["new primary", "compared 61 keys: 0 differences"]);
}

#[test]
fn a_resharding_is_refused_by_name() {
    let Some(mut source) = Sharded::start("") else { return };
    let mut import = source.import("", "");
    import.until(1, "following");
    let id: String = source.clients[2].get("CLUSTER MYID");
    // This primary has another replica, so the command needs the importer's acknowledgement too.
    source.clients[0].run(&format!("CLUSTER SETSLOT 0 MIGRATING {id}"));
    import.ends(2, &["resharded"]);
    import.has_true_deadline("{c}0");
    let mut again = source.import("", "");
    again.ends(2, &["resharded"]);
    assert_eq!(again.target.get::<u64>("DBSIZE"), 0);
}

#[test]
fn a_resharding_does_not_fail_at_the_source_while_the_dumps_are_outstanding() {
    // Only Valkey waits for its replicas.
    let Some(mut source) = peers::valkey().and_then(|_| Sharded::start("")) else { return };
    source.clients[2].run("CONFIG SET repl-diskless-sync yes repl-diskless-sync-delay 600");
    let mut import = source.import("", "--timeout 600s");
    eventually("the importer has the first dump", || {
        source.clients[0].get::<String>("INFO replication").matches("state=online").count() == 2
    });
    let id: String = source.clients[2].get("CLUSTER MYID");
    source.clients[0].run(&format!("CLUSTER SETSLOT 0 MIGRATING {id} TIMEOUT 30000"));
    source.clients[2].run("CONFIG SET repl-diskless-sync-delay 0");
    import.ends(2, &["resharded"]);
}

#[test]
fn a_source_that_forbids_psync_is_scanned_and_its_lost_notifications_are_repaired() {
    let options = "--rename-command psync p --rename-command sync s --notify-keyspace-events EA";
    let Some(redis) = server(options) else { return };
    let mut source = Client::of(&redis);
    source.fill("k", 50);
    source.run("RPUSH list a|XADD log 1 f v|XGROUP CREATE log g 0|SELECT 2|SET old 1|SELECT 0");
    let mut import = Import::start(&redis, "", "");
    import.until(1, "following");
    source.run("DEL k0|RENAME k1 renamed|RPUSH list b");
    import.target.until("LINDEX list 1", "b");
    source.run("MULTI|CLIENT KILL TYPE pubsub|SET missed yes|EXEC");
    import.target.until("GET missed", "yes");
    // None of these sends a notification for its key.
    source.run("XREADGROUP GROUP g c STREAMS log >|SELECT 2|FLUSHDB");
    let library = "#!lua name=lib\nredis.register_function('f', function() return 7 end)";
    redis::cmd("FUNCTION").arg("LOAD").arg(library).exec(&mut source.0).unwrap();
    import.cut_over(0, &["scanning", "checking all keys", "compared 52 keys: 0 differences"]);
    import.has_true_deadline("renamed");
    assert_eq!(import.target.get::<u64>("FCALL f 0"), 7);
    assert_eq!(import.target.get::<u64>("XACK log g 1"), 1);
    assert_eq!(import.target.get::<u64>("SELECT 2|DBSIZE"), 0);
}

#[test]
fn a_source_without_psync_and_without_notifications_is_refused_by_name() {
    let Some(redis) = server("") else { return };
    let mut source = Client::of(&redis);
    source.run("SET k 1|ACL SETUSER default -psync -sync");
    let mut import = Import::start(&redis, "", "");
    import.ends(2, &["keyspace notifications are off", "notify-keyspace-events"]);
    assert_eq!(import.target.get::<u64>("DBSIZE"), 0);
    let line = format!("import redis://{} --target 127.0.0.1:", redis.address());
    let line = format!("{line}{}", import.cluster.port);
    import.cluster.refuses(&format!("{line} --no-compare"), "needs its comparison");
    let said = import.cluster.run(&format!("{line} --no-follow --dry-run")).unwrap();
    assert!(said.contains("would load 1 key"), "{said}");
    let said = import.cluster.run(&format!("{line} --no-follow")).unwrap();
    assert!(said.contains("compared 1 key: 0 differences"), "{said}");

    source.run("ACL SETUSER default -config");
    let mut import = Import::start(&redis, "", "");
    eventually("the import ends", || {
        source.run("INCR k");
        import.process.has_ended()
    });
    import.ends(2, &["keyspace notifications are off: its writes send none"]);
}

#[test]
fn a_hosted_redis_cluster_is_scanned_through_a_failover() {
    let Some(mut source) = Sharded::start("--notify-keyspace-events KA") else { return };
    let rules = "~* &* +psubscribe +ping +info +select +@read +function||list \
                 +cluster||info +cluster||nodes +readonly";
    source.clients.iter_mut().for_each(|it| it.run(&format!("ACL SETUSER copy on >pw {rules}")));
    let mut import = source.import("copy:pw@", "");
    import.until(1, "following");
    source.clients[1].run("SET {c}new yes");
    import.target.until("GET {c}new", "yes");
    source.replicate();
    source.kill_and_promote();
    source.clients[3].run("SET {b}new yes");
    import.target.until("GET {b}new", "yes");
    import.cut_over(0, &["forbids CONFIG GET", "compared 63 keys: 0 differences"]);
}
