//! The loads of the sweep over the geo store's commands, on small and on large values.

use crate::sweep::{COUNT, Load, Pace, fill, load};

/// The targets for CPU time relative to Valkey's: of the geometric mean, and of a single load.
pub(super) const MEAN_RATIO_MAX: f64 = 1.5;
const SIZE_RATIO_MAX: f64 = 2.0;
const SCRIPT_RATIO_MAX: f64 = 2.5;

/// What the loads find. The large collections have a member or field for every number.
pub(super) const FILL: [Load; 7] = [
    fill("SET key:# VALUE EX 3600", COUNT),
    fill("HSET hash:# a VALUE b VALUE", COUNT),
    fill("SADD set:# a b c", COUNT),
    fill("HSET big-hash # VALUE", COUNT),
    fill("SADD big-set #", COUNT),
    fill("SADD small-set #", 10),
    fill("SET large LARGE", 1),
];

/// `DBSIZE` is the first, so that it would pay for a scan.
pub(super) const LOADS: [Load; 40] = [
    load("DBSIZE", "DBSIZE").at_most(SIZE_RATIO_MAX),
    load("HLEN of 100,000 fields", "HLEN big-hash").at_most(SIZE_RATIO_MAX),
    load("SCARD of 100,000 members", "SCARD big-set").at_most(SIZE_RATIO_MAX),
    load("SINTER of a large and a small set", "SINTER big-set small-set").at_most(SIZE_RATIO_MAX),
    load("SINTER of a small and a large set", "SINTER small-set big-set").at_most(SIZE_RATIO_MAX),
    load("a rate limiter's script", "EVALSHA DIGEST 1 hits:#").at_most(SCRIPT_RATIO_MAX),
    load("GET of a large value", "GET large"),
    load("GETRANGE of a large value", "GETRANGE large 1000 1099"),
    load("HGETALL of a large hash", "HGETALL big-hash").paced(Pace::Single),
    load("SMEMBERS of a large set", "SMEMBERS big-set").paced(Pace::Single),
    load("HGET in a large hash", "HGET big-hash #"),
    load("HSET in a large hash", "HSET big-hash # VALUE"),
    load("HSCAN of a large hash", "HSCAN big-hash 0"),
    load("SISMEMBER in a large set", "SISMEMBER big-set #"),
    load("SADD to a large set", "SADD big-set new:#").paced(Pace::Once),
    load("EXPIRE of a large hash", "EXPIRE big-hash 3600"),
    load("GET", "GET key:#"),
    load("MGET of three keys", "MGET key:# key:# key:#"),
    load("STRLEN", "STRLEN key:#"),
    load("EXISTS", "EXISTS key:#"),
    load("TYPE", "TYPE hash:#"),
    load("TTL", "TTL key:#"),
    load("SCAN", "SCAN 0"),
    load("SET with an expiry", "SET key:# VALUE EX 3600"),
    load("EXPIRE of a string", "EXPIRE key:# 3600"),
    load("SET", "SET key:# VALUE"),
    load("MSET of two keys", "MSET key:# VALUE key:# VALUE"),
    load("INCR", "INCR count:#"),
    load("a transaction of INCR and EXPIRE", "MULTI;INCR hits:#;EXPIRE hits:# 3600;EXEC"),
    load("HGETALL of a small hash", "HGETALL hash:#"),
    load("HLEN of a small hash", "HLEN hash:#"),
    load("HSET in a small hash", "HSET hash:# b VALUE"),
    load("HINCRBY", "HINCRBY hash:# n 1"),
    load("SMEMBERS of a small set", "SMEMBERS set:#"),
    load("SUNION of small sets", "SUNION set:# small-set"),
    load("SDIFF of small sets", "SDIFF set:# small-set"),
    load("HDEL", "HDEL hash:# a").paced(Pace::Once),
    load("SREM", "SREM set:# a").paced(Pace::Once),
    load("DEL", "DEL key:#").paced(Pace::Once),
    // It is the last, because the checkpoints and rewrites that it causes outlast it.
    load("SET of a large value", "SET large LARGE"),
];
