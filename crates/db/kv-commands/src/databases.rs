//! Numbered databases: the qualification of a request's keys, and the commands that name a database.
//!
//! A frontend qualifies each request of a client that has selected a database other than 0. All
//! later stages see ordinary keys. See [`kv_core::database`].

use std::borrow::Cow;

use accounts::commands::Categories;
use accounts::rules::Databases;
use bytes::BytesMut;
use kv_core::collections::{Call, Op};
use kv_core::database::{self, DATABASES, SERVICES, split};
use kv_core::{Batch, Command, DatabaseCommand};
use resp::{Request, encode_request, parse_i64};

use crate::arguments::{from, integer, is, is_key, key};
use crate::error::CommandError;
use crate::flags::{Flags, Keys};
use crate::reply::Shape;
use crate::role::Role;
use crate::spec::{Handler, Spec};
use crate::table::{CommandTable, Lookup};

const OUT_OF_RANGE: CommandError = CommandError::fixed("ERR DB index is out of range");

const COPY: &Op = Op::named("copy");
const MOVE: &Op = Op::named("move");

/// Parses the number of a database.
///
/// # Errors
///
/// When it is not one.
pub fn number(text: &[u8]) -> Result<u8, CommandError> {
    in_range(integer(text)?)
}

fn in_range(number: i64) -> Result<u8, CommandError> {
    let number = u8::try_from(number).ok();
    number.filter(|it| *it < DATABASES).ok_or(OUT_OF_RANGE)
}

/// A request as it runs in a database, encoded; `None` if it stays as it is.
#[must_use]
pub fn qualified(database: u8, table: &CommandTable, request: &Request<'_>) -> Option<BytesMut> {
    let (arguments, mut encoded) = (qualify(database, table, request)?, BytesMut::new());
    encode_request(&mut encoded, &arguments);
    Some(encoded)
}

/// The arguments of a request in a database; `None` if they stay as they are. Qualifying them again
/// changes nothing.
///
/// Locks and channels belong to no database, and a script's calls are qualified one by one.
#[must_use]
pub fn qualify<'a>(
    database: u8,
    table: &CommandTable,
    request: &Request<'a>,
) -> Option<Vec<Cow<'a, [u8]>>> {
    let mut skipped = 0;
    let (spec, inner) = loop {
        let inner = Some(request.skip(skipped)).filter(|it| database != 0 && !it.is_empty())?;
        let Lookup::Known(command) = table.lookup(&inner) else {
            return None;
        };
        match command.spec.prefix_len() {
            Some(len) => skipped += len,
            None => break (command.spec, inner),
        }
    };
    if spec.flags.has(Flags::UNQUALIFIED) || !spec.accepts(inner.len()) {
        return None;
    }
    let mut arguments: Vec<_> = request.iter().map(Cow::Borrowed).collect();
    for at in spec.key_positions(&inner) {
        arguments[skipped + at] = database::qualify(database, &inner[at]).into_vec().into();
    }
    // `FLUSHDB` has no key, so an empty qualified key carries its database number.
    if spec.role == Role::FlushDatabase && split(&inner[inner.len() - 1]).0 == 0 {
        arguments.push(database::qualify(database, b"").into_vec().into());
    }
    Some(arguments)
}

/// Whether a command's keys belong to databases, unlike the names of locks and channels.
#[must_use]
pub const fn has_qualified_keys(spec: &Spec) -> bool {
    !spec.flags.has(Flags::UNQUALIFIED) && spec.prefix_len().is_none()
}

/// The databases that a qualified request uses besides those of its keys. `selected` is the
/// client's, if it is known.
#[must_use]
pub fn used_without_keys(spec: &Spec, request: &Request<'_>, selected: Option<u8>) -> Databases {
    let named = |at: usize| request.get(at).and_then(|it| number(it).ok());
    let works_on_selected = spec.runs_script()
        || matches!(spec.handler, Handler::Listing(_))
        || has_qualified_keys(spec)
            && spec.categories().meet(Categories::of_names(["keyspace", "read"]))
            && spec.key_positions(request).next().is_none();
    let used = match spec.role {
        Role::Select => [named(1), None],
        Role::SwapDatabases => [named(1), named(2)],
        Role::FlushDatabase => [Some(split(&request[request.len() - 1]).0), None],
        _ if spec.op.is_some_and(|op| op.name == MOVE.name) => [named(2), None],
        _ if spec.op.is_some_and(|op| op.name == COPY.name) => {
            [copy_options(request).ok().map(|(database, _)| database), None]
        }
        _ => [selected.filter(|_| works_on_selected), None],
    };
    used.into_iter().flatten().fold(Databases::NONE, Databases::with)
}

fn check_flush_options(request: &Request<'_>, count: usize) -> Result<(), CommandError> {
    let is_valid =
        count == 1 || count == 2 && (is(&request[1], "ASYNC") || is(&request[1], "SYNC"));
    is_valid.then_some(()).ok_or(CommandError::SYNTAX)
}

fn flushall(request: &Request<'_>, batch: &mut Batch) -> Result<Shape, CommandError> {
    check_flush_options(request, request.len())?;
    batch.push(&Command::Clear);
    Ok(Shape::Plain)
}

fn flushdb(request: &Request<'_>, batch: &mut Batch) -> Result<Shape, CommandError> {
    let (database, _) = split(&request[request.len() - 1]);
    check_flush_options(request, request.len() - usize::from(database != 0))?;
    batch.push(&Command::Database(DatabaseCommand::Flush(in_range(database.into())?)));
    Ok(Shape::Plain)
}

fn swapdb(request: &Request<'_>, batch: &mut Batch) -> Result<Shape, CommandError> {
    let parse = |at, which| {
        let number = parse_i64(&request[at]).filter(|it| i32::try_from(*it).is_ok());
        number.ok_or_else(|| CommandError::new(format!("ERR invalid {which} DB index")))
    };
    let (first, second) = (parse(1, "first")?, parse(2, "second")?);
    let swap = DatabaseCommand::Swap(in_range(first)?, in_range(second)?);
    batch.push(&Command::Database(swap));
    Ok(Shape::Plain)
}

/// Adds a call whose second key is `name` in a database.
fn push_transfer(
    (op, source): (&'static Op, &[u8]),
    (database, name): (u8, &[u8]),
    option: Option<&[u8]>,
    batch: &mut Batch,
) -> Result<Shape, CommandError> {
    let target = database::qualify(database, name);
    if [source, &target].iter().any(|key| split(key).0 == SERVICES) {
        return Err(OUT_OF_RANGE);
    }
    if !is_key(&target) {
        return Err(CommandError::KEY_TOO_LONG);
    }
    let arguments = [source, &target].into_iter().chain(option);
    batch.push(&Command::Call(Call::new(op, arguments, 0)));
    Ok(Shape::Plain)
}

fn move_key(request: &Request<'_>, batch: &mut Batch) -> Result<Shape, CommandError> {
    let (source, database) = (key(request, 1)?, number(&request[2])?);
    push_transfer((MOVE, source), (database, split(source).1), None, batch)
}

/// The database of the target of `COPY`, and the option `REPLACE`.
fn copy_options<'a>(request: &Request<'a>) -> Result<(u8, Option<&'a [u8]>), CommandError> {
    let (mut database, mut replace) = (split(&request[2]).0, None);
    let mut options = from(request, 3);
    while let Some(option) = options.next() {
        if is(option, "REPLACE") {
            replace = Some(option);
        } else {
            let named = options.next().filter(|_| is(option, "DB"));
            database = number(named.ok_or(CommandError::SYNTAX)?)?;
        }
    }
    Ok((database, replace))
}

fn copy(request: &Request<'_>, batch: &mut Batch) -> Result<Shape, CommandError> {
    let (database, replace) = copy_options(request)?;
    push_transfer((COPY, key(request, 1)?), (database, split(&request[2]).1), replace, batch)
}

pub(crate) const SPECS: &[Spec] = &[
    Spec::call(COPY, copy).docs("generic", "6.2.0", "Copies a value to another key."),
    Spec::call(MOVE, move_key).only_flags(Flags::WRITE.with(Flags::FAST)).keys(Keys::ONE).docs(
        "generic",
        "1.0.0",
        "Moves a key to another database.",
    ),
    Spec::write("swapdb", 3, swapdb).flags(Flags::FAST).role(Role::SwapDatabases).docs(
        "server",
        "4.0.0",
        "Exchanges the keys of two databases.",
    ),
    Spec::write("flushdb", -1, flushdb).role(Role::FlushDatabase).docs(
        "server",
        "1.0.0",
        "Deletes every key of the selected database.",
    ),
    Spec::write("flushall", -1, flushall).role(Role::FlushAll).docs(
        "server",
        "1.0.0",
        "Deletes every key.",
    ),
];
