//! The server's command table, and a template for every command in it.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use resp::Value;

use super::expect::{Expect, bulk_of};

pub(super) type Request = Vec<Bytes>;

/// Data commands that Redis 7.0 answers the same way. See `Generator::fill` for the placeholders.
pub(super) const PORTABLE: &str = "SET K V|SET K V NX|SET K V XX GET|SET K V NX XX|SET K V EX T\
    |SET K V PXAT @MS|SET K V KEEPTTL|SET K V EX 0|SETNX K V|SETEX K T V|PSETEX K MS V|GET K\
    |GETSET K V|GETDEL K|GETEX K|GETEX K PERSIST|GETEX K EX T|MGET K K K|MGET K..|MSET K V K V\
    |MSET K V K|MSET P..|MSETNX K V K V|MSETNX P..|APPEND K V|STRLEN K|GETRANGE K N N\
    |SUBSTR K N N|SETRANGE K 2 V|SETRANGE K -1 V|INCR K|DECR K|INCRBY K N|DECRBY K N\
    |INCRBYFLOAT K V|LCS K K|LCS K K LEN|DEL K K|DEL K..|UNLINK K|EXISTS K K|EXISTS K..|TOUCH K..\
    |TYPE K|RENAME K K|RENAMENX K K|EXPIRE K T|EXPIRE K T GT|EXPIRE K -1|PEXPIRE K MS NX\
    |PEXPIRE K MS LT|EXPIREAT K @T XX|PEXPIREAT K @MS|PEXPIREAT K 1|PERSIST K|TTL K|PTTL K\
    |EXPIRETIME K|PEXPIRETIME K|DBSIZE|KEYS *|KEYS {a}*|SCAN 0 COUNT 20|SCAN 0 MATCH ? COUNT 999\
    |RANDOMKEY|FLUSHALL|FLUSHDB ASYNC";

/// Data commands that Redis 7.0 lacks or, as documented, answers differently.
pub(super) const EXTENDED: &str = "SET K V IFEQ V|SET K V IFNE V GET|SET K V IFDEQ D|SET K V PXAT 1\
    |DELEX K|DELEX K IFEQ V|DELEX K IFDNE D|DELIFEQ K V|DIGEST K|OBJECT ENCODING K|OBJECT REFCOUNT K\
    |OBJECT IDLETIME K|OBJECT FREQ K|MEMORY USAGE K|CLUSTER COUNTKEYSINSLOT SLOT\
    |CLUSTER GETKEYSINSLOT SLOT 2|KONTIKI.EXTEND lock FENCE 3600000|KONTIKI.UNLOCK lock FENCE";

/// Commands about the node or the connection that succeed, also inside `MULTI`.
pub(super) const SERVER: &str = "PING|ECHO x|SELECT 0|TIME|WAIT 0 0|LOLWUT|INFO server|READWRITE\
    |XGROUP HELP|XINFO HELP|WAITAOF 0 0 0|LASTSAVE|MEMORY STATS\
    |DEBUG SLEEP 0|DEBUG HELP|OBJECT HELP|MEMORY HELP|SLOWLOG GET|SLOWLOG LEN|SLOWLOG RESET\
    |COMMANDLOG GET 1 slow|COMMANDLOG LEN slow|COMMANDLOG RESET slow|COMMANDLOG HELP\
    |CLUSTER SLOT-STATS SLOTSRANGE 0 1\
    |SLOWLOG HELP|LATENCY LATEST|LATENCY HISTORY x|LATENCY RESET|LATENCY HELP|COMMAND COUNT\
    |COMMAND INFO get|COMMAND DOCS get|COMMAND LIST|COMMAND GETKEYS GET a|COMMAND HELP\
    |CONFIG GET maxclients|CONFIG SET maxclients 10000|CONFIG RESETSTAT|CONFIG HELP|CLIENT ID\
    |CLIENT SETNAME x|CLIENT GETNAME|CLIENT SETINFO lib-name x|CLIENT INFO|CLIENT LIST\
    |CLIENT KILL ID 999999|CLIENT NO-EVICT off|CLIENT NO-TOUCH off|CLIENT REPLY on\
    |CLIENT TRACKING off|CLIENT TRACKINGINFO|CLIENT GETREDIR|CLIENT UNBLOCK 999999|CLIENT HELP\
    |CLUSTER INFO|CLUSTER NODES|CLUSTER SLOTS|CLUSTER SHARDS|CLUSTER MYID|CLUSTER KEYSLOT a\
    |CLUSTER REPLICAS x|CLUSTER SLAVES x|CLUSTER LEADER|CLUSTER GETSLOTMIGRATIONS|CLUSTER HELP\
    |ACL CAT|ACL DRYRUN default GET a|ACL GENPASS|ACL GETUSER default|ACL LIST|ACL LOG|ACL USERS\
    |ACL WHOAMI|ACL HELP|ROLE|LATENCY DOCTOR|PUBLISH c x|SPUBLISH c x|PUBSUB CHANNELS|PUBSUB NUMPAT\
    |PUBSUB NUMSUB c|PUBSUB SHARDCHANNELS|PUBSUB SHARDNUMSUB c|PUBSUB HELP|SENTINEL MASTERS\
    |SENTINEL GET-MASTER-ADDR-BY-NAME m|SENTINEL MASTER m|SENTINEL REPLICAS m|SENTINEL SLAVES m\
    |SENTINEL SENTINELS m|SENTINEL MYID|SENTINEL HELP|REPLCONF capa eof|CLIENT CAPA redirect\
    |MODULE LIST|MODULE HELP";

/// Commands about the node that fail when they run.
pub(super) const FAILING: &str = "CONFIG REWRITE|ACL LOAD|ACL SAVE|CLIENT CACHING yes|SYNC\
    |SAVE|BGSAVE|BGREWRITEAOF";

/// Commands that cannot be queued. Slots migrate concurrently with the generator, so the two
/// commands that would interfere get invalid arguments. Scripts have their own generator, in
/// `scripts.rs`.
pub(super) const UNQUEUED: &str = "KONTIKI.LOCK lock OWNER 3600000|ACL SETUSER other on\
    |ACL DELUSER other|CLUSTER MIGRATION STATUS ALL|CLUSTER MIGRATESLOTS SLOTSRANGE 0 0 NODE x\
    |CLUSTER CANCELSLOTMIGRATIONS x|UNWATCH|EXEC|DISCARD|NOSUCHCOMMAND x\
    |EVAL return(1) 0|EVAL_RO return(1) 0|EVALSHA x 0|EVALSHA_RO x 0|FCALL x 0|FCALL_RO x 0\
    |SCRIPT LOAD return(1)|SCRIPT EXISTS x|SCRIPT FLUSH|SCRIPT KILL|SCRIPT HELP|FUNCTION LOAD x\
    |SCRIPT SHOW x|FUNCTION DUMP|FUNCTION RESTORE x\
    |FUNCTION DELETE x|FUNCTION FLUSH|FUNCTION KILL|FUNCTION LIST|FUNCTION STATS|FUNCTION HELP";

/// Commands that the generator wraps around others, or that open and close a connection.
const STRUCTURAL: &str = "MULTI|WATCH|KONTIKI.ONCE|KONTIKI.FENCE|COMMAND|READONLY|RESET|AUTH|HELLO\
    |QUIT";

/// Commands whose replies are pushes, or that make a connection receive some. The tests in `push`
/// run them on every topology.
const PUSHING: &str =
    "SUBSCRIBE|PSUBSCRIBE|SSUBSCRIBE|UNSUBSCRIBE|PUNSUBSCRIBE|SUNSUBSCRIBE|MONITOR";

/// A row of the reply to `COMMAND`.
pub(super) struct Command {
    /// In lower case; `container|name` for a subcommand.
    pub(super) name: String,
    /// Counts the name; negative means "at least".
    pub(super) arity: i64,
    pub(super) is_write: bool,
    /// Whether it reads or writes data.
    pub(super) is_data: bool,
    has_subcommands: bool,
}

impl Command {
    pub(super) fn accepts(&self, count: usize) -> bool {
        let count = i64::try_from(count).unwrap();
        count == self.arity || self.arity < 0 && count >= -self.arity
    }
}

#[derive(Default)]
pub(super) struct CommandTable(BTreeMap<String, Command>);

impl CommandTable {
    pub(super) fn new(reply: &Value) -> Self {
        let mut table = Self::default();
        table.add(reply);
        table
    }

    fn add(&mut self, rows: &Value) {
        for row in items(rows) {
            let fields = items(row);
            let (Some(name), Value::Integer(arity)) = (bulk_of(&fields[0]), &fields[1]) else {
                panic!("{row:?}");
            };
            let has = |flag: &'static str| items(&fields[2]).contains(&Value::Simple(flag.into()));
            let subcommands = fields.last().unwrap();
            let command = Command {
                name: String::from_utf8(name.to_vec()).unwrap(),
                arity: *arity,
                is_write: has("write"),
                // Redis flags `LOLWUT` as a read, although it only prints the version.
                is_data: has("write") || has("readonly") && name != "lolwut" && !has("noscript"),
                has_subcommands: !items(subcommands).is_empty(),
            };
            self.0.insert(command.name.clone(), command);
            self.add(subcommands);
        }
    }

    /// The command or subcommand that a request names.
    pub(super) fn find(&self, words: &[Bytes]) -> Option<&Command> {
        let lower = |word: &Bytes| String::from_utf8_lossy(word).to_lowercase();
        let command = self.0.get(&lower(&words[0]))?;
        match words.get(1).filter(|_| command.has_subcommands) {
            Some(word) => self.0.get(&format!("{}|{}", command.name, lower(word))),
            None => Some(command),
        }
    }

    /// The commands without a template. A data command needs one that the model or an oracle runs.
    pub(super) fn uncovered(&self) -> Vec<&str> {
        let named = |lists: &[&str]| {
            let templates = lists.iter().flat_map(|list| list.split('|'));
            let commands = templates.filter_map(|it| self.find(&words(it)));
            commands.map(|it| &it.name).collect::<BTreeSet<_>>()
        };
        let mut data = vec![PORTABLE, EXTENDED, "KONTIKI.LOCK"];
        data.extend(super::collections::templates().map(|it| it.1));
        let data = named(&data);
        let other = named(&[SERVER, FAILING, UNQUEUED, STRUCTURAL, PUSHING]);
        let commands = self.0.values().filter(|it| !it.has_subcommands);
        let missing =
            commands.filter(|it| !if it.is_data { &data } else { &other }.contains(&it.name));
        missing.map(|it| it.name.as_str()).collect()
    }
}

/// The reply to a command that does not touch data.
pub(super) fn server_reply(request: &[Bytes]) -> Expect {
    let is_failing = FAILING.split('|').any(|it| words(it) == request);
    match request {
        [name] if name == "PING" => Expect::simple("PONG"),
        [name, text] if name == "ECHO" => Expect::bulk(Some(text.clone())),
        [name, ..] if name.starts_with(b"EVALSHA") => Expect::Error("NOSCRIPT"),
        [_, name, _] if name == "SHOW" => Expect::Error("NOSCRIPT"),
        [_, name] if name == "KILL" => Expect::Error("NOTBUSY"),
        [name, ..] if name.starts_with(b"FCALL") => Expect::Error("ERR Function not found"),
        [name, _, _] if name == "FUNCTION" => Expect::Error("ERR"),
        [_, name, ..] if name == "MIGRATESLOTS" => Expect::Error("ERR"),
        _ if is_failing => Expect::Error("ERR"),
        _ => Expect::Success,
    }
}

pub(super) fn words(text: &str) -> Request {
    text.split(' ').map(|it| it.to_owned().into()).collect()
}

fn items(value: &Value) -> &[Value] {
    match value {
        Value::Array(items) | Value::Set(items) => items,
        other => panic!("{other:?} is not a list"),
    }
}
