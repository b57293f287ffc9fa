//! Classic sellers, identified by their address and authenticated by a secret UUID.

use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

use crate::key::Key;
use crate::limits::WORD_BYTES_MAX;
use crate::transaction::{Entity, Halt, Transaction};
use crate::{Party, Refusal};

/// A registered seller. The credential itself isn't kept.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct Seller {
    /// The SHA-256 of the credential, in hexadecimal digits.
    pub credential: Box<str>,
}

impl Entity for Seller {
    type Id = Party;

    fn key(party: &Party) -> Key {
        Key::of("seller", &[party.id()])
    }
}

impl Seller {
    /// Whether this is the seller's credential.
    #[must_use]
    pub fn is_proven_by(&self, uuid: &str) -> bool {
        self.credential == digest(uuid)
    }
}

fn digest(uuid: &str) -> Box<str> {
    hex::encode(Sha256::digest(uuid)).into()
}

/// Registers a seller.
///
/// # Errors
///
/// When the address is already registered.
pub fn register(txn: &mut Transaction<'_>, party: &Party, uuid: &str) -> Result<(), Halt> {
    if uuid.trim().is_empty() || uuid.len() > WORD_BYTES_MAX {
        let why = format!("a uuid has 1 to {WORD_BYTES_MAX} bytes");
        return Err(Refusal::invalid(why).into());
    }
    if txn.get::<Seller>(party)?.is_some() {
        let why = format!("{party} is registered already");
        return Err(Refusal::Exists(why.into()).into());
    }
    let credential = digest(uuid);
    txn.put(party, Seller { credential });
    Ok(())
}

/// Authenticates a registered seller.
///
/// # Errors
///
/// When the seller is unknown or the UUID is wrong.
pub fn prove(txn: &mut Transaction<'_>, party: &Party, uuid: &str) -> Result<(), Halt> {
    match txn.get::<Seller>(party)? {
        None => Err(Refusal::Forbidden(format!("{party} is not registered").into()).into()),
        Some(seller) if seller.is_proven_by(uuid) => Ok(()),
        Some(_) => {
            Err(Refusal::Forbidden(format!("that is not the uuid of {party}").into()).into())
        }
    }
}
