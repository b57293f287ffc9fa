//! Hashes, lists, sets, sorted sets, `SORT` and `LCS` against a real Redis.

use stdx::Prng;

use crate::differential::{Suite, pick};

/// Elements repeat, so that commands collide. Some are numbers, and some fill a page.
fn element(prng: &mut Prng) -> String {
    match prng.below(40) {
        0 => String::new(),
        1 => format!("{}{}", "long".repeat(20), prng.below(3)),
        2 => format!("{}{}", "huge".repeat(900), prng.below(3)),
        3..12 => prng.below(12).to_string(),
        12..20 => format!("e{}", prng.below(900)),
        _ => format!("e{}", prng.below(8)),
    }
}

fn score(prng: &mut Prng) -> String {
    match prng.below(20) {
        0 => pick(prng, &["inf", "-inf", "+inf", "1e3", "0x10"]),
        1..8 => (prng.below(400) as f64 / 4.0 - 50.0).to_string(),
        _ => pick(prng, &["0", "1", "2", "-1", "1.5"]),
    }
}

fn fill(word: &str, prng: &mut Prng) -> Option<Vec<String>> {
    let one = match word {
        "K" => pick(prng, &["a", "a", "a", "a", "b", "b", "b", "c", "c", "text"]),
        "E" => element(prng),
        "F" => format!("e{}", prng.below(8)),
        "D" => prng.below(30).to_string(),
        "I" => pick(prng, &["0", "1", "2", "5", "-1", "-2", "-7", "90", "-150", "9999", "-9999"]),
        "N" => pick(prng, &["0", "1", "2", "3", "40", "300", "-1", "-3"]),
        "S" => score(prng),
        "BOUND" => pick(prng, &["", "", "("]) + &score(prng),
        "LEX" if prng.chance(1, 4) => pick(prng, &["-", "+"]),
        "LEX" => pick(prng, &["[", "("]) + &element(prng),
        "END" => pick(prng, &["LEFT", "right"]),
        "EXTREME" => pick(prng, &["MIN", "max"]),
        "FLAG" => pick(prng, &["NX", "XX", "GT", "LT", "CH"]),
        "WHEN" => pick(prng, &["NX", "XX", "GT", "LT"]),
        "DATE" => (4_000_000_000 + prng.below(4)).to_string(),
        "DATEMS" => (4_000_000_000_000 + prng.below(4_000)).to_string(),
        "TEXT" => (0..prng.below(12)).map(|_| pick(prng, &["a", "b", "c"])).collect(),
        _ => return many(word, prng),
    };
    Some(vec![one])
}

/// Enough elements for several pages. The placeholder's prefix selects what precedes each.
fn many(word: &str, prng: &mut Prng) -> Option<Vec<String>> {
    let (before, mut words) = (word.strip_suffix("E..")?, Vec::new());
    for _ in 0..prng.range(1..700) {
        match before {
            "" => {}
            "S," => words.push(score(prng)),
            "F," => words.push(format!("e{}", prng.below(900))),
            literal => words.push(literal.trim_end_matches(',').to_owned()),
        }
        words.push(match prng.chance(1, 4) {
            true => element(prng),
            false => format!("e{}", prng.below(900)),
        });
    }
    Some(words)
}

fn check(groups: &'static [&'static str], templates: &'static str) {
    Suite { groups, templates, fill }.run();
}

#[test]
fn lists_match_redis() {
    check(
        &["list"],
        "LPUSH K E|RPUSH K E E E|RPUSH K E..|LPUSH K E..|LPUSHX K E|RPUSHX K E E|LPOP K|RPOP K\
        |LPOP K N|RPOP K N|LMPOP 2 K K END|LMPOP 1 K END COUNT N|LMOVE K K END END|RPOPLPUSH K K\
        |LLEN K|LINDEX K I|LRANGE K I I|LRANGE K 0 -1|LPOS K E|LPOS K E RANK N COUNT N\
        |LPOS K E MAXLEN N RANK I|LSET K I E|LINSERT K BEFORE E E|LINSERT K after E E|LREM K N E\
        |LTRIM K I I|LPOP K 9223372036854775807|LRANGE K -9223372036854775808 9223372036854775807\
        |! DEL K|! SET text x|! TYPE K",
    );
}

#[test]
fn hashes_match_redis() {
    check(
        &["hash"],
        "HSET K E E|HSET K E D E E|HSET K F,E..|HMSET K E E|HSETNX K E E|HGET K E|HMGET K E E E\
        |HDEL K E E|HDEL K E..|HINCRBY K E I|HINCRBY K E 9223372036854775807|HINCRBYFLOAT K E S\
        |HLEN K|HSTRLEN K E|HEXISTS K E|~ HKEYS K|~ HVALS K|~~ HGETALL K|? HRANDFIELD K\
        |? HRANDFIELD K N|? HRANDFIELD K N WITHVALUES|! ~~ HSCAN K 0 COUNT 9999\
        |! ~~ HSCAN K 0 MATCH e1* COUNT 9999|! HSCAN K x|! HSCAN absent 0 x\
        |! HSCAN K 0 COUNT 0|! HSCAN K 0 MATCH\
        |! @7.4 ~ HSCAN K 0 COUNT 9999 NOVALUES|! @8.0 HEXPIRE K 0 WHEN FIELDS 1 F\
        |! @8.0 HPEXPIRE K 0 FIELDS 2 F F|! @8.0 HEXPIREAT K DATE FIELDS 3 F F E\
        |! @8.0 HPEXPIREAT K DATEMS WHEN FIELDS 2 F F|! @8.0 ? HTTL K FIELDS 1 F\
        |! @8.0 ? HPTTL K FIELDS 1 F|@8.0 HEXPIRETIME K FIELDS 2 F F\
        |@8.0 HPEXPIRETIME K FIELDS 2 F E|@8.0 HPERSIST K FIELDS 2 F F|@8.0 HGETDEL K FIELDS 2 F F\
        |! @8.0 HGETEX K EXAT DATE FIELDS 2 F F|! @8.0 HGETEX K PERSIST FIELDS 1 F\
        |! @8.0 HGETEX K PXAT 1 FIELDS 1 F|! @8.0 HSETEX K FNX PXAT DATEMS FIELDS 1 F E\
        |! @8.0 HSETEX K FXX KEEPTTL FIELDS 2 F E F E|! @8.0 HSETEX K FIELDS 1 F E\
        |! DEL K|! SET text x|! TYPE K",
    );
}

#[test]
fn small_hashes_and_sets_of_integers_have_the_order_of_redis() {
    check(
        &[],
        "HSET h F D|HSET h F D F D|HDEL h F|HINCRBY h F 1|HGETALL h|HKEYS h|HVALS h|HSCAN h 0\
        |HSCAN h 7 MATCH e[1-4] COUNT 1|! SADD s D I|SREM s D D|SMEMBERS s|SSCAN s 0",
    );
}

#[test]
fn sets_match_redis() {
    check(
        &["set"],
        "SADD K E|SADD K E E E|SADD K D D|SADD K E..|SREM K E E|SREM K E..|? SPOP K|? SPOP K N\
        |SMOVE K K E|SCARD K|SISMEMBER K E|SMISMEMBER K E E E|~ SMEMBERS K|? SRANDMEMBER K\
        |? SRANDMEMBER K N|! ~ SSCAN K 0 COUNT 9999|! ~ SSCAN K 0 COUNT 9999 MATCH *1\
        |~ SUNION K K|~ SINTER K K|~ SINTER K K K|~ SDIFF K K|~ SDIFF K K K|SUNIONSTORE K K K\
        |SINTERSTORE K K K|SDIFFSTORE K K K|SINTERCARD 2 K K|SINTERCARD 2 K K LIMIT N\
        |! SET text x|! TYPE K",
    );
}

#[test]
fn sorted_sets_match_redis() {
    check(
        &["sorted-set"],
        "ZADD K S E|ZADD K S E S E S E|ZADD K S,E..|ZADD K CH S,E..|ZADD K FLAG S E S E\
        |ZADD K FLAG FLAG S E|ZADD K FLAG INCR S E|ZINCRBY K S E|ZREM K E E|ZREM K E..|ZPOPMIN K\
        |ZPOPMAX K|ZPOPMIN K N|ZPOPMAX K N|ZMPOP 2 K K EXTREME|ZMPOP 1 K EXTREME COUNT N|ZCARD K\
        |ZSCORE K E|ZMSCORE K E E E|! ZRANK K E|! ZREVRANK K E|@7.2 ZRANK K E WITHSCORE\
        |@7.2 ZREVRANK K E WITHSCORE|? ZRANDMEMBER K|? ZRANDMEMBER K N\
        |? ZRANDMEMBER K N WITHSCORES|! ~~ ZSCAN K 0 COUNT 9999|ZRANGE K 0 -1 WITHSCORES\
        |ZRANGE K I I|ZRANGE K I I REV|ZRANGE K I I LIMIT N N|ZREVRANGE K I I WITHSCORES\
        |ZRANGE K BOUND BOUND BYSCORE|ZRANGE K BOUND BOUND BYSCORE REV LIMIT N N WITHSCORES\
        |ZRANGEBYSCORE K BOUND BOUND LIMIT N N|ZREVRANGEBYSCORE K BOUND BOUND WITHSCORES\
        |ZRANGEBYSCORE K 0 1 REV|ZRANGESTORE K K I I REV|ZRANGESTORE K K BOUND BOUND BYSCORE\
        |ZCOUNT K BOUND BOUND|ZREMRANGEBYRANK K I I|ZREMRANGEBYSCORE K BOUND BOUND\
        |! ZADD lex 0 E 0 E|! ZADD lex 0,E..|ZRANGE lex LEX LEX BYLEX REV|ZRANGEBYLEX lex LEX LEX\
        |ZRANGEBYLEX lex - + WITHSCORES|ZREVRANGEBYLEX lex LEX LEX LIMIT N N|ZLEXCOUNT lex LEX LEX\
        |ZREMRANGEBYLEX lex LEX LEX|ZRANGESTORE K lex LEX LEX BYLEX LIMIT N N\
        |ZUNION 2 K K WITHSCORES|ZUNION 2 K set WEIGHTS S S AGGREGATE EXTREME WITHSCORES\
        |ZINTER 2 K K WITHSCORES|ZINTER 3 K set K AGGREGATE EXTREME WITHSCORES\
        |ZDIFF 2 K K WITHSCORES|ZDIFF 2 set K|ZDIFF 1 K WEIGHTS 1|ZUNIONSTORE K 2 K K WEIGHTS 1 2\
        |ZINTERSTORE K 2 K K AGGREGATE SUM|ZDIFFSTORE K 2 K K|ZINTERCARD 2 K K LIMIT N\
        |! SADD set E E E|! SET text x|! TYPE K",
    );
}

#[test]
fn sort_matches_redis() {
    check(
        &[],
        "! RPUSH a D D|! SADD b D|! ZADD c S D|! RPUSH words E E|! LTRIM a 0 40|! SET text x\
        |! MSET w1 S w2 S w3 S w10 S w20 S|! HSET h1 f S|! HSET h2 f S|! HSET h5 g S|SORT K\
        |SORT K DESC LIMIT I N|SORT words|SORT words ALPHA|SORT_RO words ALPHA DESC LIMIT N N\
        |! SORT K BY w*|! SORT_RO K BY h*->f DESC GET # GET w*|! ~ SORT K BY w* ALPHA\
        |SORT K GET h*->f GET h* GET w*-> GET constant|SORT a BY nosort DESC LIMIT N N\
        |SORT c BY nosort LIMIT N N|! SORT b BY nosort STORE out|SORT K GET w* STORE out\
        |SORT K LIMIT N N STORE out|SORT_RO K STORE out|LRANGE out 0 -1",
    );
}

#[test]
fn lcs_matches_redis() {
    check(
        &[],
        "! MSET a TEXT b TEXT|! SADD c x|LCS K K|LCS K K LEN|LCS K K IDX|LCS K K IDX LEN\
        |LCS K K IDX MINMATCHLEN N WITHMATCHLEN",
    );
}

#[test]
fn conditions_on_a_hash_and_scans_without_scores_match_valkey() {
    let templates = "! HSETEX K NX FIELDS 1 F D|! HSETEX K xx PXAT DATEMS FIELDS 2 F D F D\
        |! HSETEX K XX FNX KEEPTTL FIELDS 1 F D|! HSETEX K FXX NX FIELDS 1 F D\
        |! HSETEX K NX nx FNX FIELDS 1 NX XX|! HSETEX K NX XX FIELDS 1 F D|! HSETEX K FIELDS 1 NX D\
        |! ~~ HGETALL K|! HPEXPIRETIME K FIELDS 2 F F|! DEL K|! SET text x\
        |! ZADD z I E|! ZADD large 5,E..|! ZPOPMIN large 90|! ~ ZSCAN z 0 NOSCORES COUNT 9999\
        |! ~ ZSCAN large 0 COUNT 9999 MATCH e1* noscores|! ~~ ZSCAN z 0 MATCH NOSCORES COUNT 9999\
        |! ZSCAN text 0 NOSCORES|! ZSCAN absent 0 NOSCORES|! ZSCAN z 0 NOSCORES COUNT 0";
    Suite { groups: &[], templates, fill }.run_against_valkey();
}
