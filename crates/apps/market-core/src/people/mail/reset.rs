//! Password reset links: single-use, expiring and rate-limited. Only a token's digest is kept.

use core::time::Duration;

use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

use super::{Contact, Content, DELIVERY_TIME_MAX, queue, reachable};
use crate::transaction::{Halt, Transaction};
use crate::{Moment, Party, Refusal};

/// How long a link works.
pub const LINK_LIFE: Duration = Duration::from_hours(1);

/// Links that are sent to an account within [`LINK_LIFE`].
pub const LINKS_MAX: usize = 3;

/// A link that was sent. A revoked one still counts towards [`LINKS_MAX`].
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub(super) struct Link {
    /// The token's SHA-256; `None` once the link is revoked.
    digest: Option<Box<str>>,
    until: Moment,
}

impl Contact {
    /// Returns whether a token resets this account's password.
    #[must_use]
    pub fn accepts(&self, token: &str, now: Moment) -> bool {
        let digest = Some(digest(token));
        let is_valid = |link: &Link| link.digest == digest && now < link.until;
        self.resets.iter().any(is_valid)
    }

    pub(super) fn revoke_links(&mut self) {
        for link in &mut self.resets {
            link.digest = None;
        }
    }
}

/// Mails a link to `page`, which contains the random `token`. Does nothing if the account has no
/// address or has had [`LINKS_MAX`] links; the caller must not reveal which.
///
/// # Errors
///
/// When a record is damaged.
pub fn request(
    txn: &mut Transaction<'_>,
    party: &Party,
    token: &str,
    page: &str,
) -> Result<(), Halt> {
    let Some(mut contact) = reachable(txn, party)? else {
        return Ok(());
    };
    let now = txn.now();
    contact.resets.retain(|link| now < link.until);
    if contact.resets.len() >= LINKS_MAX {
        return Ok(());
    }
    contact.resets.push(Link { digest: Some(digest(token)), until: now.after(LINK_LIFE) });
    let content = Content {
        subject: "Reset your password".to_owned(),
        text: format!(
            "A password reset was requested for your account \"{party}\". If that was not you, \
             ignore this message.\n\nThe link works once, within one hour:"
        ),
        page: page.to_owned(),
        ttl: LINK_LIFE,
    };
    queue(txn, party, contact, content);
    Ok(())
}

/// Redeems a token, and revokes all links of the account.
///
/// # Errors
///
/// [`invalid`], when the token is unknown, used or expired.
pub fn redeem(txn: &mut Transaction<'_>, party: &Party, token: &str) -> Result<(), Halt> {
    let contact = txn.get::<Contact>(party)?;
    if !contact.is_some_and(|contact| contact.accepts(token, txn.now())) {
        return Err(invalid().into());
    }
    revoke(txn, party)
}

/// Revokes an account's links and notifies its owner that the password has changed.
///
/// # Errors
///
/// When a record is damaged.
pub fn password_changed(txn: &mut Transaction<'_>, party: &Party) -> Result<(), Halt> {
    revoke(txn, party)?;
    if let Some(contact) = reachable(txn, party)? {
        let content = Content {
            subject: "Your password was changed".to_owned(),
            text: format!(
                "The password of your account \"{party}\" was changed. If that was not you, \
                 reset it now:"
            ),
            page: "/forgot".to_owned(),
            ttl: DELIVERY_TIME_MAX,
        };
        queue(txn, party, contact, content);
    }
    Ok(())
}

/// The refusal of every bad link, whatever is wrong with it.
#[must_use]
pub fn invalid() -> Refusal {
    Refusal::Forbidden("this link has expired or was already used: ask for a new one".into())
}

fn revoke(txn: &mut Transaction<'_>, party: &Party) -> Result<(), Halt> {
    if let Some(contact) = txn.get::<Contact>(party)? {
        let mut contact = Contact::clone(&contact);
        contact.revoke_links();
        txn.put(party, contact);
    }
    Ok(())
}

fn digest(token: &str) -> Box<str> {
    format!("{:x}", Sha256::digest(token)).into()
}
