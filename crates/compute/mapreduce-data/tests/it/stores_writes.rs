//! The writes of the minimal object store: single puts, multipart uploads, copies and deletes, with
//! conditions.

use std::collections::BTreeMap;

use super::{Answer, Dialect, Objects, Request, STAMPS, decoded, error};

/// The parts of incomplete uploads, by upload ID.
pub(crate) type Uploads = BTreeMap<usize, BTreeMap<usize, Vec<u8>>>;

/// Headers that make a write conditional on the object not existing.
const CONDITIONS: [&str; 2] = ["if-none-match", "x-goog-if-generation-match"];
const SOURCES: [&str; 3] = ["x-amz-copy-source", "x-goog-copy-source", "x-ms-copy-source"];

/// A header that a gate adds to make an Azure copy asynchronous. It gives the number of polls until
/// the copy ends, and the result (`3 success`, `3 failed`, `3 aborted`).
const COPY_LATER: &str = "copy-later";

/// Asynchronous copies, by target.
pub(crate) type Copies = BTreeMap<String, Unfinished>;

/// A pending copy.
pub(crate) struct Unfinished {
    source: String,
    looks_left: u32,
    end: String,
}

/// The copy status that a `HEAD` request reports for an object.
pub(super) fn look(path: &str, copies: &mut Copies, objects: &mut Objects) -> String {
    let Some(copy) = copies.get_mut(path) else {
        return String::new();
    };
    let status = if copy.looks_left > 0 {
        copy.looks_left -= 1;
        "pending"
    } else if copy.end != "success" {
        copy.end.as_str()
    } else if let Some(bytes) = objects.get(&copy.source).cloned() {
        objects.insert(path.to_owned(), bytes);
        // The copy no longer depends on its source.
        path.clone_into(&mut copy.source);
        "success"
    } else {
        "failed"
    };
    format!("x-ms-copy-id: 1\r\nx-ms-copy-status: {status}\r\n")
}

pub(super) fn change(
    request: &Request,
    dialect: Dialect,
    objects: &mut Objects,
    uploads: &mut Uploads,
    copies: &mut Copies,
) -> Answer {
    let upload = request.parameter("uploadId").and_then(|id| id.parse().ok());
    match (request.method.as_str(), upload) {
        ("PUT", Some(upload)) => {
            let number = request.parameter("partNumber").unwrap().parse().unwrap();
            let parts = uploads.entry(upload).or_default();
            parts.insert(number, request.body.clone());
            // The client repeats a part's checksum when it completes the upload.
            let checksums = request.headers.iter().filter(|it| it.0.starts_with("x-amz-checksum-"));
            let echo = checksums.map(|(name, value)| format!("{name}: {value}\r\n"));
            ("200 OK", echo.chain([STAMPS.to_owned()]).collect(), Vec::new())
        }
        ("PUT", None) => put(request, dialect, objects, copies),
        ("POST", Some(upload)) => {
            let Some(parts) = uploads.remove(&upload) else {
                return error("404 Not Found", "NoSuchUpload");
            };
            objects.insert(request.path.clone(), parts.into_values().flatten().collect());
            document(
                "<CompleteMultipartUploadResult><ETag>1</ETag></CompleteMultipartUploadResult>",
            )
        }
        ("POST", None) if request.query.starts_with("uploads") => {
            let id = uploads.last_key_value().map_or(1, |(id, _)| id + 1);
            uploads.insert(id, BTreeMap::new());
            let result = "InitiateMultipartUploadResult";
            document(&format!("<{result}><UploadId>{id}</UploadId></{result}>"))
        }
        ("POST", None) if dialect == Dialect::Azure => remove_batch(request, objects),
        ("POST", None) => remove_many(request, objects),
        ("DELETE", Some(upload)) => {
            uploads.remove(&upload);
            done("204 No Content")
        }
        ("DELETE", None) => match objects.remove(&request.path) {
            Some(_) => done("204 No Content"),
            None => error("404 Not Found", "NoSuchKey"),
        },
        _ => error("405 Method Not Allowed", "MethodNotAllowed"),
    }
}

fn put(request: &Request, dialect: Dialect, objects: &mut Objects, copies: &mut Copies) -> Answer {
    let is_new = !objects.contains_key(&request.path);
    if !is_new && CONDITIONS.iter().any(|name| request.headers.contains_key(*name)) {
        return if dialect == Dialect::Azure {
            error("409 Conflict", "BlobAlreadyExists")
        } else {
            error("412 Precondition Failed", "PreconditionFailed")
        };
    }
    // Writing an object clears the status of any copy to it.
    copies.remove(&request.path);
    let Some(source) = SOURCES.iter().find_map(|name| request.headers.get(*name)) else {
        objects.insert(request.path.clone(), request.body.clone());
        return done("201 Created");
    };
    // `bucket/key`, or a whole URL.
    let source = source
        .split_once("://")
        .map_or(source.as_str(), |(_, rest)| rest.split_once('/').map_or("", |(_, path)| path));
    let source = format!("/{}", decoded(source));
    let later = request.headers.get(COPY_LATER);
    if let Some((looks, end)) = later.and_then(|text| text.split_once(' '))
        && dialect == Dialect::Azure
        && objects.contains_key(&source)
    {
        let copy = Unfinished { source, looks_left: looks.parse().unwrap(), end: end.to_owned() };
        copies.insert(request.path.clone(), copy);
        // The new blob exists immediately, but is empty.
        objects.insert(request.path.clone(), Vec::new());
        let head = format!("x-ms-copy-id: 1\r\nx-ms-copy-status: pending\r\n{STAMPS}");
        return ("202 Accepted", head, Vec::new());
    }
    match objects.get(&source).cloned() {
        Some(bytes) => {
            objects.insert(request.path.clone(), bytes);
            document("<CopyObjectResult><ETag>1</ETag></CopyObjectResult>")
        }
        None => error("404 Not Found", "NoSuchKey"),
    }
}

/// S3 takes a list of keys.
fn remove_many(request: &Request, objects: &mut Objects) -> Answer {
    let body = String::from_utf8(request.body.clone()).unwrap();
    let bucket = request.path.trim_end_matches('/');
    let keys = body.split("<Key>").skip(1);
    let mut removed = String::new();
    for key in keys.filter_map(|rest| rest.split("</Key>").next()) {
        objects.remove(&format!("{bucket}/{key}"));
        removed.push_str(&format!("<Deleted><Key>{key}</Key></Deleted>"));
    }
    document(&format!("<DeleteResult>{removed}</DeleteResult>"))
}

/// Azure takes a batch of complete subrequests, and replies in the same form.
fn remove_batch(request: &Request, objects: &mut Objects) -> Answer {
    let body = String::from_utf8(request.body.clone()).unwrap();
    let mut answers = String::new();
    let removals = body.lines().filter_map(|line| line.strip_prefix("DELETE "));
    for (id, removal) in removals.enumerate() {
        let path = removal.split([' ', '?']).next().unwrap();
        let status = match objects.remove(&decoded(path)) {
            Some(_) => "202 Accepted",
            None => "404 Not Found",
        };
        answers.push_str(&format!(
            "--b\r\nContent-Type: application/http\r\nContent-ID: {id}\r\n\r\n\
             HTTP/1.1 {status}\r\nx-ms-request-id: 1\r\n\r\n\r\n"
        ));
    }
    answers.push_str("--b--\r\n");
    let head = "Content-Type: multipart/mixed; boundary=b\r\n".to_owned();
    ("202 Accepted", head, answers.into_bytes())
}

fn done(status: &'static str) -> Answer {
    (status, STAMPS.to_owned(), Vec::new())
}

fn document(text: &str) -> Answer {
    let text = format!("<?xml version=\"1.0\"?>{text}");
    ("200 OK", STAMPS.to_owned(), text.into_bytes())
}
