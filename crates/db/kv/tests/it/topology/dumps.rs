//! Payloads of `DUMP` and `FUNCTION DUMP` between a sharded cluster and a real Redis.

use bytes::Bytes;
use rdb::{Element, Id, Writer};
use resp::Value;
use stdx::Prng;
use testkit::Redis;

use super::SHARDED;
use super::deployment::{Connection, Deployment, Transport};
use super::expect::{Expect, bulk_of, is_error};

/// A payload of any type, for the placeholder `$payload`.
pub(super) fn payload(prng: &mut Prng) -> Bytes {
    let (kind, mut writer) = (prng.below(6), Writer::default());
    for at in 0..=if kind == 0 { 0 } else { prng.below(200) } {
        let name = format!("f{at}");
        let (name, fields) = (name.as_bytes(), [&b"f"[..], b"v"]);
        writer.push(match kind {
            0 => Element::String(name),
            1 => Element::Item(name),
            2 => Element::Member(name),
            3 => Element::Scored(name, 2.0),
            4 => Element::Field(name, b"1", None),
            _ => Element::Entry(Id(1, at), &fields),
        });
    }
    writer.take().unwrap().into()
}

/// Runs requests, which `|` separates, and returns the last reply. `$` stands for the argument.
async fn run(connection: &mut Connection, requests: &'static str, argument: &Bytes) -> Value {
    let word = |it| {
        if it == "$" { argument.clone() } else { Bytes::from(it) }
    };
    let requests = requests.split('|').map(|it| it.split(' ').map(word).collect());
    let requests: Vec<_> = requests.collect();
    connection.pipeline(&requests).await.pop().unwrap()
}

async fn start() -> Option<(Deployment, Redis, [Connection; 2])> {
    let redis = Redis::start()?;
    let deployment = Deployment::start(SHARDED, Transport::Plain).await;
    let ours = Connection::open(deployment.frontends[0].resp.local_addr(), None).await;
    let theirs = Connection::open(redis.address(), None).await;
    Some((deployment, redis, [ours, theirs]))
}

fn library(name: &str, function: &str) -> String {
    format!(
        "#!lua name={name}\nredis.register_function('{function}', function() return '{name}' end)"
    )
}

async fn check_values([ours, theirs]: &mut [Connection; 2]) {
    let none = &Bytes::new();
    run(theirs, "RPUSH list x 1 y", none).await;
    let expected = run(theirs, "LRANGE list 0 -1", none).await;
    let payload = bulk_of(&run(theirs, "DUMP list", none).await).unwrap().clone();
    // The keys `a`, `b` and `c` are in different groups.
    for requests in [
        "SELECT 0|RESTORE c 0 $|DUMP c",
        "SELECT 1|MULTI|RESTORE a 0 $|RENAME a b|RESTORE c 0 $|EXEC|DUMP b",
        "SELECT 2|RESTORE a 0 $\
         |EVAL redis.call('restore','b',0,redis.call('dump','a'))return(redis.call('dump','b')) 0",
    ] {
        let dumped = run(ours, requests, &payload).await;
        let dumped = bulk_of(&dumped).unwrap_or_else(|| panic!("{requests}: {dumped:?}"));
        let found = run(theirs, "DEL copy|RESTORE copy 0 $|LRANGE copy 0 -1", dumped).await;
        assert_eq!(found, expected, "{requests}");
    }
    assert_eq!(run(ours, "SELECT 0|DUMP b", none).await, Value::Null);
}

async fn check_functions([ours, theirs]: &mut [Connection; 2]) {
    let libraries = |all: &[(&str, &str)]| {
        let sources: Vec<_> = all.iter().map(|it| library(it.0, it.1)).collect();
        Bytes::from(rdb::write_functions(sources.iter().map(String::as_bytes)))
    };
    let payloads = [
        libraries(&[("one", "f"), ("two", "g")]),
        libraries(&[("one", "h")]),
        libraries(&[("three", "e"), ("four", "g")]),
        libraries(&[]),
        payload(&mut Prng::from_seed(1)),
        Bytes::from("junk"),
    ];
    for payload in &payloads {
        for request in [
            "FUNCTION RESTORE $",
            "FUNCTION RESTORE $ APPEND",
            "FUNCTION RESTORE $ REPLACE",
            "FUNCTION RESTORE $ FLUSH",
            "FUNCTION RESTORE $ OTHER",
            "FUNCTION RESTORE $ FLUSH FLUSH",
        ] {
            let mut replies = [Vec::new(), Vec::new()];
            for (server, replies) in [&mut *ours, &mut *theirs].into_iter().zip(&mut replies) {
                let before = libraries(&[("one", "f"), ("other", "g")]);
                assert!(Expect::OK.allows(&run(server, "FUNCTION RESTORE $ FLUSH", &before).await));
                for request in [request, "FCALL e 0", "FCALL f 0", "FCALL g 0", "FCALL h 0"] {
                    replies.push(run(server, request, payload).await);
                }
            }
            assert_eq!(replies[0], replies[1], "{request}: {payload:?}");
        }
    }
    run(ours, "FUNCTION LOAD $", &library("new", "n").into()).await;
    for _ in 0..2 {
        let payload = run(ours, "FUNCTION DUMP", &Bytes::new()).await;
        let called =
            run(theirs, "FUNCTION RESTORE $ FLUSH|FCALL n 0", bulk_of(&payload).unwrap()).await;
        assert_eq!(called, Value::Bulk("new".into()));
        std::mem::swap(ours, theirs);
    }
}

/// `RESTORE` is `@dangerous`, and `FUNCTION RESTORE` is `@write`.
async fn check_permissions(ours: &mut Connection) {
    let none = &Bytes::new();
    let login = "ACL SETUSER u on nopass ~* +@all -@dangerous -@write +set|AUTH u any";
    assert!(Expect::OK.allows(&run(ours, login, none).await));
    for (request, is_allowed) in [
        ("DUMP c", true),
        ("FUNCTION DUMP", true),
        ("RESTORE c 0 $", false),
        ("FUNCTION RESTORE $", false),
    ] {
        let reply = run(ours, request, none).await;
        assert_eq!(is_error(&reply, "NOPERM"), !is_allowed, "{request}: {reply:?}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn payloads_travel_between_three_groups_and_redis() {
    let Some((_deployment, _redis, mut servers)) = start().await else {
        return;
    };
    check_values(&mut servers).await;
    check_functions(&mut servers).await;
    check_permissions(&mut servers[0]).await;
}
