//! Fictional sellers, items and ratings for `kontiki market demo`.

mod artwork;
mod shop;

use std::sync::Arc;

use kv::accounts::PeopleError;
use market_core::goods::{self, Catalogue, Category, Goods};
use market_core::wish::rate;
use market_core::words::set_terms;
use market_core::{Money, Party, Refusal, Transaction};

use crate::accounts::party_of;
use crate::site::Site;

/// The password of all demo accounts.
pub const PASSWORD: &str = "play money";
/// A buyer with no orders yet.
pub const BUYER: &str = "guest";
/// The administrator.
pub const ADMINISTRATOR: &str = "admin";

/// Name, description, price, quantity.
type Sample = (&'static str, &'static str, i64, i64);

const SELLERS: &[(&str, Category, &[Sample])] = &[
    (
        "North Lights",
        Category::Electronics,
        &[
            (
                "Desk lamp with a brass arm",
                "Two joints, a heavy foot and a dimmer in the cord.\nBulb included: 6 W, warm white.",
                6_900,
                14,
            ),
            (
                "Reading light for the bed",
                "Clips to a board of up to 4 cm. The battery lasts for about 20 evenings.",
                2_450,
                40,
            ),
            (
                "Wireless headphones",
                "Over the ear, 30 hours, folds flat. Also work with the cable that comes with them.",
                8_990,
                9,
            ),
            (
                "Portable radio",
                "FM and DAB+, a handle, and one large knob for the volume.",
                5_400,
                3,
            ),
            (
                "USB-C charger, 65 W",
                "Three ports. Charges a laptop and two phones at the same time.",
                3_200,
                120,
            ),
            (
                "Mechanical keyboard",
                "75 %, brown switches, keys that can be changed without tools.",
                11_900,
                6,
            ),
            ("Torch with a crank", "One minute of turning is twenty minutes of light.", 1_850, 25),
            ("Kitchen scales", "To 5 kg in steps of 1 g. Runs on two AAA batteries.", 2_290, 0),
        ],
    ),
    (
        "Loom & Needle",
        Category::Fashion,
        &[
            (
                "Wool jumper, navy",
                "Merino from one farm, knitted in one piece. Wash it by hand, dry it flat.",
                9_800,
                7,
            ),
            ("Linen shirt", "Pre-washed, with real shell buttons. Cut wide.", 6_400, 18),
            (
                "Rain jacket",
                "Taped seams, two-way zip, and a hood that fits over a helmet.",
                14_500,
                5,
            ),
            (
                "Canvas sneakers",
                "Cotton above, natural rubber below. They run small: take half a size more.",
                5_900,
                22,
            ),
            ("Scarf, hand woven", "Lambswool, 180 x 30 cm. No two are the same.", 4_200, 2),
            ("Thick socks, three pairs", "For boots and cold floors. 70 % wool.", 1_990, 60),
            (
                "Leather belt",
                "Full grain, 3.5 cm wide, brass buckle. Can be shortened at home.",
                4_800,
                11,
            ),
        ],
    ),
    (
        "Harbour Books",
        Category::Others,
        &[
            (
                "Notebook, dotted",
                "192 pages that lie flat, thread-bound, 90 g paper that ink doesn't go through.",
                1_450,
                80,
            ),
            ("Fountain pen", "Steel nib, medium. Takes cartridges and a converter.", 3_600, 12),
            (
                "Chess set, folding",
                "Beech and walnut, 30 cm. The pieces have their places inside.",
                4_900,
                4,
            ),
            (
                "Atlas of islands",
                "Fifty islands that few have seen, each with a map and a story.",
                3_200,
                15,
            ),
            (
                "Jigsaw puzzle, 1,000 pieces",
                "A harbour in the fog. Mostly grey: you were warned.",
                2_100,
                1,
            ),
            ("Wall calendar", "Twelve tide tables, and a linocut for every month.", 1_800, 35),
        ],
    ),
    (
        "Kitchen Corner",
        Category::Others,
        &[
            (
                "Cast iron pan, 26 cm",
                "Seasoned with flax oil. Works on every stove, and in the oven.",
                4_400,
                16,
            ),
            ("Chef's knife, 20 cm", "Carbon steel, olive wood handle. Dry it after use.", 8_200, 8),
            ("Tea pot, one litre", "Stoneware with a strainer. The spout doesn't drip.", 3_900, 10),
            ("Olive oil, 500 ml", "Cold pressed in November, in a dark bottle.", 1_650, 200),
            ("Coffee grinder", "By hand, with a ceramic mill. Thirty grams in a minute.", 5_600, 5),
            ("Caf\u{e9} cups, set of four", "Thick porcelain that stays warm, 180 ml.", 2_800, 13),
        ],
    ),
];

/// Sample ratings, chosen by item id.
const STARS: [&[i64]; 7] = [&[5, 5, 4], &[4], &[], &[5, 3, 4, 4, 5], &[2, 4], &[5], &[4, 4, 5, 5]];

/// The reason why the demo data was not loaded.
#[derive(Debug, thiserror::Error)]
pub(crate) enum DemoError {
    #[error(transparent)]
    People(#[from] PeopleError),
    #[error(transparent)]
    Refused(#[from] Refusal),
}

/// Fills a shop in which nothing was ever sold.
pub(crate) async fn fill(site: &Arc<Site>) -> Result<(), DemoError> {
    let shop = &site.shop;
    let count = shop.records.get::<Catalogue>(&()).await?;
    if count.unwrap_or_default().items > 0 {
        return Ok(());
    }
    join(site, BUYER, &[]).await?;
    for (name, category, samples) in SELLERS {
        let seller = join(site, name, &["seller"]).await?;
        let text = "Pay by bank transfer within a week: the account is on the bill in the parcel.";
        let terms = seller.clone();
        let tell = move |txn: &mut Transaction<'_>| set_terms(txn, &terms, text);
        shop.counter.run(tell).await?;
        for (name, description, price, quantity) in *samples {
            let goods = Goods {
                name: (*name).to_owned(),
                category: *category,
                description: (*description).to_owned(),
                quantity: *quantity,
                price: Money::new(*price, shop.currency),
            };
            let owner = seller.clone();
            let rule = move |txn: &mut Transaction<'_>| goods::announce(txn, &owner, &goods);
            let id = shop.counter.run(rule).await?;
            if let Some(drawing) = artwork::of(name) {
                site.add_artwork(&seller, id, drawing).await?;
            }
            let given = STARS[usize::try_from(id).unwrap_or(0) % STARS.len()];
            for (port, stars) in (1..).zip(given) {
                let party = Party::at(&format!("demo:{port}"))?;
                let give = move |txn: &mut Transaction<'_>| rate(txn, &party, id, *stars, None);
                shop.counter.run(give).await?;
            }
        }
    }
    shop::furnish(site).await
}

async fn join(site: &Site, name: &str, roles: &[&str]) -> Result<Party, PeopleError> {
    let person = match site.visitors.join(&site.shop.counter, name, PASSWORD, roles).await {
        // From an attempt that was interrupted.
        Err(PeopleError::Taken) => site.visitors.people.find(name).await?,
        joined => Some(joined?),
    };
    person.as_ref().map(party_of).ok_or(PeopleError::Unknown)
}
