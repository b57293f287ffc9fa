//! On one region, generated pipelines get the replies that Redis gives.

use resp::Value;
use stdx::Prng;

use crate::redis::{Redis, start_with};

/// `K` is a key, `V` a value, `N` a number, `M` a member, `T` a Unix time in the far future or the
/// past, `F` one in the far future, and `O` an option of `EXPIRE`.
const COMMANDS: &str = "GET K;SET K V;SET K V;SET K V KEEPTTL;SET K V EXAT F;SET K V PXAT F000;\
    SET K V EX 5000;SET K V EX 0;SET K V EX 9 PX 9;SET K V PX;SETEX K 5000 V;PSETEX K -1 V;\
    MSET K V K V;MSET K V K;MGET K K K;STRLEN K;GETRANGE K N N;GETEX K;GETEX K PERSIST;\
    GETEX K EXAT F;INCR K;INCR K;DECR K;INCRBY K N;DECRBY K N;INCRBY K V;DEL K;DEL K K;UNLINK K;\
    EXISTS K K;TOUCH K;TYPE K;EXPIRE K 5000;EXPIRE K -1;EXPIRE K 9223372036854775807;\
    PEXPIRE K 5000000 NX;EXPIREAT K T;EXPIREAT K T O;PEXPIREAT K F000 O O;PERSIST K;TTL K;PTTL K;\
    EXPIRETIME K;PEXPIRETIME K;SADD K M;SADD K M M M;SREM K M M;SISMEMBER K M;SMISMEMBER K M M;\
    SCARD K;SMEMBERS K;SUNION K K;SINTER K K;SDIFF K K K;SSCAN K 0 COUNT 99 MATCH [ab];KEYS *;\
    KEYS k[12];SCAN 0 COUNT 999;SCAN 0 COUNT 999 TYPE set;SCAN x;SCAN 0 COUNT 0;DBSIZE;GET;PING;\
    PING V;ECHO V;SELECT 0;SELECT 16;CLIENT SETNAME M;CLIENT GETNAME;ACL WHOAMI;DISCARD;EXEC;\
    SET K V NX;SET K V XX EX 5000;SET K V GET;SET K V NX GET;SET K V NX XX;SETNX K V;\
    MSETNX K V K V;GETSET K V;GETDEL K;HSET K M V;HSET K M V M V;HSET K M V M;HMSET K M V;\
    HSETNX K M V;HINCRBY K M N;HINCRBY K M N;HDEL K M M;HGET K M;HMGET K M M;HEXISTS K M;\
    HSTRLEN K M;HLEN K;HKEYS K;HVALS K;HGETALL K;HSCAN K 0 COUNT 99 MATCH a";

fn generate(random: &mut Prng) -> String {
    if random.below(200) == 0 {
        return "FLUSHALL".to_owned();
    }
    let mut pick = |choices: &'static str, separator| {
        let choices: Vec<_> = choices.split(separator).collect();
        choices[random.index(choices.len())]
    };
    let words = pick(COMMANDS, ';').split(' ').map(|word| match word {
        "K" => pick("k1 k2 k3 k4", ' '),
        "V" => pick("7 -3 0 007 text 1.5 9223372036854775806", ' '),
        "N" => pick("0 1 2 -1 -2 -100 100", ' '),
        "M" => pick("a b c d", ' '),
        "T" => pick("1 4000000000 4000000001", ' '),
        "F" => pick("4000000000 4000000001", ' '),
        "F000" => pick("4000000000000 4000000000700", ' '),
        "O" => pick("NX XX GT LT what", ' '),
        word => word,
    });
    words.collect::<Vec<_>>().join(" ")
}

/// Removes what may differ: the order of names, and times that depend on the clock.
fn normalize(command: &str, reply: &mut Value) {
    let name = command.split(' ').next().unwrap();
    match reply {
        Value::Integer(left @ 1..) if name.ends_with("TTL") => *left = i64::from(left.ilog10()),
        Value::Integer(at @ 1..4_000_000_000) if name == "EXPIRETIME" => *at = 1,
        Value::Integer(at @ 1..4_000_000_000_000) if name == "PEXPIRETIME" => *at = 1,
        Value::Array(items) if name.ends_with("SCAN") => normalize("KEYS", &mut items[1]),
        Value::Map(pairs) => pairs.sort_by_key(|pair| format!("{pair:?}")),
        Value::Array(items) | Value::Set(items)
            if !["MGET", "HMGET", "SMISMEMBER"].contains(&name) =>
        {
            items.sort_by_key(|item| format!("{item:?}"));
        }
        _ => {}
    }
}

#[tokio::test]
async fn generated_pipelines_get_the_replies_of_redis() {
    let Some(reference) = testkit::Redis::start() else {
        return;
    };
    let dir = tempfile::tempdir().unwrap();
    for (seed, dir) in [(2, None), (3, Some(dir.path()))] {
        let region = start_with("eu", &[], dir, true).await;
        let (mut ours, mut theirs) =
            (Redis::of(&region).await, Redis::at(reference.address()).await);
        for redis in [&mut ours, &mut theirs] {
            redis.replies(&format!("HELLO {seed}; FLUSHALL")).await;
        }
        let mut random = Prng::from_seed(seed);
        for _ in 0..250 {
            let commands: Vec<_> = (0..=random.below(40)).map(|_| generate(&mut random)).collect();
            let pipeline = commands.join(";");
            let replies = ours.replies(&pipeline).await.into_iter();
            let replies = replies.zip(theirs.replies(&pipeline).await);
            for (command, (mut ours, mut theirs)) in commands.iter().zip(replies) {
                normalize(command, &mut ours);
                normalize(command, &mut theirs);
                assert_eq!(ours, theirs, "{command} in {pipeline}");
            }
        }
    }
}
