//! `ACL`: users and their permissions. Changes to users wait for a commit: see `connection::auth`.

use accounts::commands::Categories;
use kv_commands::arguments::{is, text};
use kv_commands::{Lookup, Spec};
use kv_node::accounts::{Known, random_hex};
use resp::{Encoder, Request, parse_i64};

use super::help::write_help;
use crate::connection::{allows, explain};
use crate::error::CommandError;
use crate::session::{Flow, Frontend, Handlers, Session};

type Done = Result<Flow, CommandError>;

/// The most bits of a password from `GENPASS`.
const BITS_MAX: i64 = 4_096;

/// Bytes of a category's name that an error quotes.
const QUOTED_BYTES_MAX: usize = 128;

fn cat(session: &mut Session<'_>, request: &Request<'_>, out: &mut Encoder<'_>) -> Done {
    let Some(name) = request.get(2) else {
        let names = Categories::all_names();
        out.array(names.len());
        names.iter().for_each(|name| out.bulk(name.as_bytes()));
        return Ok(Flow::Continue);
    };
    if request.len() > 3 {
        return Err(CommandError::wrong_arity("acl|cat"));
    }
    let category = Categories::of_name(name).ok_or_else(|| {
        let quoted = text(&name[..name.len().min(QUOTED_BYTES_MAX)]);
        CommandError::new(format!("ERR Unknown category '{quoted}'"))
    })?;
    let all = session.frontend.commands.all();
    let is_in = |spec: &&&Spec| spec.categories().meet(category);
    let names: Vec<_> = all.iter().filter(is_in).map(|spec| spec.name).collect();
    out.array(names.len());
    names.iter().for_each(|name| out.bulk(name.as_bytes()));
    Ok(Flow::Continue)
}

fn whoami(session: &mut Session<'_>, _request: &Request<'_>, out: &mut Encoder<'_>) -> Done {
    let caller = session.client.caller.lock();
    out.optional_bulk(caller.who().map(|known| &*known.name));
    Ok(Flow::Continue)
}

fn users(session: &mut Session<'_>, _request: &Request<'_>, out: &mut Encoder<'_>) -> Done {
    let users = session.frontend.handle.admission().permissions().users();
    out.array(users.iter().len());
    users.iter().for_each(|known| out.bulk(&known.name));
    Ok(Flow::Continue)
}

fn list(session: &mut Session<'_>, _request: &Request<'_>, out: &mut Encoder<'_>) -> Done {
    let users = session.frontend.handle.admission().permissions().users();
    out.array(users.iter().len());
    for known in users.iter() {
        out.bulk(&[b"user ", &*known.name, b" ", &known.user.describe()].concat());
    }
    Ok(Flow::Continue)
}

fn getuser(session: &mut Session<'_>, request: &Request<'_>, out: &mut Encoder<'_>) -> Done {
    let users = session.frontend.handle.admission().permissions().users();
    let Some(known) = users.get(&request[2]) else {
        out.null();
        return Ok(Flow::Continue);
    };
    out.map(6);
    out.bulk(b"flags");
    let flags = known.user.flags();
    out.set(flags.len());
    flags.iter().for_each(|flag| out.bulk(flag.as_bytes()));
    out.bulk(b"passwords");
    out.array(known.user.passwords.len());
    let passwords = known.user.passwords.iter();
    passwords.for_each(|password| out.bulk(password.as_bytes()));
    let mut selectors = known.user.selectors();
    if let Some(root) = selectors.next() {
        write_selector(&root, out);
    }
    out.bulk(b"selectors");
    out.array(selectors.len());
    for selector in selectors {
        out.map(3);
        write_selector(&selector, out);
    }
    Ok(Flow::Continue)
}

fn write_selector(rules: &[Vec<u8>; 3], out: &mut Encoder<'_>) {
    for (name, rules) in ["commands", "keys", "channels"].iter().zip(rules) {
        out.bulk(name.as_bytes());
        out.bulk(rules);
    }
}

fn genpass(_session: &mut Session<'_>, request: &Request<'_>, out: &mut Encoder<'_>) -> Done {
    let bits = match request.get(2) {
        _ if request.len() > 3 => return Err(CommandError::wrong_arity("acl|genpass")),
        None => 256,
        Some(bits) => parse_i64(bits).ok_or(CommandError::NOT_AN_INTEGER)?,
    };
    if !(1..=BITS_MAX).contains(&bits) {
        return Err(CommandError::fixed(
            "ERR ACL GENPASS argument must be the number of bits for the output password, a positive number \
             up to 4096",
        ));
    }
    let digits = usize::try_from(bits).unwrap_or(0).div_ceil(4);
    out.bulk(random_hex(digits).as_bytes());
    Ok(Flow::Continue)
}

/// Users are kept by the cluster, so there is no file to load or save.
fn file(_session: &mut Session<'_>, _request: &Request<'_>, _out: &mut Encoder<'_>) -> Done {
    Err(CommandError::fixed(
        "ERR This Redis instance is not configured to use an ACL file. You may want to specify users via the \
         ACL SETUSER command and then issue a CONFIG REWRITE (assuming you have a Redis configuration file \
         set) in order to store users in the Redis configuration.",
    ))
}

fn log(session: &mut Session<'_>, request: &Request<'_>, out: &mut Encoder<'_>) -> Done {
    let count = match request.get(2) {
        _ if request.len() > 3 => return Err(CommandError::wrong_arity("acl|log")),
        None => 10,
        Some(word) if is(word, "RESET") => {
            session.frontend.denials.clear();
            out.ok();
            return Ok(Flow::Continue);
        }
        Some(count) => parse_i64(count).ok_or(CommandError::NOT_AN_INTEGER)?,
    };
    let entries = session.frontend.denials.list(usize::try_from(count).unwrap_or(0));
    out.array(entries.len());
    for entry in entries {
        let number = |number: u64| i64::try_from(number).unwrap_or(i64::MAX);
        out.map(10);
        out.bulk(b"count");
        out.integer(number(entry.count));
        for (name, value) in [
            ("reason", entry.reason.name().as_bytes()),
            ("context", entry.origin.name().as_bytes()),
            ("object", &entry.object),
            ("username", &entry.user),
        ] {
            out.bulk(name.as_bytes());
            out.bulk(value);
        }
        out.bulk(b"age-seconds");
        out.double(entry.last.elapsed().as_secs_f64());
        out.bulk(b"client-info");
        out.bulk(entry.client.as_bytes());
        for (name, value) in [
            ("entry-id", entry.id),
            ("timestamp-created", entry.created_ms),
            ("timestamp-last-updated", entry.updated_ms),
        ] {
            out.bulk(name.as_bytes());
            out.integer(number(value));
        }
    }
    Ok(Flow::Continue)
}

fn dryrun(session: &mut Session<'_>, request: &Request<'_>, out: &mut Encoder<'_>) -> Done {
    let frontend: &Frontend = session.frontend;
    let users = frontend.handle.admission().permissions().users();
    let known: &Known = users
        .get(&request[2])
        .ok_or_else(|| CommandError::new(format!("ERR User '{}' not found", text(&request[2]))))?;
    let wanted = request.skip(3);
    let Lookup::Known(command) = frontend.commands.lookup(&wanted) else {
        let name = text(&wanted[0]);
        return Err(CommandError::new(format!("ERR Command '{name}' not found")));
    };
    if !command.spec.accepts(wanted.len()) {
        return Err(CommandError::wrong_arity(command.spec.name));
    }
    match allows(frontend, known, command, &wanted) {
        Ok(()) => out.ok(),
        Err(_) if command.spec.flags.has(kv_commands::Flags::NO_AUTH) => out.ok(),
        Err(denied) => {
            let (why, reason, object) = explain(known, command, &wanted, denied);
            let (user, object) = (text(&known.name), text(&object));
            // An administrator may be told which key was denied.
            let why = match denied {
                accounts::rules::Denied::Command => why,
                accounts::rules::Denied::Key(_) => {
                    let what = reason.name();
                    format!("User {user} has no permissions to access the '{object}' {what}")
                }
            };
            out.bulk(why.as_bytes());
        }
    }
    Ok(Flow::Continue)
}

fn help(_session: &mut Session<'_>, _request: &Request<'_>, out: &mut Encoder<'_>) -> Done {
    let lines = [
        "CAT [<category>]",
        "    List all commands that belong to <category>, or all command categories",
        "    when no category is specified.",
        "DELUSER <username> [<username> ...]",
        "    Delete a list of users.",
        "DRYRUN <username> <command> [<arg> ...]",
        "    Returns whether the user can execute the given command without executing the command.",
        "GETUSER <username>",
        "    Get the user's details.",
        "GENPASS [<bits>]",
        "    Generate a secure 256-bit user password. The optional `bits` argument can",
        "    be used to specify a different size.",
        "LIST",
        "    Show users details in config file format.",
        "LOAD",
        "    Fails: the cluster keeps the users.",
        "LOG [<count> | RESET]",
        "    Show the ACL log entries of this node.",
        "SAVE",
        "    Fails: the cluster keeps the users.",
        "SETUSER <username> <attribute> [<attribute> ...]",
        "    Create or modify a user with the specified attributes.",
        "USERS",
        "    List all the registered usernames.",
        "WHOAMI",
        "    Return the current connection username.",
    ];
    write_help(out, "ACL", &lines);
    Ok(Flow::Continue)
}

pub(super) const HANDLERS: Handlers = &[
    ("acl|cat", cat),
    ("acl|dryrun", dryrun),
    ("acl|genpass", genpass),
    ("acl|getuser", getuser),
    ("acl|list", list),
    ("acl|load", file),
    ("acl|log", log),
    ("acl|save", file),
    ("acl|users", users),
    ("acl|whoami", whoami),
    ("acl|help", help),
];
