//! A store's endpoint and credentials, from the environment and from files that may be rewritten.
//!
//! The files are read again for every request, which costs far less than the request.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::{Arc, Mutex, PoisonError};
use std::{fmt, fs, io};

use super::{azure, profile};

/// Names a directory with one file for each variable, as Kubernetes mounts a Secret.
const DIRECTORY: &str = "OBJECT_STORE_ENV_DIR";

pub(super) const SESSION_TOKEN: &str = "AWS_SESSION_TOKEN";

/// Variables that name a file with a key, which the library reads only when it builds a client.
const KEY_FILES: [&str; 3] =
    ["GOOGLE_APPLICATION_CREDENTIALS", "GOOGLE_SERVICE_ACCOUNT", "GOOGLE_SERVICE_ACCOUNT_PATH"];

/// Variables that set a store's endpoint.
const ENDPOINTS: [&str; 5] = [
    "AWS_ENDPOINT",
    "AWS_ENDPOINT_URL",
    "AWS_ENDPOINT_URL_S3",
    "AZURE_ENDPOINT",
    "AZURE_STORAGE_ENDPOINT",
];

/// The settings of a store at one time.
#[derive(Eq, PartialEq)]
pub(super) struct Settings {
    /// Later variables override earlier ones.
    pub(super) variables: Vec<(String, String)>,
    /// The content of those [`KEY_FILES`] that can be read. The library reports the others.
    keys: Vec<Vec<u8>>,
}

impl Settings {
    fn read(scheme: &str) -> Result<Self, String> {
        let text = |name: std::ffi::OsString| name.into_string().ok();
        let mut found: BTreeMap<String, String> = std::env::vars_os()
            .filter_map(|(name, value)| Some((text(name)?, text(value)?)))
            .filter(|(name, _)| is_option(name))
            .collect();
        if let Some(path) = std::env::var_os(DIRECTORY).filter(|it| !it.is_empty()) {
            let mounted = read_directory(Path::new(&path)).map_err(|error| {
                format!("cannot read {}, which {DIRECTORY} names: {error}", path.display())
            })?;
            if mounted.contains_key("AWS_ACCESS_KEY_ID") {
                // It belongs to the key that the process started with.
                found.remove(SESSION_TOKEN);
            }
            found.extend(mounted);
        }
        found.retain(|_, value| !value.is_empty());
        let keys = KEY_FILES.iter().filter_map(|name| fs::read(found.get(*name)?).ok()).collect();
        let mut variables = Vec::from_iter(found);
        if is_s3(scheme) {
            let from_profile = profile::variables(&variables, std::env::home_dir().as_deref())?;
            variables.extend(from_profile);
        } else if scheme == "az" {
            variables = [azure::aliases(&variables), variables].concat();
        }
        Ok(Self { variables, keys })
    }

    pub(super) fn get(&self, name: &str) -> Option<&str> {
        self.variables.iter().rfind(|it| it.0 == name).map(|it| &*it.1)
    }

    /// Whether the endpoint starts with `http://`. The stores' own tools need no further opt-in for
    /// that, but the library does.
    pub(super) fn is_plain_http(&self) -> bool {
        let mut schemes = ENDPOINTS.iter().filter_map(|name| self.get(name)?.get(..7));
        schemes.any(|scheme| scheme.eq_ignore_ascii_case("http://"))
    }

    /// Whether it has all that earlier settings had. A permanent key needs no token.
    fn can_replace(&self, earlier: &Self) -> bool {
        let mut needed = earlier.variables.iter().filter(|it| it.0 != SESSION_TOKEN);
        needed.all(|it| self.get(&it.0).is_some()) && self.keys.len() >= earlier.keys.len()
    }
}

impl fmt::Debug for Settings {
    /// Shows no value, since most are secret.
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_list().entries(self.variables.iter().map(|it| &it.0)).finish()
    }
}

/// The settings of a store as they change.
#[derive(Debug)]
pub(super) struct Source {
    scheme: String,
    latest: Mutex<Arc<Settings>>,
}

impl Source {
    pub(super) fn new(scheme: &str) -> Result<Self, String> {
        let latest = Mutex::new(Arc::new(Settings::read(scheme)?));
        Ok(Self { scheme: scheme.to_owned(), latest })
    }

    /// The latest complete settings. A file that is missing or incomplete is taken to be in the
    /// middle of a rewrite: without its keys, the library would turn to the machine's own identity.
    pub(super) fn latest(&self) -> Arc<Settings> {
        let mut latest = self.latest.lock().unwrap_or_else(PoisonError::into_inner);
        if let Ok(read) = Settings::read(&self.scheme)
            && read != **latest
            && read.can_replace(&latest)
        {
            *latest = Arc::new(read);
        }
        Arc::clone(&latest)
    }
}

pub(super) fn is_s3(scheme: &str) -> bool {
    matches!(scheme, "s3" | "s3a")
}

/// Whether a variable is meant for a store. The library also takes short names, and a `TOKEN` or
/// `ENDPOINT` may be another program's.
fn is_option(name: &str) -> bool {
    let prefixes = ["AWS_", "GOOGLE_", "AZURE_"];
    // The last variable names the managed identity endpoint on Azure hosts.
    prefixes.iter().any(|prefix| name.starts_with(prefix)) || name == "IDENTITY_ENDPOINT"
}

fn read_directory(path: &Path) -> io::Result<BTreeMap<String, String>> {
    // The kubelet replaces all files at once by redirecting this link. Following it only once keeps
    // a new key from being paired with the old secret.
    let version = path.join("..data");
    let path = if version.is_symlink() { version.canonicalize()? } else { path.to_owned() };
    let mut variables = BTreeMap::new();
    for entry in fs::read_dir(path)? {
        let entry = entry?;
        if let Some(name) = entry.file_name().to_str().filter(|it| is_option(it)) {
            variables.insert(name.to_owned(), fs::read_to_string(entry.path())?.trim().to_owned());
        }
    }
    Ok(variables)
}
