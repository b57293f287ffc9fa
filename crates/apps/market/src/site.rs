//! The state that the frontends and the background tasks share: the shop, its accounts and its
//! connections to other services.

use core::sync::atomic::AtomicU64;
use std::sync::Arc;

use market_core::mail::reset;
use market_core::payment::{REFUNDS, Refund};
use market_core::settings::Restored;
use market_core::{Key, Party, Refusal, Transaction, decode};
use tracing::warn;

use crate::accounts::Visitors;
use crate::integrations::Services;
use crate::provider::Payments;
use crate::shop::Shop;

/// What the owner of a restored shop is told.
pub const RESTORED_NOTICE: &str = "this shop was restored or copied, and holds back its e-mail \
    and refunds: if it is the live shop, run `kontiki market go-live`";

/// Refunds in one reply to a provider; the rest follow once these are done.
const REFUNDS_MAX: usize = 1_000;

/// The state shared by all handlers.
#[derive(Debug)]
pub(crate) struct Site {
    pub(crate) shop: Arc<Shop>,
    pub(crate) visitors: Visitors,
    pub(crate) payments: Payments,
    pub(crate) services: Services,
    pub(crate) traffic: Arc<Traffic>,
}

impl Site {
    pub(crate) const fn has_mail(&self) -> bool {
        self.services.mailer.is_some()
    }

    /// Returns false while the shop is [`Restored`].
    pub(crate) async fn is_live(&self) -> Result<bool, Refusal> {
        Ok(self.shop.records.get::<Restored>(&()).await?.is_none())
    }

    /// Declares a restored shop the live one. Other servers notice that when they next poll.
    pub(crate) async fn go_live(&self) -> Result<(), Refusal> {
        let rule = |txn: &mut Transaction<'_>| {
            txn.remove::<Restored>(&());
            Ok(())
        };
        self.shop.counter.run(rule).await?;
        self.services.tasks.wake_all();
        Ok(())
    }

    /// Revokes the account's reset links, and notifies its owner.
    pub(crate) async fn password_changed(&self, party: Party) -> Result<(), Refusal> {
        if !self.has_mail() {
            return Ok(());
        }
        let rule = move |txn: &mut Transaction<'_>| reset::password_changed(txn, &party);
        self.shop.counter.run(rule).await.map_err(|refusal| {
            warn!(%refusal, "cannot revoke the reset links of an account");
            let text =
                "the password was changed, but earlier reset links may still work; change it again";
            Refusal::State(text.into())
        })
    }

    /// A provider's pending refunds, with the keys of their tasks. A restored shop has none yet.
    pub(crate) async fn refunds(&self, provider: &str) -> Result<Vec<(Key, Refund)>, Refusal> {
        if !self.is_live().await? {
            return Ok(Vec::new());
        }
        let mut pages = self.shop.records.under([REFUNDS.to_owned()]);
        let mut refunds = Vec::new();
        // Another provider's backlog must not hide this one's refunds.
        while refunds.len() < REFUNDS_MAX
            && let Some(page) = pages.next().await?
        {
            for (key, found) in page {
                let key = String::from_utf8_lossy(&key);
                let refund: Refund = decode(&key, &found.value)?;
                if *refund.provider == *provider {
                    refunds.push((Key::from(&*key), refund));
                }
            }
        }
        refunds.truncate(REFUNDS_MAX);
        Ok(refunds)
    }
}

/// Counters of requests.
#[derive(Debug, Default)]
pub(crate) struct Traffic {
    /// The web shop's responses, by the first digit of their status: 1 to 5.
    pub(crate) responses: [AtomicU64; 5],
    pub(crate) calls: AtomicU64,
}
