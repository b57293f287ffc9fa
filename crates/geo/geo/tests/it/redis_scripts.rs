//! Scripts and transactions: in one region, and as another one sees them.

use testkit::clock::go_virtual;

use crate::redis::{Redis, pair, pair_with, partition, show, start};

/// Runs a script on the key `k`.
async fn eval(redis: &mut Redis, script: &str) -> String {
    redis.0.send_words(&["EVAL", script, "1", "k"]).await;
    show(&redis.next().await.unwrap())
}

#[tokio::test]
async fn the_hits_of_rate_limiters_add_up_after_a_partition() {
    go_virtual();
    let regions = pair_with(true).await;
    let mut clients = [Redis::of(&regions[0]).await, Redis::of(&regions[1]).await];
    // The three ways in which libraries open a window. Of two concurrent `SET`s, one hit is lost.
    for (script, expected) in [
        (
            "local n = redis.call('incr', KEYS[1]) \
         if n == 1 then redis.call('expire', KEYS[1], 600) end return n",
            "6; 0",
        ),
        (
            "redis.call('set', KEYS[1], 0, 'EX', 600, 'NX') return redis.call('incrby', KEYS[1], 1)",
            "6; 0",
        ),
        (
            "if redis.call('PTTL', KEYS[1]) > 0 then return redis.call('INCR', KEYS[1]) end \
         redis.call('SET', KEYS[1], 1, 'EX', 600) return 1",
            "5; 0",
        ),
    ] {
        partition(&regions, true);
        for redis in &mut clients {
            for hit in ["1", "2", "3"] {
                assert_eq!(eval(redis, script).await, hit);
            }
        }
        partition(&regions, false);
        for redis in &mut clients {
            redis.await_replies("GET k; EXPIRE k 600 NX", expected).await;
        }
        clients[0].ask("DEL k").await;
        clients[1].await_replies("EXISTS k", "0").await;
    }
}

#[tokio::test]
async fn scripts_are_cached_checked_and_rolled_back_when_they_are_stopped() {
    let dir = tempfile::tempdir().unwrap();
    let region = start("eu", &[], Some(dir.path())).await;
    let mut redis = Redis::of(&region).await;
    let sha = redis.ask("SCRIPT LOAD return{KEYS[1],ARGV[1]}").await;
    let shown = redis.ask(&format!("SCRIPT SHOW {sha}; SCRIPT SHOW x")).await;
    assert_eq!(shown, "return{KEYS[1],ARGV[1]}; NOSCRIPT");
    let commands = format!(
        "EVALSHA {sha} 1 a b; SCRIPT EXISTS {sha} x; EVALSHA {sha} 2 a; SCRIPT FLUSH; \
         EVALSHA {sha} 0; EVAL ( 0; EVAL_RO redis.call('del','k') 0"
    );
    assert_eq!(redis.ask(&commands).await, "[a b]; [1 0]; ERR; OK; NOSCRIPT; ERR; ERR");
    for call in ["'set','@k',1", "'set','k',1,'nx'", "'multi'", "'set','k',('v'):rep(2^21)"] {
        assert_eq!(eval(&mut redis, &format!("return redis.call({call})")).await, "ERR", "{call}");
    }
    assert_eq!(eval(&mut redis, "redis.call('set', 'k', 'kept') error('x')").await, "ERR");
    let greedy = "redis.call('set','k','lost')string.rep('v',2^27)";
    let replies =
        redis.ask(&format!("MULTI; INCR n; EVAL {greedy} 0; GET k; EXEC; MGET k n")).await;
    assert_eq!(replies, "OK; QUEUED; QUEUED; QUEUED; [1 ERR kept]; [kept 1]");

    let user = "ACL SETUSER app on >secret ~k +@all; AUTH app secret";
    assert_eq!(redis.ask(user).await, "OK; OK");
    assert_eq!(eval(&mut redis, "return redis.call('get', 'k')").await, "kept");
    assert_eq!(eval(&mut redis, "return redis.pcall('get', 'n')").await, "NOPERM");
}

#[tokio::test]
async fn another_region_never_shows_a_part_of_a_transaction() {
    let regions = pair().await;
    let (mut eu, mut us) = (Redis::of(&regions[0]).await, Redis::of(&regions[1]).await);
    // Far more changes than an actor merges between two requests.
    let filler: Vec<_> = (0..20_000).map(|it| format!("k{it} v")).collect();
    eu.ask(&format!("MULTI; INCR first; MSET {}; INCR last; EXEC", filler.join(" "))).await;
    let watch = async {
        while us.ask("GET first").await == "nil" {}
        us.ask("GET last").await
    };
    assert_eq!(testkit::clock::within("the transaction arrives", watch).await, "1");
}

#[tokio::test]
async fn a_script_that_also_increments_stores_a_number_once() {
    go_virtual();
    let regions = pair().await;
    let mut clients = [Redis::of(&regions[0]).await, Redis::of(&regions[1]).await];
    partition(&regions, true);
    for redis in &mut clients {
        let script = "redis.call('setex', KEYS[1], 600, 21) return redis.call('incr', 'n')";
        assert_eq!(eval(redis, script).await, "1");
    }
    partition(&regions, false);
    for redis in &mut clients {
        redis.await_replies("MGET k n", "[21 2]").await;
    }
}

#[tokio::test]
async fn other_clients_are_served_while_a_script_runs_into_its_limit() {
    let region = start("eu", &[], None).await;
    let (mut slow, mut other) = (Redis::of(&region).await, Redis::of(&region).await);
    // Both commands are in one batch, so the script has begun once the key is visible.
    let endless = "redis.call('set', 'k', 'lost') while true do end";
    slow.0.send_all(vec![vec!["SET", "begun", "1"], vec!["EVAL", endless, "0"]]).await;
    other.await_replies("GET begun", "1").await;
    let mut served = 0;
    let ended = async { [slow.next().await.unwrap(), slow.next().await.unwrap()] };
    let serve = async {
        while served < 1_000_000 {
            assert_eq!(other.ask("GET k").await, "nil");
            served += 1;
        }
    };
    tokio::select! {
        replies = ended => assert_eq!(replies.each_ref().map(show), ["OK", "ERR"]),
        () = serve => {}
    }
    assert!(served >= 3, "{served}");
}

#[tokio::test]
async fn a_long_pipeline_of_short_scripts_takes_several_turns() {
    let region = start("eu", &[], None).await;
    let mut redis = Redis::of(&region).await;
    // The time stands still within a turn. One read takes all the requests.
    let script = "for i=1,2e6 do end return {redis.call('incr','n'), redis.call('time')}";
    redis.0.send_all(vec![vec!["SCRIPT", "LOAD", script]]).await;
    let digest = show(&redis.next().await.unwrap());
    redis.0.send_all(vec![vec!["EVALSHA", &digest, "0"]; 40]).await;
    let mut times = Vec::new();
    for number in 1..=40 {
        let reply = show(&redis.next().await.unwrap());
        times.push(reply.strip_prefix(&format!("[{number} ")).unwrap().to_owned());
    }
    assert_ne!(times.first(), times.last());
}
