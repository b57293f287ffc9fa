//! Scripts, and commands that cannot be split by group, on every topology.

use bytes::Bytes;
use resp::Value;
use stdx::Prng;
use testkit::Redis;
use tokio::task::JoinSet;

use super::deployment::{Connection, Deployment, Shape, Transport};
use super::table::Request;
use crate::frontends::{Client, show};

const SHARDED: Shape = Shape::ThreeGroups(kv_node::api::shards::Order::PerKey);

/// Runs the commands in its arguments, which `;` separates, and returns all replies.
const BATCH: &str = "local replies, words = {}, {}
    for _, word in ipairs(ARGV) do
      if word == ';' then replies[#replies + 1], words = redis.pcall(unpack(words)), {}
      else words[#words + 1] = word end
    end
    return replies";

/// `K` is any key, `V` a short value, and `B` a value so long that a few of them need pages.
const TEMPLATES: &str = "SET K V|GET K|INCR K|APPEND K V|DEL K|EXISTS K K|MSET K V K V|MGET K K\
    |RENAME K K|COPY K K REPLACE|TYPE K|PEXPIREAT K 4000000000000|PEXPIRETIME K|PERSIST K\
    |HSET K V B V B V B|HGET K V|HDEL K V|HLEN K|RPUSH K B B B B B B|LPOP K|LRANGE K 0 -1\
    |LMOVE K K LEFT RIGHT|RPOPLPUSH K K|SADD K V V B|SMOVE K K V|SUNIONSTORE K K K|SCARD K\
    |SINTERCARD 2 K K|ZADD K 1 V 2 B|ZUNION 2 K K|ZUNIONSTORE K 2 K K|ZRANGE K 0 -1|DBSIZE";

/// Commands on whole databases, and those that show their effects.
const DATABASE_TEMPLATES: &str = "SELECT D|SELECT D|SWAPDB D D|SWAPDB D D|FLUSHDB|FLUSHALL|DBSIZE\
    |KEYS [a]|KEYS e*|MOVE K D|COPY K K DB D|RPUSH K B B B B B B B B B B B B|LRANGE K 0 -1";

/// Words separated by spaces, or by `|` if there is one.
fn request(text: &str) -> Request {
    let words = text.split(if text.contains('|') { '|' } else { ' ' });
    words.map(|word| word.to_owned().into()).collect()
}

async fn connect(deployment: &Deployment, node: usize) -> Connection {
    let frontends = &deployment.frontends;
    Connection::open(frontends[node % frontends.len()].resp.local_addr(), None).await
}

/// Returns true for an error that an election on a busy machine can cause.
fn is_interruption(reply: &Value) -> bool {
    let codes = ["CLUSTERDOWN", "UNKNOWN", "TRYAGAIN"];
    matches!(reply, Value::Error(it) if codes.iter().any(|code| it.starts_with(code.as_bytes())))
}

/// Sends requests, again after an interruption, and returns the last reply.
async fn ask(connection: &mut Connection, texts: &[&str]) -> String {
    let requests: Vec<_> = texts.iter().map(|text| request(text)).collect();
    for _ in 0..20 {
        let replies = connection.pipeline(&requests).await;
        if !replies.iter().any(is_interruption) {
            return show(replies.last().unwrap());
        }
    }
    panic!("{texts:?} was interrupted every time");
}

/// One command in `database_part` is from [`DATABASE_TEMPLATES`], unless that is 0.
fn command(random: &mut Prng, in_script: bool, database_part: u64) -> Request {
    let is_on_databases = database_part > 0 && random.chance(1, database_part);
    let templates = if is_on_databases { DATABASE_TEMPLATES } else { TEMPLATES };
    let templates: Vec<_> = templates.split('|').collect();
    // Only a script's DBSIZE is tested with the other commands.
    let template = templates[random.index(templates.len() - usize::from(!in_script))];
    let words = template.split(' ').map(|word| match word {
        "K" => ["a", "b", "c", "d", "{a}1", "e", "f"][random.index(7)].to_owned(),
        "D" => random.below(3).to_string(),
        "V" => random.below(9).to_string(),
        "B" => format!("x{}", random.below(50)).repeat(300),
        word => word.to_owned(),
    });
    words.map(Bytes::from).collect()
}

fn script(random: &mut Prng, database_part: u64) -> Request {
    let mut words = request(&format!("EVAL|{BATCH}|0"));
    for _ in 0..=random.below(6 + 4 * database_part) {
        words.extend(command(random, true, database_part));
        words.push(";".into());
    }
    words
}

fn pipeline(random: &mut Prng, database_part: u64) -> Vec<Request> {
    let steps = (0..=random.below(5)).map(|_| match random.chance(1, 3) {
        true => script(random, database_part),
        false => command(random, false, 2 * database_part),
    });
    let steps: Vec<_> = steps.collect();
    match random.below(4) {
        0 => [vec![request("MULTI")], steps, vec![request("EXEC")]].concat(),
        _ => steps,
    }
}

async fn equals_redis(shape: Shape, database_part: u64) {
    let Some(redis) = Redis::start() else {
        return;
    };
    let deployment = Deployment::start(shape, Transport::Plain).await;
    let mut theirs = Connection::open(redis.address(), None).await;
    let mut ours = Vec::new();
    for node in 0..3 {
        ours.push(connect(&deployment, node).await);
    }
    let (mut random, mut interruptions) = (Prng::from_seed(29), 0);
    for step in 0..120 {
        let (requests, ours) = (pipeline(&mut random, database_part), &mut ours[step % 3]);
        // Redis has one connection for our three.
        let requests = [vec![request("SELECT 0")], requests].concat();
        let found = ours.pipeline(&requests).await;
        if found.iter().any(is_interruption) && interruptions < 5 {
            interruptions += 1;
            ask(ours, &["FLUSHALL"]).await;
            ask(&mut theirs, &["FLUSHALL"]).await;
            continue;
        }
        let expected = theirs.pipeline(&requests).await;
        assert!(found == expected, "{requests:?}\n{found:?}\n{expected:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn scripts_reply_as_redis_on_one_group() {
    equals_redis(Shape::ThreeNodes, 0).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn scripts_and_cross_shard_commands_reply_as_redis_on_three_groups() {
    equals_redis(SHARDED, 0).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn scripts_flush_and_swap_databases_as_in_redis() {
    equals_redis(Shape::OneNode, 2).await;
    equals_redis(Shape::ThreeGroups(kv_node::api::shards::Order::Strict), 2).await;
}

/// The databases are too large to be flushed or swapped at once, and the commits are staged.
#[tokio::test(flavor = "multi_thread")]
async fn a_script_with_a_large_commit_flushes_and_swaps_large_databases() {
    let fill = "EVAL|for database = 0, 1 do redis.call('select', database)
        for i = 1, 4000 do redis.call('set', i, database) end end|0";
    let change = "EVAL|redis.call('set', 'before', ('x'):rep(9e6)) redis.call('swapdb', 0, 1)
        redis.call('append', 7, '!') local swapped = redis.call('get', 7) redis.call('flushdb')
        redis.call('set', 'after', ('y'):rep(9e6))
        return {swapped, redis.call('dbsize'), redis.call('scan', 0)}|0";
    for shape in [Shape::OneNode, SHARDED] {
        let deployment = Deployment::start(shape, Transport::Plain).await;
        let client = &mut connect(&deployment, 0).await;
        assert_eq!(ask(client, &[fill, "DBSIZE"]).await, ":4000");
        let replies = client.pipeline(&[request(change)]).await;
        if is_interruption(&replies[0]) {
            continue;
        }
        assert_eq!(show(&replies[0]), "*3 $2 1! :1 *2 $1 0 *1 $5 after");
        assert_eq!(ask(client, &["KEYS *"]).await, "*1 $5 after");
        assert_eq!(ask(client, &["SELECT 1", "DBSIZE"]).await, ":4001");
        assert_eq!(ask(client, &["STRLEN before"]).await, ":9000000");
        assert_eq!(ask(client, &["GET 7"]).await, "$1 0");
    }
}

/// Scripts on all nodes read and write two keys, while plain commands hammer one of them.
async fn everyone_progresses(shape: Shape) {
    const SCRIPT: &str = "EVAL|local n = tonumber(redis.call('get', 'a') or 0)
        redis.call('set', 'a', n + 1) redis.call('incr', 'b') return n|0";
    let deployment = Deployment::start(shape, Transport::Plain).await;
    let mut clients = JoinSet::new();
    for client in 0..50 {
        let mut connection = connect(&deployment, client).await;
        clients.spawn(async move {
            let text = if client < 40 { SCRIPT } else { "INCR a" };
            let mut replies = Vec::new();
            for _ in 0..6 {
                replies.extend(connection.pipeline(&[request(text)]).await);
            }
            (replies, i64::from(client < 40))
        });
    }
    let (mut counts, mut interrupted) = (Vec::new(), 0);
    for (replies, offset) in clients.join_all().await {
        for reply in replies {
            match reply {
                Value::Integer(count) => counts.push(count + offset),
                // A starving script would get TRYAGAIN.
                other if is_interruption(&other) && !show(&other).contains("every attempt") => {
                    interrupted += 1;
                }
                other => panic!("{other:?}"),
            }
        }
    }
    counts.sort_unstable();
    assert!(counts.is_sorted_by(|a, b| a < b), "an update was lost");
    assert!(interrupted > 0 || counts.into_iter().eq(1..=300));
    assert!(interrupted < 150, "{interrupted} requests were interrupted");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_hot_key_starves_no_script_on_one_group() {
    everyone_progresses(Shape::ThreeNodes).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_hot_key_starves_no_script_on_three_groups() {
    everyone_progresses(SHARDED).await;
}

/// Runs a script, again only after an election.
async fn unstarved(connection: &mut Connection, script: &str) -> String {
    let requests = [request(script)];
    for _ in 0..20 {
        let reply = connection.pipeline(&requests).await.remove(0);
        if !is_interruption(&reply) || show(&reply).contains("every attempt") {
            return show(&reply);
        }
    }
    panic!("{script} was interrupted every time");
}

#[tokio::test(flavor = "multi_thread")]
async fn keys_and_fields_that_expire_one_after_another_starve_no_script() {
    for shape in [Shape::ThreeNodes, SHARDED] {
        let deployment = Deployment::start(shape, Transport::Plain).await;
        let mut connection = connect(&deployment, 1).await;
        // One of each expires every 10 ms, for longer than a script is retried.
        let fill = |command| format!("EVAL|for n = 1, 2000 do redis.call({command}) end|0");
        for (command, script) in [
            (
                "'set', 'cache:' .. n, 1, 'px', 10 * n",
                "for _, key in ipairs(redis.call('keys', 'cache:*')) do redis.call('del', key) end",
            ),
            (
                "'hsetex', 'h', 'px', 10 * n, 'fields', 1, n, 1",
                "for _, name in ipairs(redis.call('hkeys', 'h')) do redis.call('hdel', 'h', name) end",
            ),
        ] {
            ask(&mut connection, &[&fill(command)]).await;
            let script = format!("EVAL|{script} return 'done'|0");
            assert_eq!(unstarved(&mut connection, &script).await, "$4 done");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_writer_of_the_last_of_many_keys_starves_no_script() {
    let deployment = Deployment::start(Shape::ThreeNodes, Transport::Plain).await;
    let (mut reader, mut writer) = (connect(&deployment, 0).await, connect(&deployment, 1).await);
    let script = "EVAL|for n = 10000, 15000 do redis.call('get', n) end return 'done'|0";
    let writing = async {
        loop {
            writer.pipeline(&[request("INCR 15000")]).await;
        }
    };
    tokio::select! {
        reply = unstarved(&mut reader, script) => assert_eq!(reply, "$4 done"),
        () = writing => {}
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn loaded_code_is_known_everywhere_and_survives_the_leader() {
    const SHA: &str = "e0e1f9fabfc9d4800c877a703b823ac0578ff8db";
    const LIBRARY: &str = "FUNCTION|LOAD|REPLACE|#!lua name=lib
        redis.register_function('first', function(keys) return keys[1] end)";
    let mut deployment = Deployment::start(Shape::ThreeNodes, Transport::Plain).await;
    let leader = deployment.cluster.leader().await;
    let at = usize::try_from(leader.get()).unwrap() - 1;
    let mut first = connect(&deployment, at).await;
    assert!(ask(&mut first, &["SCRIPT|LOAD|return 1"]).await.contains(SHA));
    assert!(ask(&mut first, &[LIBRARY, "FLUSHALL"]).await == "+OK");
    deployment.cluster.kill(leader);
    deployment.cluster.leader().await;
    let mut second = connect(&deployment, at + 1).await;
    let mut third = connect(&deployment, at + 2).await;
    let evalsha = format!("EVALSHA {SHA} 0");
    assert_eq!(ask(&mut second, &[&evalsha]).await, ":1");
    assert!(ask(&mut second, &["FCALL first 1 key"]).await.contains("key"));
    ask(&mut third, &["SCRIPT FLUSH", "FUNCTION FLUSH"]).await;
    assert!(ask(&mut second, &[&evalsha]).await.contains("NOSCRIPT"));
    assert!(ask(&mut second, &["FCALL first 0"]).await.contains("not found"));
}

#[tokio::test(flavor = "multi_thread")]
async fn an_endless_script_delays_no_command_and_writes_nothing() {
    let deployment = Deployment::start(Shape::OneNode, Transport::Plain).await;
    let (mut looping, mut other) = (connect(&deployment, 0).await, connect(&deployment, 0).await);
    let script = "EVAL|redis.call('set', 'k', 1) while true do end|0";
    let endless = tokio::spawn(async move { ask(&mut looping, &[script]).await });
    while !endless.is_finished() {
        assert_eq!(ask(&mut other, &["SET other 1", "EXISTS k"]).await, ":0");
        ask(&mut other, &["SCRIPT KILL"]).await;
    }
    let reply = endless.await.unwrap();
    assert!(reply.contains("killed") || reply.contains("time limit"), "{reply}");
    assert_eq!(ask(&mut other, &["EXISTS k"]).await, ":0");
}

#[tokio::test(flavor = "multi_thread")]
async fn endless_scripts_hold_up_no_script_on_other_keys() {
    let deployment = Deployment::start(Shape::OneNode, Transport::Plain).await;
    let mut control = connect(&deployment, 0).await;
    assert_eq!(ask(&mut control, &["CONFIG SET script-time-limit 1000000000"]).await, "+OK");
    let (mut endless, mut short) = (JoinSet::new(), JoinSet::new());
    // They arrive together, so both kinds meet in a round.
    for client in 0..12 {
        let mut connection = connect(&deployment, 0).await;
        if client % 4 == 1 {
            let script = format!("EVAL|redis.call('incr', 'n') while true do end|1|{client}");
            endless.spawn(async move { ask(&mut connection, &[&script]).await });
            continue;
        }
        short.spawn(async move {
            let script = format!("EVAL|return redis.call('incr', KEYS[1])|1|{client}");
            for count in 1..=20 {
                assert_eq!(ask(&mut connection, &[&script]).await, format!(":{count}"));
            }
        });
    }
    short.join_all().await;
    assert!(endless.try_join_next().is_none());
    ask(&mut control, &["CONFIG SET script-time-limit 50"]).await;
    for reply in endless.join_all().await {
        assert!(reply.contains("time limit of 50ms"), "{reply}");
    }
    assert_eq!(ask(&mut control, &["EXISTS n"]).await, ":0");
}

#[tokio::test(flavor = "multi_thread")]
async fn scripts_of_different_threads_commit_and_publish_an_undeclared_counter_in_order() {
    let deployment = Deployment::start(Shape::OneNode, Transport::Plain).await;
    let mut listener = Client::connect(deployment.frontends[0].resp.local_addr());
    tokio::task::block_in_place(|| listener.call(&["SUBSCRIBE", "counts"]));
    let mut clients = JoinSet::new();
    for client in 0..10 {
        let mut connection = connect(&deployment, 0).await;
        let script =
            format!("EVAL|redis.call('publish', 'counts', redis.call('incr', 'n'))|1|{client}");
        clients.spawn(async move {
            for _ in 0..20 {
                ask(&mut connection, &[&script]).await;
            }
        });
    }
    clients.join_all().await;
    for count in 1..=200 {
        let message = show(&tokio::task::block_in_place(|| listener.receive()));
        assert!(message.ends_with(&format!(" {count}")), "{message} instead of {count}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_script_drains_more_jobs_than_an_entry_has_room_for() {
    let fill = "EVAL|for n = 1, 1000 do redis.call('hset', 'job:' .. n, 'data', n)
        redis.call('rpush', 'wait', n) end|0";
    let drain = "EVAL|for _, n in ipairs(redis.call('lrange', 'wait', 0, -1)) do
          local keys = {'job:' .. n}
          for part = 2, 67 do keys[part] = n .. ':' .. part end
          redis.call('del', unpack(keys))
        end
        redis.call('del', 'wait') return 'done'|0";
    let deployment = Deployment::start(Shape::OneNode, Transport::Plain).await;
    let client = &mut connect(&deployment, 0).await;
    assert_eq!(ask(client, &[fill, "DBSIZE"]).await, ":1001");
    assert_eq!(ask(client, &[drain]).await, "$4 done");
    assert_eq!(ask(client, &["DBSIZE"]).await, ":0");
}

#[tokio::test(flavor = "multi_thread")]
async fn errors_limits_watches_and_permissions() {
    let deployment = Deployment::start(Shape::OneNode, Transport::Plain).await;
    let client = &mut connect(&deployment, 0).await;
    let huge = "EVAL|local text = ('x'):rep(6e6) redis.call('set', 'big1', text)
        for i = 1, 7 do redis.call('publish', 'news', text) end|0";
    let set = "EVAL|return redis.call('set', ARGV[1], 1)|0|";
    let (mine, theirs) = (format!("{set}mine"), format!("{set}theirs"));
    let elsewhere = "EVAL|redis.call('select', 2) return redis.call('incr', 'db')|0";
    let cases: &[(&[&str], &str)] = &[
        (&["SELECT 1", &mine, elsewhere, "EXISTS mine db"], ":1"),
        (&["SELECT 2", "EXISTS db db mine"], ":2"),
        (&["SELECT 0", "DBSIZE"], ":0"),
        (&["EVAL|redis.call('set', 'k', 1) error('x')|0", "EXISTS k"], ":1"),
        (&["FUNCTION FLUSH SYNC x"], "wrong number of arguments"),
        (&[huge], "nothing was written"),
        (&[huge, "EXISTS big1"], ":0"),
        (&[&mine, huge, &theirs, "DEL mine big1 theirs"], ":2"),
        (&["EVAL_RO|return redis.call('del', 'k')|0"], "read-only scripts"),
        (&["EVAL|redis.call('script', 'help') return redis.call('slowlog', 'reset')|0"], "+OK"),
        (&["EVAL|return redis.call('multi')|0"], "not allowed from script"),
        (&["EVAL|for i = 1, 65 do redis.call('flushall') end|0"], "nothing was written"),
        (&["EVAL|redis.call('set', 'n', 1) return #redis.call('keys', '?')|0"], ":2"),
        (
            &["EVAL|return tostring(redis.call('xread', 'block', 0, 'streams', 's', '$'))|0"],
            "false",
        ),
        (&["EVAL|for i = 1, 999 do redis.call('set', 'k' .. i, 1) end|0", "EXISTS b"], ":0"),
        (&["MULTI", "SET b 1", "CLUSTER COUNTKEYSINSLOT 3300", "EXEC"], "*2 +OK :1"),
        (&["EVAL|return 1|2|k"], "greater than number of args"),
        (&["WATCH k", "INCR k", "MULTI", &mine, "EXEC", "EXISTS mine"], ":0"),
        (&["WATCH k", "MULTI", &mine, "PING", "EXEC"], "*2 +OK +PONG"),
        (&["KONTIKI.ONCE|token|EVAL|return 1|0"], "cannot have a token"),
        (&["ACL SETUSER u on nopass +@all ~mine", "AUTH u x", &mine], "+OK"),
        (&[&theirs], "ACL failure in script: No permissions to access a key"),
        (&["EVAL|return 1|1|theirs"], "NOPERM"),
    ];
    for (requests, expected) in cases {
        let reply = ask(client, requests).await;
        assert!(reply.contains(expected), "{requests:?}: {reply}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn messages_and_keyspace_events_follow_the_commit() {
    let deployment = Deployment::start(Shape::OneNode, Transport::Plain).await;
    let address = deployment.frontends[0].resp.local_addr();
    tokio::task::block_in_place(|| {
        let (mut writer, mut listener) = (Client::connect(address), Client::connect(address));
        assert_eq!(writer.line("CONFIG SET notify-keyspace-events KA"), "+OK");
        for channel in ["news", "__keyspace@0__:k"] {
            listener.call(&["SUBSCRIBE", channel]);
        }
        let aborted = "redis.call('publish', 'news', 'lost') while redis.call('flushall') do end";
        assert!(show(&writer.call(&["EVAL", aborted, "0"])).contains("nothing was written"));
        let script = "redis.call('incr', 'k') return redis.call('publish', 'news', 'kept')";
        assert_eq!(writer.call(&["EVAL", script, "0"]), Value::Integer(1));
        let received = [(); 2].map(|()| show(&listener.receive())).join(" ");
        assert!(received.contains("kept") && received.contains("incrby"), "{received}");
    });
}
