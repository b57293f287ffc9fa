//! The flags that connect a market to Stripe, an SMTP server and an object store.

use std::io::{self, Read as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::{Context as _, Result, anyhow};
use clap::Args;
use cli_base::error::Hint;
use io_formats::storage::{self, Storage};
use market::{Integrations, MailConfig, PictureStore};
use serde::de::DeserializeOwned;
use tokio::task::spawn_blocking;

/// The file that is written and deleted at startup, to check the picture store.
const PROBE: &str = "kontiki-probe";

/// The services that a shop uses.
#[derive(Args, Debug)]
pub(super) struct IntegrationArgs {
    /// The shop's URL as buyers reach it, for links in e-mail and the return from Stripe
    #[arg(long, value_name = "URL")]
    public_url: Option<String>,
    /// Take payments through Stripe Checkout, with the keys in this TOML file
    #[arg(long, value_name = "FILE", requires = "public_url")]
    stripe: Option<PathBuf>,
    /// Do not offer paying the seller directly; needs --stripe or --pay
    #[arg(long)]
    no_direct_payment: bool,
    /// Send e-mail through the SMTP server in this TOML file
    #[arg(long, value_name = "FILE", requires = "public_url")]
    mail: Option<PathBuf>,
    #[arg(
        long,
        value_name = "URL|DIR",
        help = "Store pictures in an object store (s3://bucket/prefix, gs://, az://) or a \
                directory [default: in the market's database]"
    )]
    pictures: Option<String>,
}

impl IntegrationArgs {
    /// Everything but the picture store, which is checked by writing to it.
    pub(super) fn read(&self) -> Result<Integrations> {
        let mut integrations = Integrations::default();
        integrations.public_url.clone_from(&self.public_url);
        integrations.requires_provider = self.no_direct_payment;
        if let Some(path) = &self.stripe {
            let hint = "it needs `secret_key` and `webhook_secret`: see docs/market/shop-stripe.md";
            integrations.stripe = Some(read(path, hint)?);
        }
        if let Some(path) = &self.mail {
            let hint = "it needs `host` and `from`: see docs/market/shop-mail.md";
            let mut mail: MailConfig = read(path, hint)?;
            mail.ca_file = mail.ca_file.map(|file| path.with_file_name("").join(file));
            integrations.mail = Some(mail);
        }
        Ok(integrations)
    }

    pub(super) async fn load(self) -> Result<Integrations> {
        let mut integrations = self.read()?;
        if let Some(location) = self.pictures {
            let store = spawn_blocking(move || open_pictures(&location)).await??;
            integrations.pictures = Some(store);
        }
        Ok(integrations)
    }
}

/// Reads a TOML file. An error names the line but does not quote it, because it can hold a secret.
fn read<T: DeserializeOwned>(path: &Path, hint: &'static str) -> Result<T> {
    let name = path.display();
    let bytes = std::fs::read(path).with_context(|| format!("cannot read {name}"))?;
    let text = String::from_utf8(bytes).ok().filter(|it| !it.contains('\0'));
    let text = text.ok_or_else(|| Hint::new(format!("{name} is not UTF-8"), "save it as UTF-8"))?;
    toml::from_str(&text).map_err(|error| {
        let before = error.span().and_then(|span| text.get(..span.start));
        let line = before.unwrap_or_default().matches('\n').count() + 1;
        let message = format!("{name}, line {line}: {}", error.message());
        anyhow!(Hint::new(message, hint))
    })
}

fn open_pictures(location: &str) -> Result<Arc<dyn PictureStore>> {
    let store = storage::open(location).and_then(|store| {
        store.replace(PROBE, b"")?;
        store.remove(&[PROBE])?;
        Ok(store)
    });
    let store = store.with_context(|| format!("cannot store pictures in {location}"))?;
    Ok(Arc::new(Pictures(store)))
}

#[derive(Debug)]
struct Pictures(Arc<dyn Storage>);

impl PictureStore for Pictures {
    fn get(&self, name: &str) -> io::Result<Option<Vec<u8>>> {
        let Some(mut file) = self.0.open(name).map_err(io::Error::other)? else {
            return Ok(None);
        };
        let mut content = Vec::new();
        file.read_to_end(&mut content)?;
        Ok(Some(content))
    }

    fn put(&self, name: &str, content: &[u8]) -> io::Result<()> {
        self.0.replace(name, content).map_err(io::Error::other)
    }

    fn delete(&self, name: &str) -> io::Result<()> {
        self.0.remove(&[name]).map_err(io::Error::other)
    }
}
