//! The loads of the database's sweep. Each leaves the data about as it found it.

use crate::sweep::{COUNT, Load, Pace, fill, load};

/// The number of small collections of each type, of large strings, and of large bitmaps.
const SMALL: u64 = 10_000;
const LARGE: u64 = 1_000;
const BITMAPS: u64 = 50;

/// What the loads find. Half of the members of `big-set` and `big-zset` are in the other ones.
#[rustfmt::skip]
pub(super) const FILL: &[Load] = &[
    fill("SET key:# VALUE", COUNT),
    fill("SET large:# LARGE", LARGE),
    fill("SETBIT bitmap:# 7999999 1", BITMAPS),
    fill("HSET hash:# name alice email alice@example.org age 42 city Lisbon;SADD set:# a b c d e", SMALL),
    fill("RPUSH list:# a b c d e;ZADD zset:# 1 a 2 b 3 c 4 d 5 e;PFADD hll:# a b c d e", SMALL),
    fill("XADD stream:# * a 1;XADD stream:# * a 2;XADD stream:# * a 3;SADD ids:# 1# 2# 3# 4# 5#", SMALL),
    fill("HSET big-hash # VALUE;RPUSH big-list VALUE;XADD big-stream * user # action login", COUNT),
    fill("SADD big-set m#;ZADD big-zset 1# m#;PFADD big-hll #;PFADD other-hll m#", COUNT),
    fill("SADD other-set m# n#;ZADD other-zset 1# m# 1# n#", COUNT / 2),
    fill("SADD tags m#;SADD other-tags m#", 100),
    fill("GEOADD places 13.# 52.# p#", SMALL),
    fill("XGROUP CREATE jobs workers $ MKSTREAM", 1),
];

const fn small(name: &'static str, line: &'static str) -> Load {
    load(name, line).among(SMALL)
}

const fn large(name: &'static str, line: &'static str) -> Load {
    load(name, line).among(LARGE)
}

const fn unpipelined(name: &'static str, line: &'static str) -> Load {
    small(name, line).paced(Pace::Unpipelined)
}

const fn whole(name: &'static str, line: &'static str) -> Load {
    load(name, line).paced(Pace::Single)
}

const fn algebra(name: &'static str, line: &'static str) -> Load {
    whole(name, line).at_most(1.0)
}

/// Reads come first, because the checkpoints of a write outlast it.
#[rustfmt::skip]
pub(super) const LOADS: &[Load] = &[
    load("GET", "GET key:#"),
    unpipelined("GET, no pipeline", "GET key:#"),
    load("MGET of ten keys", "MGET key:# key:# key:# key:# key:# key:# key:# key:# key:# key:#"),
    unpipelined("MGET of three keys, no pipeline", "MGET key:# key:# key:#"),
    load("EXISTS", "EXISTS key:#"),
    load("TTL", "TTL key:#"),
    small("TYPE", "TYPE hash:#"),
    unpipelined("DBSIZE, no pipeline", "DBSIZE"),
    unpipelined("SCAN, no pipeline", "SCAN 0 COUNT 100"),
    unpipelined("RANDOMKEY, no pipeline", "RANDOMKEY"),
    whole("KEYS", "KEYS key:00001*"),
    load("PING", "PING"),
    large("GET of a large string", "GET large:#").paced(Pace::Unpipelined),
    large("GETRANGE of a large string", "GETRANGE large:# 1000 1099"),
    large("STRLEN of a large string", "STRLEN large:#"),
    load("GETBIT of a large bitmap", "GETBIT bitmap:# 1#").among(BITMAPS),
    whole("BITCOUNT of a large bitmap", "BITCOUNT bitmap:#").among(BITMAPS),
    whole("BITPOS of a large bitmap", "BITPOS bitmap:# 1").among(BITMAPS),
    small("PFCOUNT of a small sketch", "PFCOUNT hll:#"),
    load("PFCOUNT of a large sketch", "PFCOUNT big-hll"),
    unpipelined("PFCOUNT of two large sketches, no pipeline", "PFCOUNT big-hll other-hll"),
    small("HGET in a small hash", "HGET hash:# age"),
    small("HGETALL of a small hash", "HGETALL hash:#"),
    unpipelined("HGETALL of a small hash, no pipeline", "HGETALL hash:#"),
    load("HGET in a large hash", "HGET big-hash #"),
    load("HMGET in a large hash", "HMGET big-hash # # #"),
    load("HSCAN of a large hash", "HSCAN big-hash 0"),
    load("HRANDFIELD of a large hash", "HRANDFIELD big-hash"),
    whole("HGETALL of a large hash", "HGETALL big-hash"),
    small("LRANGE of a small list", "LRANGE list:# 0 -1"),
    load("LLEN of a large list", "LLEN big-list"),
    load("LINDEX in a large list", "LINDEX big-list 50000"),
    unpipelined("LRANGE of 100 in a large list, no pipeline", "LRANGE big-list 0 99"),
    whole("LRANGE of a whole large list", "LRANGE big-list 0 -1"),
    whole("LPOS in a large list", "LPOS big-list absent"),
    small("SMEMBERS of a small set", "SMEMBERS set:#"),
    small("SISMEMBER in a small set", "SISMEMBER set:# c"),
    load("SISMEMBER in a large set", "SISMEMBER big-set m#"),
    load("SRANDMEMBER of a large set", "SRANDMEMBER big-set"),
    whole("SMEMBERS of a large set", "SMEMBERS big-set"),
    small("SUNION of small sets", "SUNION set:# ids:#"),
    unpipelined("SINTER of two sets of 100, no pipeline", "SINTER tags other-tags"),
    unpipelined("SINTER of a large set and one of 100, no pipeline", "SINTER big-set tags"),
    algebra("SINTER of large sets", "SINTER big-set other-set"),
    algebra("SINTERCARD of large sets", "SINTERCARD 2 big-set other-set"),
    algebra("SDIFF of large sets", "SDIFF big-set other-set"),
    whole("SUNION of large sets", "SUNION big-set other-set").at_most(0.5),
    small("ZRANGE of a small sorted set", "ZRANGE zset:# 0 -1 WITHSCORES"),
    small("ZSCORE in a small sorted set", "ZSCORE zset:# c"),
    load("ZSCORE in a large sorted set", "ZSCORE big-zset m#"),
    load("ZRANK in a large sorted set", "ZRANK big-zset m#"),
    load("ZCOUNT in a large sorted set", "ZCOUNT big-zset 1# +inf"),
    load("ZRANGEBYSCORE of 10 in a large sorted set", "ZRANGEBYSCORE big-zset 1# +inf LIMIT 0 10"),
    whole("ZRANGE of a whole large sorted set", "ZRANGE big-zset 0 -1 WITHSCORES"),
    algebra("ZINTER of large sorted sets", "ZINTER 2 big-zset other-zset"),
    algebra("ZDIFF of large sorted sets", "ZDIFF 2 big-zset other-zset"),
    whole("ZUNION of large sorted sets", "ZUNION 2 big-zset other-zset").at_most(0.5),
    small("XRANGE of a small stream", "XRANGE stream:# - +"),
    load("XREVRANGE of 10 in a large stream", "XREVRANGE big-stream + - COUNT 10"),
    whole("XRANGE of a whole large stream", "XRANGE big-stream - +"),
    small("GEODIST", "GEODIST places p# p#"),
    unpipelined("GEOSEARCH, no pipeline", "GEOSEARCH places FROMMEMBER p# BYRADIUS 10 m ASC"),
    small("SORT_RO of a small list", "SORT_RO list:# ALPHA"),
    whole("SORT_RO of a large set", "SORT_RO big-set ALPHA LIMIT 0 10"),
    small("DUMP of a small hash", "DUMP hash:#"),
    whole("DUMP of a large set", "DUMP big-set"),
    small("a transaction of two reads", "MULTI;GET key:#;HGETALL hash:#;EXEC"),
    load("PUBLISH", "PUBLISH news VALUE"),
    load("SET", "SET key:# VALUE"),
    unpipelined("SET, no pipeline", "SET key:# VALUE"),
    load("SET with an expiry", "SET session:# VALUE EX 3600"),
    load("SET NX and DEL", "SET lock:# token NX PX 30000;DEL lock:#"),
    load("SET and GET", "SET key:# VALUE;GET session:#"),
    load("SET and MGET", "SET key:# VALUE;MGET session:# session:# session:#"),
    load("MSET of three keys", "MSET key:# VALUE key:# VALUE key:# VALUE"),
    load("INCR", "INCR count:#"),
    load("INCRBYFLOAT", "INCRBYFLOAT sum:# 0.25"),
    load("EXPIRE", "EXPIRE key:# 3600"),
    load("APPEND", "APPEND text:# abc"),
    unpipelined("RENAME of a string, no pipeline", "SET old:# VALUE;RENAME old:# new:#"),
    load("a transaction of INCR and EXPIRE", "MULTI;INCR hits:#;EXPIRE hits:# 3600;EXEC"),
    unpipelined("a transaction on two keys, no pipeline", "MULTI;DECR count:#;INCR hits:#;EXEC"),
    load("a rate limiter's script", "EVALSHA DIGEST 1 hits:#"),
    small("SETBIT in a small bitmap", "SETBIT flags:# 100 1;SETBIT flags:# 100 0"),
    small("BITFIELD", "BITFIELD flags:# INCRBY u8 8 1"),
    small("PFADD to a small sketch", "PFADD hll:# #"),
    load("PFADD to a large sketch", "PFADD big-hll n#"),
    small("HSET in a small hash", "HSET hash:# city Porto"),
    small("HINCRBY", "HINCRBY hash:# age 1"),
    small("HEXPIRE", "HEXPIRE hash:# 3600 FIELDS 1 city"),
    small("HSET and DEL of a small hash", "HSET cart:# a 1 b 2 c 3 d 4;DEL cart:#"),
    load("HSET in a large hash", "HSET big-hash # VALUE"),
    small("LPUSH and LTRIM of a small list", "LPUSH list:# f;LTRIM list:# 0 4"),
    load("LPUSH and RPOP of a large list", "LPUSH big-list VALUE;RPOP big-list"),
    load("LSET in a large list", "LSET big-list 50000 VALUE"),
    unpipelined("LMOVE, no pipeline", "LPUSH queue:# VALUE;LMOVE queue:# busy:# RIGHT LEFT;LPOP busy:#"),
    small("SADD and SREM in a small set", "SADD set:# f;SREM set:# f"),
    small("SADD and SREM in a set of integers", "SADD ids:# 3500000;SREM ids:# 3500000"),
    load("SADD and SREM in a large set", "SADD big-set x#;SREM big-set x#"),
    small("ZINCRBY in a small sorted set", "ZINCRBY zset:# 1 c"),
    load("ZINCRBY in a large sorted set", "ZINCRBY big-zset 1 m#"),
    load("ZADD and ZPOPMIN of a large sorted set", "ZADD big-zset 0 x#;ZPOPMIN big-zset"),
    small("a sliding window", "ZREMRANGEBYSCORE window:# 0 5;ZADD window:# 1 a;ZCARD window:#;EXPIRE window:# 60"),
    small("GEOADD", "GEOADD places 13.5# 52.5# p#"),
    small("XADD to a small stream", "XADD stream:# MAXLEN 3 * a 4"),
    load("XADD to a large stream", "XADD big-stream MAXLEN ~ 100000 * user # action login"),
    load("XADD and XREADGROUP", "XADD jobs MAXLEN ~ 1000 * job VALUE;XREADGROUP GROUP workers me COUNT 1 NOACK STREAMS jobs >"),
    algebra("SINTERSTORE of large sets", "SINTERSTORE result big-set other-set"),
    algebra("SDIFFSTORE of large sets", "SDIFFSTORE result big-set other-set"),
    whole("SUNIONSTORE of large sets", "SUNIONSTORE result big-set other-set").at_most(0.5),
    algebra("ZINTERSTORE of large sorted sets", "ZINTERSTORE result 2 big-zset other-zset"),
    whole("ZUNIONSTORE of large sorted sets", "ZUNIONSTORE result 2 big-zset other-zset").at_most(0.5),
    whole("ZRANGESTORE of a large sorted set", "ZRANGESTORE result big-zset 0 -1"),
    // Pages belong to a slot, so these copy every one.
    whole("COPY of a large set", "COPY big-set result REPLACE").at_most(f64::INFINITY),
    whole("RENAME of a large set", "RENAME big-set moved;RENAME moved big-set").at_most(f64::INFINITY),
    large("EXPIRE of a large string", "EXPIRE large:# 3600"),
    large("SETRANGE of a large string", "SETRANGE large:# 1000 VALUE"),
    load("SETBIT in a large bitmap", "SETBIT bitmap:# 1# 1;SETBIT bitmap:# 1# 0").among(BITMAPS),
    whole("BITOP of large bitmaps", "BITOP OR result bitmap:# bitmap:#").among(BITMAPS),
    large("SET of a large string", "SET large:# LARGE").paced(Pace::Unpipelined),
];

/// The first thousand users, and nine times as many more.
pub(super) const USERS: [Load; 2] = [
    load("users", "ACL SETUSER first:# off ~app:#:* +@read").paced(Pace::InOrder).among(1_000),
    load("users", "ACL SETUSER later:# off ~app:#:* +@read").paced(Pace::InOrder).among(9_000),
];
