//! The web shop's flags, for `kontiki market serve` and `demo`.

use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, ensure};
use clap::Args;
use cli_base::error::Hint;
use market::{Provider, Web, demo_provider};
use market_core::Currency;
use serde::Deserialize;

/// The shop's default listen address.
pub(super) const LISTEN: &str = "127.0.0.1:8480";

/// The shop on the web.
#[derive(Args, Debug)]
pub(super) struct WebArgs {
    /// Listen address of the web shop, or `off` [default: 127.0.0.1:8480, if it is free]
    #[arg(long, value_name = "ADDR")]
    web: Option<String>,
    /// ISO 4217 currency of new items. It is stored with the market [default: the stored one, else USD]
    #[arg(long, value_name = "CODE")]
    pub(super) currency: Option<Currency>,
    /// A payment provider's TOML file, or `demo` for play money. Repeatable
    #[arg(long, value_name = "FILE")]
    pay: Vec<PathBuf>,
}

/// A payment provider's configuration file.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct ProviderFile {
    name: String,
    title: String,
    page: String,
    secret: String,
}

impl WebArgs {
    /// The settings for `kontiki market demo`: demo data and the play-money provider.
    pub(super) fn for_demo(mut self) -> Result<Option<Web>> {
        self.pay = vec!["demo".into()];
        let web = self.into_config()?;
        Ok(web.map(|web| Web { is_demo: true, ..web }))
    }

    pub(super) fn into_config(self) -> Result<Option<Web>> {
        if self.web.as_deref() == Some("off") {
            return Ok(None);
        }
        let providers = self.pay.iter().map(|path| provider(path));
        Ok(Some(Web {
            is_optional: self.web.is_none(),
            listen: self.web.unwrap_or_else(|| LISTEN.to_owned()),
            currency: self.currency.unwrap_or(Currency::USD),
            providers: providers.collect::<Result<_>>()?,
            is_demo: false,
        }))
    }
}

fn provider(path: &Path) -> Result<Provider> {
    if path == Path::new("demo") {
        return Ok(demo_provider());
    }
    let hint = "it has `name`, `title`, `page` and `secret`: see docs/market/shop.md";
    let problem = || Hint::new(format!("{} is not a valid provider file", path.display()), hint);
    let text = std::fs::read_to_string(path).with_context(problem)?;
    let file: ProviderFile = toml::from_str(&text).with_context(problem)?;
    let is_plain = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '-';
    ensure!(
        !file.name.is_empty() && file.name.chars().all(is_plain),
        "{}: `name` must consist of lowercase letters, digits and dashes",
        path.display()
    );
    ensure!(
        file.page.starts_with("https://") || file.page.starts_with("http://"),
        "{}: `page` must be a URL that starts with https://",
        path.display()
    );
    ensure!(
        file.secret.len() >= 16,
        "{}: `secret` must have at least 16 characters",
        path.display()
    );
    Ok(Provider {
        name: file.name.into(),
        title: file.title.into(),
        page: file.page.into(),
        secret: file.secret.into(),
    })
}
