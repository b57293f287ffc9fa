//! Items, their stock, and the rules for sellers.

mod record;

pub(crate) use self::record::ReserveFailure;
pub use self::record::{Catalogue, Category, Edit, Hold, Item, Rating, Shelf};
use crate::edit::{checked_or_sold_out, fields_of};
use crate::journal::{Entry, What};
use crate::limits::{DESCRIPTION_BYTES_MAX, NAME_CHARS_MAX, PRICE_MAX, QUANTITY_MAX};
use crate::reserved::{Reserved, put_shelf};
use crate::stock::{UNCOUNTED, units};
pub(crate) use crate::text::normal_name;
use crate::transaction::{Entity as _, Halt, Transaction};
use crate::wish::{FanId, FanOut, Wishers};
use crate::{Money, Party, Refusal};

/// Writes an item and logs the change. Returns the change's number.
pub(crate) fn save(txn: &mut Transaction<'_>, item: Item) -> Result<u64, Halt> {
    let edit = log_edit(txn, item.id)?;
    // The catalogue's counter guards the record against concurrent writers.
    txn.put_counted(&item.id.clone(), item);
    Ok(edit)
}

/// Appends an item to the change log that every server's cache follows.
pub(crate) fn log_edit(txn: &mut Transaction<'_>, item: u64) -> Result<u64, Halt> {
    let mut catalogue = Catalogue::clone(&*txn.get::<Catalogue>(&())?.unwrap_or_default());
    catalogue.edits += 1;
    let edit = catalogue.edits;
    txn.put_counted(&edit, Edit { edit, item });
    txn.put(&(), catalogue);
    Ok(edit)
}

/// The fields of an item that a seller enters.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Goods {
    /// The name.
    pub name: String,
    /// The classic category.
    pub category: Category,
    /// The description.
    pub description: String,
    /// The stock.
    pub quantity: i64,
    /// The unit price.
    pub price: Money,
}

impl Goods {
    /// Normalizes the texts and validates all fields.
    ///
    /// # Errors
    ///
    /// When a field is empty or exceeds its limit.
    pub fn checked(mut self) -> Result<Self, Refusal> {
        self.name = normal_name(&self.name);
        self.description = self.description.trim().replace("\r\n", "\n");
        let is_control = |c: char| c.is_control() && !matches!(c, '\n' | '\t');
        if self.name.is_empty() {
            return Err(Refusal::invalid("a product needs a name"));
        }
        if self.name.chars().count() > NAME_CHARS_MAX {
            let why = format!("a name has at most {NAME_CHARS_MAX} characters");
            return Err(Refusal::invalid(why));
        }
        if self.description.len() > DESCRIPTION_BYTES_MAX {
            let why = format!("a description has at most {DESCRIPTION_BYTES_MAX} bytes");
            return Err(Refusal::invalid(why));
        }
        for (text, of) in [(&self.name, "name"), (&self.description, "description")] {
            if let Some(sign) = text.chars().find(|c| is_control(*c)) {
                let why = format!("the {of} contains a control character ({sign:?}): remove it");
                return Err(Refusal::invalid(why));
            }
        }
        check_price(self.price)?;
        check_stock(self.quantity, 1)?;
        Ok(self)
    }
}

fn check_price(price: Money) -> Result<(), Refusal> {
    if price.minor < 1 {
        return Err(Refusal::invalid("a price must be more than 0"));
    }
    if price.minor > PRICE_MAX {
        let most = Money::new(PRICE_MAX, price.currency);
        return Err(Refusal::invalid(format!("a price must be at most {most}")));
    }
    Ok(())
}

/// As [`check_quantity`], but allows goods without counted stock.
pub(crate) fn check_stock(stock: i64, least: i64) -> Result<(), Refusal> {
    if stock == UNCOUNTED { Ok(()) } else { check_quantity(stock, least) }
}

pub(crate) fn check_quantity(quantity: i64, least: i64) -> Result<(), Refusal> {
    if quantity < least {
        return Err(Refusal::invalid(format!("a quantity must be at least {least}")));
    }
    if quantity > QUANTITY_MAX {
        return Err(Refusal::invalid(format!("a quantity must be at most {QUANTITY_MAX}")));
    }
    Ok(())
}

/// Lists an item, and returns its id.
///
/// # Errors
///
/// When the goods are not valid.
pub fn sell(txn: &mut Transaction<'_>, seller: &Party, goods: &Goods) -> Result<u64, Halt> {
    list(txn, seller, goods.clone().checked()?)
}

/// Lists checked goods. It reads nothing by the new id, which would take a round trip for each item.
fn list(txn: &mut Transaction<'_>, seller: &Party, goods: Goods) -> Result<u64, Halt> {
    let mut catalogue = Catalogue::clone(&*txn.get::<Catalogue>(&())?.unwrap_or_default());
    catalogue.items += 1;
    let id = catalogue.items;
    txn.put(&(), catalogue);
    let shelf = Shelf { stock: goods.quantity, ..Shelf::default() };
    txn.put_counted(&id, shelf);
    let item = Item {
        id,
        seller: seller.clone(),
        name: goods.name.into(),
        category: goods.category,
        description: goods.description.into(),
        price: goods.price,
        rating: Rating::default(),
        added: txn.now(),
        gone: false,
    };
    note(txn, What::Listed, &item, units(goods.quantity), goods.quantity);
    save(txn, item)?;
    Ok(id)
}

/// As [`sell`], but allows a quantity of 0.
///
/// # Errors
///
/// When the goods are not valid.
pub fn announce(txn: &mut Transaction<'_>, seller: &Party, goods: &Goods) -> Result<u64, Halt> {
    let goods = match goods.quantity {
        0 => checked_or_sold_out(goods)?,
        _ => goods.clone().checked()?,
    };
    list(txn, seller, goods)
}

/// A partial update of an item; `None` keeps a field.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct Change {
    /// A new name.
    pub name: Option<String>,
    /// A new category.
    pub category: Option<Category>,
    /// A new description.
    pub description: Option<String>,
    /// A new price, in the item's currency.
    pub price: Option<i64>,
    /// A new stock; 0 is sold out.
    pub quantity: Option<i64>,
}

impl Change {
    /// Returns `goods` with this change applied, without validating the result.
    pub(crate) fn applied_to(&self, goods: Goods) -> Goods {
        let price = self.price.unwrap_or(goods.price.minor);
        Goods {
            name: self.name.clone().unwrap_or(goods.name),
            category: self.category.unwrap_or(goods.category),
            description: self.description.clone().unwrap_or(goods.description),
            quantity: self.quantity.unwrap_or(goods.quantity),
            price: Money::new(price, goods.price.currency),
        }
    }
}

/// Updates an item. Returns the task that notifies wishers, if there are any.
///
/// # Errors
///
/// When it isn't this seller's, or the change is not valid.
pub fn update(
    txn: &mut Transaction<'_>,
    seller: &Party,
    id: u64,
    change: &Change,
) -> Result<Option<FanId>, Halt> {
    let mut item = own_item(txn, seller, id)?;
    let mut shelf = shelf(txn, id)?;
    let (was, free_before) = (item.price, shelf.free(txn.now()));
    let goods = checked_or_sold_out(&change.applied_to(fields_of(&item, shelf.stock)))?;
    let quantity = goods.quantity;
    let (by, is_changed) = (units(quantity) - units(shelf.stock), quantity != shelf.stock);
    shelf.set(quantity, txn.now());
    item.name = goods.name.into();
    item.category = goods.category;
    item.description = goods.description.into();
    item.price = goods.price;
    if is_changed || item.price != was {
        note(txn, What::Updated, &item, by, quantity);
    }
    let free = shelf.free(txn.now());
    let fan = FanOut {
        was,
        price: item.price,
        left: free,
        back: free_before == 0 && free > 0,
        gone: false,
        page: 0,
    };
    put_shelf(txn, id, shelf);
    let edit = save(txn, item)?;
    tell_wishers(txn, id, edit, fan)
}

/// Withdraws an item from sale. Orders and wishes keep its name.
///
/// # Errors
///
/// When it isn't this seller's.
pub fn withdraw(txn: &mut Transaction<'_>, seller: &Party, id: u64) -> Result<Option<FanId>, Halt> {
    let mut item = own_item(txn, seller, id)?;
    let stock = shelf(txn, id)?.stock;
    item.gone = true;
    if seller.address().is_none() {
        crate::picture::clear(txn, id)?;
    }
    note(txn, What::Withdrawn, &item, -units(stock), 0);
    let fan =
        FanOut { was: item.price, price: item.price, left: 0, back: false, gone: true, page: 0 };
    txn.put(&id, Shelf::default());
    let edit = save(txn, item)?;
    tell_wishers(txn, id, edit, fan)
}

/// Returns the task that tells wishers that `left` units are available again.
pub(crate) fn announce_back(
    txn: &mut Transaction<'_>,
    id: u64,
    left: i64,
) -> Result<Option<FanId>, Halt> {
    txn.need([Item::key(&id), Wishers::key(&id)])?;
    let Some(item) = txn.get::<Item>(&id)?.filter(|item| !item.gone) else {
        return Ok(None);
    };
    let fan = FanOut { was: item.price, price: item.price, left, back: true, gone: false, page: 0 };
    // The edit's number identifies the task.
    let edit = save(txn, Item::clone(&item))?;
    tell_wishers(txn, id, edit, fan)
}

fn tell_wishers(
    txn: &mut Transaction<'_>,
    item: u64,
    edit: u64,
    fan: FanOut,
) -> Result<Option<FanId>, Halt> {
    let id = FanId { item, edit };
    if fan.back {
        // Otherwise the marker would announce the same units again.
        txn.remove::<Reserved>(&item);
    }
    if txn.get::<Wishers>(&item)?.is_none() {
        return Ok(None);
    }
    txn.put_counted(&id, fan);
    Ok(Some(id))
}

/// An item that is on sale.
pub(crate) fn item_on_sale(
    txn: &mut Transaction<'_>,
    id: u64,
) -> Result<std::sync::Arc<Item>, Halt> {
    txn.need([Item::key(&id), Shelf::key(&id)])?;
    let item = txn.get::<Item>(&id)?;
    let item = item.ok_or_else(|| Refusal::no_item(id))?;
    if item.gone {
        let name = item.name.clone();
        return Err(Refusal::Gone { item: id, name }.into());
    }
    Ok(item)
}

pub(crate) fn shelf(txn: &mut Transaction<'_>, id: u64) -> Result<Shelf, Halt> {
    let shelf = txn.get::<Shelf>(&id)?;
    Ok(shelf.map(|shelf| Shelf::clone(&shelf)).unwrap_or_default())
}

pub(crate) fn own_item(txn: &mut Transaction<'_>, seller: &Party, id: u64) -> Result<Item, Halt> {
    let item = item_on_sale(txn, id)?;
    if item.seller != *seller {
        let why = format!("item {id} belongs to another seller");
        return Err(Refusal::Forbidden(why.into()).into());
    }
    Ok(Item::clone(&item))
}

/// Records a seller's stock movement in the ledger.
fn note(txn: &mut Transaction<'_>, what: What, item: &Item, by: i64, left: i64) {
    txn.note(Entry {
        at: txn.now(),
        what,
        item: item.id,
        name: item.name.clone(),
        by,
        left,
        money: item.price,
        who: item.seller.clone(),
        order: None,
    });
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn categories_are_found_by_their_names_in_any_case() {
        for category in Category::ALL {
            let name = category.name().to_uppercase();
            assert_eq!(Category::named(&format!(" {name}")), Some(category));
        }
        assert_eq!(Category::named("any"), None);
        assert_eq!(Category::named(""), None);
    }

    #[test]
    fn an_average_is_exact_and_0_without_ratings() {
        let average = |stars, count| Rating { stars, count }.average();
        assert!((average(13, 3) - 13.0 / 3.0).abs() < 1e-9);
        assert!(average(0, 0).abs() < 1e-9);
    }
}
