//! The loads of the sweep over the geo store's commands, on small and on large values.

/// The elements of a large set or hash, and the keys of each type.
pub(super) const COUNT: u64 = 100_000;

/// The targets for CPU time relative to Valkey's: of the geometric mean, and of a single load.
pub(super) const MEAN_RATIO_MAX: f64 = 1.5;
const SIZE_RATIO_MAX: f64 = 2.0;
const SCRIPT_RATIO_MAX: f64 = 2.5;

/// A command line of redis-benchmark. `VALUE` and `LARGE` stand for a small and a large value.
#[derive(Clone, Copy, Debug)]
pub(super) struct Load {
    pub(super) name: &'static str,
    pub(super) line: &'static str,
    /// It sends this fraction of the usual requests, because each is expensive.
    pub(super) divisor: u64,
    /// A load with a target of its own gets a row.
    pub(super) ratio_max: Option<f64>,
}

/// The commands that fill the server, each with the number of times that it runs. `#` counts those.
pub(super) const FILL: [(&str, u64); 7] = [
    ("SET key:# VALUE EX 3600", COUNT),
    ("HSET hash:# a VALUE b VALUE", COUNT),
    ("SADD set:# a b c", COUNT),
    ("HSET big-hash # VALUE", COUNT),
    ("SADD big-set #", COUNT),
    ("SADD small-set #", 10),
    ("SET large LARGE", 1),
];

pub(super) const LOADS: [Load; 30] = [
    rare("HLEN of 100,000 fields", "HLEN big-hash", 10).at_most(SIZE_RATIO_MAX),
    rare("SCARD of 100,000 members", "SCARD big-set", 10).at_most(SIZE_RATIO_MAX),
    rare("DBSIZE", "DBSIZE", 10_000).at_most(SIZE_RATIO_MAX),
    rare("SINTER of a large and a small set", "SINTER big-set small-set", 10)
        .at_most(SIZE_RATIO_MAX),
    rare("SINTER of a small and a large set", "SINTER small-set big-set", 10)
        .at_most(SIZE_RATIO_MAX),
    rare(
        "a rate limiter's script",
        "EVAL redis.call('incr',KEYS[1]);redis.call('expire',KEYS[1],60);\
         return(redis.call('pttl',KEYS[1])) 1 hits:__rand_int__",
        10,
    )
    .at_most(SCRIPT_RATIO_MAX),
    rare("GET of a large value", "GET large", 100),
    rare("SET of a large value", "SET large LARGE", 100),
    rare("HGETALL of a large hash", "HGETALL big-hash", 10_000),
    rare("SMEMBERS of a large set", "SMEMBERS big-set", 10_000),
    usual("HGET in a large hash", "HGET big-hash __rand_int__"),
    usual("HSET in a large hash", "HSET big-hash __rand_int__ VALUE"),
    usual("SISMEMBER in a large set", "SISMEMBER big-set __rand_int__"),
    usual("SADD to a large set", "SADD big-set __rand_int__"),
    usual("EXPIRE of a large hash", "EXPIRE big-hash 3600"),
    usual("GET of a string", "GET key:__rand_int__"),
    usual("MGET", "MGET key:__rand_int__ key:__rand_int__ key:__rand_int__"),
    usual("STRLEN", "STRLEN key:__rand_int__"),
    usual("EXISTS", "EXISTS key:__rand_int__"),
    usual("TTL", "TTL key:__rand_int__"),
    usual("EXPIRE of a string", "EXPIRE key:__rand_int__ 3600"),
    usual("MSET", "MSET key:__rand_int__ VALUE key:__rand_int__ VALUE"),
    usual("HGETALL of a small hash", "HGETALL hash:__rand_int__"),
    usual("HLEN of a small hash", "HLEN hash:__rand_int__"),
    usual("HINCRBY", "HINCRBY hash:__rand_int__ n 1"),
    usual("HDEL", "HDEL hash:__rand_int__ a"),
    usual("SMEMBERS of a small set", "SMEMBERS set:__rand_int__"),
    usual("SUNION", "SUNION set:__rand_int__ set:__rand_int__"),
    usual("SREM", "SREM set:__rand_int__ a"),
    usual("DEL", "DEL key:__rand_int__"),
];

const fn usual(name: &'static str, line: &'static str) -> Load {
    rare(name, line, 2)
}

const fn rare(name: &'static str, line: &'static str, divisor: u64) -> Load {
    Load { name, line, divisor, ratio_max: None }
}

impl Load {
    const fn at_most(self, ratio_max: f64) -> Self {
        Self { ratio_max: Some(ratio_max), ..self }
    }
}
