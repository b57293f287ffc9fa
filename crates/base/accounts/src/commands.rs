//! Redis's commands and their ACL categories.
//!
//! All commands of Redis 7.2 are listed, including those that Kontiki lacks, so that rules written
//! for Redis are accepted.

use core::ops::BitOr;
use std::collections::BTreeMap;
use std::sync::LazyLock;

/// The permission to change members, leaders and cluster settings. gRPC's `Admin` service has no
/// commands of its own.
pub const ADMINISTRATION: &str = "kontiki.admin";

/// The permission to submit `MapReduce` and k-means jobs, which run programs on the workers.
pub const JOBS: &str = "kontiki.jobs";

/// The permission to use the keys in which Kontiki's own services keep their state.
pub const SERVICES: &str = "kontiki.services";

/// The commands that read or change the data of every database, or could lift a user's confinement.
pub(crate) const ON_ALL_DATABASES: [&str; 11] = [
    "acl|deluser",
    "acl|setuser",
    "commandlog|get",
    "config|set",
    "flushall",
    "monitor",
    "psync",
    "slowlog|get",
    "sync",
    ADMINISTRATION,
    SERVICES,
];

/// Categories of commands.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct Categories(u32);

const KEYSPACE: Categories = Categories(1);
const READ: Categories = Categories(1 << 1);
const WRITE: Categories = Categories(1 << 2);
const SET: Categories = Categories(1 << 3);
const SORTEDSET: Categories = Categories(1 << 4);
const LIST: Categories = Categories(1 << 5);
const HASH: Categories = Categories(1 << 6);
const STRING: Categories = Categories(1 << 7);
const BITMAP: Categories = Categories(1 << 8);
const HYPERLOGLOG: Categories = Categories(1 << 9);
const GEO: Categories = Categories(1 << 10);
const STREAM: Categories = Categories(1 << 11);
const PUBSUB: Categories = Categories(1 << 12);
const ADMIN: Categories = Categories(1 << 13);
const FAST: Categories = Categories(1 << 14);
const SLOW: Categories = Categories(1 << 15);
const BLOCKING: Categories = Categories(1 << 16);
const DANGEROUS: Categories = Categories(1 << 17);
const CONNECTION: Categories = Categories(1 << 18);
const TRANSACTION: Categories = Categories(1 << 19);
const SCRIPTING: Categories = Categories(1 << 20);

/// Their names, in the order in which Redis lists them.
const NAMES: [&str; 21] = [
    "keyspace",
    "read",
    "write",
    "set",
    "sortedset",
    "list",
    "hash",
    "string",
    "bitmap",
    "hyperloglog",
    "geo",
    "stream",
    "pubsub",
    "admin",
    "fast",
    "slow",
    "blocking",
    "dangerous",
    "connection",
    "transaction",
    "scripting",
];

impl Categories {
    /// The category with this name, ignoring case.
    #[must_use]
    pub fn of_name(name: &[u8]) -> Option<Self> {
        let is = |known: &&str| name.eq_ignore_ascii_case(known.as_bytes());
        let at = NAMES.iter().position(is)?;
        Some(Self(1 << at))
    }

    /// The categories of a Redis command; `None` if Redis has no such command. A subcommand is
    /// named after its container: `client|id`.
    #[must_use]
    pub fn of_command(name: &str) -> Option<Self> {
        static BY_NAME: LazyLock<BTreeMap<&str, Categories>> = LazyLock::new(|| {
            let groups = COMMANDS.iter();
            let names = |&(categories, names): &(Categories, &'static str)| {
                names.split_whitespace().map(move |name| (name, categories))
            };
            groups.flat_map(names).collect()
        });
        BY_NAME.get(name).copied()
    }

    /// Whether Redis has named subcommands of this command. Those of `debug` are only arguments.
    pub(crate) fn has_subcommands(name: &str) -> bool {
        Self::of_command(&format!("{name}|help")).is_some()
    }

    /// The categories with these names; unknown names are ignored.
    pub fn of_names<'n>(names: impl IntoIterator<Item = &'n str>) -> Self {
        let known = names.into_iter().filter_map(|name| Self::of_name(name.as_bytes()));
        known.fold(Self::default(), Self::or)
    }

    /// Whether the two sets intersect.
    #[must_use]
    pub const fn meet(self, other: Self) -> bool {
        self.0 & other.0 != 0
    }

    /// The names of the categories in this set.
    pub fn names(self) -> impl Iterator<Item = &'static str> {
        let is_in = move |at: &usize| self.0 & 1 << at != 0;
        (0..NAMES.len()).filter(is_in).map(|at| NAMES[at])
    }

    /// The names of all categories.
    #[must_use]
    pub const fn all_names() -> &'static [&'static str] {
        &NAMES
    }
}

impl BitOr for Categories {
    type Output = Self;

    fn bitor(self, other: Self) -> Self {
        self.or(other)
    }
}

impl Categories {
    const fn or(self, other: Self) -> Self {
        Self(self.0 | other.0)
    }
}

/// The access that a command needs to a key, for read-only and write-only key patterns.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Access {
    /// The reply reveals the key's value.
    pub reads: bool,
    /// The key is changed.
    pub writes: bool,
}

impl Access {
    /// Reveals only the key's existence or metadata.
    pub const NONE: Self = Self::new(false, false);
    /// Only reads.
    pub const READ: Self = Self::new(true, false);
    /// Only writes.
    pub const WRITE: Self = Self::new(false, true);
    /// Reads and writes.
    pub const BOTH: Self = Self::new(true, true);

    const fn new(reads: bool, writes: bool) -> Self {
        Self { reads, writes }
    }

    /// The access to a command's first key and to its others, if they differ.
    pub(crate) fn of_transfer(name: &str) -> Option<[Self; 2]> {
        let has_it = |(_, names): &&(_, &str)| names.split(' ').any(|known| known == name);
        TRANSFERS.iter().find(has_it).map(|(access, _)| *access)
    }

    /// The access of a Redis command, where it does not follow from whether the command writes.
    #[must_use]
    pub fn of_command(name: &str) -> Option<Self> {
        let is_in = |names: &str| names.split(' ').any(|known| known == name);
        if is_in(WRITES_ONLY) {
            Some(Self::WRITE)
        } else if is_in(LOOKS_ONLY) {
            Some(Self::NONE)
        } else {
            None
        }
    }
}

/// Write commands that do not reveal a key's value.
const WRITES_ONLY: &str = "append del expire expireat mset msetnx persist pexpire pexpireat psetex set \
    setex setnx setrange unlink geoadd hdel hmset hset hsetnx linsert lpush lpushx lrem lset ltrim \
    pfadd restore rpush rpushx sadd srem xack xadd xautoclaim xclaim xdel xgroup|create \
    xgroup|createconsumer xgroup|delconsumer xgroup|destroy xgroup|setid xsetid xtrim zadd zrem \
    zremrangebylex zremrangebyrank zremrangebyscore delex hexpire hexpireat hpersist hpexpire \
    hpexpireat hsetex msetex xackdel xdelex";

/// Commands that reveal only a key's existence or metadata.
const LOOKS_ONLY: &str = "exists memory|usage object|encoding object|freq object|idletime object|refcount \
    strlen touch type watch hexists hlen hstrlen llen scard sismember xlen zcard";

/// Commands that need different access to their first key than to the others.
#[rustfmt::skip]
const TRANSFERS: &[([Access; 2], &str)] = &[
    ([Access::BOTH, Access::WRITE], "blmove brpoplpush lmove rename renamenx rpoplpush smove"),
    ([Access::BOTH, Access::READ], "pfmerge"),
    ([Access::READ, Access::WRITE], "copy georadius georadiusbymember sort"),
    ([Access::WRITE, Access::READ],
     "bitop geosearchstore sdiffstore sinterstore sunionstore zdiffstore zinterstore zrangestore \
      zunionstore"),
];

#[rustfmt::skip]
const COMMANDS: &[(Categories, &str)] = &[
    (ADMIN.or(FAST).or(DANGEROUS),
     "lastsave role"),
    (ADMIN.or(SLOW).or(DANGEROUS),
     "acl|deluser acl|dryrun acl|getuser acl|list acl|load acl|log acl|save acl|setuser \
      acl|users bgrewriteaof bgsave cluster|addslots cluster|addslotsrange cluster|bumpepoch \
      cluster|count-failure-reports cluster|delslots cluster|delslotsrange cluster|failover \
      cluster|flushslots cluster|forget cluster|meet cluster|replicas cluster|replicate \
      cluster|reset cluster|saveconfig cluster|set-config-epoch cluster|setslot \
      cluster|slaves config|get config|resetstat config|rewrite config|set debug failover \
      latency|doctor latency|graph latency|histogram latency|history latency|latest \
      latency|reset module|list module|load module|loadex module|unload monitor psync \
      replconf replicaof save shutdown slaveof slowlog|get slowlog|len slowlog|reset sync"),
    (ADMIN.or(SLOW).or(DANGEROUS).or(CONNECTION),
     "client|kill client|list client|no-evict client|pause client|unblock client|unpause"),
    (FAST,
     "time"),
    (FAST.or(CONNECTION),
     "asking auth echo hello ping quit readonly readwrite reset select"),
    (FAST.or(TRANSACTION),
     "discard multi unwatch watch"),
    (HYPERLOGLOG.or(ADMIN).or(SLOW).or(DANGEROUS),
     "pfselftest"),
    (KEYSPACE.or(READ).or(FAST),
     "dbsize exists expiretime pexpiretime pttl touch ttl type"),
    (KEYSPACE.or(READ).or(SLOW),
     "dump object|encoding object|freq object|idletime object|refcount randomkey scan"),
    (KEYSPACE.or(READ).or(SLOW).or(DANGEROUS),
     "keys"),
    (KEYSPACE.or(SLOW),
     "object|help"),
    (KEYSPACE.or(WRITE).or(FAST),
     "expire expireat move persist pexpire pexpireat renamenx unlink"),
    (KEYSPACE.or(WRITE).or(FAST).or(DANGEROUS),
     "swapdb"),
    (KEYSPACE.or(WRITE).or(SLOW),
     "copy del rename"),
    (KEYSPACE.or(WRITE).or(SLOW).or(DANGEROUS),
     "flushall flushdb migrate restore restore-asking"),
    (PUBSUB.or(FAST),
     "publish spublish"),
    (PUBSUB.or(SLOW),
     "psubscribe pubsub|channels pubsub|numpat pubsub|numsub pubsub|shardchannels \
      pubsub|shardnumsub punsubscribe ssubscribe subscribe sunsubscribe unsubscribe"),
    (READ.or(BITMAP).or(FAST),
     "bitfield_ro getbit"),
    (READ.or(BITMAP).or(SLOW),
     "bitcount bitpos"),
    (READ.or(FAST),
     "lolwut"),
    (READ.or(GEO).or(SLOW),
     "geodist geohash geopos georadius_ro georadiusbymember_ro geosearch"),
    (READ.or(HASH).or(FAST),
     "hexists hget hlen hmget hstrlen"),
    (READ.or(HASH).or(SLOW),
     "hgetall hkeys hrandfield hscan hvals"),
    (READ.or(HYPERLOGLOG).or(SLOW),
     "pfcount"),
    (READ.or(LIST).or(FAST),
     "llen"),
    (READ.or(LIST).or(SLOW),
     "lindex lpos lrange"),
    (READ.or(SET).or(FAST),
     "scard sismember smismember"),
    (READ.or(SET).or(SLOW),
     "sdiff sinter sintercard smembers srandmember sscan sunion"),
    (READ.or(SET).or(SORTEDSET).or(LIST).or(SLOW).or(DANGEROUS),
     "sort_ro"),
    (READ.or(SLOW),
     "memory|usage"),
    (READ.or(SORTEDSET).or(FAST),
     "zcard zcount zlexcount zmscore zrank zrevrank zscore"),
    (READ.or(SORTEDSET).or(SLOW),
     "zdiff zinter zintercard zrandmember zrange zrangebylex zrangebyscore zrevrange \
      zrevrangebylex zrevrangebyscore zscan zunion"),
    (READ.or(STREAM).or(FAST),
     "xlen"),
    (READ.or(STREAM).or(SLOW),
     "xinfo|consumers xinfo|groups xinfo|stream xpending xrange xrevrange"),
    (READ.or(STREAM).or(SLOW).or(BLOCKING),
     "xread"),
    (READ.or(STRING).or(FAST),
     "get mget strlen"),
    (READ.or(STRING).or(SLOW),
     "getrange lcs substr"),
    (SLOW,
     "acl acl|cat acl|genpass acl|help acl|whoami client cluster cluster|countkeysinslot \
      cluster|getkeysinslot cluster|help cluster|info cluster|keyslot cluster|links \
      cluster|myid cluster|myshardid cluster|nodes cluster|shards cluster|slots config \
      config|help function latency latency|help memory memory|doctor memory|help \
      memory|malloc-stats memory|purge memory|stats module module|help object pubsub \
      pubsub|help script slowlog slowlog|help xgroup xinfo"),
    (SLOW.or(CONNECTION),
     "client|caching client|getname client|getredir client|help client|id client|info \
      client|no-touch client|reply client|setinfo client|setname client|tracking \
      client|trackinginfo command command|count command|docs command|getkeys \
      command|getkeysandflags command|help command|info command|list wait waitaof"),
    (SLOW.or(DANGEROUS),
     "info"),
    (SLOW.or(SCRIPTING),
     "eval eval_ro evalsha evalsha_ro fcall fcall_ro function|dump function|help \
      function|kill function|list function|stats script|debug script|exists script|flush \
      script|help script|kill script|load"),
    (SLOW.or(TRANSACTION),
     "exec"),
    (STREAM.or(SLOW),
     "xgroup|help xinfo|help"),
    (WRITE.or(BITMAP).or(SLOW),
     "bitfield bitop setbit"),
    (WRITE.or(GEO).or(SLOW),
     "geoadd georadius georadiusbymember geosearchstore"),
    (WRITE.or(HASH).or(FAST),
     "hdel hincrby hincrbyfloat hmset hset hsetnx"),
    (WRITE.or(HYPERLOGLOG).or(ADMIN).or(SLOW).or(DANGEROUS),
     "pfdebug"),
    (WRITE.or(HYPERLOGLOG).or(FAST),
     "pfadd"),
    (WRITE.or(HYPERLOGLOG).or(SLOW),
     "pfmerge"),
    (WRITE.or(LIST).or(FAST),
     "lpop lpush lpushx rpop rpush rpushx"),
    (WRITE.or(LIST).or(SLOW),
     "linsert lmove lmpop lrem lset ltrim rpoplpush"),
    (WRITE.or(LIST).or(SLOW).or(BLOCKING),
     "blmove blmpop blpop brpop brpoplpush"),
    (WRITE.or(SET).or(FAST),
     "sadd smove spop srem"),
    (WRITE.or(SET).or(SLOW),
     "sdiffstore sinterstore sunionstore"),
    (WRITE.or(SET).or(SORTEDSET).or(LIST).or(SLOW).or(DANGEROUS),
     "sort"),
    (WRITE.or(SLOW).or(SCRIPTING),
     "function|delete function|flush function|load function|restore"),
    (WRITE.or(SORTEDSET).or(FAST),
     "zadd zincrby zpopmax zpopmin zrem"),
    (WRITE.or(SORTEDSET).or(FAST).or(BLOCKING),
     "bzpopmax bzpopmin"),
    (WRITE.or(SORTEDSET).or(SLOW),
     "zdiffstore zinterstore zmpop zrangestore zremrangebylex zremrangebyrank \
      zremrangebyscore zunionstore"),
    (WRITE.or(SORTEDSET).or(SLOW).or(BLOCKING),
     "bzmpop"),
    (WRITE.or(STREAM).or(FAST),
     "xack xadd xautoclaim xclaim xdel xsetid"),
    (WRITE.or(STREAM).or(SLOW),
     "xgroup|create xgroup|createconsumer xgroup|delconsumer xgroup|destroy xgroup|setid \
      xtrim"),
    (WRITE.or(STREAM).or(SLOW).or(BLOCKING),
     "xreadgroup"),
    (WRITE.or(STRING).or(FAST),
     "append decr decrby getdel getex getset incr incrby incrbyfloat setnx"),
    (WRITE.or(STRING).or(SLOW),
     "mset msetnx psetex set setex setrange"),
];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn commands_have_the_categories_of_redis() {
        for (command, categories) in [
            ("get", "read string fast"),
            ("set", "write string slow"),
            ("keys", "keyspace read slow dangerous"),
            ("acl|setuser", "admin slow dangerous"),
            ("client|id", "slow connection"),
            ("sort", "write set sortedset list slow dangerous"),
            ("hget", "read hash fast"),
            ("bitcount", "read bitmap slow"),
            ("pfcount", "read hyperloglog slow"),
            ("geoadd", "write geo slow"),
            ("xread", "read stream slow blocking"),
            ("publish", "pubsub fast"),
            ("exec", "slow transaction"),
            ("eval", "slow scripting"),
        ] {
            let found = Categories::of_command(command).unwrap();
            assert_eq!(found.names().collect::<Vec<_>>().join(" "), categories);
        }
        assert_eq!(Categories::of_command("nosuch"), None);
        assert_eq!(Categories::of_name(b"STRING"), Some(STRING));
        assert_eq!(Categories::of_name(b"all"), None);
        let all = Categories::all_names().iter().copied();
        assert_eq!(
            Categories::of_names(all.clone()).names().collect::<Vec<_>>(),
            all.collect::<Vec<_>>()
        );
        let named = Categories::of_names(["read", "write", "read", "all"]);
        assert_eq!(READ | WRITE, named);
        assert!((READ | WRITE).meet(WRITE) && !READ.meet(WRITE));
    }
}
