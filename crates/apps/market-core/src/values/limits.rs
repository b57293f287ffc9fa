//! The market's named limits. A request that exceeds one is refused with an error that states it.

/// Characters of a product's name.
pub const NAME_CHARS_MAX: usize = 200;

/// Bytes of a product's description.
pub const DESCRIPTION_BYTES_MAX: usize = 10_000;

/// Bytes of a delivery address, or of a seller's terms.
pub const LETTER_BYTES_MAX: usize = 2_000;

/// Coupons of one seller.
pub const COUPONS_MAX: usize = 200;

/// Bytes of a network address, a credential, or a request's key.
pub const WORD_BYTES_MAX: usize = 200;

/// Units of one item, in stock or in one purchase.
pub const QUANTITY_MAX: i64 = 1_000_000_000;

/// The highest price of a unit, in the smallest units of its currency.
pub const PRICE_MAX: i64 = 1_000_000_000_000;

/// The highest total of an order: far below what an `i64` holds, so that sums of many totals fit.
pub const TOTAL_MAX: i64 = 1_000_000_000_000_000;

/// Lines of a cart or an order.
pub const LINES_MAX: usize = 100;

/// The limit on carts and pending payments that hold units of one item.
pub const HOLDS_MAX: usize = 2_000;

/// The number of wishes for one item that are stored and notified as one page.
pub(crate) const WISHES_TOGETHER: usize = 200;

/// The limit on requests per transaction. This many of the longest descriptions, fully escaped, fit
/// its 16 MiB.
pub const ROUND_REQUESTS_MAX: usize = 700;

/// Requests per transaction while an audit runs. A before-image is escaped a second time, so a
/// change can take three times its usual bytes.
pub const SNAPSHOT_ROUND_REQUESTS_MAX: usize = ROUND_REQUESTS_MAX / 3;

/// The target number of records that one transaction compares or writes. The database's limit is
/// 10,000.
pub(crate) const ROUND_RECORDS_AIM: usize = 4_000;

/// Records that are kept in memory between transactions.
pub const HELD_MAX: usize = 200_000;

/// The number of catalogue changes that are retained, so that a lagging server can catch up.
pub(crate) const EDITS_KEPT: u64 = 1 << 16;

/// Characters of a short text: a shop, category, rate or carrier name, an option, a SKU or a
/// tracking number.
pub const LABEL_CHARS_MAX: usize = 100;

/// Characters of a one-line note, such as a tagline or the reason for a refund.
pub const NOTE_CHARS_MAX: usize = 300;

/// Characters of one field of a structured address.
pub const ADDRESS_FIELD_CHARS_MAX: usize = 100;

/// Characters of a tracking link.
pub const URL_CHARS_MAX: usize = 500;

/// Bytes of a legal page.
pub const LEGAL_PAGE_BYTES_MAX: usize = 100_000;

/// Categories of a shop.
pub const CATEGORIES_MAX: usize = 200;

/// Variants of one product.
pub const VARIANTS_MAX: usize = 100;

/// Shipping rates of one seller.
pub const RATES_MAX: usize = 50;

/// Partial refunds of one seller's part of an order.
pub const REFUNDS_PER_PART_MAX: usize = 20;
