//! The payment providers that a shop offers.

/// A payment provider.
#[derive(Clone)]
pub struct Provider {
    /// Its name in records and URLs: lowercase letters and digits.
    pub name: Box<str>,
    /// The name shown to buyers.
    pub title: Box<str>,
    /// The page where they pay.
    pub page: Box<str>,
    /// The secret that the provider shares with the market.
    pub secret: Box<str>,
}

/// Omits the secret.
impl core::fmt::Debug for Provider {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        let mut shown = f.debug_struct("Provider");
        shown.field("name", &self.name).field("page", &self.page);
        shown.finish_non_exhaustive()
    }
}

/// All providers of a shop.
#[derive(Clone, Debug, Default)]
pub(crate) struct Payments(pub(crate) Vec<Provider>);

impl Payments {
    pub(crate) fn all(&self) -> &[Provider] {
        &self.0
    }

    pub(crate) fn named(&self, name: &str) -> Option<&Provider> {
        self.0.iter().find(|provider| *provider.name == *name)
    }
}
