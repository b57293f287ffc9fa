//! `ACL`: users and their permissions. Changes to users wait for a commit: see `connection::auth`.

use kv_commands::arguments::{is, text};
use kv_commands::databases::qualified;
use kv_commands::{Lookup, acl, write_list};
use kv_node::api::accounts::{Known, random_hex};
use resp::{Decoder, Encoder, Request, parse_i64};

use super::help::write_help;
use crate::connection::{allows, explain};
use crate::error::CommandError;
use crate::limits;
use crate::session::{Flow, Frontend, Handlers, Session};

type Done = Result<Flow, CommandError>;

fn cat(session: &mut Session<'_>, request: &Request<'_>, out: &mut Encoder<'_>) -> Done {
    acl::write_categories(session.frontend.commands.all().iter().copied(), request, out)?;
    Ok(Flow::Continue)
}

fn whoami(session: &mut Session<'_>, _request: &Request<'_>, out: &mut Encoder<'_>) -> Done {
    let caller = session.client.caller.lock();
    out.optional_bulk(caller.who().map(|known| &*known.name));
    Ok(Flow::Continue)
}

fn users(session: &mut Session<'_>, _request: &Request<'_>, out: &mut Encoder<'_>) -> Done {
    let users = session.frontend.handle.admission().permissions().users();
    write_list(users.iter().map(|known| &known.name), out);
    Ok(Flow::Continue)
}

fn list(session: &mut Session<'_>, _request: &Request<'_>, out: &mut Encoder<'_>) -> Done {
    let users = session.frontend.handle.admission().permissions().users();
    write_list(users.iter().map(|known| acl::line(&known.name, &known.user)), out);
    Ok(Flow::Continue)
}

fn getuser(session: &mut Session<'_>, request: &Request<'_>, out: &mut Encoder<'_>) -> Done {
    let users = session.frontend.handle.admission().permissions().users();
    acl::write_user(users.get(&request[2]).map(|known| &known.user), out);
    Ok(Flow::Continue)
}

fn genpass(_session: &mut Session<'_>, request: &Request<'_>, out: &mut Encoder<'_>) -> Done {
    let Some(digits) = acl::password_digits(request)? else {
        return Err(CommandError::fixed(
            "ERR ACL GENPASS argument must be the number of bits for the output password, a positive number \
             up to 4096",
        ));
    };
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
    let (database, mut decoder) = (session.client.database(), Decoder::new(limits::REQUEST));
    let encoded = qualified(database, &frontend.commands, &wanted);
    let in_database = encoded.as_deref().and_then(|it| decoder.decode(it).ok()?);
    let wanted = in_database.unwrap_or(wanted);
    match allows(frontend, known, Some(database), command, &wanted) {
        Ok(()) => out.ok(),
        Err(_) if command.spec.flags.has(kv_commands::Flags::NO_AUTH) => out.ok(),
        Err(denied) => {
            let (why, reason, object) = explain(known, command, &wanted, denied);
            let (user, object) = (text(&known.name), text(&object));
            // An administrator may be told which key was denied.
            let why = match denied {
                accounts::rules::Denied::Command => why,
                accounts::rules::Denied::Database => {
                    format!("User {user} has no permissions to access database {object}")
                }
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
