//! The object store client shared by inputs and outputs.
//!
//! Endpoints and credentials come from the stores' standard environment variables
//! (`AWS_ACCESS_KEY_ID`, `AWS_ENDPOINT_URL`, `GOOGLE_SERVICE_ACCOUNT`,
//! `AZURE_STORAGE_ACCOUNT_NAME`, ..), and from the files that `settings` names. Tasks are blocking
//! code, so requests run on a small private runtime while the caller waits on a channel. That works
//! on any thread, including one of another runtime.

use std::future::Future;
use std::io::{self, Read};
use std::ops::Range;
use std::sync::mpsc::{Receiver, sync_channel};
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use object_store::path::Path;
use object_store::{GetOptions, ObjectStore};
use tokio::runtime::Runtime;
use tokio::task::AbortHandle;

mod azure;
mod client;
mod profile;
mod settings;

pub(crate) use azure::{CopyStatus, copy_status};
use client::Client;

/// The size of one range request.
const RANGE_BYTES: u64 = 8 << 20;

/// Splits `s3://bucket/key` into `s3://bucket` and `key`.
///
/// # Errors
///
/// If the URL names no bucket.
pub fn split_url(location: &str) -> Result<(&str, &str), String> {
    let place = location.find("://").map(|at| at + 3);
    let bucket = place.and_then(|at| {
        let rest = &location[at..];
        let end = rest.find('/').unwrap_or(rest.len());
        (end > 0).then_some(at + end)
    });
    let end = bucket.ok_or("it names no bucket: write scheme://bucket/key")?;
    Ok((&location[..end], location[end..].trim_start_matches('/')))
}

/// Creates a client for a bucket (`s3://bucket`), which follows rotated credentials. `defaults`
/// supplies options that the environment does not set.
///
/// # Errors
///
/// If the URL, the store's variables or its profile files are invalid.
pub fn connect(
    bucket: &str,
    defaults: &'static [(&'static str, &'static str)],
) -> Result<Arc<dyn ObjectStore>, String> {
    // The client panics without a crypto provider. One that is already installed is fine.
    let _chosen = rustls::crypto::ring::default_provider().install_default();
    let url = url::Url::parse(&format!("{bucket}/")).map_err(|error| error.to_string())?;
    Ok(Arc::new(Client::new(url, defaults)?))
}

/// The runtime of all requests. It starts at first use, since most programs only use files.
///
/// # Errors
///
/// If its thread cannot be started.
pub fn runtime() -> io::Result<&'static Runtime> {
    static RUNTIME: OnceLock<io::Result<Runtime>> = OnceLock::new();
    let runtime = RUNTIME.get_or_init(|| {
        tokio::runtime::Builder::new_multi_thread()
            .worker_threads(1)
            .thread_name("objects")
            .enable_all()
            .build()
    });
    runtime.as_ref().map_err(|error| io::Error::new(error.kind(), error.to_string()))
}

/// A request in flight. Dropping it cancels the request.
#[derive(Debug)]
pub struct Pending<T> {
    answer: Receiver<object_store::Result<T>>,
    task: AbortHandle,
}

impl<T: Send + 'static> Pending<T> {
    /// Starts a request on the runtime.
    pub fn start(
        runtime: &Runtime,
        request: impl Future<Output = object_store::Result<T>> + Send + 'static,
    ) -> Self {
        let (sender, answer) = sync_channel(1);
        let task = runtime.spawn(async move {
            // The receiver is gone if the reader was dropped.
            let _unread = sender.send(request.await);
        });
        Self { answer, task: task.abort_handle() }
    }

    /// Blocks until the request is complete.
    ///
    /// # Errors
    ///
    /// If the request failed or panicked.
    pub fn wait(&self) -> object_store::Result<T> {
        let answer = self.answer.recv();
        answer.unwrap_or_else(|_| Err(failure("the request's task panicked")))
    }
}

impl<T> Drop for Pending<T> {
    fn drop(&mut self) {
        self.task.abort();
    }
}

pub(crate) fn failure(what: &'static str) -> object_store::Error {
    object_store::Error::Generic { store: "objects", source: what.into() }
}

/// The version of an object that all ranges of one read must come from.
#[derive(Clone, Debug)]
pub struct Version {
    len: Option<u64>,
    /// The `ETag` of the first response.
    tag: Arc<OnceLock<Option<String>>>,
}

impl Version {
    /// The version that the first response has. It must be of this length, if one is given.
    #[must_use]
    pub fn new(len: Option<u64>) -> Self {
        let tag = Arc::default();
        Self { len, tag }
    }
}

/// Starts fetching a range of an object.
pub fn fetch(
    runtime: &Runtime,
    store: &Arc<dyn ObjectStore>,
    path: &Path,
    version: &Version,
    range: Range<u64>,
) -> Pending<Bytes> {
    let (store, path, version) = (Arc::clone(store), path.clone(), version.clone());
    Pending::start(runtime, async move {
        let len = range.end - range.start;
        let options = GetOptions::new().with_range(Some(range));
        let found = store.get_opts(&path, options).await?;
        let tag = version.tag.get_or_init(|| found.meta.e_tag.clone());
        if *tag != found.meta.e_tag || version.len.is_some_and(|it| it != found.meta.size) {
            return Err(failure("the object has changed since it was opened"));
        }
        let bytes = found.bytes().await?;
        if bytes.len() as u64 == len {
            return Ok(bytes);
        }
        Err(failure("the object has become shorter since it was opened"))
    })
}

/// Reads a part of an object. One range is fetched ahead of the one that is read.
#[derive(Debug)]
pub struct ObjectReader {
    store: Arc<dyn ObjectStore>,
    runtime: &'static Runtime,
    path: Path,
    version: Version,
    /// The range that has not been requested yet.
    rest: Range<u64>,
    ahead: Option<Pending<Bytes>>,
    bytes: Bytes,
}

impl ObjectReader {
    /// Starts fetching `range` of the object.
    pub fn new(
        runtime: &'static Runtime,
        store: Arc<dyn ObjectStore>,
        path: Path,
        version: Version,
        range: Range<u64>,
    ) -> Self {
        let mut reader =
            Self { store, runtime, path, version, rest: range, ahead: None, bytes: Bytes::new() };
        reader.ask();
        reader
    }

    /// Requests the next range.
    fn ask(&mut self) {
        if self.rest.is_empty() {
            return;
        }
        let range = self.rest.start..self.rest.end.min(self.rest.start + RANGE_BYTES);
        self.rest.start = range.end;
        self.ahead = Some(fetch(self.runtime, &self.store, &self.path, &self.version, range));
    }
}

impl Read for ObjectReader {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        if self.bytes.is_empty() {
            let Some(ahead) = self.ahead.take() else {
                return Ok(0);
            };
            self.bytes = ahead.wait().map_err(io::Error::other)?;
            self.ask();
        }
        let count = self.bytes.len().min(into.len());
        into[..count].copy_from_slice(&self.bytes.split_to(count));
        Ok(count)
    }
}

#[cfg(test)]
mod tests {
    use object_store::ObjectStoreExt as _;

    use super::*;

    #[test]
    fn ranges_of_different_versions_are_not_combined() {
        let store: Arc<dyn ObjectStore> = Arc::new(object_store::memory::InMemory::new());
        let (runtime, path) = (runtime().unwrap(), Path::from("a"));
        let put = |text: &'static str| runtime.block_on(store.put(&path, text.into())).unwrap();
        let get = |version: &Version| fetch(runtime, &store, &path, version, 0..2).wait().ok();
        let opened = Version::new(None);
        put("old");
        assert_eq!(get(&opened).unwrap(), "ol");
        put("new");
        assert_eq!(get(&opened), None);
        assert_eq!(get(&Version::new(Some(3))).unwrap(), "ne");
        assert_eq!(get(&Version::new(Some(2))), None);
    }

    #[test]
    fn the_variables_of_azure_tools_are_translated() {
        let translated = |variables: &[(&str, &str)]| {
            let own =
                |(name, value): &(&str, &str)| (format!("AZURE_STORAGE_{name}"), (*value).into());
            let found = azure::aliases(&Vec::from_iter(variables.iter().map(own)));
            Vec::from_iter(found.iter().map(|(name, value)| format!("{} {value}", &name[14..])))
        };
        let text =
            "DefaultEndpointsProtocol=http;AccountName=a;AccountKey=k==;BlobEndpoint=http://h/a/;";
        let connection = ("CONNECTION_STRING", text);
        let all = ["ACCOUNT_NAME a", "ACCOUNT_KEY k==", "ENDPOINT http://h/a"];
        assert_eq!(translated(&[connection]), all);
        assert_eq!(translated(&[("ACCOUNT", "a"), ("KEY", "k==")]), all[..2]);
        assert!(translated(&[connection, ("KEY", "k"), ("ACCOUNT_NAME", "b")]).is_empty());
        for url in ["https://a.blob.example.org", "http://127.0.0.1:1/a"] {
            let text = format!("BlobEndpoint={url}/;SharedAccessSignature=sv=1&sig=x%3D");
            let expected = [all[0], "SAS_KEY sv=1&sig=x%3D", &format!("ENDPOINT {url}")];
            assert_eq!(translated(&[("CONNECTION_STRING", &text)]), expected);
        }
        let other_cloud = ("CONNECTION_STRING", "AccountName=a;EndpointSuffix=example.org");
        let found = translated(&[other_cloud, ("KEY", "k")]);
        assert_eq!(found, [all[0], "ENDPOINT https://a.blob.example.org"]);
    }

    #[test]
    fn urls_are_taken_apart() {
        let parts = |url: &'static str| split_url(url).unwrap();
        assert_eq!(parts("s3://bucket/a/b"), ("s3://bucket", "a/b"));
        assert_eq!(parts("gs://bucket"), ("gs://bucket", ""));
        assert!(split_url("s3:///a").is_err());
    }
}
