//! Free text between buyers and sellers: delivery addresses and payment terms.

use serde::{Deserialize, Serialize};

use crate::key::Key;
use crate::limits::LETTER_BYTES_MAX;
use crate::order::{Order, OrderId};
use crate::transaction::{Entity, Halt, Transaction};
use crate::{Party, Refusal};

/// The address of a buyer's last order.
#[derive(Clone, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
pub struct Home {
    /// The address, as free text.
    pub address: Box<str>,
}

impl Entity for Home {
    type Id = Party;

    fn key(party: &Party) -> Key {
        Key::of("home", &[party.id()])
    }
}

/// A seller's information for buyers: how to pay, and how to make contact.
#[derive(Clone, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
pub struct Terms {
    /// The text.
    pub text: Box<str>,
}

impl Entity for Terms {
    type Id = Party;

    fn key(party: &Party) -> Key {
        Key::of("terms", &[party.id()])
    }
}

/// Validates a multi-line text.
fn letter(text: &str) -> Result<Box<str>, Refusal> {
    let text = text.trim().replace("\r\n", "\n");
    if text.len() > LETTER_BYTES_MAX {
        let why = format!("this text has at most {LETTER_BYTES_MAX} bytes");
        return Err(Refusal::invalid(why));
    }
    if text.contains(|c: char| c.is_control() && !matches!(c, '\n' | '\t')) {
        return Err(Refusal::invalid("the text contains control characters"));
    }
    Ok(text.into())
}

/// Sets an order's delivery address, unless it has one.
///
/// # Errors
///
/// When there is no address, or no order.
pub fn send_to(
    txn: &mut Transaction<'_>,
    id: &(Party, OrderId),
    address: &str,
) -> Result<(), Halt> {
    let order = txn.get::<Order>(id)?;
    let order = order.ok_or_else(|| Refusal::Unknown(format!("order {}", id.1).into()))?;
    if !order.address.is_empty() {
        return Ok(());
    }
    let address = letter(address)?;
    if address.is_empty() {
        return Err(Refusal::invalid("an order needs a delivery address").into());
    }
    let mut order = Order::clone(&order);
    order.address = address.clone();
    txn.put(id, order);
    txn.get::<Home>(&id.0)?;
    txn.put(&id.0, Home { address });
    Ok(())
}

/// Sets a seller's terms for buyers.
///
/// # Errors
///
/// When it is too long.
pub fn set_terms(txn: &mut Transaction<'_>, seller: &Party, text: &str) -> Result<(), Halt> {
    let text = letter(text)?;
    txn.get::<Terms>(seller)?;
    txn.put(seller, Terms { text });
    Ok(())
}

/// As [`set_terms`], for a form that showed the text `shown`.
///
/// # Errors
///
/// When the text is too long, or another one was saved after the form was shown.
pub fn edit_terms(
    txn: &mut Transaction<'_>,
    seller: &Party,
    shown: &str,
    text: &str,
) -> Result<(), Halt> {
    let (shown, typed) = (letter(shown)?, letter(text)?);
    if typed == shown {
        return Ok(());
    }
    let current = txn.get::<Terms>(seller)?.unwrap_or_default();
    if current.text != shown && current.text != typed {
        let why = format!(
            "not saved: the text was changed to {:?} while you were editing. Save again to \
             replace it",
            current.text
        );
        return Err(Refusal::State(why.into()).into());
    }
    set_terms(txn, seller, text)
}
