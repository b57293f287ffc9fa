//! Parses a line into a request.

use kv_core::limits::KEY_BYTES_MAX;
use thiserror::Error;

use super::limits::LINE_BYTES_MAX;

/// A valid request.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Request<'a> {
    /// Appends a value to the key's values.
    Put { key: &'a [u8], value: &'a [u8] },
    /// Answers with the key's values.
    Get { key: &'a [u8] },
    /// Removes the key with its values.
    Delete { key: &'a [u8] },
    /// Removes the first value that is `old`, if there is one, and adds `new`.
    Update { key: &'a [u8], old: &'a [u8], new: &'a [u8] },
    /// Authenticates the connection.
    Auth { name: &'a [u8], password: &'a [u8] },
}

/// Why a line is invalid. The messages contain no colon, which is how clients tell them from
/// values.
#[derive(Clone, Copy, Debug, Eq, Error, PartialEq)]
pub(super) enum ParseError {
    #[error("it is empty")]
    Empty,
    #[error("unknown request; use Put, Get, Delete or Update, followed by a colon")]
    Unknown,
    #[error("Put takes a key and a value, so the line has two colons")]
    Put,
    #[error("Get takes a key, so the line has one colon")]
    Get,
    #[error("Delete takes a key, so the line has one colon")]
    Delete,
    #[error("Update takes a key, an old value and a new one, so the line has three colons")]
    Update,
    #[error("Auth takes a user and a password, so the line has two colons")]
    Auth,
    #[error("the key is empty")]
    NoKey,
    #[error("the key is longer than {KEY_BYTES_MAX} bytes")]
    LongKey,
    #[error("it is longer than {LINE_BYTES_MAX} bytes")]
    TooLong,
    #[error("it ended without a newline, so it was not executed")]
    Unfinished,
    /// An HTTP request. A web page can make a browser send one to its victim's port, with commands
    /// in the body.
    #[error("this port does not serve HTTP")]
    Http,
}

/// Parses a line without its newline. Request names are case-insensitive.
pub(super) fn parse(line: &[u8]) -> Result<Request<'_>, ParseError> {
    let mut fields = line.split(|&byte| byte == b':');
    let word = fields.next().unwrap_or_default();
    let is = |request: &str| word.eq_ignore_ascii_case(request.as_bytes());
    if is("auth") {
        // A password may contain colons.
        let mut fields = line.splitn(3, |&byte| byte == b':').skip(1);
        return match (fields.next(), fields.next()) {
            (Some(name), Some(password)) => Ok(Request::Auth { name, password }),
            _ => Err(ParseError::Auth),
        };
    }
    let arguments: [Option<&[u8]>; 4] = core::array::from_fn(|_| fields.next());
    let (key, request) = match arguments {
        [Some(key), Some(value), None, _] if is("put") => (key, Request::Put { key, value }),
        _ if is("put") => return Err(ParseError::Put),
        [Some(key), None, ..] if is("get") => (key, Request::Get { key }),
        _ if is("get") => return Err(ParseError::Get),
        [Some(key), None, ..] if is("delete") => (key, Request::Delete { key }),
        _ if is("delete") => return Err(ParseError::Delete),
        [Some(key), Some(old), Some(new), None] if is("update") => {
            (key, Request::Update { key, old, new })
        }
        _ if is("update") => return Err(ParseError::Update),
        _ if line.is_empty() => return Err(ParseError::Empty),
        // A request line may have been too long to be parsed.
        _ if is_http(line) || is("host") => return Err(ParseError::Http),
        _ => return Err(ParseError::Unknown),
    };
    match key.len() {
        0 => Err(ParseError::NoKey),
        1..=KEY_BYTES_MAX => Ok(request),
        _ => Err(ParseError::LongKey),
    }
}

/// Whether this is an HTTP request line, which ends with the version.
fn is_http(line: &[u8]) -> bool {
    let version = line.rsplit(|&byte| byte == b' ').next();
    version.is_some_and(|version| version.starts_with(b"HTTP/"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_are_understood() {
        let (key, value) = (&b"key_0 1"[..], &b"a value\t\xff\r"[..]);
        for (line, request) in [
            (&b"Put:key_0 1:a value\t\xff\r"[..], Request::Put { key, value }),
            (b"put:key_0 1:", Request::Put { key, value: b"" }),
            (b"Get:key_0 1", Request::Get { key }),
            (b"GET:key_0 1", Request::Get { key }),
            (b"Delete:key_0 1", Request::Delete { key }),
            (b"Update:key_0 1::x", Request::Update { key, old: b"", new: b"x" }),
        ] {
            assert_eq!(parse(line), Ok(request), "{}", line.escape_ascii());
        }
    }

    #[test]
    fn what_makes_no_sense_is_named() {
        for (line, error) in [
            ("", ParseError::Empty),
            (":", ParseError::Unknown),
            ("Put", ParseError::Put),
            ("Put:", ParseError::Put),
            ("Put:k", ParseError::Put),
            ("Put:k:a:b", ParseError::Put),
            ("Put::v", ParseError::NoKey),
            ("Get", ParseError::Get),
            ("Get:", ParseError::NoKey),
            ("Get:k:", ParseError::Get),
            ("Delete:k:v", ParseError::Delete),
            ("Update:k:old", ParseError::Update),
            ("Update:k:old:new:", ParseError::Update),
            (" Get:k", ParseError::Unknown),
            ("put,k,v", ParseError::Unknown),
            ("Host: 127.0.0.1", ParseError::Http),
            ("POST /Put:k:v HTTP/1.1", ParseError::Http),
        ] {
            assert_eq!(parse(line.as_bytes()), Err(error), "{line:?}");
            assert!(!error.to_string().contains(':'), "{error}");
        }
        let long = "x".repeat(KEY_BYTES_MAX);
        assert!(parse(format!("Get:{long}").as_bytes()).is_ok());
        let line = format!("Get:{long}x");
        assert_eq!(parse(line.as_bytes()), Err(ParseError::LongKey));
    }
}
