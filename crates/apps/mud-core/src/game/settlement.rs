//! Completes payments, purchases and trades when the store answers a request of [`super::bank`].

use stdx::Instant;

use crate::game::state::{Claim, Offer, Pending, Purchase};
use crate::game::{Game, Refused, Ticket, input, progress, status, working};
use crate::paint::{bad, coins, good, number, person, thing};
use crate::records::Audience;
use crate::world::Place;

impl Game {
    /// Handles the result of the request `ticket`.
    pub fn on_banked(&mut self, now: Instant, ticket: Ticket, answer: Result<u64, Refused>) {
        self.now = now;
        let Some((pending, writes)) = self.pending.remove(&ticket) else {
            return;
        };
        if answer.is_err() {
            if let Pending::Traded(offer) = &pending {
                end_escrow(self, offer);
            }
            // The store will report no change for these keys. Commands that were typed ahead must
            // see what other regions have written to them.
            for (key, _) in &writes {
                if let Some(value) = self.unconfirmed.refuse(key) {
                    self.on_record(now, key, value.as_deref(), false);
                }
            }
        }
        let loading = match &pending {
            Pending::Known(who) | Pending::Worked(who, ..) => {
                self.people.get(who).and_then(|it| it.session)
            }
            _ => None,
        };
        match (pending, answer) {
            (Pending::Reward(claim), answer) => claim_settled(self, claim, answer.ok()),
            (Pending::Worked(who, level, steps), Ok(done)) => {
                working::worked(self, &who, level, steps, done);
            }
            (Pending::Worked(who, ..), Err(refused)) => {
                progress::stop_work(self, &who);
                explain(self, &who, &refused);
            }
            (pending, Ok(balance)) => succeeded(self, pending, balance),
            (Pending::Known(who) | Pending::Mined(who, _), Err(refused)) => {
                explain(self, &who, &refused);
            }
            (Pending::Bought(who, ..) | Pending::Paid { from: who, .. }, Err(refused)) => {
                explain(self, &who, &refused);
                input::release(self, &who);
            }
            (Pending::Traded(offer), Err(refused)) => {
                explain(self, &offer.buyer, &refused);
                untrade(self, &offer);
            }
        }
        if let Some(id) = loading
            && let Some(session) = self.sessions.get_mut(&id)
            && session.loading.contains(&ticket)
        {
            session.loading.retain(|it| *it != ticket);
            input::serve(self, id);
        }
    }
}

fn succeeded(game: &mut Game, pending: Pending, balance: u64) {
    let who = match &pending {
        Pending::Known(who)
        | Pending::Mined(who, _)
        | Pending::Bought(who, ..)
        | Pending::Paid { from: who, .. }
        | Pending::Worked(who, ..) => who.clone(),
        Pending::Traded(offer) => offer.buyer.clone(),
        Pending::Reward(claim) => claim.who.clone(),
    };
    if let Some(person) = game.people.get_mut(&who) {
        person.coins = balance;
    }
    match pending {
        Pending::Known(_) | Pending::Worked(..) | Pending::Reward(_) => {}
        Pending::Mined(who, found) => progress::mined(game, &who, found, balance),
        Pending::Bought(who, purchase) => bought(game, &who, &purchase, balance),
        Pending::Paid { from, to, amount } => {
            let (payer, name) = (game.name_of(&from), game.name_of(&to));
            receive(game, &to, amount);
            game.tell(&from, format!("You give {} {}.", person(&name), coins(amount)));
            let text = format!("{} gives you {}.", person(&payer), coins(amount));
            game.spread(&from, Audience::Person(to), &text);
            input::release(game, &from);
        }
        Pending::Traded(offer) => traded(game, &offer),
    }
    status::update(game, &who);
}

/// Tells a player in any region about a payment. An empty `what` keeps it silent.
fn announce_prize(game: &mut Game, who: &str, amount: u64, what: &str) {
    if !what.is_empty() {
        let text = good(&format!("{what} brings you {}.", coins_plain(amount)));
        game.spread("", Audience::Person(who.to_owned()), &text);
    }
}

/// Updates the cached balance of a player who has received coins.
fn receive(game: &mut Game, who: &str, amount: u64) {
    if let Some(person) = game.people.get_mut(who) {
        person.coins = person.coins.saturating_add(amount);
    }
    status::update(game, who);
}

fn explain(game: &mut Game, who: &str, refused: &Refused) {
    let text = match refused {
        Refused::TooLittle(coins) => {
            format!("You have only {}.", coins_plain(*coins))
        }
        Refused::Elsewhere(coins) => format!(
            "Only {} of yours can be spent here now: the others are in a region that isn't reached.",
            coins_plain(*coins)
        ),
        Refused::Later(why) => format!("The bank is closed for a moment ({why}). Try again."),
    };
    game.tell(who, bad(&text));
}

/// A payment has ended, with the new balance if it succeeded. Heartbeats retry failed ones.
fn claim_settled(game: &mut Game, claim: Claim, balance: Option<u64>) {
    game.rewards.paying.remove(&claim.receipt);
    let Some(balance) = balance else {
        return;
    };
    game.rewards.claims.remove(&claim.id());
    game.rewards.receipts.insert(claim.receipt, claim.serial);
    if let Some(person) = game.people.get_mut(&claim.who) {
        person.coins = balance;
    }
    announce_prize(game, &claim.who, claim.coins, &claim.what);
    status::update(game, &claim.who);
}

/// Completes a trade whose payment succeeded.
fn traded(game: &mut Game, offer: &Offer) {
    let mine = Place::Person(offer.buyer.clone());
    let Some(it) = game.things.put(&offer.thing, mine) else {
        return;
    };
    let (name, price) = (thing(&it.name), coins(offer.price));
    let (seller, buyer) = (game.name_of(&offer.seller), game.name_of(&offer.buyer));
    receive(game, &offer.seller, offer.price);
    game.tell(&offer.buyer, format!("You buy {name} from {} for {price}.", person(&seller)));
    game.tell(&offer.seller, format!("{} buys {name} from you for {price}.", person(&buyer)));
    input::release(game, &offer.buyer);
}

/// Returns the thing to the seller, because the payment failed.
fn end_escrow(game: &mut Game, offer: &Offer) {
    let theirs = Place::Person(offer.seller.clone());
    game.things.put(&offer.thing, theirs);
}

/// Ends a trade whose payment failed.
fn untrade(game: &mut Game, offer: &Offer) {
    let buyer = person(&game.name_of(&offer.buyer));
    game.tell(&offer.seller, format!("{buyer} can't pay."));
    input::release(game, &offer.buyer);
}

fn bought(game: &mut Game, who: &str, purchase: &Purchase, balance: u64) {
    let (id, count) = (&purchase.good, purchase.count);
    if let Some(character) = game.character_mut(who) {
        // Without a session, the store's report of the purchase has been applied already.
        character.computers.set(id, purchase.total);
        character.seen_ms = character.seen_ms.max(purchase.at_ms);
    }
    let bought = good(&format!("You buy {} {id}.", number(count)));
    game.tell(who, format!("{bought} You have {} left.", coins(balance)));
    input::release(game, who);
}

/// Formats coins without a style, for use inside styled text.
fn coins_plain(count: u64) -> String {
    crate::paint::plain(&coins(count))
}
