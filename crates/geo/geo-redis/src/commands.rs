//! The command table: names, arities, key positions and handlers.

mod hashes;
mod keys;
mod sets;
mod strings;

use std::borrow::Cow;
use std::sync::LazyLock;

use accounts::catalogue::Catalogue;
use accounts::commands::Categories;
use resp::{Request, parse_i64};

use self::Keys::{All, Counted, First, Pairs};
use self::Kind::{Container, Local, Read, Refused, Script, Write};
use crate::keyspace::BatchFull;
use crate::pipeline::{Arguments, Call};
use crate::script;

pub(crate) const SYNTAX: &str = "ERR syntax error";
pub(crate) const NOT_AN_INTEGER: &str = "ERR value is not an integer or out of range";
pub(crate) const OUT_OF_MEMORY: &str = "OOM command not allowed when used memory > 'maxmemory'.";
const WRONG_TYPE: &str = "WRONGTYPE Operation against a key holding the wrong kind of value";

/// The permission for backups and for removing regions. It has the same name in the database.
const ADMINISTRATION: &str = "kontiki.admin";

const CONDITION: &str = "two regions could both find the condition true";
const TRANSACTION: &str = "a transaction cannot exclude writes in other regions";
const CLAIM: &str = "two regions could both take the same value";
const REWRITE: &str = "concurrent changes in two regions would overwrite each other";

/// The writes that are allowed beyond the memory limit, since they free memory.
const FREEING: &str =
    "del unlink getdel srem hdel flushall flushdb expire pexpire expireat pexpireat getex persist";

/// An index into the command table, and also into the [`catalogue`].
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Command(pub(crate) usize);

pub(crate) struct Spec {
    pub(crate) name: &'static str,
    /// As in Redis: the number of words, or the negated minimum.
    pub(crate) arity: isize,
    pub(crate) keys: Option<Keys>,
    pub(crate) kind: Kind,
}

#[derive(Clone, Copy)]
pub(crate) enum Keys {
    First,
    All,
    Pairs,
    /// As many as the second argument says, after that.
    Counted,
}

#[derive(Clone, Copy)]
pub(crate) enum Kind {
    Read(Handler),
    Write(Handler),
    /// It is run by the script interpreter, and may write or not.
    Script(bool),
    /// The session answers it.
    Local,
    /// Its first argument is a subcommand.
    Container,
    /// It needs coordination, for this reason.
    Refused(&'static str),
}

type Handler = fn(&mut Call<'_, '_>, Arguments<'_>) -> Outcome;
pub(crate) type Outcome = Result<(), Stop>;

/// Why a command has not written its reply.
#[derive(Debug)]
pub(crate) enum Stop {
    Error(Cow<'static, str>),
    /// It must run again at the start of the next batch.
    Again,
}

const fn keyed(name: &'static str, arity: isize, keys: Keys, kind: Kind) -> Spec {
    let keys = Some(keys);
    Spec { name, arity, keys, kind }
}

const fn plain(name: &'static str, arity: isize, kind: Kind) -> Spec {
    Spec { name, arity, keys: None, kind }
}

/// Lookup is linear, so the most frequent commands come first.
const SPECS: &[Spec] = &[
    keyed("get", 2, First, Read(strings::get)),
    keyed("set", -3, First, Write(strings::set)),
    keyed("incr", 2, First, Write(strings::incr)),
    keyed("del", -2, All, Write(keys::del)),
    keyed("expire", -3, First, Write(keys::expire)),
    keyed("sadd", -3, First, Write(sets::sadd)),
    keyed("mget", -2, All, Read(strings::mget)),
    keyed("mset", -3, Pairs, Write(strings::mset)),
    keyed("setex", 4, First, Write(strings::setex)),
    keyed("psetex", 4, First, Write(strings::setex)),
    keyed("getex", -2, First, Write(strings::getex)),
    keyed("strlen", 2, First, Read(strings::strlen)),
    keyed("getrange", 4, First, Read(strings::getrange)),
    keyed("decr", 2, First, Write(strings::incr)),
    keyed("incrby", 3, First, Write(strings::incr)),
    keyed("decrby", 3, First, Write(strings::incr)),
    keyed("unlink", -2, All, Write(keys::del)),
    keyed("exists", -2, All, Read(keys::exists)),
    keyed("touch", -2, All, Read(keys::exists)),
    keyed("type", 2, First, Read(keys::type_of)),
    keyed("pexpire", -3, First, Write(keys::expire)),
    keyed("expireat", -3, First, Write(keys::expire)),
    keyed("pexpireat", -3, First, Write(keys::expire)),
    keyed("persist", 2, First, Write(keys::persist)),
    keyed("ttl", 2, First, Read(keys::ttl)),
    keyed("pttl", 2, First, Read(keys::ttl)),
    keyed("expiretime", 2, First, Read(keys::ttl)),
    keyed("pexpiretime", 2, First, Read(keys::ttl)),
    keyed("srem", -3, First, Write(sets::srem)),
    keyed("sismember", 3, First, Read(sets::sismember)),
    keyed("smismember", -3, First, Read(sets::smismember)),
    keyed("scard", 2, First, Read(sets::scard)),
    keyed("smembers", 2, First, Read(sets::combine)),
    keyed("sunion", -2, All, Read(sets::combine)),
    keyed("sinter", -2, All, Read(sets::combine)),
    keyed("sdiff", -2, All, Read(sets::combine)),
    keyed("sscan", -3, First, Read(sets::sscan)),
    keyed("evalsha", -3, Counted, Script(true)),
    keyed("eval", -3, Counted, Script(true)),
    plain("multi", 1, Local),
    plain("exec", 1, Local),
    keyed("hset", -4, First, Write(hashes::hset)),
    keyed("hget", 3, First, Read(hashes::hget)),
    keyed("hgetall", 2, First, Read(hashes::hgetall)),
    keyed("hincrby", 4, First, Write(hashes::hincrby)),
    keyed("hdel", -3, First, Write(hashes::hdel)),
    keyed("hmset", -4, First, Write(hashes::hset)),
    keyed("hmget", -3, First, Read(hashes::hget)),
    keyed("hexists", 3, First, Read(hashes::hget)),
    keyed("hstrlen", 3, First, Read(hashes::hget)),
    keyed("hkeys", 2, First, Read(hashes::hgetall)),
    keyed("hvals", 2, First, Read(hashes::hgetall)),
    keyed("hlen", 2, First, Read(hashes::hgetall)),
    keyed("hscan", -3, First, Read(hashes::hscan)),
    keyed("hsetnx", 4, First, Write(hashes::hset)),
    keyed("setnx", 3, First, Write(strings::mset)),
    keyed("msetnx", -3, Pairs, Write(strings::mset)),
    keyed("getset", 3, First, Write(strings::take)),
    keyed("getdel", 2, First, Write(strings::take)),
    keyed("rename", 3, All, Write(strings::rename)),
    keyed("renamenx", 3, All, Write(strings::rename)),
    keyed("evalsha_ro", -3, Counted, Script(false)),
    keyed("eval_ro", -3, Counted, Script(false)),
    plain("script", -2, Container),
    plain("script|load", 3, Script(false)),
    plain("script|exists", -3, Script(false)),
    plain("script|flush", -2, Script(false)),
    plain("scan", -2, Read(keys::scan)),
    plain("keys", 2, Read(keys::keys)),
    plain("dbsize", 1, Read(keys::dbsize)),
    plain("time", 1, Read(keys::time)),
    plain("flushall", -1, Write(keys::flush)),
    plain("flushdb", -1, Write(keys::flush)),
    plain("ping", -1, Local),
    plain("echo", 2, Local),
    plain("auth", -2, Local),
    plain("hello", -1, Local),
    plain("select", 2, Local),
    plain("quit", -1, Local),
    plain("reset", 1, Local),
    plain("info", -1, Local),
    plain("discard", 1, Local),
    plain("unwatch", 1, Local),
    plain("client", -2, Container),
    plain("client|id", 2, Local),
    plain("client|info", 2, Local),
    plain("client|getname", 2, Local),
    plain("client|setname", 3, Local),
    plain("client|setinfo", 4, Local),
    plain("command", -1, Container),
    plain("command|count", 2, Local),
    plain("command|docs", -2, Local),
    plain("command|info", -2, Local),
    plain("command|list", 2, Local),
    plain("config", -2, Container),
    plain("config|get", -3, Local),
    plain("acl", -2, Container),
    plain("acl|cat", -2, Local),
    plain("acl|deluser", -3, Local),
    plain("acl|dryrun", -4, Local),
    plain("acl|genpass", -2, Local),
    plain("acl|getuser", 3, Local),
    plain("acl|list", 2, Local),
    plain("acl|setuser", -3, Local),
    plain("acl|users", 2, Local),
    plain("acl|whoami", 2, Local),
    plain("watch", -1, Refused(TRANSACTION)),
    plain("spop", -1, Refused(CLAIM)),
    plain("smove", -1, Refused(CLAIM)),
    plain("append", -1, Refused(REWRITE)),
    plain("setrange", -1, Refused(REWRITE)),
    plain("incrbyfloat", -1, Refused(REWRITE)),
    plain("hincrbyfloat", -1, Refused(REWRITE)),
];

/// The commands and permissions that ACL rules can name.
#[must_use]
pub fn catalogue() -> &'static Catalogue {
    static CATALOGUE: LazyLock<Catalogue> = LazyLock::new(|| {
        let commands = Command::all().map(|it| (it.spec().name, it.categories()));
        let administration = Categories::of_names(["admin", "slow", "dangerous"]);
        Catalogue::new(commands.chain([(ADMINISTRATION, administration)]))
    });
    &CATALOGUE
}

impl Command {
    pub(crate) fn all() -> impl Iterator<Item = Self> {
        (0..SPECS.len()).map(Self)
    }

    pub(crate) fn named(name: &[u8]) -> Option<Self> {
        let is_named = |spec: &Spec| spec.name.as_bytes().eq_ignore_ascii_case(name);
        SPECS.iter().position(is_named).map(Self)
    }

    /// The command or subcommand of a request with the right arity, or else the error reply.
    pub(crate) fn of(request: &Request<'_>) -> Result<Self, String> {
        let found = Self::named(&request[0]).filter(|it| !it.spec().name.contains('|'));
        let mut command = found.ok_or_else(|| unknown(request))?;
        if let (Container, Some(word)) = (command.spec().kind, request.get(1)) {
            let name = command.spec().name;
            command = Self::named(&[name.as_bytes(), b"|", word].concat())
                .ok_or_else(|| format!("ERR unknown subcommand '{}' of '{name}'", quoted(word)))?;
        }
        let Spec { name, arity, .. } = *command.spec();
        let words = arity.unsigned_abs();
        let fits = request.len() == words || arity < 0 && request.len() > words;
        fits.then_some(command).ok_or_else(|| wrong_arity(name))
    }

    pub(crate) const fn spec(self) -> &'static Spec {
        &SPECS[self.0]
    }

    /// Runs a command that is not the session's.
    #[inline]
    pub(crate) fn run(self, call: &mut Call<'_, '_>, arguments: Arguments<'_>) -> Outcome {
        call.command = self;
        match self.spec().kind {
            Write(_) if call.keys.is_out_of_memory && self.may_grow() => Err(OUT_OF_MEMORY.into()),
            Read(run) | Write(run) => run(call, arguments),
            Script(_) => script::run(call, arguments),
            Local | Container | Refused(_) => unreachable!("only data commands are queued"),
        }
    }

    pub(crate) const fn may_write(self) -> bool {
        matches!(self.spec().kind, Write(_) | Script(true))
    }

    pub(crate) fn may_grow(self) -> bool {
        matches!(self.spec().kind, Write(_)) && FREEING.split(' ').all(|it| it != self.spec().name)
    }

    /// The error for a request whose outcome depends on what other regions have not written.
    pub(crate) fn refuse_condition(self, request: &Request<'_>) -> Result<(), String> {
        let name = self.spec().name;
        let (option, reason) = match name {
            "set" => {
                let options = [(" NX", CONDITION), (" XX", CONDITION), (" GET", CLAIM)];
                let find = |word| options.into_iter().find(|it| is(word, &it.0[1..]));
                let Some(found) = request.iter().skip(3).find_map(find) else {
                    return Ok(());
                };
                found
            }
            "setnx" | "msetnx" | "hsetnx" | "renamenx" => ("", CONDITION),
            "getset" | "getdel" | "rename" => ("", CLAIM),
            _ => return Ok(()),
        };
        let refusal = refusal(&format!("{}{option}", name.to_ascii_uppercase()), reason);
        Err(format!("{refusal}, or let each region decide alone with --resp-local-conditions"))
    }

    pub(crate) fn categories(self) -> Categories {
        Categories::of_command(self.spec().name).unwrap_or_default()
    }

    /// The keys of a request, with their positions.
    pub(crate) fn keys<'a>(
        self,
        request: &Request<'a>,
    ) -> impl Iterator<Item = (usize, &'a [u8])> + use<'a> {
        let (first, count, step) = match self.spec().keys {
            None => (1, 0, 1),
            Some(First) => (1, 1, 1),
            Some(All) => (1, usize::MAX, 1),
            Some(Pairs) => (1, usize::MAX, 2),
            Some(Counted) => {
                let count = request.get(2).and_then(parse_i64).unwrap_or(0);
                (3, usize::try_from(count).unwrap_or(0), 1)
            }
        };
        request.iter().enumerate().skip(first).step_by(step).take(count)
    }
}

impl From<&'static str> for Stop {
    fn from(text: &'static str) -> Self {
        Self::Error(text.into())
    }
}

impl From<String> for Stop {
    fn from(text: String) -> Self {
        Self::Error(text.into())
    }
}

impl From<BatchFull> for Stop {
    fn from(_: BatchFull) -> Self {
        Self::Again
    }
}

pub(crate) fn refusal(what: &str, reason: &str) -> String {
    format!(
        "ERR {what} needs coordination between regions, which the geo store does not have: \
         {reason}. Use the database (kontiki serve) for this"
    )
}

pub(crate) fn wrong_arity(name: &str) -> String {
    format!("ERR wrong number of arguments for '{name}' command")
}

/// A truncated argument, for an error message.
pub(crate) fn quoted(word: &[u8]) -> Cow<'_, str> {
    String::from_utf8_lossy(&word[..word.len().min(128)])
}

pub(crate) const fn is(word: &[u8], name: &str) -> bool {
    word.eq_ignore_ascii_case(name.as_bytes())
}

fn unknown(request: &Request<'_>) -> String {
    let name = quoted(&request[0]);
    if Categories::of_command(&name.to_ascii_lowercase()).is_some() {
        return format!("ERR unknown command '{name}': the geo store does not support it");
    }
    format!("ERR unknown command '{name}'")
}

fn integer(word: &[u8]) -> Result<i64, Stop> {
    Ok(parse_i64(word).ok_or(NOT_AN_INTEGER)?)
}

fn invalid_expiry(call: &Call<'_, '_>) -> Stop {
    let name = call.command.spec().name;
    format!("ERR invalid expire time in '{name}' command").into()
}
