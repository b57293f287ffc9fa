//! The commands that the geo store has, and their handlers. Arities, key positions and categories
//! come from the rows of [`kv_commands`].

mod hashes;
mod keys;
mod sets;
mod strings;

use std::borrow::Cow;
use std::sync::{Arc, LazyLock};

use accounts::catalogue::Catalogue;
use accounts::commands::{ADMINISTRATION, Categories};
use geo_core::KEY_BYTES_MAX;
use kv_commands::arguments::{is, quoted};
use kv_commands::{CommandError, Role, ScriptAction, Spec};
use resp::{Encoder, Request, parse_i64};

use self::hashes::Fields;
use self::keys::Base::{Epoch, Now};
use self::sets::Combination;
use crate::census::KeyCount;
use crate::keyspace::{BatchFull, Keyspace};
use crate::local::{Acl, Client, Introspection, Local};
use crate::queue::Arguments;
use crate::scan::Position;
use crate::script::Attempt;
use crate::settings::Settings;
use crate::users::Account;
use crate::{RESERVED, is_reserved, script};

pub(crate) const SYNTAX: &str = "ERR syntax error";
pub(crate) const NOT_AN_INTEGER: &str = "ERR value is not an integer or out of range";
pub(crate) const OUT_OF_MEMORY: &str = "OOM command not allowed when used memory > 'maxmemory'.";
const WRONG_TYPE: &str = "WRONGTYPE Operation against a key holding the wrong kind of value";

const CONDITION: &str = "two regions could both find the condition true";
const TRANSACTION: &str = "a transaction cannot exclude writes in other regions";
const CLAIM: &str = "two regions could both take the same value";
const REWRITE: &str = "concurrent changes in two regions would overwrite each other";

/// An index into the command table, and also into the [`catalogue`].
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Command(pub(crate) usize);

struct Row {
    spec: Spec,
    kind: Kind,
    /// A write that is allowed beyond the memory limit.
    frees: bool,
    /// Why its outcome depends on other regions, if it does.
    condition: Option<&'static str>,
}

#[derive(Clone, Copy)]
pub(crate) enum Kind {
    Read(Handler),
    Write(Handler),
    /// It is run by the script interpreter, and may write or not.
    Script(ScriptAction, bool),
    /// The session answers it.
    Local(Local),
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

/// The progress of a command that spans several batches.
#[derive(Debug, Default)]
pub(crate) struct Carry {
    /// The first argument that is not done.
    pub(crate) next: usize,
    pub(crate) count: usize,
    pub(crate) position: Position,
    pub(crate) keys: KeyCount,
    pub(crate) attempt: Attempt,
}

/// The environment of a running command.
pub(crate) struct Call<'a, 'k> {
    pub(crate) command: Command,
    pub(crate) keys: &'a mut Keyspace<'k>,
    pub(crate) out: Encoder<'a>,
    pub(crate) restricted: Option<&'a Arc<Account>>,
    pub(crate) settings: &'a Settings,
    pub(crate) carry: &'a mut Carry,
}

const fn row(spec: Spec, kind: Kind) -> Row {
    Row { spec, kind, frees: false, condition: None }
}

const fn read(name: &str, run: Handler) -> Row {
    row(*Spec::named(name), Kind::Read(run))
}

const fn write(name: &str, run: Handler) -> Row {
    row(*Spec::named(name), Kind::Write(run))
}

const fn free(name: &str, run: Handler) -> Row {
    Row { frees: true, ..write(name, run) }
}

const fn lua(name: &str, may_write: bool) -> Row {
    let spec = *Spec::named(name);
    let Role::Script(action) = spec.role else { panic!("this command concerns no script") };
    row(spec, Kind::Script(action, may_write))
}

const fn local(name: &str, local: Local) -> Row {
    row(*Spec::named(name), Kind::Local(local))
}

/// The subcommands of `COMMAND` have no rows in [`kv_commands`].
const fn introspection(name: &'static str, arity: i32, what: Introspection) -> Row {
    row(Spec::local(name, arity), Kind::Local(Local::Command(what)))
}

/// It is refused whatever its arguments are.
const fn refused(name: &'static str, reason: &'static str) -> Row {
    row(Spec::local(name, -1), Kind::Refused(reason))
}

impl Row {
    const fn conditional(self, reason: &'static str) -> Self {
        Self { condition: Some(reason), ..self }
    }
}

/// Lookup is linear, so the most frequent commands come first.
static ROWS: &[Row] = &[
    read("get", strings::get),
    write("set", strings::set),
    write("incr", |c, a| strings::incr(c, a, 1)),
    free("del", keys::del),
    free("expire", |c, a| keys::expire(c, a, 1_000, Now)),
    write("sadd", sets::sadd),
    read("mget", strings::mget),
    write("mset", |c, a| strings::mset(c, a, false)),
    write("setex", |c, a| strings::setex(c, a, b"EX")),
    write("psetex", |c, a| strings::setex(c, a, b"PX")),
    free("getex", strings::getex),
    read("strlen", strings::strlen),
    read("getrange", strings::getrange),
    write("decr", |c, a| strings::incr(c, a, -1)),
    write("incrby", |c, a| strings::incr(c, a, 1)),
    write("decrby", |c, a| strings::incr(c, a, -1)),
    free("unlink", keys::del),
    read("exists", keys::exists),
    read("touch", keys::exists),
    read("type", keys::type_of),
    free("pexpire", |c, a| keys::expire(c, a, 1, Now)),
    free("expireat", |c, a| keys::expire(c, a, 1_000, Epoch)),
    free("pexpireat", |c, a| keys::expire(c, a, 1, Epoch)),
    free("persist", keys::persist),
    read("ttl", |c, a| keys::ttl(c, a, 1_000, Now)),
    read("pttl", |c, a| keys::ttl(c, a, 1, Now)),
    read("expiretime", |c, a| keys::ttl(c, a, 1_000, Epoch)),
    read("pexpiretime", |c, a| keys::ttl(c, a, 1, Epoch)),
    free("srem", sets::srem),
    read("sismember", sets::sismember),
    read("smismember", sets::smismember),
    read("scard", sets::scard),
    read("smembers", |c, a| sets::combine(c, a, Combination::Union)),
    read("sunion", |c, a| sets::combine(c, a, Combination::Union)),
    read("sinter", |c, a| sets::combine(c, a, Combination::Intersection)),
    read("sdiff", |c, a| sets::combine(c, a, Combination::Difference)),
    write("sunionstore", sets::sunionstore),
    free("spop", sets::spop),
    read("sscan", sets::sscan),
    lua("evalsha", true),
    lua("eval", true),
    local("multi", Local::Multi),
    local("exec", Local::Exec),
    write("hset", hashes::hset),
    read("hget", hashes::hget),
    read("hgetall", |c, a| hashes::hgetall(c, a, Fields::Pairs)),
    write("hincrby", hashes::hincrby),
    free("hdel", hashes::hdel),
    write("hmset", hashes::hmset),
    read("hmget", hashes::hmget),
    read("hexists", hashes::hexists),
    read("hstrlen", hashes::hstrlen),
    read("hkeys", |c, a| hashes::hgetall(c, a, Fields::Names)),
    read("hvals", |c, a| hashes::hgetall(c, a, Fields::Values)),
    read("hlen", hashes::hlen),
    read("hscan", hashes::hscan),
    write("hsetnx", hashes::hsetnx).conditional(CONDITION),
    write("setnx", |c, a| strings::mset(c, a, true)).conditional(CONDITION),
    write("msetnx", |c, a| strings::mset(c, a, true)).conditional(CONDITION),
    write("getset", strings::take).conditional(CLAIM),
    free("getdel", strings::take).conditional(CLAIM),
    write("rename", |c, a| keys::rename(c, a, false)).conditional(CLAIM),
    write("renamenx", |c, a| keys::rename(c, a, true)).conditional(CONDITION),
    lua("evalsha_ro", false),
    lua("eval_ro", false),
    local("script", Local::Container),
    lua("script|load", false),
    lua("script|exists", false),
    lua("script|flush", false),
    lua("script|show", false),
    read("scan", keys::scan),
    read("keys", keys::keys),
    read("dbsize", keys::dbsize),
    read("time", keys::time),
    free("flushall", keys::flush),
    free("flushdb", keys::flush),
    local("ping", Local::Ping),
    local("echo", Local::Echo),
    local("auth", Local::Auth),
    local("hello", Local::Hello),
    local("select", Local::Select),
    local("quit", Local::Quit),
    local("reset", Local::Reset),
    local("info", Local::Info),
    local("discard", Local::Discard),
    local("unwatch", Local::Unwatch),
    local("client", Local::Container),
    local("client|id", Local::Client(Client::Id)),
    local("client|info", Local::Client(Client::Info)),
    local("client|getname", Local::Client(Client::GetName)),
    local("client|setname", Local::Client(Client::SetLabel)),
    local("client|setinfo", Local::Client(Client::SetLabel)),
    local("command", Local::Container),
    introspection("command|count", 2, Introspection::Count),
    introspection("command|docs", -2, Introspection::Docs),
    introspection("command|info", -2, Introspection::Info),
    introspection("command|list", 2, Introspection::List),
    local("config", Local::Container),
    local("config|get", Local::ConfigGet),
    local("acl", Local::Container),
    local("acl|cat", Local::Acl(Acl::Cat)),
    local("acl|deluser", Local::Acl(Acl::DelUser)),
    local("acl|dryrun", Local::Acl(Acl::DryRun)),
    local("acl|genpass", Local::Acl(Acl::GenPass)),
    local("acl|getuser", Local::Acl(Acl::GetUser)),
    local("acl|list", Local::Acl(Acl::List)),
    local("acl|setuser", Local::Acl(Acl::SetUser)),
    local("acl|users", Local::Acl(Acl::Users)),
    local("acl|whoami", Local::Acl(Acl::WhoAmI)),
    refused("watch", TRANSACTION),
    refused("smove", CLAIM),
    refused("append", REWRITE),
    refused("setrange", REWRITE),
    refused("incrbyfloat", REWRITE),
    refused("hincrbyfloat", REWRITE),
];

/// The commands and permissions that ACL rules can name.
#[must_use]
pub fn catalogue() -> &'static Catalogue {
    static CATALOGUE: LazyLock<Catalogue> = LazyLock::new(|| {
        let commands = Command::all().map(|it| (it.spec().name, it.spec().categories()));
        let administration = Categories::of_names(["admin", "slow", "dangerous"]);
        Catalogue::new(commands.chain([(ADMINISTRATION, administration)]))
    });
    &CATALOGUE
}

impl Command {
    pub(crate) fn all() -> impl Iterator<Item = Self> {
        (0..ROWS.len()).map(Self)
    }

    pub(crate) fn named(name: &[u8]) -> Option<Self> {
        ROWS.iter().position(|row| is(name, row.spec.name)).map(Self)
    }

    /// The command or subcommand of a request with the right arity, or else the error reply.
    pub(crate) fn of(request: &Request<'_>) -> Result<Self, String> {
        let found = Self::named(&request[0]).filter(|it| !it.spec().name.contains('|'));
        let mut command = found.ok_or_else(|| unknown(request))?;
        if let (Kind::Local(Local::Container), Some(word)) = (command.kind(), request.get(1)) {
            let name = command.spec().name;
            command = Self::named(&[name.as_bytes(), b"|", word].concat())
                .ok_or_else(|| format!("ERR unknown subcommand '{}' of '{name}'", quoted(word)))?;
        }
        let spec = command.spec();
        spec.accepts(request.len()).then_some(command).ok_or_else(|| wrong_arity(spec.name))
    }

    pub(crate) const fn spec(self) -> &'static Spec {
        &ROWS[self.0].spec
    }

    pub(crate) const fn kind(self) -> Kind {
        ROWS[self.0].kind
    }

    /// Runs a command that is not the session's.
    #[inline]
    pub(crate) fn run(self, call: &mut Call<'_, '_>, arguments: Arguments<'_>) -> Outcome {
        call.command = self;
        match self.kind() {
            Kind::Write(_) if call.keys.is_out_of_memory && self.may_grow() => {
                Err(OUT_OF_MEMORY.into())
            }
            Kind::Read(run) | Kind::Write(run) => run(call, arguments),
            Kind::Script(action, _) => script::run(call, arguments, action),
            Kind::Local(_) | Kind::Refused(_) => unreachable!("only data commands are queued"),
        }
    }

    pub(crate) const fn may_write(self) -> bool {
        matches!(self.kind(), Kind::Write(_) | Kind::Script(_, true))
    }

    pub(crate) fn may_grow(self) -> bool {
        matches!(self.kind(), Kind::Write(_)) && !ROWS[self.0].frees
    }

    /// The error for a request whose outcome depends on what other regions have not written.
    fn refuse_condition(self, request: &Request<'_>) -> Result<(), String> {
        let Row { spec, condition, .. } = &ROWS[self.0];
        let (option, reason) = match *condition {
            None if spec.role == Role::Set => {
                let options = [(" NX", CONDITION), (" XX", CONDITION), (" GET", CLAIM)];
                let find = |word| options.into_iter().find(|it| is(word, &it.0[1..]));
                let Some(found) = request.iter().skip(3).find_map(find) else {
                    return Ok(());
                };
                found
            }
            // With a count it empties a set in batches, which is harmless to do twice.
            None if spec.name == "spop" && request.len() == 2 => (" without a count", CLAIM),
            Some(reason) => ("", reason),
            None => return Ok(()),
        };
        let refusal = refusal(&format!("{}{option}", spec.name.to_ascii_uppercase()), reason);
        Err(format!("{refusal}, or let each region decide alone with --resp-local-conditions"))
    }

    /// The keys of a request, with their positions.
    pub(crate) fn keys<'a>(
        self,
        request: &Request<'a>,
    ) -> impl Iterator<Item = (usize, &'a [u8])> + use<'a> {
        let request = *request;
        self.spec().key_positions(&request).filter_map(move |at| Some((at, request.get(at)?)))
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

/// Checks a request of a client or its script. `restricted` is the user, if it lacks any permission.
#[inline]
pub(crate) fn permit(
    restricted: Option<&Account>,
    settings: &Settings,
    command: Command,
    request: &Request<'_>,
) -> Result<(), String> {
    let spec = command.spec();
    if let Kind::Refused(reason) = command.kind() {
        return Err(refusal(&spec.name.to_ascii_uppercase(), reason));
    }
    if let Some(account) = restricted {
        let checked = account.check(command.0, request.get(1), command.keys(request));
        checked.map_err(|denied| format!("NOPERM {}", account.explain(spec.name, denied)))?;
        // This option reveals the old value.
        if spec.role == Role::Set && request.iter().skip(3).any(|word| is(word, "GET")) {
            account.allow("get", &[&request[1]]).map_err(|why| format!("NOPERM {why}"))?;
        }
    }
    if let Kind::Write(_) = command.kind() {
        if !settings.has_local_conditions {
            command.refuse_condition(request)?;
        }
        for key in spec.keys.of(request) {
            if key.len() > KEY_BYTES_MAX {
                return Err(format!("ERR a key has at most {KEY_BYTES_MAX} bytes"));
            }
            if is_reserved(key) {
                return Err(format!("ERR keys that begin with {RESERVED} are read-only"));
            }
        }
    }
    Ok(())
}

fn refusal(what: &str, reason: &str) -> String {
    format!(
        "ERR {what} needs coordination between regions, which the geo store does not have: \
         {reason}. Use the database (kontiki serve) for this"
    )
}

pub(crate) fn wrong_arity(name: &str) -> String {
    CommandError::wrong_arity(name).into()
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
