//! A minimal local object store with the dialects of S3, Google Cloud Storage and Azure: metadata,
//! range reads, paged listings and writes. It refuses requests without its key and counts the
//! others.

use std::collections::BTreeMap;
use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};
use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::thread;

#[path = "stores_writes.rs"]
mod writes;

/// The credential for all requests: S3's key, Google's token, Azure's account.
pub(crate) const KEY: &str = "test-key";
/// A request to which the gate adds this header is executed, but answered with an error.
pub(crate) const FAIL_AFTERWARDS: &str = "fail-afterwards";
/// Small enough that small tests get several pages.
const PAGE_OBJECTS: usize = 2;

/// Buckets, and the objects in them, by `/bucket/key`.
type Objects = BTreeMap<String, Vec<u8>>;

/// A hook that runs before each request is answered. It may block, modify the request, or close the
/// connection by returning `false`.
type Gate = Box<dyn Fn(&mut Request) -> bool + Send + Sync>;

/// When the body of a response follows its headers.
#[derive(Clone, Copy, Eq, PartialEq)]
pub(crate) enum Latency {
    /// After their delayed acknowledgement, which takes up to 40 ms.
    Nagle,
    /// At once.
    None,
}

/// A running store. Its listener thread runs until the process exits.
pub(crate) struct Store {
    address: SocketAddr,
    shared: Arc<Shared>,
}

struct Shared {
    objects: Mutex<Objects>,
    copies: Mutex<writes::Copies>,
    uploads: Mutex<writes::Uploads>,
    requests: AtomicU64,
    gate: Gate,
}

impl Store {
    pub(crate) fn start(gate: impl Fn(&mut Request) -> bool + Send + Sync + 'static) -> Self {
        Self::start_with(Latency::Nagle, gate)
    }

    pub(crate) fn start_with(
        latency: Latency,
        gate: impl Fn(&mut Request) -> bool + Send + Sync + 'static,
    ) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let store = Self {
            address: listener.local_addr().unwrap(),
            shared: Arc::new(Shared {
                objects: Mutex::default(),
                copies: Mutex::default(),
                uploads: Mutex::default(),
                requests: AtomicU64::new(0),
                gate: Box::new(gate),
            }),
        };
        let shared = Arc::clone(&store.shared);
        thread::spawn(move || {
            for stream in listener.incoming() {
                let shared = Arc::clone(&shared);
                thread::spawn(move || serve(&stream.unwrap(), latency, &shared));
            }
        });
        store
    }

    pub(crate) fn put(&self, path: &str, bytes: impl Into<Vec<u8>>) {
        let mut objects = self.shared.objects.lock().unwrap();
        objects.insert(format!("/{path}"), bytes.into());
    }

    pub(crate) fn get(&self, path: &str) -> Option<Vec<u8>> {
        let objects = self.shared.objects.lock().unwrap();
        objects.get(&format!("/{path}")).cloned()
    }

    /// The number of requests answered.
    pub(crate) fn requests(&self) -> u64 {
        self.shared.requests.load(Ordering::Relaxed)
    }

    /// The environment of a process that uses it, under any of the three schemes.
    pub(crate) fn environment(&self) -> Vec<(&'static str, String)> {
        environment(&self.url(), KEY)
    }

    pub(crate) fn url(&self) -> String {
        format!("http://{}", self.address)
    }
}

/// The credentials for all three kinds of store, with one address and one key.
pub(crate) fn environment(url: &str, key: &str) -> Vec<(&'static str, String)> {
    let pairs = [
        ("AWS_ENDPOINT_URL", url),
        ("AWS_ACCESS_KEY_ID", key),
        ("AWS_SECRET_ACCESS_KEY", "test"),
        ("AWS_REGION", "us-east-1"),
        ("GOOGLE_BASE_URL", url),
        ("GOOGLE_BEARER_TOKEN", key),
        ("AZURE_STORAGE_ENDPOINT", url),
        ("AZURE_STORAGE_ACCOUNT_NAME", key),
        ("AZURE_STORAGE_ACCOUNT_KEY", "dGVzdA=="),
        // Variables of other programs, which must not configure a store.
        ("ENDPOINT", "http://127.0.0.1:9"),
        ("TOKEN", "of something else"),
        ("BUCKET", "another"),
    ];
    let pairs = pairs.into_iter();
    pairs.map(|(name, value)| (name, value.to_owned())).collect()
}

pub(crate) struct Request {
    pub(crate) method: String,
    pub(crate) path: String,
    pub(crate) query: String,
    pub(crate) headers: BTreeMap<String, String>,
    pub(crate) body: Vec<u8>,
    /// The status, code and message with which the gate refuses it.
    pub(crate) refusal: Option<(&'static str, &'static str, &'static str)>,
}

impl Request {
    fn parameter(&self, name: &str) -> Option<String> {
        let pairs = self.query.split('&').filter_map(|pair| pair.split_once('='));
        let mut values = pairs.filter(|(known, _)| *known == name);
        values.next().map(|(_, value)| decoded(value))
    }
}

/// Serves a connection until the client closes it.
fn serve(stream: &TcpStream, latency: Latency, shared: &Shared) {
    if stream.set_nodelay(latency == Latency::None).is_err() {
        return;
    }
    let mut reader = BufReader::new(stream);
    while let Some(mut request) = read_request(&mut reader) {
        if !(shared.gate)(&mut request) {
            return;
        }
        let (mut status, headers, mut body) = answer(&request, shared);
        if request.headers.contains_key(FAIL_AFTERWARDS) {
            (status, _, body) = error("500 Internal Server Error", "InternalError");
        }
        let length = match request.method.as_str() {
            "HEAD" => String::new(),
            _ => format!("Content-Length: {}\r\n", body.len()),
        };
        let head = format!("HTTP/1.1 {status}\r\n{length}{headers}\r\n");
        let mut writer = stream;
        if writer.write_all(head.as_bytes()).and_then(|()| writer.write_all(&body)).is_err() {
            return;
        }
    }
}

fn read_request(reader: &mut BufReader<&TcpStream>) -> Option<Request> {
    let mut line = String::new();
    reader.read_line(&mut line).ok()?;
    let mut words = line.split_whitespace();
    let (method, target) = (words.next()?.to_owned(), words.next()?);
    let (path, query) = target.split_once('?').unwrap_or((target, ""));
    let (path, query) = (decoded(path), query.to_owned());
    let mut headers = BTreeMap::new();
    loop {
        let mut line = String::new();
        reader.read_line(&mut line).ok()?;
        let Some((name, value)) = line.trim_end().split_once(':') else {
            break;
        };
        headers.insert(name.to_ascii_lowercase(), value.trim().to_owned());
    }
    let length = headers.get("content-length");
    let length: usize = length.and_then(|text| text.parse().ok()).unwrap_or(0);
    let mut body = vec![0; length];
    reader.read_exact(&mut body).ok()?;
    Some(Request { method, path, query, headers, body, refusal: None })
}

/// `a%2Fb` is `a/b`.
fn decoded(text: &str) -> String {
    let mut bytes = Vec::new();
    let mut rest = text.as_bytes();
    while let Some((&byte, others)) = rest.split_first() {
        rest = others;
        let hex = (byte == b'%').then(|| rest.split_at_checked(2)).flatten();
        if let Some((digits, others)) = hex {
            let digits = core::str::from_utf8(digits).unwrap();
            bytes.push(u8::from_str_radix(digits, 16).unwrap());
            rest = others;
        } else {
            bytes.push(byte);
        }
    }
    String::from_utf8(bytes).unwrap()
}

type Answer = (&'static str, String, Vec<u8>);

/// The API dialect of a request.
#[derive(Clone, Copy, Eq, PartialEq)]
enum Dialect {
    /// Also Google's, which differs only in the signature.
    S3,
    Azure,
}

/// Detects the dialect from the signature; `None` if the request is unsigned.
fn dialect(request: &Request) -> Option<Dialect> {
    let text = request.headers.get("authorization")?;
    let aws = format!("AWS4-HMAC-SHA256 Credential={KEY}/");
    if text.starts_with(&aws) && text.contains("Signature=") || *text == format!("Bearer {KEY}") {
        return Some(Dialect::S3);
    }
    let azure = text.starts_with(&format!("SharedKey {KEY}:"));
    azure.then_some(Dialect::Azure)
}

fn answer(request: &Request, shared: &Shared) -> Answer {
    if let Some((status, code, message)) = request.refusal {
        let body = format!("<Error><Code>{code}</Code><Message>{message}</Message></Error>");
        return (status, String::new(), body.into_bytes());
    }
    let Some(dialect) = dialect(request) else {
        return error("403 Forbidden", "AccessDenied");
    };
    shared.requests.fetch_add(1, Ordering::Relaxed);
    let mut objects = shared.objects.lock().unwrap();
    let mut copies = shared.copies.lock().unwrap();
    let status = match request.method.as_str() {
        "HEAD" => writes::look(&request.path, &mut copies, &mut objects),
        _ => String::new(),
    };
    let found = objects.get(&request.path);
    match (request.method.as_str(), found) {
        ("GET", _) if request.query.contains("list") => list(request, &objects, dialect),
        ("HEAD", Some(bytes)) => {
            let head = format!("Content-Length: {}\r\n{status}{}", bytes.len(), version(bytes));
            ("200 OK", head, Vec::new())
        }
        ("GET", Some(bytes)) => read(request, bytes),
        ("HEAD", None) => ("404 Not Found", String::new(), Vec::new()),
        ("GET", None) => error("404 Not Found", "NoSuchKey"),
        _ => {
            let mut uploads = shared.uploads.lock().unwrap();
            writes::change(request, dialect, &mut objects, &mut uploads, &mut copies)
        }
    }
}

/// The metadata headers that clients expect for every object.
const STAMPS: &str = "ETag: \"1\"\r\nLast-Modified: Sat, 21 Nov 2026 00:00:00 GMT\r\n";

/// As [`STAMPS`], with a tag that depends on the content.
fn version(bytes: &[u8]) -> String {
    let tag = BuildHasherDefault::<DefaultHasher>::new().hash_one(bytes);
    STAMPS.replace("\"1\"", &format!("\"{tag}\""))
}

fn error(status: &'static str, code: &str) -> Answer {
    let body = format!("<?xml version=\"1.0\"?><Error><Code>{code}</Code></Error>");
    (status, String::new(), body.into_bytes())
}

/// `Range: bytes=3-7` is inclusive.
fn read(request: &Request, bytes: &[u8]) -> Answer {
    let range = request.headers.get("range").and_then(|text| {
        let (start, end) = text.strip_prefix("bytes=")?.split_once('-')?;
        Some((start.parse::<usize>().ok()?, end.parse::<usize>().ok()?))
    });
    let Some((start, end)) = range else {
        return ("200 OK", STAMPS.to_owned(), bytes.to_vec());
    };
    let end = bytes.len().min(end + 1);
    if start >= end {
        return error("416 Range Not Satisfiable", "InvalidRange");
    }
    let head = format!("Content-Range: bytes {start}-{}/{}\r\n{STAMPS}", end - 1, bytes.len());
    ("206 Partial Content", head, bytes[start..end].to_vec())
}

/// A page of the objects under a prefix.
fn list(request: &Request, objects: &Objects, dialect: Dialect) -> Answer {
    let bucket = format!("{}/", request.path.trim_end_matches('/'));
    let prefix = request.parameter("prefix").unwrap_or_default();
    let after = request.parameter("continuation-token").or_else(|| request.parameter("marker"));
    let after = after.unwrap_or_default();
    let mut page = String::new();
    let mut rest = objects
        .iter()
        .filter_map(|(path, bytes)| Some((path.strip_prefix(&bucket)?, bytes)))
        .filter(|(key, _)| key.starts_with(&prefix) && **key > *after)
        .peekable();
    let mut last = "";
    for (key, bytes) in rest.by_ref().take(PAGE_OBJECTS) {
        let size = bytes.len();
        let delimiter = request.parameter("delimiter");
        let folder_end = delimiter.and_then(|it| key[prefix.len()..].find(&it));
        let folder = folder_end.map(|end| &key[..=prefix.len() + end]);
        page.push_str(&match dialect {
            Dialect::S3 if folder.is_some() => {
                format!(
                    "<CommonPrefixes><Prefix>{}</Prefix></CommonPrefixes>",
                    folder.unwrap_or("")
                )
            }
            Dialect::S3 => format!(
                "<Contents><Key>{key}</Key><LastModified>2026-11-21T00:00:00.000Z</LastModified>\
                 <ETag>&quot;1&quot;</ETag><Size>{size}</Size></Contents>"
            ),
            Dialect::Azure => format!(
                "<Blob><Name>{key}</Name><Properties><Etag>1</Etag>\
                 <Last-Modified>Sat, 21 Nov 2026 00:00:00 GMT</Last-Modified>\
                 <Content-Length>{size}</Content-Length><Content-Type>text/plain</Content-Type>\
                 </Properties></Blob>"
            ),
        });
        last = key;
    }
    if dialect == Dialect::Azure {
        let next = if rest.peek().is_some() { last } else { "" };
        let body = format!(
            "<?xml version=\"1.0\"?><EnumerationResults><Blobs>{page}</Blobs>\
             <NextMarker>{next}</NextMarker></EnumerationResults>"
        );
        return ("200 OK", String::new(), body.into_bytes());
    }
    let more = if rest.peek().is_some() {
        format!(
            "<IsTruncated>true</IsTruncated><NextContinuationToken>{last}</NextContinuationToken>"
        )
    } else {
        "<IsTruncated>false</IsTruncated>".to_owned()
    };
    let body = format!("<?xml version=\"1.0\"?><ListBucketResult>{more}{page}</ListBucketResult>");
    ("200 OK", String::new(), body.into_bytes())
}
