//! Trades between players. The thing and the coins change hands atomically.

use crate::game::state::{Offer, Pending};
use crate::game::{Deal, Game, bank, identity, looking};
use crate::paint::{bad, coins, exit, person, thing};
use crate::records::{encode, key};
use crate::words::around;
use crate::world::Place;

/// `offer`
pub(crate) fn offer(game: &mut Game, who: &str, rest: &str) {
    let parts = around(rest, "to").and_then(|(what, rest)| Some((what, around(rest, "for")?)));
    let price =
        parts.and_then(|(_, (_, price))| price.split(' ').next()?.replace(',', "").parse().ok());
    let (Some((what, (whom, _))), Some(price)) = (parts, price) else {
        let text =
            format!("What, to whom, and for how many coins? {}", exit("offer paint to ann for 5"));
        return game.tell(who, text);
    };
    let Some(id) = game.things.find(what, &Place::Person(who.to_owned())) else {
        return game.tell(who, bad(&format!("You have no {what}.")));
    };
    let room = game.room_of(who);
    let other = looking::find_person(game, whom, Some(&room)).filter(|other| other != who);
    let Some(buyer) = other else {
        return game.tell(who, bad(&format!("There is no {whom} here.")));
    };
    if !game.people.get(&buyer).is_some_and(|it| it.is_here(&game.region)) {
        let text = "They are connected to another region: give things and coins instead.";
        return game.tell(who, bad(text));
    }
    let (name, seller) = (thing(&game.things[&id].name), game.name_of(who));
    let (shown, price_shown) = (person(&game.name_of(&buyer)), coins(price));
    game.tell(who, format!("You offer {name} to {shown} for {price_shown}."));
    let text = format!(
        "{} offers you {name} for {price_shown}. Type {} or {}.",
        person(&seller),
        exit(&format!("accept {}", identity::handle(game, who))),
        exit(&format!("decline {}", identity::handle(game, who)))
    );
    // As with `tell`, the seller does not learn of being ignored.
    if game.ignores(&buyer, who) {
        game.offers.remove(&(who.to_owned(), buyer));
        return;
    }
    game.tell(&buyer, text);
    let before = game.offers.get(&(who.to_owned(), buyer.clone()));
    let offer = Offer {
        is_changed: before.is_some_and(|it| it.is_changed || it.thing != id || it.price != price),
        is_withdrawn: false,
        seller: who.to_owned(),
        buyer: buyer.clone(),
        thing: id,
        price,
    };
    game.offers.insert((who.to_owned(), buyer), offer);
}

/// The offer that a player has received from `name`. Without a name, the only one.
fn received(game: &Game, who: &str, name: &str) -> Option<(String, String)> {
    let sellers = game.offers.keys().filter(|(_, buyer)| buyer == who);
    Some((identity::pick(game, name, sellers.map(|(seller, _)| seller))?, who.to_owned()))
}

/// `accept`
pub(crate) fn accept(game: &mut Game, who: &str, name: &str) {
    let offer = received(game, who, name).and_then(|pair| game.offers.remove(&pair));
    let Some(mut offer) = offer.filter(|it| !it.is_withdrawn) else {
        let text = if name.is_empty() && game.offers.keys().any(|(_, buyer)| buyer == who) {
            format!("Whose offer? {}", exit("accept .."))
        } else {
            "Nobody has offered you anything like that.".to_owned()
        };
        return game.tell(who, text);
    };
    let owned = Place::Person(offer.seller.clone());
    let Some(mut it) = game.things.get(&offer.thing).cloned().filter(|it| it.place == owned) else {
        return game.tell(who, "They don't have it any more.");
    };
    if offer.is_changed {
        let text = format!(
            "{} has changed the offer: {} for {}. Type {} again to buy it.",
            person(&game.name_of(&offer.seller)),
            thing(&it.name),
            coins(offer.price),
            exit(&format!("accept {}", identity::handle(game, &offer.seller)))
        );
        offer.is_changed = false;
        game.offers.insert((offer.seller.clone(), offer.buyer.clone()), offer);
        return game.tell(who, text);
    }
    if !game.things.can_carry(who, 1) {
        return game.tell(who, bad("You can't carry more."));
    }
    // In escrow until the payment, with which the new owner is stored atomically.
    game.things.put(&offer.thing, Place::Gone);
    it.place = Place::Person(offer.buyer.clone());
    let write = (key("thing", &offer.thing), Some(encode(&it)));
    let deal =
        Deal::Move { from: offer.buyer.clone(), to: offer.seller.clone(), amount: offer.price };
    game.hold(who);
    bank::request(game, Pending::Traded(offer), deal, vec![write]);
}

/// `decline`
pub(crate) fn decline(game: &mut Game, who: &str, name: &str) {
    let received = received(game, who, name).and_then(|pair| game.offers.remove(&pair));
    let seller = received.filter(|it| !it.is_withdrawn).map(|it| it.seller);
    let Some(other) = seller.or_else(|| withdraw(game, who, name)) else {
        return game.tell(who, "There is no such offer.");
    };
    game.tell(who, "The offer is gone.");
    game.tell(&other, format!("{} wants no trade.", person(&game.name_of(who))));
}

/// Withdraws a player's offer to `name`, and returns the buyer.
fn withdraw(game: &mut Game, who: &str, name: &str) -> Option<String> {
    let own = game.offers.values().filter(|it| it.seller == who && !it.is_withdrawn);
    let buyer = identity::pick(game, name, own.map(|it| &it.buyer))?;
    game.offers.get_mut(&(who.to_owned(), buyer.clone()))?.is_withdrawn = true;
    Some(buyer)
}
