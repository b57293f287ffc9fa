//! The arguments and replies of `HELLO` and `AUTH`.

use resp::{Encoder, Protocol, parse_i64};

use crate::arguments::{is, quoted};
use crate::error::CommandError;

/// The version of Redis that the geo store reports. The database has more, and reports its own.
pub const REDIS_VERSION: &str = "7.2.0";

/// The reply to wrong credentials.
pub const WRONG_PASSWORD: CommandError =
    CommandError::fixed("WRONGPASS invalid username-password pair or user is disabled.");

/// The reply to `AUTH` without a user name, if the default user has no password.
pub const NO_PASSWORD: CommandError = CommandError::fixed(
    "ERR AUTH <password> called without any password configured for the default user. \
     Are you sure your configuration is correct?",
);

/// The reply to `HELLO` without credentials, if the client needs some.
pub const UNAUTHENTICATED: CommandError = CommandError::fixed(
    "NOAUTH HELLO must be called with the client already authenticated, otherwise the HELLO \
     <proto> AUTH <user> <pass> option can be used to authenticate the client and select the RESP \
     protocol version at the same time",
);

/// The arguments of `HELLO`.
#[expect(missing_debug_implementations, reason = "it holds a password")]
pub struct Hello<'a, Name> {
    /// The protocol from now on.
    pub protocol: Protocol,
    /// The client's new name.
    pub name: Option<Name>,
    /// A user name and a password.
    pub credentials: Option<(&'a [u8], &'a [u8])>,
}

impl<'a, Name> Hello<'a, Name> {
    /// Parses the words after the command's name.
    ///
    /// # Errors
    ///
    /// When they are invalid, or `parse_name` fails.
    pub fn parse(
        mut words: impl Iterator<Item = &'a [u8]>,
        current: Protocol,
        parse_name: impl Fn(&[u8]) -> Result<Name, CommandError>,
    ) -> Result<Self, CommandError> {
        let protocol = match words.next().map(parse_i64) {
            None => Ok(current),
            Some(Some(2)) => Ok(Protocol::Resp2),
            Some(Some(3)) => Ok(Protocol::Resp3),
            Some(Some(_)) => Err("NOPROTO unsupported protocol version"),
            Some(None) => Err("ERR Protocol version is not an integer or out of range"),
        };
        let (protocol, mut name, mut credentials) =
            (protocol.map_err(CommandError::fixed)?, None, None);
        while let Some(option) = words.next() {
            let invalid = || {
                CommandError::new(format!("ERR Syntax error in HELLO option '{}'", quoted(option)))
            };
            let word = words.next().ok_or_else(invalid)?;
            if is(option, "AUTH") {
                credentials = Some((word, words.next().ok_or_else(invalid)?));
            } else if is(option, "SETNAME") {
                name = Some(parse_name(word)?);
            } else {
                return Err(invalid());
            }
        }
        Ok(Self { protocol, name, credentials })
    }
}

/// Switches to a protocol, and answers the `HELLO` of a client.
pub fn write_greeting(protocol: Protocol, version: &str, client_id: u64, out: &mut Encoder<'_>) {
    out.switch(protocol);
    out.map(7);
    for text in ["server", "redis", "version", version, "proto"] {
        out.bulk(text.as_bytes());
    }
    out.integer(if protocol == Protocol::Resp3 { 3 } else { 2 });
    out.bulk(b"id");
    out.integer(client_id.cast_signed());
    for text in ["mode", "standalone", "role", "master", "modules"] {
        out.bulk(text.as_bytes());
    }
    out.array(0);
}
