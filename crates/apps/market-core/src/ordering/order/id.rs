//! Order numbers, and the names under which orders reserve goods.

use core::fmt;

use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

use crate::Party;

/// An order number, such as `7ZK3-9QWX-M2PD`.
#[derive(Clone, Debug, Deserialize, Eq, Hash, Ord, PartialEq, PartialOrd, Serialize)]
#[serde(transparent)]
pub struct OrderId(Box<str>);

/// Crockford's Base32 alphabet, which has no lookalike characters.
const DIGITS: &[u8; 32] = b"0123456789ABCDEFGHJKMNPQRSTVWXYZ";

impl OrderId {
    /// Derives the number from the buyer and the idempotency key.
    #[must_use]
    pub fn of(buyer: &Party, request: &str) -> Self {
        let hash = Sha256::new()
            .chain_update(buyer.id())
            .chain_update([0])
            .chain_update(request)
            .finalize();
        let mut id = String::with_capacity(14);
        for (at, byte) in hash.iter().take(12).enumerate() {
            if at > 0 && at % 4 == 0 {
                id.push('-');
            }
            id.push(char::from(DIGITS[usize::from(byte % 32)]));
        }
        Self(id.into())
    }

    /// Parses a typed number, ignoring case and surrounding spaces.
    #[must_use]
    pub fn typed(text: &str) -> Self {
        Self(text.trim().to_ascii_uppercase().into())
    }

    /// The number as text.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl fmt::Display for OrderId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// The name under which an unpaid order reserves its goods.
pub(crate) fn holder(id: &OrderId) -> String {
    format!("{HOLDER_PREFIX}{id}")
}

/// Tells the reservations of orders from those of carts.
pub(crate) const HOLDER_PREFIX: &str = "o:";
