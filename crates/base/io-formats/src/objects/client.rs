//! A store's client, which is built again when its settings change.
//!
//! Uploads to S3 carry a checksum, without which a bucket with Object Lock refuses them. Some other
//! stores with S3's interface refuse the checksum instead, and then get none.

use core::pin::Pin;
use std::collections::BTreeSet;
use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use async_trait::async_trait;
use object_store::aws::{AmazonS3Builder, AwsCredential};
use object_store::path::Path;
use object_store::{
    CopyOptions, CredentialProvider, Error, GetOptions, GetResult, ListResult, MultipartUpload,
    ObjectMeta, ObjectStore, PutMultipartOptions, PutOptions, PutPayload, PutResult, Result,
};
use tokio_stream::Stream;
use url::Url;

use super::settings::{SESSION_TOKEN, Settings, Source, is_s3};
use super::{azure, failure};

type Results<T> = Pin<Box<dyn Stream<Item = Result<T>> + Send>>;
type Defaults = &'static [(&'static str, &'static str)];

/// The buckets that have refused a checksum. A large upload has a client of its own, which would
/// otherwise retry that refusal for seconds.
static WITHOUT_CHECKSUMS: Mutex<BTreeSet<Url>> = Mutex::new(BTreeSet::new());

#[derive(Debug)]
pub(super) struct Client {
    url: Url,
    defaults: Defaults,
    source: Arc<Source>,
    built: Mutex<Built>,
}

/// The library's client, and what it was built from.
#[derive(Clone, Debug)]
struct Built {
    store: Arc<dyn ObjectStore>,
    settings: Arc<Settings>,
    sends_checksums: bool,
}

impl Client {
    pub(super) fn new(url: Url, defaults: Defaults) -> Result<Self, String> {
        let source = Arc::new(Source::new(url.scheme())?);
        let built = Built::new(&url, defaults, &source).map_err(|error| error.to_string())?;
        Ok(Self { url, defaults, source, built: Mutex::new(built) })
    }

    fn current(&self) -> Built {
        let (mut built, settings) = (lock(&self.built), self.source.latest());
        let is_current = Arc::ptr_eq(&built.settings, &settings)
            && built.sends_checksums == sends_checksums(&self.url, &settings);
        // A key file that is only half written does not parse. The next request tries again.
        if !is_current && let Ok(rebuilt) = Built::new(&self.url, self.defaults, &self.source) {
            *built = rebuilt;
        }
        built.clone()
    }

    /// Sends a request with a checksum, and again without one if the store does not know it.
    async fn upload<T, F>(&self, request: impl Fn(Arc<dyn ObjectStore>) -> F) -> Result<T>
    where
        F: Future<Output = Result<T>>,
    {
        let Built { store, sends_checksums, .. } = self.current();
        match request(store).await {
            Err(error) if sends_checksums && refuses_checksums(&error) => {}
            outcome => return outcome,
        }
        lock(&WITHOUT_CHECKSUMS).insert(self.url.clone());
        request(self.current().store).await
    }
}

impl Built {
    fn new(url: &Url, defaults: Defaults, source: &Arc<Source>) -> Result<Self> {
        let settings = source.latest();
        let sends_checksums = sends_checksums(url, &settings);
        let defaults = (defaults.iter().copied())
            .chain(settings.is_plain_http().then_some(("allow_http", "true")))
            .chain(sends_checksums.then_some(("checksum_algorithm", "sha256")));
        let defaults = defaults.map(|(name, value)| (name.to_owned(), value.to_owned()));
        // Later options override earlier ones.
        let options = defaults.chain(settings.variables.iter().cloned());
        let store = match url.scheme() {
            "az" => azure::connect(url, options)?,
            scheme if is_s3(scheme) && s3_keys(&settings).is_some() => {
                let mut builder = AmazonS3Builder::new().with_url(url.as_str());
                for (name, value) in options {
                    if let Ok(key) = name.to_ascii_lowercase().parse() {
                        builder = builder.with_config(key, value);
                    }
                }
                Arc::new(builder.with_credentials(Arc::<Source>::clone(source)).build()?)
            }
            _ => object_store::parse_url_opts(url, options)?.0.into(),
        };
        Ok(Self { store, settings, sends_checksums })
    }
}

/// A multipart upload stays with the client that began it, and may outlast a temporary key.
#[async_trait]
impl CredentialProvider for Source {
    type Credential = AwsCredential;

    async fn get_credential(&self) -> Result<Arc<AwsCredential>> {
        s3_keys(&self.latest()).map(Arc::new).ok_or_else(|| failure("the AWS keys are missing"))
    }
}

#[async_trait]
impl ObjectStore for Client {
    async fn put_opts(
        &self,
        path: &Path,
        payload: PutPayload,
        options: PutOptions,
    ) -> Result<PutResult> {
        let request = |store: Arc<dyn ObjectStore>| {
            let (payload, options) = (payload.clone(), options.clone());
            async move { store.put_opts(path, payload, options).await }
        };
        self.upload(request).await
    }

    async fn put_multipart_opts(
        &self,
        path: &Path,
        options: PutMultipartOptions,
    ) -> Result<Box<dyn MultipartUpload>> {
        let request = |store: Arc<dyn ObjectStore>| {
            let options = options.clone();
            async move { store.put_multipart_opts(path, options).await }
        };
        self.upload(request).await
    }

    async fn get_opts(&self, path: &Path, options: GetOptions) -> Result<GetResult> {
        self.current().store.get_opts(path, options).await
    }

    fn delete_stream(&self, paths: Results<Path>) -> Results<Path> {
        self.current().store.delete_stream(paths)
    }

    fn list(&self, prefix: Option<&Path>) -> Results<ObjectMeta> {
        self.current().store.list(prefix)
    }

    fn list_with_offset(&self, prefix: Option<&Path>, offset: &Path) -> Results<ObjectMeta> {
        self.current().store.list_with_offset(prefix, offset)
    }

    async fn list_with_delimiter(&self, prefix: Option<&Path>) -> Result<ListResult> {
        self.current().store.list_with_delimiter(prefix).await
    }

    async fn copy_opts(&self, from: &Path, to: &Path, options: CopyOptions) -> Result<()> {
        self.current().store.copy_opts(from, to, options).await
    }
}

impl fmt::Display for Client {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.url.fmt(formatter)
    }
}

fn s3_keys(settings: &Settings) -> Option<AwsCredential> {
    Some(AwsCredential {
        key_id: settings.get("AWS_ACCESS_KEY_ID")?.to_owned(),
        secret_key: settings.get("AWS_SECRET_ACCESS_KEY")?.to_owned(),
        token: settings.get(SESSION_TOKEN).or_else(|| settings.get("AWS_TOKEN")).map(str::to_owned),
    })
}

fn sends_checksums(url: &Url, settings: &Settings) -> bool {
    let choice = settings.get("AWS_REQUEST_CHECKSUM_CALCULATION");
    is_s3(url.scheme())
        && !choice.is_some_and(|it| it.eq_ignore_ascii_case("when_required"))
        && !lock(&WITHOUT_CHECKSUMS).contains(url)
}

/// Whether a store does not know the headers of a checksum, as opposed to finding it wrong.
fn refuses_checksums(error: &Error) -> bool {
    let text = error.to_string().to_ascii_lowercase();
    let reasons = ["notimplemented", "not implemented", "unsupported", "not supported"];
    text.contains("x-amz-checksum") && reasons.iter().any(|reason| text.contains(reason))
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
