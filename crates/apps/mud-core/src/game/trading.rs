//! Trades between players. The thing and the coins change hands atomically.

use crate::game::state::{Offer, Pending};
use crate::game::{Deal, Game};
use crate::paint::{bad, coins, exit, person, thing};
use crate::records::{encode, key};
use crate::words::around;
use crate::world::Place;

impl Game {
    /// `offer`
    pub(crate) fn offer(&mut self, who: &str, rest: &str) {
        let parts = around(rest, "to").and_then(|(what, rest)| Some((what, around(rest, "for")?)));
        let price = parts
            .and_then(|(_, (_, price))| price.split(' ').next()?.replace(',', "").parse().ok());
        let (Some((what, (whom, _))), Some(price)) = (parts, price) else {
            let text = format!(
                "What, to whom, and for how many coins? {}",
                exit("offer paint to ann for 5")
            );
            return self.tell(who, text);
        };
        let Some(id) = self.find_thing(what, &Place::Person(who.to_owned())) else {
            return self.tell(who, bad(&format!("You have no {what}.")));
        };
        let room = self.room_of(who);
        let other = self.find_person(whom, Some(&room)).filter(|other| other != who);
        let Some(buyer) = other else {
            return self.tell(who, bad(&format!("There is no {whom} here.")));
        };
        if !self.people.get(&buyer).is_some_and(|it| it.is_here(&self.region)) {
            let text = "They are connected to another region: give things and coins instead.";
            return self.tell(who, bad(text));
        }
        let (name, seller) = (thing(&self.things[&id].name), self.name_of(who));
        let (shown, price_shown) = (person(&self.name_of(&buyer)), coins(price));
        self.tell(who, format!("You offer {name} to {shown} for {price_shown}."));
        let text = format!(
            "{} offers you {name} for {price_shown}. Type {} or {}.",
            person(&seller),
            exit(&format!("accept {}", self.handle(who))),
            exit(&format!("decline {}", self.handle(who)))
        );
        // As with `tell`, the seller does not learn of being ignored.
        if self.ignores(&buyer, who) {
            self.offers.remove(&(who.to_owned(), buyer));
            return;
        }
        self.tell(&buyer, text);
        let before = self.offers.get(&(who.to_owned(), buyer.clone()));
        let offer = Offer {
            is_changed: before
                .is_some_and(|it| it.is_changed || it.thing != id || it.price != price),
            is_withdrawn: false,
            seller: who.to_owned(),
            buyer: buyer.clone(),
            thing: id,
            price,
        };
        self.offers.insert((who.to_owned(), buyer), offer);
    }

    /// The offer that a player has received from `name`. Without a name, the only one.
    fn received(&self, who: &str, name: &str) -> Option<(String, String)> {
        let sellers = self.offers.keys().filter(|(_, buyer)| buyer == who);
        Some((self.pick(name, sellers.map(|(seller, _)| seller))?, who.to_owned()))
    }

    /// `accept`
    pub(crate) fn accept(&mut self, who: &str, name: &str) {
        let offer = self.received(who, name).and_then(|pair| self.offers.remove(&pair));
        let Some(mut offer) = offer.filter(|it| !it.is_withdrawn) else {
            let text = if name.is_empty() && self.offers.keys().any(|(_, buyer)| buyer == who) {
                format!("Whose offer? {}", exit("accept .."))
            } else {
                "Nobody has offered you anything like that.".to_owned()
            };
            return self.tell(who, text);
        };
        let owned = Place::Person(offer.seller.clone());
        let Some(mut it) = self.things.get(&offer.thing).cloned().filter(|it| it.place == owned)
        else {
            return self.tell(who, "They don't have it any more.");
        };
        if offer.is_changed {
            let text = format!(
                "{} has changed the offer: {} for {}. Type {} again to buy it.",
                person(&self.name_of(&offer.seller)),
                thing(&it.name),
                coins(offer.price),
                exit(&format!("accept {}", self.handle(&offer.seller)))
            );
            offer.is_changed = false;
            self.offers.insert((offer.seller.clone(), offer.buyer.clone()), offer);
            return self.tell(who, text);
        }
        if !self.can_carry(who, 1) {
            return self.tell(who, bad("You can't carry more."));
        }
        // In escrow until the payment, with which the new owner is stored atomically.
        self.things.put(&offer.thing, Place::Gone);
        it.place = Place::Person(offer.buyer.clone());
        let write = (key("thing", &offer.thing), Some(encode(&it)));
        let deal =
            Deal::Move { from: offer.buyer.clone(), to: offer.seller.clone(), amount: offer.price };
        self.hold(who);
        self.ask(Pending::Traded(offer), deal, vec![write]);
    }

    /// Completes a trade whose payment succeeded.
    pub(super) fn traded(&mut self, offer: &Offer) {
        let mine = Place::Person(offer.buyer.clone());
        let Some(it) = self.things.put(&offer.thing, mine) else {
            return;
        };
        let (name, price) = (thing(&it.name), coins(offer.price));
        let (seller, buyer) = (self.name_of(&offer.seller), self.name_of(&offer.buyer));
        self.receive(&offer.seller, offer.price);
        self.tell(&offer.buyer, format!("You buy {name} from {} for {price}.", person(&seller)));
        self.tell(&offer.seller, format!("{} buys {name} from you for {price}.", person(&buyer)));
        self.release(&offer.buyer);
    }

    /// Returns the thing to the seller, because the payment failed.
    pub(super) fn end_escrow(&mut self, offer: &Offer) {
        let theirs = Place::Person(offer.seller.clone());
        self.things.put(&offer.thing, theirs);
    }

    /// Ends a trade whose payment failed.
    pub(super) fn untrade(&mut self, offer: &Offer) {
        let buyer = person(&self.name_of(&offer.buyer));
        self.tell(&offer.seller, format!("{buyer} can't pay."));
        self.release(&offer.buyer);
    }

    /// `decline`
    pub(crate) fn decline(&mut self, who: &str, name: &str) {
        let received = self.received(who, name).and_then(|pair| self.offers.remove(&pair));
        let seller = received.filter(|it| !it.is_withdrawn).map(|it| it.seller);
        let Some(other) = seller.or_else(|| self.withdraw(who, name)) else {
            return self.tell(who, "There is no such offer.");
        };
        self.tell(who, "The offer is gone.");
        self.tell(&other, format!("{} wants no trade.", person(&self.name_of(who))));
    }

    /// Withdraws a player's offer to `name`, and returns the buyer.
    fn withdraw(&mut self, who: &str, name: &str) -> Option<String> {
        let own = self.offers.values().filter(|it| it.seller == who && !it.is_withdrawn);
        let buyer = self.pick(name, own.map(|it| &it.buyer))?;
        self.offers.get_mut(&(who.to_owned(), buyer.clone()))?.is_withdrawn = true;
        Some(buyer)
    }
}
