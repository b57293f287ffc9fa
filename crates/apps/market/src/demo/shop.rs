//! The demo's settings, categories, variants, shipping rates and coupon.

use market_core::address::Country;
use market_core::coupon::{self, Coupon, Off};
use market_core::edit::fields_of;
use market_core::listing::{self, Form, Listing, NewVariant};
use market_core::settings::{self, Legal};
use market_core::shipping::{Rate, put_rate};
use market_core::{Money, Party, Refusal, Transaction};

use super::{ADMINISTRATOR, DemoError, SELLERS, join};
use crate::accounts::ADMIN;
use crate::catalogue::Offer;
use crate::shop::Shop;
use crate::site::Site;

/// The sellers whose items get a category of their own.
const CATEGORIES: [(&str, &str); 2] =
    [("Harbour Books", "Books & games"), ("Kitchen Corner", "Kitchen")];

/// Each option with its stock.
type Options = [(&'static str, i64); 4];

/// Products with variants: the name, the SKUs' prefix and the options. The first variant is the
/// item that exists already, and keeps its stock.
const VARIANTS: [(&str, &str, Options); 2] = [
    ("Linen shirt", "LS", [("S", 0), ("M", 12), ("L", 4), ("XL", 0)]),
    ("Canvas sneakers", "CS", [("38", 0), ("40", 9), ("42", 14), ("44", 3)]),
];

/// The name, the countries, the price and the amount from which shipping is free.
const RATES: [(&str, &str, i64, Option<i64>); 3] = [
    ("Standard, 3 to 5 days", "US, CA, GB, EU", 490, Some(10_000)),
    ("Express, next day", "US, CA, GB, EU", 1_400, None),
    ("Air mail", "", 1_900, None),
];

const PAGES: [(Legal, &str); 2] = [
    (
        Legal::Terms,
        "# This is a demo\nThe sellers and items are fictional. Payments use play money, and nothing \
         is delivered.\n\n# Your own terms\nAn administrator writes this page under Admin, Settings.",
    ),
    (
        Legal::Privacy,
        "# Cookies\nCookies keep your session and your cart. The shop loads nothing from other sites.\n\n\
         # Your data\nDeleting your account removes everything but your orders.",
    ),
];

/// Completes a demo whose sellers and items exist.
pub(super) async fn furnish(site: &Site) -> Result<(), DemoError> {
    let shop = &site.shop;
    join(site, ADMINISTRATOR, &[ADMIN]).await?;
    let rule = |txn: &mut Transaction<'_>| {
        for (kind, text) in PAGES {
            settings::save_page(txn, kind, 0, text)?;
        }
        settings::change(txn, |settings| {
            settings.name = "Harbour Market".into();
            settings.tagline = "Useful things from four small shops. Pay with play money.".into();
            settings.price_note = "Prices include tax.".into();
            CATEGORIES.iter().try_for_each(|(_, name)| settings.categories.add(name).map(drop))
        })
    };
    shop.counter.run(rule).await?;
    for (name, ..) in SELLERS {
        let seller = Party::account(name);
        add_rates(shop, &seller).await?;
        for offer in shop.catalogue.of_seller(&seller, usize::MAX).await?.0 {
            describe(shop, &offer).await?;
        }
    }
    let coupon = Coupon {
        seller: Party::account("Loom & Needle"),
        off: Off::Percent(10),
        least: 0,
        until: None,
        uses_max: 1_000,
        buyer_uses_max: 1,
        used: 0,
        pending: Vec::new(),
    };
    let rule = move |txn: &mut Transaction<'_>| coupon::issue(txn, "LOOM10", &coupon);
    shop.counter.run(rule).await?;
    Ok(shop.catalogue.follow().await?)
}

async fn add_rates(shop: &Shop, seller: &Party) -> Result<(), Refusal> {
    for (name, countries, price, free_from) in RATES {
        let rate = Rate {
            name: name.into(),
            countries: Country::parse_list(countries)?,
            price: Money::new(price, shop.currency),
            per_extra_unit: 0,
            free_from,
        };
        let seller = seller.clone();
        let rule = move |txn: &mut Transaction<'_>| put_rate(txn, &seller, None, &rate);
        shop.counter.run(rule).await?;
    }
    Ok(())
}

/// Gives an item its own category or its variants, if it has any.
async fn describe(shop: &Shop, offer: &Offer) -> Result<(), Refusal> {
    let (item, settings) = (&offer.item, shop.catalogue.settings());
    let category = CATEGORIES.iter().find(|it| it.0 == item.seller.name());
    let mut listing = Listing {
        category: category.and_then(|(_, name)| settings.categories.named(name)),
        ..Listing::default()
    };
    let product = VARIANTS.iter().find(|it| *it.0 == *item.name);
    let variants = product.iter().flat_map(|(_, prefix, options)| {
        options.map(|(option, quantity)| NewVariant {
            first_option: String::new(),
            option: option.to_owned(),
            sku: format!("{prefix}-{option}"),
            price: item.price.minor,
            quantity,
        })
    });
    let variants: Vec<NewVariant> = variants.collect();
    if let Some(first) = variants.first() {
        (listing.option, listing.sku) = ((*first.option).into(), (*first.sku).into());
    }
    if listing == Listing::default() {
        return Ok(());
    }
    let mut goods = fields_of(item, offer.left);
    goods.name = listing.name(&item.name);
    let shown = None;
    let form = Form { shown, goods, listing };
    let (seller, id) = (item.seller.clone(), item.id);
    let rule = move |txn: &mut Transaction<'_>| {
        listing::save(txn, &seller, id, &form)?;
        for new in variants.iter().skip(1) {
            listing::add_variant(txn, &seller, id, new)?;
        }
        Ok(())
    };
    shop.counter.run(rule).await
}
