//! One row of the command table.

use accounts::commands::{Access, Categories};
use kv_core::Batch;
use kv_core::collections::{KeySpec, Op};
use kv_core::limits::VALUE_BYTES_MAX;
use kv_core::opcode::Effect;
use resp::{Encoder, Request};

use crate::arguments::{from, is};
use crate::error::CommandError;
use crate::flags::{Flags, Keys};
use crate::listing::Listing;
use crate::read::{Format, Query, Read, plain, value};
use crate::reply::Shape;
use crate::role::Role;

/// Parses a write. Adds exactly one command to the batch, or fails and adds none.
pub type WriteHandler = fn(&Request<'_>, &mut Batch) -> Result<Shape, CommandError>;

/// Parses a read of the whole keyspace.
pub type ListingHandler = fn(&Request<'_>) -> Result<Listing, CommandError>;

/// The commands that a connection runs itself, because they change its state or may wait.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Control {
    /// `MULTI`.
    Multi,
    /// `EXEC`.
    Exec,
    /// `DISCARD`.
    Discard,
    /// `WATCH`.
    Watch,
    /// `UNWATCH`.
    Unwatch,
    /// `KONTIKI.ONCE`: runs a command with an idempotency token.
    Once,
    /// `KONTIKI.FENCE`: runs a command with a fencing token.
    Fence,
    /// `KONTIKI.LOCK`.
    Lock,
    /// `EVAL`, `FCALL`, and the commands that manage their code.
    Script,
    /// `AUTH`.
    Auth,
    /// `HELLO`.
    Hello,
    /// `ACL SETUSER`.
    SetUser,
    /// `ACL DELUSER`.
    DeleteUser,
    /// `CLUSTER MIGRATESLOTS`.
    MigrateSlots,
    /// `CLUSTER CANCELSLOTMIGRATIONS`.
    CancelMigrations,
    /// `CLUSTER MIGRATION`.
    Migration,
}

/// The kind of a command, and the functions that implement it.
#[derive(Clone, Copy, Debug)]
pub enum Handler {
    /// Reads the keys that it names.
    Read(Read),
    /// Reads the whole keyspace.
    Listing(ListingHandler),
    /// Becomes a command of the log.
    Write(WriteHandler),
    /// Concerns the connection or the node. The frontend supplies its function.
    Local,
    /// Run by the connection itself.
    Control(Control),
    /// The first argument names one of these subcommands.
    Container(&'static [Spec]),
}

/// How the reply to a string read is made of stored values, which can then be streamed.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Streamed {
    /// It is the value of its key, or a part of it.
    Value,
    /// It is an array with the value of each key.
    Values,
}

/// One command.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct Spec {
    /// In lower case. A subcommand follows its container: `client|id`.
    pub name: &'static str,
    /// The number of arguments, the name included; if negative, the minimum.
    pub arity: i32,
    /// Its flags.
    pub flags: Flags,
    /// The positions of its keys.
    pub keys: Keys,
    /// The group under which the documentation lists it.
    pub group: &'static str,
    /// The version of Redis that introduced it.
    pub since: &'static str,
    /// One sentence for `COMMAND DOCS`.
    pub summary: &'static str,
    /// Its implementation.
    pub handler: Handler,
    /// The collection command that it is, if any.
    pub op: Option<&'static Op>,
    /// Its individual treatment by frontends.
    pub role: Role,
    /// See [`Self::access_by_options`].
    option_access: fn(&Request<'_>) -> Option<Access>,
    /// See [`Self::offset_written`].
    offset: fn(&Request<'_>) -> u64,
    /// Whether the argument at a position may be a large string.
    pub(crate) is_value: fn(usize) -> bool,
    pub(crate) streamed: Option<Streamed>,
}

impl Spec {
    const fn new(name: &'static str, arity: i32, flags: Flags, handler: Handler) -> Self {
        Self {
            name,
            arity,
            flags,
            keys: Keys::NONE,
            group: "",
            since: "1.0.0",
            summary: "",
            handler,
            op: None,
            role: Role::Ordinary,
            option_access: |_| None,
            offset: |_| 0,
            is_value: |_| false,
            streamed: None,
        }
    }

    /// A read that runs `query` on each of its keys, and writes the results with `format`.
    pub(crate) const fn read(name: &'static str, arity: i32, query: Query, format: Format) -> Self {
        let handler = Handler::Read(Read { query, format });
        Self::new(name, arity, Flags::READONLY, handler)
    }

    pub(crate) const fn listing(name: &'static str, arity: i32, parse: ListingHandler) -> Self {
        Self::new(name, arity, Flags::READONLY, Handler::Listing(parse))
    }

    pub(crate) const fn write(name: &'static str, arity: i32, parse: WriteHandler) -> Self {
        Self::new(name, arity, Flags::WRITE, Handler::Write(parse))
    }

    /// A collection command: see `call!`. Reads do not use `push`.
    pub(crate) const fn call(op: &'static Op, push: WriteHandler) -> Self {
        let mut spec = match op.effect {
            Effect::Reads => Self::read(op.name, op.arity, value, plain),
            Effect::Frees => Self::write(op.name, op.arity, push),
            Effect::Writes => Self::write(op.name, op.arity, push).flags(Flags::DENYOOM),
        };
        spec.op = Some(op);
        match op.keys {
            KeySpec::Range(first, last) => spec.keys(Keys { first, last, step: 1 }),
            KeySpec::Counted(2) => spec.keys(Keys::ONE).flags(Flags::MOVABLE_KEYS),
            KeySpec::Counted(_) | KeySpec::Found(_) => spec.flags(Flags::MOVABLE_KEYS),
        }
    }

    /// A command without keys that a frontend answers.
    #[must_use]
    pub const fn local(name: &'static str, arity: i32) -> Self {
        let flags = Flags::LOADING.with(Flags::STALE);
        Self::new(name, arity, flags, Handler::Local)
    }

    pub(crate) const fn control(name: &'static str, arity: i32, control: Control) -> Self {
        Self::new(name, arity, Flags::IMMEDIATE, Handler::Control(control))
    }

    pub(crate) const fn container(name: &'static str, subcommands: &'static [Self]) -> Self {
        Self::new(name, -2, Flags::NONE, Handler::Container(subcommands))
    }

    pub(crate) const fn flags(mut self, flags: Flags) -> Self {
        self.flags = self.flags.with(flags);
        self
    }

    /// Replaces the flags that the kind of command implies.
    pub(crate) const fn only_flags(mut self, flags: Flags) -> Self {
        self.flags = flags;
        self
    }

    pub(crate) const fn keys(mut self, keys: Keys) -> Self {
        self.keys = keys;
        self
    }

    pub(crate) const fn fetching(self) -> Self {
        self.flags(Flags::FETCHES)
    }

    pub(crate) const fn role(mut self, role: Role) -> Self {
        self.role = role;
        self
    }

    pub(crate) const fn writes_at(mut self, offset: fn(&Request<'_>) -> u64) -> Self {
        self.offset = offset;
        self
    }

    pub(crate) const fn values(mut self, is_value: fn(usize) -> bool) -> Self {
        self.is_value = is_value;
        self
    }

    pub(crate) const fn streamed(mut self, streamed: Streamed) -> Self {
        self.streamed = Some(streamed);
        self
    }

    /// Whether it is a read whose whole reply is its key's string, or a part of that.
    #[must_use]
    pub const fn returns_one_string(&self) -> bool {
        matches!(self.streamed, Some(Streamed::Value))
    }

    pub(crate) const fn option_access(mut self, of: fn(&Request<'_>) -> Option<Access>) -> Self {
        self.option_access = of;
        self
    }

    pub(crate) const fn docs(
        mut self,
        group: &'static str,
        since: &'static str,
        summary: &'static str,
    ) -> Self {
        self.group = group;
        self.since = since;
        self.summary = summary;
        self
    }

    /// Returns true if the arity allows this many arguments, the name included.
    #[must_use]
    #[inline]
    pub const fn accepts(&self, arguments: usize) -> bool {
        let wanted = self.arity.unsigned_abs() as usize;
        if self.arity < 0 { arguments >= wanted } else { arguments == wanted }
    }

    /// The largest offset in bytes at which a request may write into a string; 0 if it has none.
    #[must_use]
    pub fn offset_written(&self, request: &Request<'_>) -> usize {
        usize::try_from((self.offset)(request)).unwrap_or(usize::MAX).min(VALUE_BYTES_MAX)
    }

    /// Returns true for a write whose reply has stored values.
    #[inline]
    #[must_use]
    pub fn fetches(&self, request: &Request<'_>) -> bool {
        self.flags.has(Flags::FETCHES)
            || self.role == Role::Set
                && request.len() > 3
                && from(request, 3).any(|it| is(it, "GET"))
    }

    /// For a command that prefixes another, its own number of arguments, the name included.
    #[must_use]
    pub const fn prefix_len(&self) -> Option<usize> {
        match self.handler {
            Handler::Control(Control::Once) => Some(2),
            Handler::Control(Control::Fence) => Some(3),
            _ => None,
        }
    }

    /// The positions of a request's keys, also where they depend on the arguments.
    pub fn key_positions(&self, request: &Request<'_>) -> impl Iterator<Item = usize> + use<> {
        let (mut fixed, mut found) = (self.keys, Vec::new());
        if let Some(op) = self.op.filter(|_| self.flags.has(Flags::MOVABLE_KEYS)) {
            fixed = Keys::NONE;
            let args: Vec<_> = request.iter().collect();
            op.key_positions(&args, |at| found.push(at));
        }
        if self.runs_script() {
            let count = request.get(2).and_then(resp::parse_i64);
            let count = count.and_then(|it| usize::try_from(it).ok());
            found.extend(3..3 + count.filter(|it| *it < request.len() - 2).unwrap_or(0));
        }
        fixed.positions(request.len()).chain(found)
    }

    /// Returns true for `EVAL`, `FCALL` and their variants.
    #[must_use]
    pub const fn runs_script(&self) -> bool {
        matches!(self.handler, Handler::Control(Control::Script))
            && self.flags.has(Flags::MOVABLE_KEYS)
    }

    /// Returns true if the request may need keys of several hash slots in one step, so that it
    /// cannot be split by group.
    #[inline]
    #[must_use]
    pub fn spans_slots(&self, request: &Request<'_>) -> bool {
        let is_rename = self.keys == Keys::TWO && self.flags.has(Flags::WRITE);
        let is_single = self.keys == Keys::ONE && !self.flags.has(Flags::MOVABLE_KEYS);
        if is_single || self.op.is_none() && !is_rename {
            return false;
        }
        let mut slots = self.keys_of(request).map(kv_core::hash_slot);
        let first = slots.next();
        let args = || request.iter().collect::<Vec<_>>();
        slots.any(|slot| Some(slot) != first)
            || self.op.is_some_and(|op| (op.reads_unnamed_keys)(&args()))
    }

    /// The keys of a request.
    pub fn keys_of<'a>(&self, request: &Request<'a>) -> impl Iterator<Item = &'a [u8]> + use<'a> {
        let request = *request;
        let positions = self.key_positions(&request);
        positions.filter_map(move |at| request.get(at))
    }

    /// The positions of the channels or patterns that a request needs permission for.
    #[must_use]
    pub fn channel_positions(&self, request: &Request<'_>) -> core::ops::Range<usize> {
        match self.role {
            Role::Publish { .. } => 1..2,
            Role::Subscribe { .. } => 1..request.len(),
            _ => 0..0,
        }
    }

    /// The subcommands of a container.
    #[must_use]
    pub const fn subcommands(&self) -> &'static [Self] {
        match self.handler {
            Handler::Container(subcommands) => subcommands,
            _ => &[],
        }
    }

    /// Returns true if the command reads data and changes none.
    #[must_use]
    pub const fn is_read(&self) -> bool {
        matches!(self.handler, Handler::Read(_) | Handler::Listing(_))
    }

    /// The access to its keys that the options of a request need, if not the usual one.
    #[must_use]
    pub fn access_by_options(&self, request: &Request<'_>) -> Option<Access> {
        (self.option_access)(request)
    }

    /// The ACL categories of the command. Those of Redis 7.2 are a fixed list in `accounts`, which
    /// also has the commands that no row implements.
    #[must_use]
    pub fn categories(&self) -> Categories {
        Categories::of_command(self.name).unwrap_or_else(|| self.own_categories())
    }

    /// Begins its entry in the reply to `COMMAND`. The caller adds two arrays: the key
    /// specifications and the subcommands.
    pub fn begin_entry(&self, flags: Flags, out: &mut Encoder<'_>) {
        out.array(10);
        out.bulk(self.name.as_bytes());
        out.integer(self.arity.into());
        out.set(flags.names().count());
        flags.names().for_each(|flag| out.simple(flag));
        for number in [self.keys.first, self.keys.last, self.keys.step] {
            out.integer(number.into());
        }
        let categories = self.categories();
        out.set(categories.names().count());
        categories.names().for_each(|name| out.simple(&format!("@{name}")));
        // Tips.
        out.array(0);
    }

    /// The categories of a command that Redis 7.2 does not have.
    fn own_categories(&self) -> Categories {
        let speed = if self.flags.has(Flags::FAST) { "fast" } else { "slow" };
        let group = match self.group {
            "generic" => "keyspace",
            "sorted-set" => "sortedset",
            "transactions" => "transaction",
            same => same,
        };
        let flags = [
            (Flags::WRITE, "write"),
            (Flags::READONLY, "read"),
            (Flags::ADMIN, "admin"),
            (Flags::ADMIN, "dangerous"),
            (Flags::BLOCKING, "blocking"),
        ];
        let flags = flags.into_iter().filter(|(flag, _)| self.flags.has(*flag));
        Categories::of_names(flags.map(|(_, name)| name).chain([speed, group]))
    }
}
