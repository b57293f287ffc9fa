//! Amounts as Stripe's API writes them.

use crate::{Currency, Money, Refusal};

/// The provider's name in records and URLs.
pub const PROVIDER: &str = "stripe";

/// Stripe's zero-decimal currencies. It wants ISK and UGX with two decimal places that are zero.
const ZERO_DECIMAL: [&str; 15] = [
    "BIF", "CLP", "DJF", "GNF", "JPY", "KMF", "KRW", "MGA", "PYG", "RWF", "VND", "VUV", "XAF",
    "XOF", "XPF",
];
const THREE_DECIMAL: [&str; 5] = ["BHD", "JOD", "KWD", "OMR", "TND"];

/// Converts an amount to the integer that Stripe's API uses for its currency.
///
/// # Errors
///
/// When Stripe cannot represent it exactly.
pub fn to_amount(money: Money) -> Result<i64, Refusal> {
    let (ours, theirs) = (money.currency.digits(), digits(money.currency));
    let is_exact = money.minor % smallest_charge(PROVIDER, money.currency) == 0;
    rescale(money.minor, ours, theirs).filter(|_| is_exact).ok_or_else(|| {
        Refusal::invalid(format!("Stripe cannot charge {money}: it has too many decimal places"))
    })
}

/// Converts an amount and a currency code of Stripe's API.
///
/// # Errors
///
/// When the shop cannot represent it exactly.
pub(crate) fn from_amount(amount: i64, currency: &str) -> Result<Money, Refusal> {
    let currency: Currency = currency.parse()?;
    let minor = rescale(amount, digits(currency), currency.digits());
    let minor = minor.filter(|minor| *minor > 0);
    let minor = minor.ok_or_else(|| Refusal::invalid(format!("bad amount {amount} {currency}")))?;
    Ok(Money::new(minor, currency))
}

/// Returns the amount of which a provider's charges and refunds must be multiples. Stripe wants a
/// last digit of 0 in currencies with three decimal places.
pub(crate) fn smallest_charge(provider: &str, currency: Currency) -> i64 {
    if provider != PROVIDER {
        return if currency.is_in_hundredths() { 100 } else { 1 };
    }
    (digits(currency).min(2)..currency.digits()).fold(1, |step, _| step * 10)
}

fn digits(currency: Currency) -> usize {
    match currency.code() {
        code if ZERO_DECIMAL.contains(&code) => 0,
        code if THREE_DECIMAL.contains(&code) => 3,
        _ => 2,
    }
}

fn rescale(amount: i64, source_digits: usize, target_digits: usize) -> Option<i64> {
    let factor = (0..source_digits.abs_diff(target_digits)).fold(1, |factor, _| factor * 10);
    if target_digits >= source_digits {
        return amount.checked_mul(factor);
    }
    (amount % factor == 0).then_some(amount / factor)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn amounts_use_stripes_decimal_places() {
        for (text, code, amount) in [
            ("12.50", "USD", 1_250),
            ("500", "JPY", 500),
            ("500", "KRW", 500),
            ("5", "ISK", 500),
            ("5", "UGX", 500),
            ("10.45", "HUF", 1_045),
            ("700", "RWF", 700),
            ("5.120", "KWD", 5_120),
        ] {
            let money = Money::parse(text, code.parse().unwrap()).unwrap();
            assert_eq!(to_amount(money), Ok(amount), "{code}");
            assert_eq!(from_amount(amount, &code.to_lowercase()), Ok(money));
        }
        let hundredths = serde_json::from_str(r#""RWF""#).unwrap();
        assert_eq!(to_amount(Money::new(70_000, hundredths)), Ok(700));
        to_amount(Money::new(70_050, hundredths)).unwrap_err();
        to_amount(Money::new(i64::MAX, "ISK".parse().unwrap())).unwrap_err();
        to_amount(Money::new(5_125, "KWD".parse().unwrap())).unwrap_err();
        from_amount(550, "isk").unwrap_err();
        from_amount(-1, "usd").unwrap_err();
    }
}
