//! `kontiki user`: managing users and their permissions.

use std::path::PathBuf;
use std::process::ExitCode;

use anyhow::{Context as _, Result};
use clap::{Args, Subcommand};
use cli_base::{note, say};
use kv::client::{User, UserScope};

use crate::client::{ClientArgs, committed};
use crate::error::Hint;
use crate::secret::new_password;

/// The default permissions: all keys and channels, but no administrative or dangerous commands.
const USUAL: [&str; 6] = ["allkeys", "allchannels", "+@all", "-@admin", "-@dangerous", "+info"];
/// The user that an unauthenticated client acts as.
pub(crate) const DEFAULT_USER: &str = "default";

/// Manage users and their permissions
///
/// They apply to Redis clients, gRPC, HTTP and the line protocol.
///
/// Clients on a node's own machine may do everything without a password, as the user `default`,
/// until the first administrator is added:
///
///   kontiki user add alice --admin
///   kontiki user list --user alice
///
/// Rules are those of Redis's `ACL SETUSER`, such as `~cache:*` or `+@read`.
#[derive(Args, Clone, Debug)]
#[command(verbatim_doc_comment)]
pub(crate) struct UserArgs {
    #[command(subcommand)]
    action: Action,
}

#[derive(Clone, Debug, Subcommand)]
enum Action {
    /// Add a user. The password comes from `KONTIKI_NEW_PASSWORD`, a file or a prompt.
    Add {
        /// The user name.
        name: String,
        /// ACL rules; put `--` before any that start with a hyphen [default: read and write all keys]
        rules: Vec<String>,
        /// Grant all permissions, including user management. The first administrator turns off the
        /// user `default`, so that every client must authenticate
        #[arg(long, conflicts_with = "rules")]
        admin: bool,
        /// A file whose first line is the new user's password
        #[arg(long, value_name = "FILE")]
        new_password_file: Option<PathBuf>,
        #[command(flatten)]
        client: ClientArgs,
    },
    /// List all users and their permissions.
    List {
        #[command(flatten)]
        client: ClientArgs,
    },
    /// Remove users and close their connections.
    Remove {
        /// The user names.
        #[arg(required = true)]
        names: Vec<String>,
        #[command(flatten)]
        client: ClientArgs,
    },
    /// Change a user's password. Sessions that used the old one end within a second.
    ///
    /// The new password comes from `KONTIKI_NEW_PASSWORD`, `--new-password-file` or a prompt. It
    /// replaces all passwords of the user. The manual's page `operations/users.md` describes
    /// passwords, how to rotate one without disconnecting clients, and how to replace a lost one.
    Passwd {
        /// The user name. Every user may change its own password.
        name: String,
        /// A file whose first line is the new password
        #[arg(long, value_name = "FILE")]
        new_password_file: Option<PathBuf>,
        #[command(flatten)]
        client: ClientArgs,
    },
    /// Apply ACL rules to a user.
    Allow {
        /// The user name.
        name: String,
        /// Such as `+@write`, `~cache:*`, `resetkeys`, `off`
        #[arg(required = true)]
        rules: Vec<String>,
        #[command(flatten)]
        client: ClientArgs,
    },
    /// Revoke the permission to run commands.
    Deny {
        /// The user name.
        name: String,
        /// Commands or their categories, such as `keys` or `@write`
        #[arg(required = true)]
        commands: Vec<String>,
        #[command(flatten)]
        client: ClientArgs,
    },
}

pub(crate) async fn run(args: UserArgs) -> Result<ExitCode> {
    match args.action {
        Action::Add { name, rules, admin, new_password_file, client } => {
            let permissions = match (admin, rules.iter().all(|it| it.starts_with("db="))) {
                (true, _) => words(&["allkeys", "allchannels", "+@all"]),
                (false, true) => [words(&USUAL), rules].concat(),
                (false, false) => rules,
            };
            let added = add(&client, &name, permissions, new_password_file.as_ref()).await?;
            if admin {
                close_default(&client, &added).await?;
            }
        }
        Action::List { client } => {
            for user in committed(client.connect()?.users().await)? {
                say!("{}", describe(&user));
            }
        }
        Action::Remove { names, client } => {
            let wanted = names.len() as u64;
            let removed = committed(client.connect()?.remove_users(names).await)?;
            say!("removed {removed} of {wanted}");
            return Ok(ExitCode::from(u8::from(removed == 0)));
        }
        Action::Passwd { name, new_password_file, client } => {
            let connection = client.connect()?;
            let password = new_password(new_password_file.as_ref(), &name)?;
            let rules = bytes(vec!["resetpass".to_owned(), format!(">{password}")]);
            committed(connection.set_user(&name, rules, UserScope::Present).await)?;
            say!("{name} has a new password; connections with the old one have ended");
        }
        Action::Allow { name, rules, client } => drop(change(&client, &name, rules).await?),
        Action::Deny { name, commands, client } => {
            let rules = commands.iter().map(|command| format!("-{command}"));
            if change(&client, &name, rules.collect()).await?.rights.len() > 1 {
                note!(
                    "note: the user's selectors are unchanged and may still allow these commands; \
                     `kontiki user allow NAME clearselectors` removes them"
                );
            }
        }
    }
    Ok(ExitCode::SUCCESS)
}

async fn add(
    client: &ClientArgs,
    name: &str,
    permissions: Vec<String>,
    password_file: Option<&PathBuf>,
) -> Result<User> {
    let connection = client.connect()?;
    let password = new_password(password_file, name)?;
    let rules = [words(&["on"]), vec![format!(">{password}")], permissions].concat();
    let added = committed(connection.set_user(name, bytes(rules), UserScope::New).await)?;
    say!("{}", describe(&added));
    if name.contains(':') {
        note!("warning: a name with a colon cannot sign in over gRPC or HTTP, or with `kontiki`");
    }
    Ok(added)
}

/// Turns off `default` if anonymous clients are administrators too.
async fn close_default(client: &ClientArgs, admin: &User) -> Result<()> {
    let failed = || {
        let hint = format!("run `kontiki user allow default off --user {}`", admin.name);
        Hint::new("the user is added, but anonymous clients may still be administrators", hint)
    };
    let users = committed(client.connect()?.users().await).with_context(failed)?;
    let is_open = |it: &User| it.on && it.needs_no_password && it.rights == admin.rights;
    if users.iter().any(|it| it.name == DEFAULT_USER && is_open(it)) {
        change(client, DEFAULT_USER, words(&["off"])).await.with_context(failed)?;
        note!(
            "Every client must now authenticate, also a scheduled backup: pass --user {}, or set \
             KONTIKI_USER and KONTIKI_PASSWORD_FILE, and with TLS also KONTIKI_TLS_DIR.",
            admin.name
        );
    }
    Ok(())
}

async fn change(client: &ClientArgs, name: &str, rules: Vec<String>) -> Result<User> {
    let connection = client.connect()?;
    let changed = connection.set_user(name, bytes(rules), UserScope::Present);
    let user = committed(changed.await)?;
    say!("{}", describe(&user));
    Ok(user)
}

fn words(words: &[&str]) -> Vec<String> {
    words.iter().map(|&word| word.to_owned()).collect()
}

fn bytes(rules: Vec<String>) -> Vec<bytes::Bytes> {
    rules.into_iter().map(Into::into).collect()
}

/// One line of output: name, login method and permissions.
fn describe(user: &User) -> String {
    let how = match (user.on, user.needs_no_password, user.passwords) {
        (false, ..) => "off".to_owned(),
        (true, true, _) => "on, without a password".to_owned(),
        (true, false, 0) => "on, certificate only: it has no password".to_owned(),
        (true, false, 1) => "on".to_owned(),
        (true, false, count) => format!("on, {count} passwords"),
    };
    format!("{}  {how}  {}", user.name, user.rights.join("  or  "))
}
