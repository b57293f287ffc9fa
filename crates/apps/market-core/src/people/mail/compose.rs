//! Turns the notices of a request into e-mail: one message per recipient and order.

use std::collections::BTreeMap;

use super::{Contact, Content, DELIVERY_TIME_MAX, queue, reachable};
use crate::balance::Balance;
use crate::notice::News;
use crate::order::{Line, Order, OrderId, Pay};
use crate::payment::Refund;
use crate::people::adopted::owned;
use crate::reversal::State;
use crate::transaction::{Entity as _, Halt, Transaction};
use crate::words::Terms;
use crate::{Money, Party, guest, settings};

/// What happened to an order in one request, as far as a recipient is concerned.
#[derive(Debug)]
enum Topic {
    /// To the buyer: the order is confirmed.
    Confirmed,
    /// To the buyer: shipping, refunds and other changes, in words.
    Updated(Vec<Box<str>>),
    /// To a seller: there is something to send.
    Sold,
    /// To a seller: the buyer or an administrator cancelled.
    Cancelled,
}

/// Topics by recipient, and by the order's owner and number.
type Topics = BTreeMap<(Party, (Party, OrderId)), Topic>;

/// Queues e-mail for the notices about orders that the current request has written. Call it after
/// the request's rule, so that both are committed together. Wish list notices are not mailed.
///
/// # Errors
///
/// When a record is damaged.
pub fn queue_notices(txn: &mut Transaction<'_>) -> Result<(), Halt> {
    let mut topics = topics(txn);
    // Classic clients have no e-mail, and their requests load nothing extra.
    topics.retain(|(recipient, _), _| recipient.address().is_none());
    txn.need(topics.keys().map(|(recipient, _)| Contact::key(recipient)))?;
    for ((recipient, (buyer, number)), topic) in topics {
        let Some((id, order)) = owned(txn, &buyer, &number)? else {
            continue;
        };
        let addressee = if recipient == buyer {
            buyer_contact(txn, &buyer, &order)?
        } else {
            recipient.clone()
        };
        let Some(contact) = reachable(txn, &addressee)? else {
            continue;
        };
        let own_page = guest::link(&id.0, &order);
        let (subject, text, page) = match topic {
            Topic::Confirmed => {
                let text = confirmation(txn, &order)?;
                (format!("Order {number} is confirmed"), text, own_page)
            }
            Topic::Updated(changes) => {
                let (changes, balance) = (changes.join("; "), Balance::of(&order));
                let text =
                    format!("Order {number}: {changes}.\n\nPayment: {balance}.\n\nYour order:");
                (format!("Update on order {number}"), text, own_page)
            }
            Topic::Sold => {
                let text = sale(&order, &buyer, &recipient);
                (format!("New order {number}"), text, "/desk".to_owned())
            }
            Topic::Cancelled => {
                let text = cancellation(&order, &buyer, &recipient);
                (format!("Order {number} is cancelled"), text, "/desk".to_owned())
            }
        };
        let content = Content { subject, text, page, ttl: DELIVERY_TIME_MAX };
        queue(txn, &addressee, contact, content);
    }
    Ok(())
}

/// Tells a seller what not to send, and to return a direct payment that has arrived.
fn cancellation(order: &Order, buyer: &Party, seller: &Party) -> String {
    let lines = lines(order, Some(seller));
    let owed = Balance::of_part(order, seller).pending;
    let refund = if order.pay == Pay::Direct && owed.minor > 0 {
        format!("You have received {owed} for it: return that yourself.\n\n")
    } else {
        String::new()
    };
    format!("The order of {buyer} was cancelled. Do not send:\n\n{lines}\n{refund}Your orders:")
}

/// Returns the party whose [`Contact`] gets the buyer's messages about an order.
///
/// An address from the checkout gets a contact of its own. It must not become the account's, which
/// can reset the password.
fn buyer_contact(txn: &mut Transaction<'_>, buyer: &Party, order: &Order) -> Result<Party, Halt> {
    let email = &order.details.email;
    if email.is_empty() || txn.get::<Contact>(buyer)?.is_some_and(|it| it.address == *email) {
        return Ok(buyer.clone());
    }
    let party = order_contact(order);
    if txn.get::<Contact>(&party)?.is_none() {
        txn.put(&party, Contact { address: email.clone(), ..Contact::default() });
    }
    Ok(party)
}

fn order_contact(order: &Order) -> Party {
    guest::party(&format!("contact of {}", order.id))
}

/// Points an order's own contact at its corrected address, which drops unsent mail to the old one.
pub(crate) fn redirect_order(txn: &mut Transaction<'_>, order: &Order) -> Result<(), Halt> {
    let party = order_contact(order);
    if let Some(contact) = txn.get::<Contact>(&party)? {
        let address = order.details.email.clone();
        txn.put(&party, Contact { address, ..Contact::clone(&contact) });
    }
    Ok(())
}

/// Tells an order's sellers that a dispute was opened or decided.
pub(crate) fn queue_dispute(
    txn: &mut Transaction<'_>,
    order: &Order,
    amount: Money,
    state: State,
) -> Result<(), Halt> {
    let (number, what) = (&order.id, state.describe());
    let (subject, advice) = match state {
        State::Disputed => (
            "is disputed",
            "Do not ship it or pay anything back. Respond to the dispute at the payment provider.",
        ),
        State::Lost => ("was charged back", "The buyer has this money: do not pay it back again."),
        State::Won => {
            ("has changed", "If the shop has held back a refund, it now makes it by itself.")
        }
        State::Requested | State::Refunded | State::Failed | State::Withdrawn => return Ok(()),
    };
    for (seller, _) in order.sellers() {
        if let Some(contact) = reachable(txn, seller)? {
            let content = Content {
                subject: format!("The payment for order {number} {subject}"),
                text: format!("Order {number}: {amount} {what}.\n\n{advice}\n\nThe order:"),
                page: format!("/desk/orders?q={number}"),
                ttl: DELIVERY_TIME_MAX,
            };
            queue(txn, seller, contact, content);
        }
    }
    Ok(())
}

/// Tells the shop's single owner, if it has one, that a refund has to be settled by hand.
pub(crate) fn queue_failed_refund(
    txn: &mut Transaction<'_>,
    refund: &Refund,
    reason: &str,
) -> Result<(), Halt> {
    let Some(owner) = settings::current(txn)?.owner.clone() else {
        return Ok(());
    };
    let Some(contact) = reachable(txn, &owner)? else {
        return Ok(());
    };
    let (amount, buyer, order) = (refund.amount, &refund.buyer, &refund.order);
    let content = Content {
        subject: format!("The refund for order {order} failed"),
        text: format!(
            "The refund of {amount} to {buyer} failed: {reason}\n\n\
             Repeat it at the payment provider, or pay it back another way and have an \
             administrator mark it as settled:"
        ),
        page: "/admin/queues".to_owned(),
        ttl: DELIVERY_TIME_MAX,
    };
    queue(txn, &owner, contact, content);
    Ok(())
}

fn topics(txn: &Transaction<'_>) -> Topics {
    let mut topics = Topics::new();
    for (party, news) in txn.own_news() {
        match news {
            News::Sold { buyer, order, .. } => {
                let id = (buyer.clone(), order.clone());
                topics.insert((party.clone(), id.clone()), Topic::Sold);
                // It replaces the notice that the payment has arrived.
                topics.insert((buyer.clone(), id), Topic::Confirmed);
            }
            News::Returned { buyer, order } => {
                let id = (buyer.clone(), order.clone());
                topics.insert((party.clone(), id), Topic::Cancelled);
            }
            News::Order { order, what } => {
                let topic = topics.entry((party.clone(), (party.clone(), order.clone())));
                if let Topic::Updated(changes) = topic.or_insert(Topic::Updated(Vec::new())) {
                    changes.push(what.clone());
                }
            }
            News::Changed { .. } | News::Cheaper { .. } | News::Back { .. } | News::Gone { .. } => {
            }
        }
    }
    topics
}

fn confirmation(txn: &mut Transaction<'_>, order: &Order) -> Result<String, Halt> {
    let (lines, total) = (lines(order, None), order.total());
    let mut text = format!("Thank you for your order.\n\n{lines}\nTotal: {total}\n");
    let note = settings::current(txn)?.price_note.clone();
    if !note.is_empty() {
        text.push_str(&format!("{note}\n"));
    }
    let balance = Balance::of(order);
    text.push_str(&format!("Payment: {balance}.\n"));
    if balance.due.minor == 0 {
        return Ok(format!("{text}{}\nYour order:", destination(order)));
    }
    let sellers = order.sellers();
    let whom = if sellers.len() > 1 { "each" } else { "the" };
    text.push_str(&format!("Please pay {whom} seller directly.\n"));
    txn.need(sellers.iter().map(|(seller, _)| Terms::key(seller)))?;
    for (seller, _) in &sellers {
        let (terms, due) =
            (txn.get::<Terms>(seller)?.unwrap_or_default(), Balance::of_part(order, seller).due);
        if due.minor == 0 {
            continue;
        }
        let seller = settings::seller_name(txn, seller)?;
        if sellers.len() > 1 {
            text.push_str(&format!("\nPay {seller} {due}.\n"));
        }
        if !terms.text.is_empty() {
            text.push_str(&format!("\nFrom {seller}:\n{}\n", terms.text));
        }
    }
    Ok(format!("{text}{}\nYour order:", destination(order)))
}

fn sale(order: &Order, buyer: &Party, seller: &Party) -> String {
    let balance = Balance::of_part(order, seller);
    let how = if balance.due.minor > 0 { " The buyer pays you directly." } else { "" };
    let payment = format!("Payment: {balance}.{how}");
    let (lines, destination) = (lines(order, Some(seller)), destination(order));
    let buyer = match &*order.details.email {
        "" => buyer.to_string(),
        email => format!("{buyer} <{email}>"),
    };
    format!("{buyer} ordered:\n\n{lines}\n{payment}\n{destination}\nYour orders:")
}

/// Lists the lines and the shipping charge of one seller, or of all.
fn lines(order: &Order, seller: Option<&Party>) -> String {
    let money = |minor| Money::new(minor, order.currency);
    let is_listed = |line: &&Line| seller.is_none_or(|seller| line.seller == *seller);
    let mut text = String::new();
    for line in order.lines.iter().filter(is_listed) {
        let (quantity, name, total) = (line.quantity, &line.name, money(line.total()));
        text.push_str(&format!("{quantity} x {name}: {total}"));
        if line.off > 0 {
            text.push_str(&format!(" ({} off)", money(line.off)));
        }
        text.push('\n');
    }
    for (shipper, charge) in &order.details.shipping {
        if seller.is_none_or(|seller| shipper == seller) {
            let (method, price) = (&charge.method, money(charge.price));
            text.push_str(&format!("Shipping ({method}): {price}\n"));
        }
    }
    text
}

fn destination(order: &Order) -> String {
    match &*order.address {
        "" => String::new(),
        address => format!("\nDelivery address:\n{address}\n"),
    }
}
