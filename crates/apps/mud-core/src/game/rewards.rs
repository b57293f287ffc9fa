//! Rewards that are paid once, even if they are earned on both sides of a partition.
//!
//! Any region can record a claim, under a key that identifies the reward. Only one region pays a
//! character's claims: the one that created it. It deposits the coins and writes a receipt in one
//! atomic batch, and discards claims for which it has a receipt. Claims are durable, so a crash or
//! a refused deposit only delays the payment.

use core::time::Duration;

use crate::game::merging::FRESH;
use crate::game::state::{Claim, Pending, Rewards};
use crate::game::{Deal, Game};
use crate::records::{decode, encode, key};

/// A payer that has been silent for this long is presumed lost, and the claiming region pays.
pub(super) const PAYER_TIMEOUT: Duration = Duration::from_secs(7 * 86_400);

impl Rewards {
    fn is_paid(&self, claim: &Claim) -> bool {
        self.receipts.get(&claim.receipt).is_some_and(|paid| *paid >= claim.serial)
    }
}

impl Claim {
    fn id(&self) -> String {
        format!("{}/{:020}", self.receipt, self.serial)
    }
}

impl Game {
    /// Claims occasion `serial` of the reward `id` for a character.
    pub(super) fn reward(&mut self, who: &str, (id, serial): (&str, u64), coins: u64, what: &str) {
        if coins == 0 {
            return;
        }
        // For characters that predate `home`, all regions agree on the first region by name.
        let home = self.character(who).map(|it| &it.home).filter(|it| !it.is_empty());
        let first = self.regions.keys().fold(&self.region, Ord::min);
        let claim = Claim {
            who: who.to_owned(),
            receipt: format!("{who}/{id}"),
            serial,
            coins,
            what: what.to_owned(),
            payer: home.unwrap_or(first).clone(),
            claimed_in: self.region.clone(),
        };
        if self.rewards.is_paid(&claim) {
            return self.tell(who, "You have been paid for this before.");
        }
        if !self.pays(&claim) && self.silence_of(&claim.payer) > FRESH {
            let text =
                format!("Your coins will come when the region {} can be reached.", claim.payer);
            self.tell(who, text);
        }
        self.keep(key("claim", &claim.id()), Some(encode(&claim)));
        self.rewards.claims.insert(claim.id(), claim);
        self.pay_claims();
    }

    fn silence_of(&self, region: &str) -> Duration {
        self.regions.get(region).map_or(Duration::MAX, |heard| self.now.since(*heard))
    }

    fn pays(&self, claim: &Claim) -> bool {
        claim.payer == self.region
            || claim.claimed_in == self.region && self.silence_of(&claim.payer) > PAYER_TIMEOUT
    }

    /// Starts the payments that are due from this region.
    pub(super) fn pay_claims(&mut self) {
        let due = self.rewards.claims.values().filter(|it| self.is_open && self.pays(it));
        for claim in due.cloned().collect::<Vec<_>>() {
            let remove = (key("claim", &claim.id()), None);
            if self.rewards.is_paid(&claim) {
                self.rewards.claims.remove(&claim.id());
                self.keep(remove.0, remove.1);
            } else if self.rewards.paying.insert(claim.receipt.clone()) {
                let receipt = (key("receipt", &claim.receipt), Some(encode(&claim.serial)));
                let deal = Deal::Earn(claim.who.clone(), claim.coins);
                self.ask(Pending::Reward(claim), deal, vec![receipt, remove]);
            }
        }
    }

    /// A payment has ended, with the new balance if it succeeded. Heartbeats retry failed ones.
    pub(super) fn claim_settled(&mut self, claim: Claim, balance: Option<u64>) {
        self.rewards.paying.remove(&claim.receipt);
        let Some(balance) = balance else {
            return;
        };
        self.rewards.claims.remove(&claim.id());
        self.rewards.receipts.insert(claim.receipt, claim.serial);
        if let Some(person) = self.people.get_mut(&claim.who) {
            person.coins = balance;
        }
        self.announce_prize(&claim.who, claim.coins, &claim.what);
        self.update(&claim.who);
    }

    pub(super) fn see_claim(&mut self, id: &str, value: Option<&[u8]>) {
        // The next heartbeat pays it: by then a receipt that arrived with it has been seen, too.
        match decode(value) {
            Some(claim) => self.rewards.claims.insert(id.to_owned(), claim),
            None => self.rewards.claims.remove(id),
        };
    }

    pub(super) fn see_receipt(&mut self, id: &str, value: Option<&[u8]>) {
        if let Some(serial) = decode(value) {
            self.rewards.receipts.insert(id.to_owned(), serial);
        }
    }
}
