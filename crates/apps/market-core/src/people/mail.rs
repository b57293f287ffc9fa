//! E-mail addresses and the transactional outbox.
//!
//! A [`Mail`] is written in the same transaction as the change that it reports, and removed once
//! an SMTP server has accepted it. Delivery is therefore at least once. The outbox is sorted by the
//! time of the next attempt.

mod compose;
pub mod reset;

use core::time::Duration;

use serde::{Deserialize, Serialize};

pub use self::compose::queue_notices;
pub(crate) use self::compose::{queue_dispute, queue_failed_refund, redirect_order};
use crate::key::{Key, digits};
use crate::transaction::{Entity, Halt, Transaction};
use crate::{Moment, Party, Refusal};

/// The key prefix of all [`Mail`] records.
pub const OUTBOX: &str = "market/{outbox}/";

/// Unsent messages per account. Further ones are dropped; the shop's own notices remain.
pub const QUEUED_MAX: u32 = 1_000;

/// How long delivery is attempted.
const DELIVERY_TIME_MAX: Duration = Duration::from_hours(72);

/// The pause after the first failure; it doubles up to [`BACKOFF_MAX`].
const BACKOFF_MIN: Duration = Duration::from_secs(1);
const BACKOFF_MAX: Duration = Duration::from_mins(30);

/// The limits of RFC 5321, section 4.5.3.1.
const ADDRESS_BYTES_MAX: usize = 254;
const LOCAL_PART_BYTES_MAX: usize = 64;
const LABEL_BYTES_MAX: usize = 63;

/// Accounts that can be found by one address; the most recent ones are kept.
const SHARING_MAX: usize = 8;

/// Characters that are kept of a delivery error.
const ERROR_CHARS_MAX: usize = 300;

/// The e-mail state of an account.
#[derive(Clone, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
pub struct Contact {
    /// The address; empty if the account has none.
    pub address: Box<str>,
    /// Messages that were ever queued.
    count: u64,
    /// Messages in the outbox.
    queued: u32,
    /// Recent password reset links.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    resets: Vec<reset::Link>,
}

impl Entity for Contact {
    type Id = Party;

    fn key(party: &Party) -> Key {
        Key::of("contact", &[party.id()])
    }
}

/// The accounts that share one e-mail address.
#[derive(Clone, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
pub struct Mailbox {
    /// The oldest first.
    pub accounts: Vec<Party>,
}

impl Entity for Mailbox {
    /// The address, in any case.
    type Id = str;

    fn key(address: &str) -> Key {
        Key::of("mailbox", &[&address.to_ascii_lowercase()])
    }
}

/// A message in the outbox.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct Mail {
    /// The recipient's account.
    pub party: Party,
    /// Counts the account's messages.
    pub number: u64,
    /// The recipient's address.
    pub to: Box<str>,
    /// The subject, on one line.
    pub subject: Box<str>,
    /// The plain text.
    pub text: Box<str>,
    /// The path of the shop's page that the message links to.
    pub page: Box<str>,
    /// When it was queued.
    pub at: Moment,
    /// The deadline for delivery attempts.
    pub until: Moment,
    /// The time of the next attempt.
    pub due: Moment,
    /// Attempts that failed.
    pub failures: u32,
    /// The last attempt's error.
    pub error: Box<str>,
}

impl Entity for Mail {
    /// The time of the next attempt, the recipient and the message's number.
    type Id = (Moment, Party, u64);

    fn key((due, party, number): &Self::Id) -> Key {
        let parts = [&digits(due.as_millis()), party.id(), &digits(*number)];
        Key::among("outbox", &parts)
    }
}

impl Mail {
    fn id(&self) -> <Self as Entity>::Id {
        (self.due, self.party.clone(), self.number)
    }
}

/// The content of a new message.
struct Content {
    subject: String,
    text: String,
    page: String,
    ttl: Duration,
}

/// Checks an address and returns it without surrounding blanks.
///
/// It accepts what a browser's e-mail field does, except for misplaced dots and hosts without one.
///
/// # Errors
///
/// When it is not a single ASCII address.
pub fn check_address(text: &str) -> Result<&str, Refusal> {
    let address = text.trim();
    let is_atom = |atom: &str| {
        let is_text = |c: char| c.is_ascii_alphanumeric() || "!#$%&'*+-/=?^_`{|}~".contains(c);
        !atom.is_empty() && atom.chars().all(is_text)
    };
    let is_label = |label: &str| {
        (1..=LABEL_BYTES_MAX).contains(&label.len())
            && label.chars().all(|c| c.is_ascii_alphanumeric() || c == '-')
            && label.trim_matches('-') == label
    };
    let is_valid = address.split_once('@').is_some_and(|(local, domain)| {
        local.len() <= LOCAL_PART_BYTES_MAX
            && local.split('.').all(is_atom)
            && domain.contains('.')
            && domain.split('.').all(is_label)
    });
    if is_valid && address.len() <= ADDRESS_BYTES_MAX {
        return Ok(address);
    }
    let why = "an e-mail address looks like name@example.com, in ASCII characters";
    Err(Refusal::invalid(why))
}

/// Sets an account's address, or removes it if `address` is empty. Revokes its reset links.
///
/// # Errors
///
/// When the address is invalid.
pub fn set_address(txn: &mut Transaction<'_>, party: &Party, address: &str) -> Result<(), Halt> {
    let address = match address.trim() {
        "" => "",
        address => check_address(address)?,
    };
    let mut contact = Contact::clone(&*txn.get(party)?.unwrap_or_default());
    if *contact.address == *address {
        return Ok(());
    }
    if !contact.address.is_empty() {
        edit_mailbox(txn, &contact.address, |all| all.retain(|it| it != party))?;
    }
    if !address.is_empty() {
        edit_mailbox(txn, address, |all| all.push(party.clone()))?;
    }
    contact.address = address.into();
    contact.revoke_links();
    txn.put(party, contact);
    Ok(())
}

fn edit_mailbox(
    txn: &mut Transaction<'_>,
    address: &str,
    edit: impl FnOnce(&mut Vec<Party>),
) -> Result<(), Halt> {
    let mut mailbox = Mailbox::clone(&*txn.get(address)?.unwrap_or_default());
    edit(&mut mailbox.accounts);
    if mailbox.accounts.len() > SHARING_MAX {
        mailbox.accounts.remove(0);
    }
    if mailbox.accounts.is_empty() {
        txn.remove::<Mailbox>(address);
    } else {
        txn.put(address, mailbox);
    }
    Ok(())
}

/// Returns an account's contact if a message to it can be queued.
fn reachable(txn: &mut Transaction<'_>, party: &Party) -> Result<Option<Contact>, Halt> {
    let contact = txn.get::<Contact>(party)?;
    let contact = contact.filter(|it| !it.address.is_empty() && it.queued < QUEUED_MAX);
    Ok(contact.map(|contact| Contact::clone(&contact)))
}

/// Queues a message for a [`reachable`] contact.
fn queue(txn: &mut Transaction<'_>, party: &Party, mut contact: Contact, content: Content) {
    contact.count += 1;
    contact.queued += 1;
    let now = txn.now();
    let mail = Mail {
        party: party.clone(),
        number: contact.count,
        to: contact.address.clone(),
        subject: content.subject.replace(char::is_control, " ").into(),
        text: content.text.into(),
        page: content.page.into(),
        at: now,
        until: now.after(content.ttl),
        due: now,
        failures: 0,
        error: "".into(),
    };
    txn.put_counted(&mail.id(), mail);
    txn.put(party, contact);
}

/// Hides a message from other servers for `lease`. Returns it as it is stored now, or `None` if
/// another server was first.
///
/// # Errors
///
/// When a record is damaged.
pub fn claim(
    txn: &mut Transaction<'_>,
    mail: &Mail,
    lease: Duration,
) -> Result<Option<Mail>, Halt> {
    if txn.get::<Mail>(&mail.id())?.is_none() {
        return Ok(None);
    }
    txn.remove::<Mail>(&mail.id());
    let mut mail = mail.clone();
    mail.due = txn.now().after(lease);
    txn.put_counted(&mail.id(), mail.clone());
    Ok(Some(mail))
}

/// Schedules the next attempt after a failure, with exponential backoff.
///
/// # Errors
///
/// When a record is damaged.
pub fn defer(txn: &mut Transaction<'_>, mail: &Mail, error: &str) -> Result<(), Halt> {
    let mut failed = mail.clone();
    failed.failures += 1;
    failed.error = error.chars().take(ERROR_CHARS_MAX).collect();
    if let Some(next) = claim(txn, mail, backoff(mail.failures))? {
        failed.due = next.due;
        txn.put(&next.id(), failed);
    }
    Ok(())
}

/// Returns the pause before a retry, given the number of earlier retries.
#[must_use]
pub fn backoff(retries: u32) -> Duration {
    let pause = BACKOFF_MIN.saturating_mul(2_u32.saturating_pow(retries));
    pause.min(BACKOFF_MAX)
}

/// Removes a message that was delivered or is given up.
///
/// # Errors
///
/// When a record is damaged.
pub fn finish(txn: &mut Transaction<'_>, mail: &Mail) -> Result<(), Halt> {
    txn.need([Mail::key(&mail.id()), Contact::key(&mail.party)])?;
    if txn.get::<Mail>(&mail.id())?.is_some() {
        txn.remove::<Mail>(&mail.id());
        let mut contact = Contact::clone(&*txn.get(&mail.party)?.unwrap_or_default());
        contact.queued = contact.queued.saturating_sub(1);
        txn.put(&mail.party, contact);
    }
    Ok(())
}
