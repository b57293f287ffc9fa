//! Saves an item's edit form with a three-way merge.
//!
//! The item can change while the form is open: buyers take stock, another tab saves a price. The
//! form carries a [`Baseline`] of what it showed, and only fields that the seller changed are
//! written. A field that changed on both sides is a conflict, and nothing is written.

use core::fmt;
use core::str::FromStr;

use sha2::{Digest as _, Sha256};

use crate::goods::{Change, Goods, Item, check_stock, own_item, shelf, update};
use crate::transaction::{Halt, Transaction};
use crate::wish::FanId;
use crate::{Party, Refusal};

/// Hashes of the name, category, description, price and quantity that a form showed.
///
/// Hashes keep the form small: it need not carry the description twice.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Baseline([u64; 5]);

impl Baseline {
    /// The baseline of a form that shows these values.
    #[must_use]
    pub fn of(goods: &Goods) -> Self {
        let fields = [
            &*goods.name,
            goods.category.name(),
            &goods.description,
            &goods.price.decimal(),
            &goods.quantity.to_string(),
        ];
        Self(fields.map(|text| {
            let hash = Sha256::digest(text);
            let bytes = hash.iter().take(8);
            bytes.fold(0, |sum, byte| (sum << 8) | u64::from(*byte))
        }))
    }
}

impl fmt::Display for Baseline {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0.map(|hash| format!("{hash:x}")).join("-"))
    }
}

impl FromStr for Baseline {
    type Err = Refusal;

    fn from_str(text: &str) -> Result<Self, Refusal> {
        let hashes = text.split('-').map(|it| u64::from_str_radix(it, 16).ok());
        let hashes: Option<Vec<u64>> = hashes.collect();
        let hashes = hashes.and_then(|hashes| hashes.try_into().ok());
        hashes.map(Self).ok_or_else(Refusal::damaged_form)
    }
}

/// The outcome of [`save`].
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Outcome {
    /// The item was updated. Holds the task that notifies wishers, if there are any.
    Saved(Option<FanId>),
    /// Nothing was written. Submitting `merged` with `baseline` overrides the other change.
    Conflict {
        /// Names the conflicting fields and their current values.
        reason: Refusal,
        /// The current item with the seller's changes applied.
        merged: Goods,
        /// The baseline of the current item.
        baseline: Baseline,
    },
}

/// Returns the editable fields of an item that has `stock` units.
#[must_use]
pub fn fields_of(item: &Item, stock: i64) -> Goods {
    Goods {
        name: item.name.to_string(),
        category: item.category,
        description: item.description.to_string(),
        quantity: stock,
        price: item.price,
    }
}

/// Writes the fields of `typed` that differ from `baseline`.
///
/// # Errors
///
/// When the item is another seller's or withdrawn, or a value is invalid.
pub fn save(
    txn: &mut Transaction<'_>,
    seller: &Party,
    id: u64,
    baseline: Baseline,
    typed: &Goods,
) -> Result<Outcome, Halt> {
    let item = own_item(txn, seller, id)?;
    let current = fields_of(&item, shelf(txn, id)?.stock);
    match merge(baseline, typed, &current)? {
        (change, None) => Ok(Outcome::Saved(update(txn, seller, id, &change)?)),
        (change, Some(reason)) => Ok(Outcome::Conflict {
            reason,
            baseline: Baseline::of(&current),
            merged: change.applied_to(current),
        }),
    }
}

/// Returns the edited fields, and the conflict if any of them also changed in `current`.
pub(crate) fn merge(
    baseline: Baseline,
    typed: &Goods,
    current: &Goods,
) -> Result<(Change, Option<Refusal>), Refusal> {
    let typed = checked_or_sold_out(typed)?;
    let (shown, ours, theirs) = (baseline.0, Baseline::of(&typed).0, Baseline::of(current).0);
    let is_edited = |field: usize| ours[field] != shown[field];
    let change = Change {
        name: is_edited(0).then_some(typed.name),
        category: is_edited(1).then_some(typed.category),
        description: is_edited(2).then_some(typed.description),
        price: is_edited(3).then_some(typed.price.minor),
        quantity: is_edited(4).then_some(typed.quantity),
    };
    let states = [
        format!("the name is now {:?}", current.name),
        format!("the category is now {}", current.category.name()),
        "the description was edited".to_owned(),
        format!("the price is now {}", current.price),
        match crate::stock::is_counted(current.quantity) {
            true => format!("the stock is now {}", current.quantity),
            false => "the stock is no longer counted".to_owned(),
        },
    ];
    // Equal quantities still conflict: a seller who removes one unit of 5 while another one is
    // sold has 3 left, not 4.
    let conflicts = states.into_iter().enumerate().filter(|&(field, _)| {
        let is_agreed = ours[field] == theirs[field] && field != 4;
        is_edited(field) && theirs[field] != shown[field] && !is_agreed
    });
    let conflicts: Vec<String> = conflicts.map(|(_, state)| state).collect();
    if conflicts.is_empty() {
        return Ok((change, None));
    }
    let why = format!(
        "not saved: the item changed while you were editing ({}). Check the form and save again",
        conflicts.join(", ")
    );
    Ok((change, Some(Refusal::State(why.into()))))
}

/// As [`Goods::checked`], but allows a quantity of 0.
pub(crate) fn checked_or_sold_out(goods: &Goods) -> Result<Goods, Refusal> {
    let one = Goods { quantity: 1, ..goods.clone() };
    let checked = one.checked()?;
    check_stock(goods.quantity, 0)?;
    Ok(Goods { quantity: goods.quantity, ..checked })
}
