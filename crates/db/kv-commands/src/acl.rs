//! The replies of `ACL` that do not depend on where users are stored.

use accounts::commands::Categories;
use accounts::rules::{SelectorRules, User};
use resp::{Encoder, Request};

use crate::arguments::{integer, quoted};
use crate::error::CommandError;
use crate::reply::write_list;
use crate::spec::Spec;

/// The most bits of a password from `GENPASS`.
pub const BITS_MAX: usize = 4_096;

/// Answers `ACL CAT` for a server that has these commands.
///
/// # Errors
///
/// When the arguments are invalid.
pub fn write_categories<'s>(
    commands: impl Iterator<Item = &'s Spec>,
    request: &Request<'_>,
    out: &mut Encoder<'_>,
) -> Result<(), CommandError> {
    match request.get(2) {
        _ if request.len() > 3 => return Err(CommandError::wrong_arity("acl|cat")),
        None => write_list(Categories::all_names(), out),
        Some(name) => {
            let unknown = || CommandError::new(format!("ERR Unknown category '{}'", quoted(name)));
            let category = Categories::of_name(name).ok_or_else(unknown)?;
            write_list(commands.filter(|it| it.categories().meet(category)).map(|it| it.name), out);
        }
    }
    Ok(())
}

/// The hexadecimal digits that `ACL GENPASS` asks for; `None` unless it is 1 to [`BITS_MAX`] bits.
///
/// # Errors
///
/// When the arguments are invalid in another way.
pub fn password_digits(request: &Request<'_>) -> Result<Option<usize>, CommandError> {
    if request.len() > 3 {
        return Err(CommandError::wrong_arity("acl|genpass"));
    }
    let bits = usize::try_from(request.get(2).map_or(Ok(256), integer)?).unwrap_or(0);
    Ok((1..=BITS_MAX).contains(&bits).then(|| bits.div_ceil(4)))
}

/// A user's line in `ACL LIST`.
#[must_use]
pub fn line(name: &[u8], user: &User) -> Vec<u8> {
    [b"user ", name, b" ", &user.describe()].concat()
}

/// Answers `ACL GETUSER`.
pub fn write_user(user: Option<&User>, out: &mut Encoder<'_>) {
    let Some(user) = user else {
        return out.null();
    };
    let mut selectors = user.selectors().map(selector_fields);
    let root = selectors.next().unwrap_or_default();
    out.map(3 + root.len());
    out.bulk(b"flags");
    let flags = user.flags();
    out.set(flags.len());
    flags.iter().for_each(|flag| out.bulk(flag.as_bytes()));
    out.bulk(b"passwords");
    write_list(user.passwords.iter().map(|hash| hash.as_bytes()), out);
    write_fields(&root, out);
    out.bulk(b"selectors");
    out.array(selectors.len());
    for selector in selectors {
        out.map(selector.len());
        write_fields(&selector, out);
    }
}

/// Only a confined selector has the field `databases`: clients of Redis read the others by position.
fn selector_fields(rules: SelectorRules) -> Vec<(&'static str, Vec<u8>)> {
    let SelectorRules { commands, keys, channels, databases } = rules;
    let mut fields = vec![("commands", commands), ("keys", keys), ("channels", channels)];
    match &databases[..] {
        b"" => {}
        b"resetdbs" => fields.push(("databases", Vec::new())),
        _ => fields.push(("databases", databases)),
    }
    fields
}

fn write_fields(fields: &[(&str, Vec<u8>)], out: &mut Encoder<'_>) {
    for (name, rules) in fields {
        out.bulk(name.as_bytes());
        out.bulk(rules);
    }
}
