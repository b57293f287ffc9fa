//! Classifies the object store library's multi-line errors into short ones by cause.

use std::io::{self, Read};

use object_store::Error;
use object_store::client::HttpError;
use stdx::error::chain;

use crate::objects::ObjectReader;
use crate::storage::StorageError;

/// The text that precedes the HTTP status in the library's errors.
const STATUS: &str = "non-2xx status code: ";
/// Cloud metadata endpoints, which the library queries if it was given no credentials.
const METADATA_HOSTS: [&str; 3] = ["169.254.169.254", "169.254.170.2", "metadata.google.internal"];

/// The length at which a store's explanation is cut.
const MESSAGE_CHARS_MAX: usize = 500;

/// Classifies an error of the object store at `location`.
#[must_use]
pub fn explain(location: &str, error: &Error) -> StorageError {
    let text = error.to_string();
    let location = location.to_owned();
    let is_throttled = text.contains(&format!("{STATUS}429"));
    if METADATA_HOSTS.iter().any(|host| text.contains(host)) && !is_throttled {
        let reason = "the environment names no credentials, and this machine has none".to_owned();
        return StorageError::Refused { location, reason };
    }
    if let Error::NotImplemented { .. } | Error::NotSupported { .. } = error {
        let reason = text;
        return StorageError::Unsupported { location, reason };
    }
    let (reason, status) = match text.rsplit_once(STATUS) {
        Some((_, answer)) => (short(answer), answer.get(..3).and_then(|s| s.parse().ok())),
        None => (innermost(error), None),
    };
    // The codes of S3 and Google Cloud Storage, and of Azure.
    let is_object_missing = text.contains("NoSuchKey") || text.contains("BlobNotFound");
    match status {
        Some(401 | 403) => StorageError::Refused { location, reason },
        Some(404) if !is_object_missing => StorageError::NoBucket { location, reason },
        Some(408 | 429 | 500..) => StorageError::Away { location, reason },
        None if is_network(error) => StorageError::Away { location, reason },
        _ => StorageError::Failed { location, reason },
    }
}

/// Classifies the errors of a reader of the object at `location`.
#[must_use]
pub fn explained(location: &str, reader: ObjectReader) -> Box<dyn Read> {
    let location = location.to_owned();
    Box::new(Explained { location, reader })
}

/// A reader whose errors are classified as [`StorageError`]s.
struct Explained {
    location: String,
    reader: ObjectReader,
}

impl Read for Explained {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        self.reader.read(into).map_err(|error| match error.downcast() {
            Ok(error) => io::Error::other(explain(&self.location, &error)),
            Err(error) => error,
        })
    }
}

/// Shortens a status and an XML error document to `403 Forbidden, AccessDenied: Access Denied`.
fn short(answer: &str) -> String {
    let (status, body) = answer.split_once(": ").unwrap_or((answer, ""));
    let element = |name: &str| {
        let (_, rest) = body.split_once(&format!("<{name}>"))?;
        // Azure appends lines with the request's id and time.
        rest.split_once(&format!("</{name}>"))?.0.trim().lines().next()
    };
    let code = element("Code").map(|code| format!(", {code}"));
    let message = element("Message").map(|message| {
        let entities =
            [("&lt;", "<"), ("&gt;", ">"), ("&quot;", "\""), ("&apos;", "'"), ("&amp;", "&")];
        let unescape = |text: String, (entity, character)| text.replace::<&str>(entity, character);
        entities.into_iter().fold(format!(": {message:.MESSAGE_CHARS_MAX$}"), unescape)
    });
    [status.trim().to_owned()].into_iter().chain(code).chain(message).collect()
}

fn innermost(error: &Error) -> String {
    chain(error).last().unwrap_or(error).to_string()
}

fn is_network(error: &Error) -> bool {
    chain(error).any(<dyn std::error::Error>::is::<HttpError>)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn generic(text: &str) -> Error {
        Error::Generic { store: "S3", source: text.into() }
    }

    #[test]
    fn errors_become_one_line_that_names_whose_trouble_it_is() {
        let said = |text: &str| explain("s3://b/out", &generic(text));
        let answer = |status: &str, code: &str| {
            said(&format!(
                "Error performing PUT http://x/b/out in 1ms - Server returned non-2xx status code: \
                 {status}: <?xml?><Error><Code>{code}</Code><Message>It&apos;s so.\nId:1</Message></Error>"
            ))
        };
        let refused = answer("403 Forbidden", "InvalidAccessKeyId");
        assert_eq!(
            refused.to_string(),
            "access to s3://b/out was refused (403 Forbidden, InvalidAccessKeyId: It's so.)"
        );
        assert!(refused.advice().unwrap().contains("AWS_ACCESS_KEY_ID"));
        let missing = answer("404 Not Found", "NoSuchBucket");
        assert!(matches!(missing, StorageError::NoBucket { .. }));
        for code in ["NoSuchKey", "BlobNotFound"] {
            let missing = answer("404 Not Found", code);
            assert!(matches!(missing, StorageError::Failed { .. }));
        }
        assert!(answer("503 Service Unavailable", "SlowDown").is_passing());
        assert!(!answer("400 Bad Request", "EntityTooLarge").is_passing());
        let alone = said("Error performing PUT http://169.254.169.254/latest/api/token in 1s");
        assert!(alone.to_string().contains("no credentials"), "{alone}");
    }
}
