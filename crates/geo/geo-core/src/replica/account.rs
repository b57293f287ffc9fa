//! Accounts: escrow (bounded) counters that several regions spend from without overdrawing them.
//!
//! A region holds an escrow share of each account: its deposits and the grants to it, less its
//! spending and its grants to others. It spends from that share without coordination. If the share
//! is too small it publishes a request (a wish), and the other regions grant from theirs. (Balegas
//! et al., "Extending eventually consistent cloud databases for enforcing numeric invariants",
//! 2015.)
//!
//! Each data directory writes its own grow-only part, and a region's share is the sum of all parts
//! under its name. A region that starts empty or from a copy therefore never overwrites its past,
//! and can always take deposits. It spends only once it has that past. One actor per region owns
//! all accounts, so that two actors cannot spend the same coin.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use thiserror::Error;

use crate::change::{Change, Key, Space};
use crate::codec::{Malformed, Reader, Writer};
use crate::message::NAME_BYTES_MAX;
use crate::meta::is_forgotten_region;
use crate::planted::planted;
use crate::replica::{Identity, Replica, joined};
use crate::stamp::{Stamp, Time};
use crate::table::Table;

/// Separates region and writer in the name of a part. Region names have no control characters.
const SEPARATOR: char = '\u{1}';

/// Requests for coins within this time add up, because a later one may overwrite an earlier one
/// before that is replicated.
const COMBINED_MS: u64 = 250;

/// A request that follows an answered one within this time shows that the grants were too small.
const REPEATED_MS: u64 = 2_000;

/// All parts of one account, by [`holder`]. Old parts have the bare name of the region.
#[derive(Debug)]
pub(crate) struct Parts {
    account: Bytes,
    parts: BTreeMap<Box<str>, Part>,
}

/// One writer's operations on an account. Every field only grows.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
struct Part {
    earned: u64,
    spent: u64,
    /// The right to spend, given to other regions.
    given: BTreeMap<Box<str>, u64>,
}

/// This region's parts, including writes that are not durable yet, and the requests for coins that
/// it has answered.
#[derive(Debug, Default)]
pub(super) struct Accounts {
    parts: BTreeMap<Bytes, Part>,
    answered: BTreeMap<Bytes, Stamp>,
    /// The coins that this region has requested since `asked_since_ms`, by the request's name.
    asked: BTreeMap<Bytes, u64>,
    asked_since_ms: u64,
}

impl Accounts {
    /// This region's part, including writes that are not durable yet.
    pub(super) fn latest(&self, name: &Bytes) -> Option<Bytes> {
        self.parts.get(name).map(Part::encode)
    }
}

/// An account's balance.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct Balance {
    /// The total over all regions, as far as this one knows.
    pub total: u64,
    /// This region's share, which it can spend at once.
    pub here: u64,
}

/// The reason for refusing an operation on an account.
#[derive(Clone, Copy, Debug, Eq, Error, PartialEq)]
pub enum AccountError {
    /// The balance is too low.
    #[error("insufficient funds: the balance is {0}")]
    TooLittle(u64),
    /// The balance suffices, but other regions must first grant from their shares.
    #[error("only {0} of it can be spent in this region at the moment")]
    Elsewhere(u64),
    /// The balance would overflow 64 bits.
    #[error("the account would overflow 64 bits")]
    Overflow,
    /// This region's data may be an old copy, and its peers have not ruled that out yet.
    #[error(
        "this region cannot spend until it has synchronized with every other region: see `kontiki geo status`"
    )]
    Unconfirmed,
}

impl Part {
    fn encode(&self) -> Bytes {
        let mut writer = Writer::default();
        writer.number(self.earned);
        writer.number(self.spent);
        writer.number(self.given.len() as u64);
        for (region, amount) in &self.given {
            writer.bytes(region.as_bytes());
            writer.number(*amount);
        }
        writer.into_bytes()
    }

    fn decode(bytes: &[u8]) -> Result<Self, Malformed> {
        let place = "an account";
        let mut reader = Reader::plain(bytes);
        let (earned, spent) = (reader.number(place)?, reader.number(place)?);
        let count = reader.count(place)?;
        let gift = |_| Ok((reader.text(NAME_BYTES_MAX, place)?, reader.number(place)?));
        Ok(Self { earned, spent, given: (0..count).map(gift).collect::<Result<_, _>>()? })
    }

    /// Its deposits less its spending and grants. Negative if it has spent grants of others.
    fn rest(&self) -> i128 {
        let given: i128 = self.given.values().map(|&amount| i128::from(amount)).sum();
        i128::from(self.earned) - i128::from(self.spent) - given
    }

    /// The part that a replica writes.
    fn own(replica: &Replica, account: &[u8]) -> Self {
        let own = Parts::latest(replica, account).parts.remove(&*own_holder(&replica.identity));
        own.unwrap_or_default()
    }

    /// Stamps a write of this as the replica's own part.
    fn write(self, replica: &mut Replica, wall_ms: u64, account: &[u8]) -> Change {
        let key = part_key(account, &own_holder(&replica.identity));
        let value = self.encode();
        replica.accounts.parts.insert(key.name.clone(), self);
        replica.write(wall_ms, key, Some(value), Time::ZERO)
    }
}

impl Replica {
    /// An account's balance.
    #[must_use]
    pub fn balance(&self, account: &[u8]) -> Balance {
        let parts = Parts::latest(self, account);
        Balance { total: parts.total(), here: parts.available(&self.identity.region) }
    }

    /// Checks that a deposit is possible.
    ///
    /// # Errors
    ///
    /// If the balance would overflow.
    pub fn can_earn(&self, account: &[u8], amount: u64) -> Result<(), AccountError> {
        let part = Part::own(self, account);
        let total = self.balance(account).total;
        let fits = |sum: u64| sum.checked_add(amount).is_some();
        if fits(total) && fits(part.earned) { Ok(()) } else { Err(AccountError::Overflow) }
    }

    /// Stamps a deposit.
    ///
    /// # Errors
    ///
    /// If the balance would overflow.
    pub fn earn(
        &mut self,
        wall_ms: u64,
        account: &[u8],
        amount: u64,
    ) -> Result<Change, AccountError> {
        let mut part = Part::own(self, account);
        let total = self.balance(account).total;
        total.checked_add(amount).ok_or(AccountError::Overflow)?;
        part.earned = part.earned.checked_add(amount).ok_or(AccountError::Overflow)?;
        Ok(part.write(self, wall_ms, account))
    }

    /// Stamps a payment from this region's share.
    ///
    /// # Errors
    ///
    /// If this region cannot spend the amount: see [`AccountError`].
    pub fn spend(
        &mut self,
        wall_ms: u64,
        account: &[u8],
        amount: u64,
    ) -> Result<Change, AccountError> {
        if !self.confirmed {
            return Err(AccountError::Unconfirmed);
        }
        let mut part = Part::own(self, account);
        let balance = self.balance(account);
        if balance.total < amount {
            return Err(AccountError::TooLittle(balance.total));
        }
        if balance.here < amount && !planted!(self.identity, ForeignCoins) {
            return Err(AccountError::Elsewhere(balance.here));
        }
        part.spent = part.spent.checked_add(amount).ok_or(AccountError::Overflow)?;
        Ok(part.write(self, wall_ms, account))
    }

    /// Stamps a request for coins from other regions.
    pub fn wish(&mut self, wall_ms: u64, account: &[u8], missing: u64) -> Change {
        let key =
            Key { space: Space::Wish, name: joined(account, self.identity.region.as_bytes()) };
        let accounts = &mut self.accounts;
        if wall_ms.abs_diff(accounts.asked_since_ms) >= COMBINED_MS {
            accounts.asked.clear();
            accounts.asked_since_ms = wall_ms;
        }
        let asked = accounts.asked.entry(key.name.clone()).or_default();
        *asked = asked.saturating_add(missing);
        let value = Bytes::copy_from_slice(&asked.to_le_bytes());
        self.write(wall_ms, key, Some(value), Time::ZERO)
    }

    /// Answers another region's request for coins with a grant. Each request is answered once.
    pub fn grant(&mut self, wall_ms: u64, name: &Bytes) -> Option<Change> {
        let row = self.table.row(Space::Wish, name)?;
        let missing = u64::from_le_bytes(row.value?.try_into().ok()?);
        let stamp = row.stamp;
        let mut reader = Reader::plain(name);
        let account = reader.bytes(usize::MAX, "an account").ok()?;
        let region = core::str::from_utf8(reader.rest()).ok()?;
        let answered = self.accounts.answered.get(name);
        if region == &*self.identity.region || answered.is_some_and(|answered| *answered >= stamp) {
            return None;
        }
        if !self.confirmed || is_forgotten_region(&self.table, region.as_bytes()) {
            return None;
        }
        let mut part = Part::own(self, &account);
        let parts = Parts::latest(self, &account);
        let mine = parts.available(&self.identity.region);
        let others = parts.regions().into_iter().filter(|other| *other != region);
        let all: u128 = others.map(|other| u128::from(parts.available(other))).sum();
        if mine == 0 || all == 0 {
            return None;
        }
        let before = self.accounts.answered.insert(name.clone(), stamp);
        let pause_ms = before.map(|it| stamp.time.millis().abs_diff(it.time.millis()));
        // Each region contributes in proportion to its share, unless some may be unreachable.
        let share = match pause_ms {
            Some(..REPEATED_MS) => u128::from(missing),
            _ => (u128::from(missing) * u128::from(mine)).div_ceil(all),
        };
        let share = u64::try_from(share).unwrap_or(u64::MAX).min(mine);
        let given = part.given.entry(region.into()).or_default();
        *given = given.checked_add(share)?;
        Some(part.write(self, wall_ms, &account))
    }
}

impl Parts {
    pub(crate) fn read(table: &Table, account: &[u8]) -> Self {
        let prefix = joined(account, b"");
        let stored = table.rows(Space::Account, &prefix, None);
        let parts = stored.filter_map(|row| {
            let holder = str::from_utf8(&row.name[prefix.len()..]).ok()?;
            Some((holder.into(), Part::decode(row.value?).ok()?))
        });
        Self { account: Bytes::copy_from_slice(account), parts: parts.collect() }
    }

    /// A region's escrow share.
    pub(crate) fn available(&self, region: &str) -> u64 {
        let shares = self.parts.iter().map(|(holder, part)| {
            let granted = part.given.get(region).copied().unwrap_or(0);
            let is_own = region_of(holder) == region;
            i128::from(granted) + if is_own { part.rest() } else { 0 }
        });
        clamp(shares.sum())
    }

    /// The part in which `writer` grants a forgotten region's whole share to its heir.
    pub(crate) fn grant_to_heir(
        mut self,
        region: &str,
        writer: u64,
        heir: &str,
    ) -> Option<(Key, Bytes)> {
        let share = Some(self.available(region)).filter(|share| *share > 0)?;
        let holder = holder(region, writer);
        let mut part = self.parts.remove(&*holder).unwrap_or_default();
        let given = part.given.entry(heir.into()).or_default();
        *given = given.checked_add(share)?;
        Some((part_key(&self.account, &holder), part.encode()))
    }

    fn total(&self) -> u64 {
        let parts = self.parts.values();
        let nets = parts.map(|part| i128::from(part.earned) - i128::from(part.spent));
        clamp(nets.sum())
    }

    /// The regions that may have a share.
    fn regions(&self) -> BTreeSet<&str> {
        let grantees = self.parts.values().flat_map(|part| part.given.keys());
        let holders = self.parts.keys().chain(grantees);
        holders.map(|holder| region_of(holder)).collect()
    }

    /// The parts of an account, including own writes that are not durable yet.
    fn latest(replica: &Replica, account: &[u8]) -> Self {
        let mut parts = Self::read(&replica.table, account);
        for holder in [replica.identity.region.clone(), own_holder(&replica.identity).into()] {
            let name = part_key(account, &holder).name;
            let truth = || Part::decode(replica.overruled.value(Space::Account, &name)?).ok();
            if let Some(part) = replica.accounts.parts.get(&name).cloned().or_else(truth) {
                parts.parts.insert(holder, part);
            }
        }
        parts
    }
}

fn own_holder(identity: &Identity) -> String {
    holder(&identity.region, identity.writer)
}

/// The name of one writer's part of a region's share.
pub(super) fn holder(region: &str, writer: u64) -> String {
    format!("{region}{SEPARATOR}{writer:x}")
}

/// The account that the key of a part belongs to.
pub(crate) fn account_of(part: &[u8]) -> Option<Bytes> {
    Reader::plain(part).bytes(usize::MAX, "an account").ok()
}

fn region_of(holder: &str) -> &str {
    holder.split_once(SEPARATOR).map_or(holder, |(region, _)| region)
}

fn part_key(account: &[u8], holder: &str) -> Key {
    Key { space: Space::Account, name: joined(account, holder.as_bytes()) }
}

fn clamp(coins: i128) -> u64 {
    u64::try_from(coins.max(0)).unwrap_or(u64::MAX)
}
