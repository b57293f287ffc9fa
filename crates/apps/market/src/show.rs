//! The output format of the classic market, seller and buyer programs.

use market_core::goods::Category;
use market_core::{Currency, Money};
use market_proto::classic::v1 as pb;

/// The separator between items.
const BETWEEN: &str = "\u{2013}";

/// The client program whose format is used.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum View {
    /// The seller's format.
    Seller,
    /// The buyer's format.
    Buyer,
}

/// Makes untrusted text safe to print: terminals interpret control characters, and bidirectional
/// marks reorder what follows.
#[must_use]
pub fn plain(text: &str) -> String {
    let mut plain = String::with_capacity(text.len());
    for c in text.chars() {
        let turns = matches!(c, '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}');
        if c.is_control() || turns {
            plain.extend(c.escape_default());
        } else {
            plain.push(c);
        }
    }
    plain
}

/// The original's name of a category.
#[must_use]
pub fn category(category: i32) -> &'static str {
    match pb::Category::try_from(category) {
        Ok(pb::Category::Any) => "ANY",
        Ok(pb::Category::Electronics) => Category::Electronics.name(),
        Ok(pb::Category::Fashion) => Category::Fashion.name(),
        Ok(pb::Category::Others) => Category::Others.name(),
        Err(_) => "?",
    }
}

/// An item, in several lines.
#[must_use]
pub fn item(item: &pb::Item, view: View) -> String {
    // Earlier servers send no currency.
    let currency = item.currency.parse().unwrap_or(Currency::USD);
    let price = Money::new(item.price_cents, currency);
    let seller = plain(&item.seller_address);
    let rating = format!("Rating: {:.1} / 5", item.rating);
    let last = match view {
        View::Seller => format!("Seller: {seller}\n{rating}"),
        View::Buyer => format!("{rating} | Seller: {seller}"),
    };
    let description = item.description.lines().map(plain).collect::<Vec<_>>();
    format!(
        "Item ID: {}, Price: {price}, Name: {}, Category: {},\nDescription: {}\nQuantity Remaining: {}\n{last}",
        item.item_id,
        plain(&item.product_name),
        category(item.category),
        description.join("\n"),
        item.quantity,
    )
}

/// Items, with a line between them.
#[must_use]
pub fn items(items: &[pb::Item], view: View) -> String {
    let mut text = format!("{BETWEEN}\n");
    for one in items {
        text.push_str(&item(one, view));
        text.push_str(&format!("\n{BETWEEN}\n"));
    }
    text
}

/// The text that a client prints for a notification.
#[must_use]
pub fn notification(updated: &pb::Item, view: View) -> String {
    let updated = item(updated, view);
    format!("#######\n\nThe Following Item has been updated:\n\n{updated}\n\n#######")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn items_are_shown_as_in_the_original() {
        let iphone = pb::Item {
            item_id: 1,
            product_name: "iPhone".to_owned(),
            category: pb::Category::Electronics.into(),
            description: "This is iPhone 15.".to_owned(),
            quantity: 5,
            price_cents: 50_000,
            seller_address: "192.13.188.178:50051".to_owned(),
            rating: 4.3,
            ratings: 3,
            currency: String::new(),
        };
        assert_eq!(
            items(std::slice::from_ref(&iphone), View::Buyer),
            "\u{2013}\nItem ID: 1, Price: $500, Name: iPhone, Category: Electronics,\n\
             Description: This is iPhone 15.\nQuantity Remaining: 5\n\
             Rating: 4.3 / 5 | Seller: 192.13.188.178:50051\n\u{2013}\n"
        );
        let seller = item(&iphone, View::Seller);
        assert!(seller.ends_with("\nSeller: 192.13.188.178:50051\nRating: 4.3 / 5"), "{seller}");
    }

    #[test]
    fn names_can_t_command_a_terminal() {
        assert_eq!(plain("a\u{1b}[2Jb\n"), "a\\u{1b}[2Jb\\n");
        assert_eq!(plain("caf\u{e9}"), "caf\u{e9}");
    }
}
