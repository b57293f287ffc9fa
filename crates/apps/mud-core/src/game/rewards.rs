//! Rewards that are paid once, even if they are earned on both sides of a partition.
//!
//! Any region can record a claim, under a key that identifies the reward. Only one region pays a
//! character's claims: the one that created it. It deposits the coins and writes a receipt in one
//! atomic batch, and discards claims for which it has a receipt. Claims are durable, so a crash or
//! a refused deposit only delays the payment.

use core::time::Duration;

use crate::game::state::{Claim, Pending, Rewards};
use crate::game::{Deal, FRESH, Game, bank};
use crate::records::{decode, encode, key};

/// A payer that has been silent for this long is presumed lost, and the claiming region pays.
pub(super) const PAYER_TIMEOUT: Duration = Duration::from_secs(7 * 86_400);

impl Rewards {
    pub(super) fn on_claim(&mut self, id: &str, value: Option<&[u8]>) {
        // The next heartbeat pays it: by then a receipt that arrived with it has been seen, too.
        match decode(value) {
            Some(claim) => self.claims.insert(id.to_owned(), claim),
            None => self.claims.remove(id),
        };
    }

    pub(super) fn on_receipt(&mut self, id: &str, value: Option<&[u8]>) {
        if let Some(serial) = decode(value) {
            self.receipts.insert(id.to_owned(), serial);
        }
    }

    fn is_paid(&self, claim: &Claim) -> bool {
        self.receipts.get(&claim.receipt).is_some_and(|paid| *paid >= claim.serial)
    }
}

impl Claim {
    pub(super) fn id(&self) -> String {
        format!("{}/{:020}", self.receipt, self.serial)
    }
}

/// Claims occasion `serial` of the reward `id` for a character.
pub(super) fn reward(
    game: &mut Game,
    who: &str,
    (id, serial): (&str, u64),
    coins: u64,
    what: &str,
) {
    if coins == 0 {
        return;
    }
    // For characters that predate `home`, all regions agree on the first region by name.
    let home = game.character(who).map(|it| &it.home).filter(|it| !it.is_empty());
    let first = game.regions.keys().fold(&game.region, Ord::min);
    let claim = Claim {
        who: who.to_owned(),
        receipt: format!("{who}/{id}"),
        serial,
        coins,
        what: what.to_owned(),
        payer: home.unwrap_or(first).clone(),
        claimed_in: game.region.clone(),
    };
    if game.rewards.is_paid(&claim) {
        return game.tell(who, "You have been paid for this before.");
    }
    if !pays(game, &claim) && silence_of(game, &claim.payer) > FRESH {
        let text = format!("Your coins will come when the region {} can be reached.", claim.payer);
        game.tell(who, text);
    }
    game.store(key("claim", &claim.id()), Some(encode(&claim)));
    game.rewards.claims.insert(claim.id(), claim);
    pay_claims(game);
}

fn silence_of(game: &Game, region: &str) -> Duration {
    game.regions.get(region).map_or(Duration::MAX, |last_seen| game.now.since(*last_seen))
}

fn pays(game: &Game, claim: &Claim) -> bool {
    claim.payer == game.region
        || claim.claimed_in == game.region && silence_of(game, &claim.payer) > PAYER_TIMEOUT
}

/// Starts the payments that are due from this region.
pub(super) fn pay_claims(game: &mut Game) {
    let due = game.rewards.claims.values().filter(|it| game.is_open && pays(game, it));
    for claim in due.cloned().collect::<Vec<_>>() {
        let remove = (key("claim", &claim.id()), None);
        if game.rewards.is_paid(&claim) {
            game.rewards.claims.remove(&claim.id());
            game.store(remove.0, remove.1);
        } else if game.rewards.paying.insert(claim.receipt.clone()) {
            let receipt = (key("receipt", &claim.receipt), Some(encode(&claim.serial)));
            let deal = Deal::Earn(claim.who.clone(), claim.coins);
            bank::request(game, Pending::Reward(claim), deal, vec![receipt, remove]);
        }
    }
}
