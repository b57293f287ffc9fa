//! Parses form bodies and query strings.

use std::collections::BTreeMap;

use axum::body::Bytes;
use axum::extract::{FromRequest, FromRequestParts, Request};
use axum::http::request::Parts;
use market_core::{Currency, Money, Refusal};
use maud::{Markup, html};
use url::form_urlencoded;

use super::page_error::PageError;

/// The fields of a form, by their names.
#[derive(Clone, Debug, Default)]
pub(super) struct Fields(BTreeMap<String, String>);

/// The fields of a query string.
#[derive(Debug, Default)]
pub(super) struct QueryFields(pub(super) Fields);

impl Fields {
    pub(super) fn read(text: &[u8]) -> Self {
        Self(form_urlencoded::parse(text).into_owned().collect())
    }

    /// A field's trimmed text; empty if it is absent.
    pub(super) fn text(&self, name: &str) -> &str {
        self.0.get(name).map_or("", |text| text.trim())
    }

    /// A field's untrimmed text.
    pub(super) fn raw(&self, name: &str) -> &str {
        self.0.get(name).map_or("", String::as_str)
    }

    pub(super) fn has(&self, name: &str) -> bool {
        !self.text(name).is_empty()
    }

    /// Returns a field's text if the form has the field, even an empty one.
    pub(super) fn get(&self, name: &str) -> Option<&str> {
        self.0.get(name).map(String::as_str)
    }

    /// Iterates over the fields whose names start with `prefix`, without it.
    pub(super) fn with_prefix<'a>(
        &'a self,
        prefix: &'a str,
    ) -> impl Iterator<Item = (&'a str, &'a str)> {
        let all = self.0.iter();
        all.filter_map(move |(name, value)| Some((name.strip_prefix(prefix)?, value.as_str())))
    }

    /// The value for a refused form's field: the typed one if the user changed what was [`shown`],
    /// and else the `current` one, so that saving again does not undo other changes.
    pub(super) fn merged<'a>(&'a self, name: &str, current: &'a str) -> &'a str {
        let shown = self.raw(&format!("shown-{name}"));
        self.get(name).filter(|it| *it != shown).unwrap_or(current)
    }

    /// An amount in the currency's smallest unit, unless the field is empty.
    pub(super) fn optional_money(
        &self,
        name: &str,
        currency: Currency,
    ) -> Result<Option<i64>, Refusal> {
        let money = self.has(name).then(|| self.money(name, currency));
        Ok(money.transpose()?.map(|money| money.minor))
    }

    /// Parses an integer.
    pub(super) fn number(&self, name: &str, label: &str) -> Result<i64, Refusal> {
        let text = self.text(name);
        let read = text.parse().ok();
        read.ok_or_else(|| Refusal::invalid(format!("{label}: {text:?} is not a whole number")))
    }

    /// Parses an id.
    pub(super) fn id(&self, name: &str) -> Result<u64, Refusal> {
        let read = self.text(name).parse().ok();
        read.ok_or_else(|| Refusal::Unknown("such item".into()))
    }

    /// Parses an amount of money.
    pub(super) fn money(&self, name: &str, currency: Currency) -> Result<Money, Refusal> {
        Money::parse(self.text(name), currency)
    }
}

impl<'a> FromIterator<(&'a str, String)> for Fields {
    fn from_iter<I: IntoIterator<Item = (&'a str, String)>>(fields: I) -> Self {
        let fields = fields.into_iter();
        Self(fields.map(|(name, it)| (name.to_owned(), it)).collect())
    }
}

impl<S: Send + Sync> FromRequest<S> for Fields {
    type Rejection = PageError;

    async fn from_request(request: Request, state: &S) -> Result<Self, PageError> {
        let body = Bytes::from_request(request, state).await;
        let body =
            body.map_err(|_| PageError::from(Refusal::Limit("this form is too long".into())))?;
        Ok(Self::read(&body))
    }
}

impl<S: Send + Sync> FromRequestParts<S> for QueryFields {
    type Rejection = PageError;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, PageError> {
        let query = parts.uri.query().unwrap_or_default();
        Ok(Self(Fields::read(query.as_bytes())))
    }
}

/// The hidden field that records which value a form showed, for a three-way merge.
pub(super) fn shown(name: &str, value: &str) -> Markup {
    html! { input type="hidden" name=(format_args!("shown-{name}")) value=(value); }
}

/// Percent-encodes a text for a URL.
pub(super) fn in_address(text: &str) -> String {
    form_urlencoded::byte_serialize(text.as_bytes()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fields_are_read_as_browsers_send_them() {
        let fields = Fields::read(b"name=+Caf%C3%A9+%26+more+&quantity=3&price=1%2C50&bad=%FF");
        assert_eq!(fields.text("name"), "Caf\u{e9} & more");
        assert_eq!(fields.number("quantity", "Quantity").unwrap(), 3);
        let price = fields.money("price", Currency::USD).unwrap();
        assert_eq!(price.minor, 150);
        assert_eq!(fields.text("bad"), "\u{fffd}");
        let error = fields.number("name", "Quantity").unwrap_err();
        assert!(error.to_string().starts_with("Quantity: "), "{error}");
        assert_eq!(in_address("a b&c"), "a+b%26c");
    }
}
