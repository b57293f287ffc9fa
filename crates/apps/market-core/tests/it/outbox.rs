//! The e-mail outbox, password reset links and the lifetime of pictures, in virtual time.

use core::time::Duration;

use market_core::cart::{check_out, set};
use market_core::delivery::{cancel, ship};
use market_core::goods::withdraw;
use market_core::mail::reset::{self, LINK_LIFE, LINKS_MAX};
use market_core::mail::{self, Mail, Mailbox, OUTBOX, QUEUED_MAX, check_address, queue_notices};
use market_core::order::Method;
use market_core::payment::Refund;
use market_core::payment::direct::mark_received;
use market_core::picture::{self, Format, GRACE, Gallery, PICTURES_MAX, Picture, UNUSED};
use market_core::stripe::refund_failed;
use market_core::{Party, Refusal, decode, member, settings};

use crate::database::Market;

fn anna() -> Party {
    Party::account("anna")
}

fn shop() -> Party {
    Party::account("shop")
}

fn market_with_addresses() -> Market {
    let mut market = Market::new();
    for party in [anna(), shop()] {
        let address = format!("{party}@example.com");
        let set = market.run(move |txn| mail::set_address(txn, &party, &address));
        set.unwrap();
    }
    market
}

fn outbox(market: &Market) -> Vec<Mail> {
    let records = market.database.begin_with(OUTBOX);
    records.map(|(key, it)| decode(key, it).unwrap()).collect()
}

fn request(market: &mut Market, token: &str) {
    let token = token.to_owned();
    let requested = market.run(move |txn| reset::request(txn, &anna(), &token, "/reset"));
    requested.unwrap();
}

fn redeem(market: &mut Market, party: Party, token: &'static str) -> Result<(), Refusal> {
    market.run(move |txn| reset::redeem(txn, &party, token))
}

#[test]
fn an_order_and_its_mail_are_committed_together_and_once() {
    let mut market = market_with_addresses();
    for name in ["Lamp", "Desk"] {
        let item = market.sell(&shop(), name, 3);
        let put = market.run(move |txn| set(txn, &anna(), item, 2, LINK_LIFE));
        put.unwrap();
    }
    let order = |market: &mut Market, is_refused: bool| {
        market.run(move |txn| {
            check_out(txn, &anna(), "key", None, &Method::Direct)?;
            queue_notices(txn)?;
            if is_refused {
                return Err(Refusal::invalid("a later check").into());
            }
            Ok(())
        })
    };
    order(&mut market, true).unwrap_err();
    assert_eq!(outbox(&market), []);
    order(&mut market, false).unwrap();
    order(&mut market, false).unwrap();
    let [buyer, seller] = &outbox(&market)[..] else {
        panic!("{:?}", outbox(&market));
    };
    assert_eq!((&*buyer.to, &*seller.to), ("anna@example.com", "shop@example.com"));
    for mail in [buyer, seller] {
        assert!(mail.text.contains("2 x Lamp: $20\n2 x Desk: $20\n"), "{mail:?}");
    }
    market.assert_sound();
}

#[test]
fn the_confirmation_of_a_direct_order_names_the_amount_for_each_seller() {
    let mut market = market_with_addresses();
    for (seller, quantity) in [(shop(), 2), (Party::account("bob"), 1)] {
        let item = market.sell(&seller, "Lamp", 3);
        market.run(move |txn| set(txn, &anna(), item, quantity, LINK_LIFE)).unwrap();
    }
    let ordered = market.run(|txn| {
        check_out(txn, &anna(), "key", None, &Method::Direct)?;
        queue_notices(txn)
    });
    ordered.unwrap();
    let mail = outbox(&market).into_iter().find(|it| &*it.to == "anna@example.com").unwrap();
    for part in ["$30 to pay", "Pay shop $20.", "Pay bob $10."] {
        assert!(mail.text.contains(part), "{mail:?}");
    }
}

#[test]
fn a_seller_is_asked_to_return_a_cancelled_orders_transfer_only_if_it_has_arrived() {
    for is_received in [false, true] {
        let mut market = market_with_addresses();
        let item = market.sell(&shop(), "Lamp", 3);
        let order = market.run(move |txn| {
            set(txn, &anna(), item, 1, LINK_LIFE)?;
            check_out(txn, &anna(), "key", None, &Method::Direct)
        });
        let id = (anna(), order.unwrap().id);
        let cancelled = market.run(move |txn| {
            mark_received(txn, &shop(), &id, is_received)?;
            cancel(txn, &anna(), &id)?;
            queue_notices(txn)
        });
        cancelled.unwrap();
        let mail = outbox(&market).into_iter().find(|it| &*it.to == "shop@example.com").unwrap();
        assert_eq!(mail.text.contains("You have received $10 for it"), is_received, "{mail:?}");
    }
}

#[test]
fn a_single_owner_writes_as_the_shop_and_hears_of_a_failed_refund() {
    let mut market = market_with_addresses();
    let item = market.sell(&shop(), "Lamp", 3);
    let order = market.run(move |txn| {
        settings::change(txn, |settings| {
            (settings.name, settings.owner) = ("Lighthouse".into(), Some(shop()));
            Ok(())
        })?;
        set(txn, &anna(), item, 1, LINK_LIFE)?;
        check_out(txn, &anna(), "key", None, &Method::Direct)
    });
    let order = order.unwrap();
    let id = (anna(), order.id.clone());
    let shipped = market.run(move |txn| {
        ship(txn, &shop(), &id)?;
        queue_notices(txn)
    });
    shipped.unwrap();
    let update = outbox(&market).remove(0);
    assert!(update.text.contains("Lighthouse has sent it"), "{update:?}");

    let refund = Refund {
        provider: "stripe".into(),
        reference: "payment".into(),
        amount: order.total(),
        buyer: anna(),
        order: order.id,
    };
    for _ in 0..2 {
        let refund = refund.clone();
        let failed = market.run(move |txn| refund_failed(txn, "id", &refund, "card closed"));
        failed.unwrap();
    }
    let mut mails = outbox(&market);
    mails.retain(|mail| mail.party == shop());
    let [mail] = &mails[..] else {
        panic!("{mails:?}");
    };
    assert!(mail.text.contains("$10 to anna failed: card closed"), "{mail:?}");
}

#[test]
fn a_failed_message_backs_off_and_only_one_server_claims_it() {
    let mut market = market_with_addresses();
    request(&mut market, "a");
    let mut pauses = Vec::new();
    for _ in 0..13 {
        let mail = outbox(&market).remove(0);
        market.now = mail.due;
        market.run(move |txn| mail::defer(txn, &mail, "busy")).unwrap();
        pauses.push((outbox(&market)[0].due.as_millis() - market.now.as_millis()) / 1_000);
    }
    assert_eq!(pauses, [1, 2, 4, 8, 16, 32, 64, 128, 256, 512, 1_024, 1_800, 1_800]);
    let seen = outbox(&market).remove(0);
    let mut claim = |mail: Mail| market.run(move |txn| mail::claim(txn, &mail, LINK_LIFE));
    let claimed = claim(seen.clone()).unwrap().unwrap();
    assert_eq!(claim(seen), Ok(None));
    assert_eq!((claimed.failures, &*claimed.error), (13, "busy"));
    market.run(move |txn| mail::finish(txn, &claimed)).unwrap();
    assert_eq!(outbox(&market), []);
}

#[test]
fn an_accounts_queue_is_bounded() {
    let mut market = market_with_addresses();
    let notify = |market: &mut Market| {
        market.run(|txn| reset::password_changed(txn, &anna())).unwrap();
    };
    for _ in 0..=QUEUED_MAX {
        notify(&mut market);
    }
    assert_eq!(outbox(&market).len(), QUEUED_MAX as usize);
    let first = outbox(&market).remove(0);
    market.run(move |txn| mail::finish(txn, &first)).unwrap();
    notify(&mut market);
    assert_eq!(outbox(&market).len(), QUEUED_MAX as usize);
}

#[test]
fn reset_links_are_single_use_expiring_and_rate_limited() {
    let mut market = market_with_addresses();
    for token in ["a", "b", "c", "d"] {
        request(&mut market, token);
    }
    assert_eq!(outbox(&market).len(), LINKS_MAX);
    redeem(&mut market, anna(), "d").unwrap_err();
    redeem(&mut market, shop(), "a").unwrap_err();
    redeem(&mut market, anna(), "b").unwrap();
    for token in ["a", "b", "c", ""] {
        assert_eq!(redeem(&mut market, anna(), token), Err(reset::invalid()));
    }
    market.now = market.now.after(LINK_LIFE);
    request(&mut market, "expires");
    market.now = market.now.after(Duration::from_millis(1));
    request(&mut market, "lasts");
    market.now = market.now.after(LINK_LIFE - Duration::from_millis(1));
    redeem(&mut market, anna(), "expires").unwrap_err();
    redeem(&mut market, anna(), "lasts").unwrap();

    request(&mut market, "deleted");
    market.run(|txn| member::leave(txn, &anna())).unwrap();
    redeem(&mut market, anna(), "deleted").unwrap_err();
    assert_eq!(market.database.get::<Mailbox>("Anna@example.com"), None);
}

#[test]
fn an_address_is_one_plain_mailbox() {
    assert_eq!(check_address(" o'a.b+c@x-1.example "), Ok("o'a.b+c@x-1.example"));
    for bad in ["", "a", "a@b", "a..b@c.d", "a@b.c\r\nBcc: d@e.f", "a@b.c, d@e.f", "A <a@b.c>"] {
        check_address(bad).unwrap_err();
    }
}

#[test]
fn every_picture_is_either_listed_or_marked_for_deletion() {
    let mut market = Market::new();
    let item = market.sell(&shop(), "Lamp", 1);
    let add = |market: &mut Market, number: usize, delay: Duration| {
        let new = Picture {
            id: number.to_string().into(),
            source: number.to_string().into(),
            format: Format::Jpeg,
        };
        let prepared = new.clone();
        market.run(move |txn| picture::prepare(txn, &shop(), item, &prepared))?;
        market.now = market.now.after(delay);
        market.run(move |txn| picture::attach(txn, &shop(), item, &new))
    };
    let counts = |market: &Market| {
        let gallery = market.database.get::<Gallery>(&item).unwrap_or_default();
        (gallery.pictures.len(), market.database.begin_with(UNUSED).count())
    };
    // The sweeper may have deleted the files of such a slow upload.
    add(&mut market, 99, GRACE).unwrap_err();
    for number in (0..PICTURES_MAX).chain([0]) {
        add(&mut market, number, Duration::ZERO).unwrap();
    }
    add(&mut market, PICTURES_MAX, Duration::ZERO).unwrap_err();
    assert_eq!(counts(&market), (PICTURES_MAX, 1));
    market.run(move |txn| picture::detach(txn, &anna(), item, "0")).unwrap_err();
    market.run(move |txn| picture::detach(txn, &shop(), item, "0")).unwrap();
    assert_eq!(counts(&market), (PICTURES_MAX - 1, 2));
    market.run(move |txn| withdraw(txn, &shop(), item)).unwrap();
    assert_eq!(counts(&market), (0, PICTURES_MAX + 1));
}

#[test]
fn a_withdrawn_variant_leaves_its_pictures_to_another() {
    let mut market = Market::new();
    let items = ["Lamp - S", "Lamp - M", "Lamp - L"].map(|name| market.sell(&shop(), name, 1));
    let photo = Picture { id: "1".into(), source: "1".into(), format: Format::Jpeg };
    let prepared = photo.clone();
    let prepared = market.run(move |txn| picture::prepare(txn, &shop(), items[0], &prepared));
    prepared.unwrap();
    let attached = market.run(move |txn| picture::attach(txn, &shop(), items[0], &photo));
    attached.unwrap();
    for item in [items[1], items[0]] {
        let withdrawn = market.run(move |txn| {
            picture::pass_on(txn, &shop(), item, &items)?;
            withdraw(txn, &shop(), item)
        });
        withdrawn.unwrap();
    }
    let gallery = market.database.get::<Gallery>(&items[2]).unwrap();
    assert_eq!(gallery.pictures.len(), 1);
    assert_eq!(market.database.begin_with(UNUSED).count(), 0);
}
