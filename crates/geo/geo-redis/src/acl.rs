//! The subcommands of `ACL`.

use accounts::commands::Categories;
use accounts::rules::Denied;
use resp::{Encoder, Request, parse_i64};

use crate::commands::{Command, NOT_AN_INTEGER, quoted, wrong_arity};
use crate::session::Action;
use crate::users::{Account, Users};

const GENPASS_BITS_MAX: usize = 4_096;

pub(crate) fn answer<'a>(
    users: &Users,
    name: &str,
    request: &Request<'a>,
    out: &mut Encoder<'_>,
) -> Result<Action<'a>, String> {
    let mut words = request.iter().skip(2);
    match (name, words.next()) {
        ("acl|setuser", Some(user)) => {
            return Ok(Action::SetUser(user, words.map(<[u8]>::to_vec).collect()));
        }
        ("acl|deluser", _) => return Ok(Action::RemoveUsers(request.iter().skip(2).collect())),
        ("acl|genpass" | "acl|cat", _) if request.len() > 3 => return Err(wrong_arity(name)),
        ("acl|genpass", bits) => {
            let bits = bits.map_or(Some(256), parse_i64).ok_or(NOT_AN_INTEGER)?;
            return match usize::try_from(bits) {
                Ok(bits @ 1..=GENPASS_BITS_MAX) => Ok(Action::Random(bits.div_ceil(4))),
                _ => Err(format!("ERR a password has 1 to {GENPASS_BITS_MAX} bits")),
            };
        }
        ("acl|cat", None) => write_list(out, Categories::all_names()),
        ("acl|cat", Some(word)) => {
            let unknown = || format!("ERR Unknown category '{}'", quoted(word));
            let category = Categories::of_name(word).ok_or_else(unknown)?;
            let commands = Command::all().filter(|it| it.categories().meet(category));
            write_list(out, &commands.map(|it| it.spec().name).collect::<Vec<_>>());
        }
        ("acl|getuser", Some(user)) => match users.get(user) {
            Some(account) => describe(account, out),
            None => out.null(),
        },
        ("acl|dryrun", Some(user)) => {
            let unknown = || format!("ERR User '{}' not found", quoted(user));
            dry_run(users.get(user).ok_or_else(unknown)?, &request.skip(3), out)?;
        }
        ("acl|users", _) => write_list(out, &users.iter().map(|it| &it.name).collect::<Vec<_>>()),
        _ => {
            let lines = users.iter();
            let lines = lines.map(|it| [b"user ", &*it.name, b" ", &it.user.describe()].concat());
            write_list(out, &lines.collect::<Vec<_>>());
        }
    }
    Ok(Action::Done)
}

fn dry_run(account: &Account, request: &Request<'_>, out: &mut Encoder<'_>) -> Result<(), String> {
    let command = Command::of(request)?;
    match account.check(command.0, request.get(1), command.keys(request)) {
        Ok(()) => out.ok(),
        Err(Denied::Key(at)) => {
            let (user, key) = (quoted(&account.name), quoted(&request[at]));
            out.bulk(
                format!("User {user} has no permissions to access the '{key}' key").as_bytes(),
            );
        }
        Err(denied) => out.bulk(account.explain(command.spec().name, denied).as_bytes()),
    }
    Ok(())
}

fn describe(account: &Account, out: &mut Encoder<'_>) {
    let write_selector = |rules: [Vec<u8>; 3], out: &mut Encoder<'_>| {
        for (name, rules) in ["commands", "keys", "channels"].iter().zip(rules) {
            out.bulk(name.as_bytes());
            out.bulk(&rules);
        }
    };
    out.map(6);
    out.bulk(b"flags");
    let flags = account.user.flags();
    out.set(flags.len());
    flags.iter().for_each(|flag| out.bulk(flag.as_bytes()));
    out.bulk(b"passwords");
    let hashes = account.user.passwords.iter().map(|it| it.as_bytes());
    write_list(out, &hashes.collect::<Vec<_>>());
    let mut selectors = account.user.selectors();
    if let Some(root) = selectors.next() {
        write_selector(root, out);
    }
    out.bulk(b"selectors");
    out.array(selectors.len());
    for selector in selectors {
        out.map(3);
        write_selector(selector, out);
    }
}

pub(crate) fn write_list(out: &mut Encoder<'_>, items: &[impl AsRef<[u8]>]) {
    out.array(items.len());
    items.iter().for_each(|item| out.bulk(item.as_ref()));
}
