//! Wish lists, ratings, and the fan-out of notifications to wishers.
//!
//! An item can have more wishers than one transaction can notify. A change to the item therefore
//! writes a [`FanOut`] task in the same transaction, and the task notifies one page of wishers at a
//! time. Each step advances the task in the transaction that writes its notifications, so every
//! wisher is notified exactly once.

mod rating;

use serde::{Deserialize, Serialize};

pub use self::rating::{Rated, rate};
pub(crate) use self::rating::{move_rating, retract_rating};

use crate::goods::{Item, item_on_sale};
use crate::key::{Key, digits};
use crate::limits::WISHES_TOGETHER;
use crate::notice::{Inbox, News};
use crate::transaction::{Entity, Halt, Transaction};
use crate::{Moment, Money, Party};

/// The key prefix of all fan-out tasks.
pub const FANS: &str = "market/{fan}/";

/// Counts the wishes for an item.
#[derive(Clone, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
pub struct Wishers {
    /// All wishes ever made, including removed ones. It determines the next wish's page.
    pub noted: u64,
}

impl Entity for Wishers {
    type Id = u64;

    fn key(item: &u64) -> Key {
        Key::of("wishers", &[&digits(*item)])
    }
}

/// One page of an item's wishers.
#[derive(Clone, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
#[serde(transparent)]
pub struct WishPage {
    /// The wishers.
    pub parties: Vec<Party>,
}

impl Entity for WishPage {
    /// The item, and the page's number.
    type Id = (u64, u64);

    fn key((item, page): &(u64, u64)) -> Key {
        Key::of("wishing", &[&digits(*item), &digits(*page)])
    }
}

/// One wish.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct Wish {
    /// The page that lists the wisher.
    pub page: u64,
    /// The time of the wish.
    pub at: Moment,
    /// The item's price at that time.
    pub price: Money,
}

impl Entity for Wish {
    /// The wisher and the item.
    type Id = (Party, u64);

    fn key((party, item): &(Party, u64)) -> Key {
        Key::of("wish", &[party.id(), &digits(*item)])
    }
}

impl Wish {
    /// The key prefix of a party's wishes. The keys end in the items' ids.
    #[must_use]
    pub fn prefix(party: &Party) -> String {
        Key::of("wish", &[party.id()]).prefix()
    }
}

/// Adds an item to a wish list. It is idempotent.
///
/// # Errors
///
/// When there is no such item.
pub fn wish(txn: &mut Transaction<'_>, buyer: &Party, item: u64) -> Result<(), Halt> {
    let id = (buyer.clone(), item);
    let found = item_on_sale(txn, item)?;
    txn.need([Wish::key(&id), Wishers::key(&item)])?;
    if txn.get::<Wish>(&id)?.is_some() {
        return Ok(());
    }
    let noted = txn.get::<Wishers>(&item)?.map_or(0, |all| all.noted);
    let page = noted / WISHES_TOGETHER as u64;
    let mut list = WishPage::clone(&*txn.get::<WishPage>(&(item, page))?.unwrap_or_default());
    list.parties.push(buyer.clone());
    txn.put(&(item, page), list);
    txn.put(&item, Wishers { noted: noted + 1 });
    let wish = Wish { page, at: txn.now(), price: found.price };
    txn.put(&id, wish);
    Ok(())
}

/// Removes an item from a wish list.
///
/// # Errors
///
/// Only [`Halt::Missing`], and when a record is damaged.
pub fn unwish(txn: &mut Transaction<'_>, buyer: &Party, item: u64) -> Result<(), Halt> {
    let id = (buyer.clone(), item);
    let Some(wish) = txn.get::<Wish>(&id)? else {
        return Ok(());
    };
    let place = (item, wish.page);
    let mut list = WishPage::clone(&*txn.get::<WishPage>(&place)?.unwrap_or_default());
    list.parties.retain(|party| party != buyer);
    txn.put(&place, list);
    txn.remove::<Wish>(&id);
    Ok(())
}

/// Identifies a fan-out task.
#[derive(Clone, Copy, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub struct FanId {
    /// The item.
    pub item: u64,
    /// The change's number.
    pub edit: u64,
}

impl FanId {
    /// Parses a task's key.
    #[must_use]
    pub fn of_key(key: &str) -> Option<Self> {
        let (item, edit) = key.strip_prefix(FANS)?.split_once('/')?;
        Some(Self { item: item.parse().ok()?, edit: edit.parse().ok()? })
    }
}

/// The task that notifies an item's wishers of a change.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct FanOut {
    /// The price before the change.
    pub was: Money,
    /// The price after it.
    pub price: Money,
    /// The units available after it.
    pub left: i64,
    /// Set if none were available before.
    pub back: bool,
    /// Set if the item was withdrawn.
    pub gone: bool,
    /// The next page of wishers to notify.
    pub page: u64,
}

impl Entity for FanOut {
    type Id = FanId;

    fn key(id: &FanId) -> Key {
        Key::among("fan", &[&digits(id.item), &digits(id.edit)])
    }
}

impl FanOut {
    /// The notification for one wisher. Classic clients get every update and no withdrawal;
    /// accounts get price drops, restocks and withdrawals.
    fn news(&self, party: &Party, item: u64) -> Option<News> {
        let Self { was, price, left, .. } = *self;
        if party.address().is_some() {
            return (!self.gone).then_some(News::Changed { item, left, price });
        }
        if self.gone {
            Some(News::Gone { item })
        } else if price.minor < was.minor && left > 0 {
            Some(News::Cheaper { item, left, was, price })
        } else if self.back {
            Some(News::Back { item, left, price })
        } else {
            None
        }
    }
}

/// Notifies the next page of wishers; returns whether there are more.
///
/// # Errors
///
/// Only [`Halt::Missing`], and when a record is damaged.
pub fn tell(txn: &mut Transaction<'_>, id: FanId) -> Result<bool, Halt> {
    txn.need([FanOut::key(&id), Wishers::key(&id.item)])?;
    let Some(fan) = txn.get::<FanOut>(&id)? else {
        return Ok(false);
    };
    let noted = txn.get::<Wishers>(&id.item)?.map_or(0, |all| all.noted);
    let mut next = FanOut::clone(&fan);
    if next.page * WISHES_TOGETHER as u64 >= noted {
        txn.remove::<FanOut>(&id);
        return Ok(false);
    }
    let page = txn.get::<WishPage>(&(id.item, next.page))?;
    let parties = &page.unwrap_or_default().parties;
    txn.need(parties.iter().map(Inbox::key))?;
    let is_account = |party: &Party| party.address().is_none();
    let is_hidden = !fan.gone && parties.iter().any(is_account) && is_hidden(txn, id.item)?;
    for party in parties.iter().filter(|it| !(is_hidden && is_account(it))) {
        if let Some(news) = fan.news(party, id.item) {
            txn.notify(party, news)?;
        }
    }
    next.page += 1;
    txn.put(&id, next);
    Ok(true)
}

/// Whether the web shop hides an item, because it has another owner.
fn is_hidden(txn: &mut Transaction<'_>, item: u64) -> Result<bool, Halt> {
    let settings = crate::settings::current(txn)?;
    let item = txn.get::<Item>(&item)?;
    Ok(item.is_some_and(|item| !settings.admits(&item.seller)))
}
