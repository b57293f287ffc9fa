//! Azure Blob Storage, with the copy status that the library omits.
//!
//! `Copy Blob` returns `202` once a copy is accepted. The copy may still be "pending", and then
//! succeeds, fails or is aborted later. The new blob is empty until it succeeds. `Get Blob
//! Properties` reports the state in the header `x-ms-copy-status`. The library's `copy` returns at
//! the first response, and its `head` drops that header but passes user metadata on. So the header
//! is renamed to a metadata key with a hyphen, which no user's key can have.

use core::future::Future;
use core::pin::Pin;
use std::sync::Arc;

use object_store::azure::MicrosoftAzureBuilder;
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpRequest, HttpResponse, HttpService, ReqwestConnector,
};
use object_store::{Attribute, Attributes, ClientOptions, ObjectStore};
use url::Url;

/// The response header with the copy status.
const SAID: &str = "x-ms-copy-status";
/// The renamed header, which the library treats as metadata, and the resulting metadata key.
const HANDED_ON: &str = "x-ms-meta-kontiki-copy-status";
const NAME: &str = "kontiki-copy-status";

/// The status of the copy that targets an object.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum CopyStatus {
    /// The copy is in progress.
    Pending,
    /// The copy failed or was aborted.
    Failed,
    /// The copy succeeded, or there was none.
    Over,
}

/// Extracts the copy status from the attributes that `get_opts` returns.
pub(crate) fn copy_status(attributes: &Attributes) -> CopyStatus {
    let said = attributes.get(&Attribute::Metadata(NAME.into()));
    match said.map(AsRef::as_ref) {
        Some("pending") => CopyStatus::Pending,
        Some("failed" | "aborted") => CopyStatus::Failed,
        _ => CopyStatus::Over,
    }
}

/// The library's variables for those that Azure's own tools read. Sources may name different
/// accounts, so only one counts: the library's own, a connection string, or an account and its key.
pub(super) fn aliases(environment: &[(String, String)]) -> Vec<(String, String)> {
    let get = |name: &str| Some(&*environment.iter().find(|it| it.0 == name)?.1);
    if get("AZURE_STORAGE_ACCOUNT_NAME").is_some() {
        return Vec::new();
    }
    let connection = get("AZURE_STORAGE_CONNECTION_STRING");
    let field = |name: &str| {
        let mut fields = connection?.split(';').filter_map(|it| it.split_once('='));
        Some(fields.find(|it| it.0.trim().eq_ignore_ascii_case(name))?.1)
    };
    // With a shared access signature, only the endpoint names the account: in its host name, or
    // at an emulator in its path.
    let in_endpoint = field("BlobEndpoint").and_then(|url| {
        let place = url.split_once("://")?.1.trim_end_matches('/');
        Some(match place.split_once('/') {
            Some((_, path)) => path,
            None => place.split('.').next()?,
        })
    });
    let (account, key) = match connection {
        Some(_) => (field("AccountName").or(in_endpoint), field("AccountKey")),
        None => (get("AZURE_STORAGE_ACCOUNT"), get("AZURE_STORAGE_KEY")),
    };
    let in_cloud = account.zip(field("EndpointSuffix"));
    let in_cloud = in_cloud.map(|(account, suffix)| format!("https://{account}.blob.{suffix}"));
    let endpoint = field("BlobEndpoint").or(in_cloud.as_deref());
    let all = [
        ("ACCOUNT_NAME", account),
        ("ACCOUNT_KEY", key),
        ("SAS_KEY", field("SharedAccessSignature")),
        ("ENDPOINT", endpoint.map(|it| it.trim_end_matches('/'))),
    ];
    let given = |(name, value): (&str, Option<&str>)| {
        Some((format!("AZURE_STORAGE_{name}"), value?.to_owned()))
    };
    all.into_iter().filter_map(given).collect()
}

/// Creates a client for the container in `url`. Unknown options are ignored: they belong to other
/// programs.
pub(super) fn connect(
    url: &Url,
    options: impl Iterator<Item = (String, String)>,
) -> object_store::Result<Arc<dyn ObjectStore>> {
    let mut builder =
        MicrosoftAzureBuilder::new().with_url(url.as_str()).with_http_connector(Connector);
    for (name, value) in options {
        if let Ok(key) = name.to_ascii_lowercase().parse() {
            builder = builder.with_config(key, value);
        }
    }
    Ok(Arc::new(builder.build()?))
}

#[derive(Debug)]
struct Connector;

impl HttpConnector for Connector {
    fn connect(&self, options: &ClientOptions) -> object_store::Result<HttpClient> {
        let client = ReqwestConnector::default().connect(options)?;
        Ok(HttpClient::new(HandingOn(client)))
    }
}

#[derive(Debug)]
struct HandingOn(HttpClient);

impl HttpService for HandingOn {
    fn call<'a, 'b>(
        &'a self,
        request: HttpRequest,
    ) -> Pin<Box<dyn Future<Output = Result<HttpResponse, HttpError>> + Send + 'b>>
    where
        'a: 'b,
        Self: 'b,
    {
        Box::pin(async move {
            let mut response = self.0.execute(request).await?;
            let headers = response.headers_mut();
            if let Some(status) = headers.get(SAID).cloned() {
                headers.insert(HANDED_ON, status);
            }
            Ok(response)
        })
    }
}
