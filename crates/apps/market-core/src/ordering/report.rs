//! Selects orders, and exports them as CSV for accounting and shipping.
//!
//! The export has one row per item, shipping charge and refund. Its `amount` column adds up to the
//! net revenue: it is negative for refunds, and 0 for what is unpaid or cancelled.

use core::str::FromStr;

use crate::address::Address;
use crate::balance::Balance;
use crate::order::{Order, PartState, Pay};
use crate::search::squeezed;
use crate::{Moment, Money, Party, Refusal};

/// The export's first line. The byte order mark tells spreadsheets that the file is UTF-8.
pub const HEADER: &str = "\u{feff}order,date,status,payment,buyer,seller,type,id,sku,name,quantity,\
    unit_price,discount,amount,currency,coupon,carrier,tracking_number,recipient,street,street2,\
    city,region,postal_code,country,phone,address,email,payment_status\r\n";

/// Fewer digits would occur in many phone numbers by chance.
const PHONE_DIGITS_MIN: usize = 4;

/// A spreadsheet evaluates a cell that starts with one of these; some also take full-width forms.
const FORMULA_STARTS: [char; 8] =
    ['=', '+', '-', '@', '\u{ff1d}', '\u{ff0b}', '\u{ff0d}', '\u{ff20}'];

/// The state of one seller's part of an order.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
#[non_exhaustive]
pub enum Status {
    /// It waits for a provider's payment.
    Unpaid,
    /// It waits to be shipped.
    Open,
    /// It was shipped.
    Shipped,
    /// It was shipped, and then refunded in part or in full.
    Refunded,
    /// It was cancelled.
    Cancelled,
}

impl Status {
    /// All states.
    pub const ALL: [Self; 5] =
        [Self::Unpaid, Self::Open, Self::Shipped, Self::Refunded, Self::Cancelled];

    /// The state of a seller's part.
    #[must_use]
    pub fn of(order: &Order, seller: &Party) -> Self {
        match order.part(seller) {
            PartState::Cancelled => Self::Cancelled,
            PartState::Open if order.pay == Pay::Off => Self::Cancelled,
            PartState::Open if order.is_settled() => Self::Open,
            PartState::Open => Self::Unpaid,
            PartState::Shipped if order.refunds_of(seller).any(|it| it.amount > 0) => {
                Self::Refunded
            }
            PartState::Shipped if order.reversed(seller) > 0 => Self::Refunded,
            PartState::Shipped => Self::Shipped,
        }
    }

    /// The name in filters and exports.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Unpaid => "unpaid",
            Self::Open => "open",
            Self::Shipped => "shipped",
            Self::Refunded => "refunded",
            Self::Cancelled => "cancelled",
        }
    }
}

impl FromStr for Status {
    type Err = Refusal;

    fn from_str(text: &str) -> Result<Self, Refusal> {
        let mut all = Self::ALL.into_iter();
        let found = all.find(|status| status.name().eq_ignore_ascii_case(text));
        found.ok_or_else(|| {
            let names = Self::ALL.map(Self::name).join(", ");
            Refusal::invalid(format!("{text:?} is not a status: use one of {names}"))
        })
    }
}

/// Selects parts of orders. The default selects all.
#[derive(Clone, Debug, Default)]
pub struct Filter {
    /// Only this seller's parts.
    pub seller: Option<Party>,
    status: Option<Status>,
    from: String,
    to: String,
    /// In lower case.
    text: String,
    /// The text's letters and digits, without accents.
    letters: String,
}

impl Filter {
    /// Parses a filter; empty arguments select everything. `from` and `to` are inclusive UTC dates
    /// or their prefixes, such as `2026-03`. `text` is searched in the order number, the buyer, the
    /// addresses, the phone number, the items' names and SKUs, and the tracking numbers, regardless of
    /// case, accents, spaces and punctuation.
    ///
    /// # Errors
    ///
    /// When a date or the status is invalid.
    pub fn parse(from: &str, to: &str, status: &str, text: &str) -> Result<Self, Refusal> {
        let (from, to) = (date(from)?, date(to)?);
        let common = from.len().min(to.len());
        if from[..common] > to[..common] {
            return Err(Refusal::invalid(format!("{from} is after {to}")));
        }
        Ok(Self {
            seller: None,
            status: (!status.is_empty()).then(|| status.parse()).transpose()?,
            from,
            to,
            text: text.trim().to_lowercase(),
            letters: squeezed(text),
        })
    }

    /// Returns the sellers whose parts of an order are selected.
    #[must_use]
    pub fn parts<'a>(&self, buyer: &Party, order: &'a Order) -> Vec<&'a Party> {
        let at = order.at.to_string();
        if at < self.from || at[..self.to.len()] > *self.to || !self.has_text(buyer, order) {
            return Vec::new();
        }
        let sellers = order.sellers().into_iter().map(|(seller, _)| seller);
        let sellers = sellers.filter(|it| self.seller.as_ref().is_none_or(|only| only == *it));
        let has_status = |it: &&Party| self.status.is_none_or(|only| only == Status::of(order, it));
        sellers.filter(has_status).collect()
    }

    fn has_text(&self, buyer: &Party, order: &Order) -> bool {
        let names = order.lines.iter().map(|line| &*line.name);
        let skus = order.details.skus.values().map(|sku| &**sku);
        let parcels = order.details.tracking.values().map(|it| &*it.number);
        let texts =
            [order.id.as_str(), order.owner(buyer).name(), &order.details.email, &order.address];
        let mut texts = texts.into_iter().chain(names).chain(skus).chain(parcels);
        if self.letters.is_empty() {
            return texts.any(|text| text.to_lowercase().contains(&self.text));
        }
        // A national number has a 0 where an international one has the country's code.
        let number = self.letters.trim_start_matches('0');
        let phone = order.details.destination.as_ref().map(|it| squeezed(&it.phone));
        texts.any(|text| squeezed(text).contains(&self.letters))
            || (number.len() >= PHONE_DIGITS_MIN && phone.is_some_and(|it| it.contains(number)))
    }
}

fn date(text: &str) -> Result<String, Refusal> {
    let text = text.trim();
    let fields = [(4, 1970..=9999), (2, 1..=12), (2, 1..=31)];
    let is_valid = text.split('-').enumerate().all(|(at, part)| {
        fields.get(at).is_some_and(|(digits, range)| {
            let is_number = part.len() == *digits && part.bytes().all(|it| it.is_ascii_digit());
            is_number && part.parse().is_ok_and(|number: u32| range.contains(&number))
        })
    });
    if !is_valid && !text.is_empty() {
        let why = format!("{text:?} is not a date: write it like 2026-03-31, 2026-03 or 2026");
        return Err(Refusal::invalid(why));
    }
    Ok(text.to_owned())
}

/// Formats the rows of a seller's part of an order, in the columns of [`HEADER`].
#[must_use]
pub fn rows(buyer: &Party, order: &Order, seller: &Party) -> String {
    let status = Status::of(order, seller);
    let is_revenue = !matches!(status, Status::Unpaid | Status::Cancelled);
    let money = |minor: i64| Money::new(minor, order.currency).decimal();
    let amount = |minor: i64| money(if is_revenue { minor } else { 0 });
    let payment = match (&order.pay, order.payments.first()) {
        (Pay::Direct, _) => "direct",
        (_, Some(payment)) => &payment.provider,
        (Pay::Due { provider, .. }, None) => provider,
        (Pay::Paid | Pay::Off, None) => "",
    };
    let head = [status.name(), payment, order.owner(buyer).name(), seller.name()].map(cell);
    let (head, tail) = (head.join(","), tail(order, seller));
    let mut rows = String::new();
    let mut row = |at: Moment, texts: [&str; 4], numbers: [String; 4]| {
        let (texts, numbers) = (texts.map(cell).join(","), numbers.join(","));
        let at = at.to_string()[..19].replace('T', " ");
        rows += &format!("{},{at},{head},{texts},{numbers},{tail}\r\n", order.id);
    };
    for line in order.lines_of(seller) {
        let sku = order.details.skus.get(&line.item).map_or("", |sku| sku);
        let texts = ["item", &line.item.to_string(), sku, &line.name];
        let (units, total) = (line.quantity.to_string(), amount(line.total()));
        row(order.at, texts, [units, money(line.price), money(line.off), total]);
    }
    let none = String::new;
    if let Some(charge) = order.details.shipping.get(seller) {
        let numbers = [none(), money(charge.price), none(), amount(charge.price)];
        row(order.at, ["shipping", "", "", &charge.method], numbers);
    }
    for refund in order.refunds_of(seller) {
        let units = -refund.returned.values().sum::<i64>();
        let numbers = [units.to_string(), none(), none(), money(-refund.amount)];
        row(refund.at, ["refund", &refund.id, "", &refund.reason], numbers);
    }
    let reversed = order.reversed(seller);
    if let Some(last) =
        order.details.reversals.all().iter().rfind(|it| reversed > 0 && it.extra() > 0)
    {
        let texts = ["refund", &last.id, "", "Refunded or charged back at the payment provider"];
        row(last.at, texts, ["0".to_owned(), none(), none(), money(-reversed)]);
    }
    rows
}

/// The cells from `currency` on.
fn tail(order: &Order, seller: &Party) -> String {
    let tracking = order.details.tracking.get(seller);
    let address = order.details.destination.as_deref();
    let field = |get: fn(&Address) -> &str| address.map_or("", get);
    let is_discounted = order.lines_of(seller).any(|line| line.off > 0);
    let coupon = order.coupon.as_deref().filter(|_| is_discounted);
    let cells = [
        order.currency.code(),
        coupon.unwrap_or_default(),
        tracking.map_or("", |it| &it.carrier),
        tracking.map_or("", |it| &it.number),
        field(|it| &it.name),
        field(|it| &it.street),
        field(|it| &it.extra),
        field(|it| &it.city),
        field(|it| &it.region),
        field(|it| &it.postal_code),
        field(|it| it.country.code()),
        field(|it| &it.phone),
        &order.address.replace('\n', ", "),
        &order.details.email,
        Balance::of_part(order, seller).payment_status(),
    ];
    cells.map(cell).join(",")
}

/// Quotes a text, and puts an apostrophe before anything that a spreadsheet could evaluate.
///
/// A spreadsheet that expects another delimiter ignores the quotes and starts a cell in the middle
/// of the text, so formulas after a semicolon, a tab or a line break are escaped too.
fn cell(text: &str) -> String {
    let (mut cell, mut is_start) = (String::with_capacity(text.len()), true);
    for c in text.chars() {
        if is_start && FORMULA_STARTS.contains(&c) {
            cell.push('\'');
        }
        cell.push(c);
        is_start = matches!(c, ';' | '\t' | '\r' | '\n') || (is_start && matches!(c, ' ' | '"'));
    }
    if cell.contains([',', '"', ';', '\t', '\r', '\n']) {
        return format!("\"{}\"", cell.replace('"', "\"\""));
    }
    cell
}
