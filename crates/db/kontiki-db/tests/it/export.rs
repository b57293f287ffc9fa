//! `kontiki export`.

use std::fs;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;

use redis::{Connection, cmd};
use testkit::{DEADLINE, Redis, eventually, peers};

use crate::cluster::{Cluster, connect};

/// Keys in all groups, which are always written together.
const KEYS: [&str; 8] = ["a", "b", "c", "d", "e", "f", "g", "h"];
const WRITES_MAX: u32 = 100_000;

#[test]
fn redis_loads_one_instant_of_all_groups() {
    let cluster = Cluster::start(1, "", Vec::new());
    cluster.run("shard join 2 --count 2").unwrap();
    let write = |value: u32| {
        cluster.ask::<()>(&format!("MSET {}", KEYS.map(|key| format!("{key} {value}")).join(" ")));
    };
    write(1);
    let is_done = AtomicBool::new(false);
    let said = thread::scope(|scope| {
        scope.spawn(|| {
            (2..WRITES_MAX).take_while(|_| !is_done.load(Ordering::Relaxed)).for_each(write);
        });
        let said = cluster.run("export dump.rdb");
        is_done.store(true, Ordering::Relaxed);
        said
    });
    assert_eq!(said.unwrap(), "exported 8 keys\n");
    let Some(redis) = Redis::start_with(&["--dir", cluster.dir.path().to_str().unwrap()]) else {
        return;
    };
    let mut theirs = connect(redis.address().port(), DEADLINE).unwrap();
    eventually("the dump is loaded", || cmd("DBSIZE").exec(&mut theirs).is_ok());
    let values: Vec<u32> = cmd("MGET").arg(&KEYS[..]).query(&mut theirs).unwrap();
    assert_eq!(values, [values[0]; KEYS.len()]);
}

#[test]
fn both_formats_keep_field_deadlines_and_a_failure_keeps_the_old_file() {
    let mut cluster = Cluster::start(1, "", Vec::new());
    let path = cluster.dir.path().join("dump.rdb");
    cluster.ask::<()>("HSET hash short 1 long 2");
    cluster.ask::<()>("HEXPIREAT hash 4000000000 FIELDS 1 short");
    for (flags, magic) in [("", "REDIS"), ("--valkey --force", "VALKEY")] {
        let said = cluster.run(&format!("export dump.rdb {flags}")).unwrap();
        assert_eq!(said.contains("pass --valkey"), flags.is_empty(), "{said}");
        assert!(fs::read(&path).unwrap().starts_with(magic.as_bytes()));
        cluster.ask::<()>("FLUSHALL");
        cluster.run(&format!("import dump.rdb --target 127.0.0.1:{}", cluster.port)).unwrap();
        let [short, long]: [i64; 2] = cluster.ask("HEXPIRETIME hash FIELDS 2 short long");
        assert!(short.abs_diff(4_000_000_000) <= 1 && long == -1, "{short} {long}");
    }
    let before = fs::read(&path).unwrap();
    cluster.refuses("export dump.rdb", "--force");
    cluster.nodes[0] = None;
    cluster.run("export dump.rdb --force --timeout 100ms").unwrap_err();
    assert_eq!(fs::read(&path).unwrap(), before);
}

/// The lengths around each change of a listpack's encoding, but for those above 2 MiB.
fn boundary_lengths() -> impl Iterator<Item = usize> {
    [1..3, 60..68, 122..130, 4_092..4_100, 16_374..16_388, 2_097_145..2_097_148]
        .into_iter()
        .flatten()
}

/// The entries of the stream, forwards and backwards.
fn entries(server: &mut Connection) -> [redis::Value; 2] {
    [["XRANGE", "stream", "-", "+"], ["XREVRANGE", "stream", "+", "-"]]
        .map(|words| redis::Cmd::new().arg(&words[..]).query(server).unwrap())
}

#[test]
fn servers_of_both_layouts_read_a_stream_with_values_of_every_boundary_length() {
    let cluster = Cluster::start(1, "", Vec::new());
    let mut ours = connect(cluster.port, DEADLINE).unwrap();
    for length in boundary_lengths() {
        let text = "x".repeat(length);
        let name = if length < 1 << 20 { &*text } else { "name" };
        cmd("XADD").arg(&["stream", "*", name, "value", "name", &text]).exec(&mut ours).unwrap();
    }
    let expected = entries(&mut ours);
    let payload: Vec<u8> = cmd("DUMP").arg("stream").query(&mut ours).unwrap();
    cmd("RESTORE").arg("stream").arg(0).arg(&payload).arg("REPLACE").exec(&mut ours).unwrap();
    assert!(entries(&mut ours) == expected);
    cluster.refuses("export dump.rdb", "16378 bytes");
    assert!(!cluster.dir.path().join("dump.rdb").exists());

    for program in peers::program("redis-server").into_iter().chain(peers::valkey()) {
        let name = program.display();
        // A server shows its layout in its own dump of such a value.
        let probe = Redis::start_program(&program, &["--rdbcompression", "no"]);
        let mut theirs = connect(probe.address().port(), DEADLINE).unwrap();
        cmd("XADD").arg(&["probe", "*", "f", &"x".repeat(16_378)]).exec(&mut theirs).unwrap();
        let own: Vec<u8> = cmd("DUMP").arg("probe").query(&mut theirs).unwrap();
        let layout = if own.windows(3).any(|it| it == b"x\x7f\xff") { "new" } else { "old" };
        // It must refuse our payload or read it, and never abort.
        if cmd("RESTORE").arg("stream").arg(0).arg(&payload).exec(&mut theirs).is_ok() {
            assert!(entries(&mut theirs) == expected, "{name}");
        }
        cluster.run(&format!("export dump.rdb --force --listpack {layout}")).unwrap();
        let server =
            Redis::start_program(&program, &["--dir", cluster.dir.path().to_str().unwrap()]);
        let mut theirs = connect(server.address().port(), DEADLINE).unwrap();
        eventually("the dump is loaded", || cmd("DBSIZE").exec(&mut theirs).is_ok());
        assert!(entries(&mut theirs) == expected, "{name}, {layout}");
    }
}
