//! Settings that are stored with the market, so that they survive a restart.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::category::Categories;
use crate::goods::{Item, log_edit};
use crate::key::Key;
use crate::limits::{LABEL_CHARS_MAX, LEGAL_PAGE_BYTES_MAX, NOTE_CHARS_MAX};
use crate::transaction::{Entity, Halt, Transaction};
use crate::{Currency, Party, Refusal, text};

/// The item id under which a change of the [`Settings`] appears in the catalogue's change log.
/// Servers therefore cache the settings with the items, and pages need no read of their own.
pub const SETTINGS_EDIT: u64 = 0;

/// The shop's identity and structure.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(default)]
pub struct Settings {
    /// The shop's name.
    pub name: Box<str>,
    /// A line below the name on the front page; may be empty.
    pub tagline: Box<str>,
    /// How to reach the shop, shown on every page; may be empty.
    pub contact: Box<str>,
    /// Shown beside prices and totals, such as `Prices include VAT`; may be empty.
    pub price_note: Box<str>,
    /// In single-owner mode, the only account whose items the web shop lists and sells.
    pub owner: Option<Party>,
    /// The categories.
    pub categories: Categories,
    /// The legal pages that have a text.
    pub pages: BTreeSet<Legal>,
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            name: "Kontiki Market".into(),
            tagline: "".into(),
            contact: "".into(),
            price_note: "".into(),
            owner: None,
            categories: Categories::default(),
            pages: BTreeSet::new(),
        }
    }
}

impl Entity for Settings {
    type Id = ();

    fn key((): &()) -> Key {
        Key::of("settings", &[])
    }
}

impl Settings {
    /// Returns whether the web shop offers this seller's items.
    #[must_use]
    pub fn admits(&self, seller: &Party) -> bool {
        self.owner.as_ref().is_none_or(|owner| owner == seller)
    }

    /// Refuses a seller whom the shop does not [admit](Self::admits).
    ///
    /// # Errors
    ///
    /// In single-owner mode, for every seller but the owner.
    pub fn check_seller(&self, seller: &Party) -> Result<(), Refusal> {
        if self.admits(seller) {
            return Ok(());
        }
        let why = format!("this shop sells only its owner's items, not those of {seller}");
        Err(Refusal::Forbidden(why.into()))
    }

    /// Applies the texts and the owner of a form, where `typed` differs from what it had `shown`.
    ///
    /// # Errors
    ///
    /// When a text is invalid, or an edited field was also changed elsewhere.
    pub fn merge(&mut self, shown: &Self, typed: &Self) -> Result<(), Refusal> {
        let what = "the shop's name";
        let name = text::required(&typed.name, what, LABEL_CHARS_MAX)?;
        self.name = text::merge(what, &shown.name, &name, &self.name)?;
        for (what, shown, typed, current) in [
            ("the tagline", &shown.tagline, &typed.tagline, &mut self.tagline),
            ("the contact", &shown.contact, &typed.contact, &mut self.contact),
            ("the price note", &shown.price_note, &typed.price_note, &mut self.price_note),
        ] {
            let typed = text::line(typed, what, NOTE_CHARS_MAX)?;
            *current = text::merge(what, shown, &typed, current)?;
        }
        self.owner = text::merge("the owner", &shown.owner, &typed.owner, &self.owner)?;
        Ok(())
    }
}

/// Reads the settings.
///
/// # Errors
///
/// Only [`Halt::Missing`], and when the record is damaged.
pub fn current(txn: &mut Transaction<'_>) -> Result<Arc<Settings>, Halt> {
    Ok(txn.get::<Settings>(&())?.unwrap_or_default())
}

/// A seller's display name: the account's name, or the shop's if the seller is its single owner.
pub(crate) fn seller_name(txn: &mut Transaction<'_>, seller: &Party) -> Result<String, Halt> {
    let settings = current(txn)?;
    if settings.owner.as_ref() == Some(seller) {
        return Ok(settings.name.to_string());
    }
    Ok(seller.to_string())
}

/// Changes the settings, and announces the change to all servers.
///
/// # Errors
///
/// When `change` refuses.
pub fn change<T>(
    txn: &mut Transaction<'_>,
    change: impl FnOnce(&mut Settings) -> Result<T, Refusal>,
) -> Result<T, Halt> {
    let before = current(txn)?;
    let mut settings = Settings::clone(&before);
    let result = change(&mut settings)?;
    if settings != *before {
        txn.put(&(), settings);
        log_edit(txn, SETTINGS_EDIT)?;
    }
    Ok(result)
}

/// A kind of legal page.
#[derive(Clone, Copy, Debug, Deserialize, Eq, Ord, PartialEq, PartialOrd, Serialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum Legal {
    /// The terms of sale, which buyers accept at checkout.
    Terms,
    /// The privacy policy.
    Privacy,
    /// The shipping and returns policy.
    Returns,
    /// The operator's identity and address.
    Imprint,
}

impl Legal {
    /// All kinds.
    pub const ALL: [Self; 4] = [Self::Terms, Self::Privacy, Self::Returns, Self::Imprint];

    /// The name in keys and URLs.
    #[must_use]
    pub const fn slug(self) -> &'static str {
        match self {
            Self::Terms => "terms",
            Self::Privacy => "privacy",
            Self::Returns => "returns",
            Self::Imprint => "imprint",
        }
    }

    /// The page's title.
    #[must_use]
    pub const fn title(self) -> &'static str {
        match self {
            Self::Terms => "Terms of sale",
            Self::Privacy => "Privacy policy",
            Self::Returns => "Shipping and returns",
            Self::Imprint => "Legal notice",
        }
    }
}

/// The text of a legal page.
#[derive(Clone, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
pub struct LegalPage {
    /// Plain text; empty if the page is not published.
    pub text: Box<str>,
    /// Counts the edits.
    pub revision: u64,
}

impl Entity for LegalPage {
    type Id = Legal;

    fn key(kind: &Legal) -> Key {
        Key::among("legal", &[kind.slug()])
    }
}

/// Saves a legal page whose form showed the revision `shown`. An empty text unpublishes it.
///
/// # Errors
///
/// When the text is too long, or another one was saved in the meantime.
pub fn save_page(
    txn: &mut Transaction<'_>,
    kind: Legal,
    shown: u64,
    text: &str,
) -> Result<(), Halt> {
    let text: Box<str> = text.trim().replace("\r\n", "\n").into();
    if text.len() > LEGAL_PAGE_BYTES_MAX {
        let why = format!("a page has at most {LEGAL_PAGE_BYTES_MAX} bytes");
        return Err(Refusal::invalid(why).into());
    }
    let page = txn.get::<LegalPage>(&kind)?.unwrap_or_default();
    if page.text == text {
        return Ok(());
    }
    if page.revision != shown {
        return Err(text::conflict("this page").into());
    }
    change(txn, |settings| {
        if text.is_empty() {
            settings.pages.remove(&kind);
        } else {
            settings.pages.insert(kind);
        }
        Ok(())
    })?;
    let revision = page.revision + 1;
    txn.put(&kind, LegalPage { text, revision });
    Ok(())
}

/// Marks a market that was restored or copied, until its owner declares it the live one.
///
/// It may be a trial copy, so it must not act on what it shares with the original: buyers'
/// mailboxes, payments and picture files.
#[derive(Clone, Copy, Debug, Deserialize, Serialize)]
pub struct Restored;

impl Restored {
    /// The stored record.
    pub const RECORD: &[u8] = b"null";
}

impl Entity for Restored {
    type Id = ();

    fn key((): &()) -> Key {
        Key::of("restored", &[])
    }
}

/// The currency in which the web shop lists and imports new items.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(transparent)]
pub struct ShopCurrency(pub Currency);

impl Entity for ShopCurrency {
    type Id = ();

    fn key((): &()) -> Key {
        Key::of("currency", &[])
    }
}

impl ShopCurrency {
    /// Infers it for a market that has none stored: the most common currency among the web shop's
    /// items. Classic items are always in USD and do not count.
    pub fn infer<'a>(items: impl IntoIterator<Item = &'a Item>) -> Option<Self> {
        let mut counts: BTreeMap<Currency, u64> = BTreeMap::new();
        for item in items {
            if item.seller.address().is_none() {
                *counts.entry(item.price.currency).or_default() += 1;
            }
        }
        let most_common = counts.into_iter().max_by_key(|(_, count)| *count);
        most_common.map(|(currency, _)| Self(currency))
    }
}
