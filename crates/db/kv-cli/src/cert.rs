//! `kontiki cert`: a cluster's own CA, and certificates for nodes and clients.

mod authority;
mod validity;

use std::path::PathBuf;
use std::process::ExitCode;

use anyhow::{Result, bail};
use clap::{Args, Subcommand};
use cli_base::{note, say};

pub(crate) use authority::{Authority, Holder};
pub(crate) use validity::Validity;

use crate::error::Hint;

/// Issue certificates for nodes and clients
///
/// This is for clusters that have no other certificate authority (CA).
///
/// Create the CA once, on any machine; its key never has to leave it. Each node and each client
/// gets a directory for --tls-dir:
///
///   kontiki cert init
///   kontiki cert node db1 10.0.0.1        then copy ./db1 to that machine
///   kontiki cert client alice             authenticates the user alice without a password
///
/// To renew a certificate, issue it again and overwrite the old files: nodes reload them within
/// ten seconds.
#[derive(Args, Clone, Debug)]
#[command(verbatim_doc_comment)]
pub(crate) struct CertArgs {
    #[command(subcommand)]
    action: Action,
}

#[derive(Clone, Debug, Subcommand)]
enum Action {
    /// Create a certificate authority.
    Init {
        #[command(flatten)]
        common: Common,
        /// Validity period: a number of days, or a duration such as 12h
        #[arg(
            long = "days",
            visible_alias = "validity",
            default_value = "3650",
            value_name = "DAYS"
        )]
        validity: Validity,
    },
    /// Issue a certificate for a node.
    Node {
        /// Host names and IP addresses that clients and other nodes dial; localhost is always added
        #[arg(required = true)]
        hosts: Vec<String>,
        #[command(flatten)]
        common: Common,
        /// Output directory [default: the first host name]
        #[arg(long, value_name = "DIR")]
        out: Option<PathBuf>,
        /// Validity period: a number of days, or a duration such as 12h
        #[arg(
            long = "days",
            visible_alias = "validity",
            default_value = "365",
            value_name = "DAYS"
        )]
        validity: Validity,
    },
    /// Issue a certificate for a user.
    Client {
        /// The user's name, as `kontiki user list` shows it
        name: String,
        #[command(flatten)]
        common: Common,
        /// Output directory [default: the user name]
        #[arg(long, value_name = "DIR")]
        out: Option<PathBuf>,
        /// Validity period: a number of days, or a duration such as 12h
        #[arg(
            long = "days",
            visible_alias = "validity",
            default_value = "365",
            value_name = "DAYS"
        )]
        validity: Validity,
    },
}

#[derive(Args, Clone, Debug)]
struct Common {
    /// Directory with the ca.crt and ca.key of the CA
    #[arg(long, default_value = "./kontiki-ca", value_name = "DIR")]
    ca: PathBuf,
}

pub(crate) fn run(args: CertArgs) -> Result<ExitCode> {
    match args.action {
        Action::Init { common, validity } => {
            Authority::make(&common.ca, validity)?;
            say!(
                "{} has a new CA, valid for {validity}. Keep its ca.key private: it can issue \
                 certificates for any node or user.",
                common.ca.display()
            );
        }
        Action::Node { hosts, common, out, validity } => {
            let holder = Holder::Node(&hosts);
            issue(&common, &hosts[0], out, &holder, validity)?;
        }
        Action::Client { name, common, out, validity } => {
            issue(&common, &name, out, &Holder::Client(&name), validity)?;
        }
    }
    Ok(ExitCode::SUCCESS)
}

fn issue(
    common: &Common,
    name: &str,
    out: Option<PathBuf>,
    holder: &Holder<'_>,
    validity: Validity,
) -> Result<()> {
    let out = match out {
        Some(out) => out,
        // The name must not be usable as a path.
        None if name.contains(['/', '\0']) || name.starts_with('.') => {
            bail!(Hint::new(
                format!("{name:?} cannot be used as a directory name"),
                "name one with --out"
            ));
        }
        None => PathBuf::from(name),
    };
    let authority = Authority::open(&common.ca)?;
    let outlived = authority.expires_within(validity)?;
    authority.issue(&out, holder, validity)?;
    if let Some(day) = outlived {
        note!(
            "warning: the CA expires first, on {day}; clients that use OpenSSL refuse this \
             certificate from then on"
        );
    }
    say!(
        "{} has a certificate for {name}, valid for {validity}: pass it to --tls-dir",
        out.display()
    );
    Ok(())
}
