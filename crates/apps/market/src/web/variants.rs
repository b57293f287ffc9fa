//! The selectors on a product's page: one row of links for each part of its options.

use maud::{Markup, html};

use crate::catalogue::Offer;

/// A variant's option, and whether it is in stock.
type Variant<'a> = (&'a str, bool);

/// One link of a selector.
#[derive(Debug, Eq, PartialEq)]
struct Choice<'a> {
    value: &'a str,
    /// The position of the variant that it leads to.
    target: usize,
    /// Whether it is in stock together with the values chosen in the other selectors.
    is_available: bool,
}

/// Renders the selectors, with the variant `current` chosen.
pub(super) fn selectors(offers: &[Offer], current: u64) -> Markup {
    let listings: Vec<_> = offers.iter().map(Offer::listing).collect();
    let variants = listings.iter().zip(offers).map(|(listing, it)| (&*listing.option, it.left > 0));
    let current = offers.iter().position(|it| it.item.id == current).unwrap_or(0);
    let rows = choices(&Vec::from_iter(variants), current);
    html! {
        @for (number, row) in (1..).zip(&rows) {
            @let label = if rows.len() > 1 { format!("Option {number}") } else { "Variant".to_owned() };
            nav.options aria-label=(label) {
                @if let Some(chosen) = row.iter().find(|it| it.target == current) {
                    p { (label) ": " strong { bdi { (chosen.value) } } }
                }
                @for choice in row {
                    a.sold-out[!choice.is_available] href=(format_args!("/items/{}", offers[choice.target].item.id)) dir="auto"
                        aria-current=[(choice.target == current).then_some("true")]
                        title=[(!choice.is_available).then_some("Sold out")] { (choice.value) }
                }
            }
        }
    }
}

/// Splits options such as `M, Blue` into one selector per part, if all have as many parts.
fn choices<'a>(variants: &[Variant<'a>], current: usize) -> Vec<Vec<Choice<'a>>> {
    let split =
        |(option, _): &Variant<'a>| option.split(", ").flat_map(|it| it.split(" / ")).collect();
    let mut values: Vec<Vec<&str>> = variants.iter().map(split).collect();
    let is_irregular =
        |(at, it): (usize, &Vec<&str>)| it.len() != values[0].len() || values[..at].contains(it);
    if values.iter().enumerate().any(is_irregular) {
        values = variants.iter().map(|(option, _)| vec![*option]).collect();
    }
    let Some(chosen) = values.get(current) else {
        return Vec::new();
    };
    let row = |part: usize| {
        // How many of the other selectors a variant would change.
        let changes = |at: usize| {
            (0..chosen.len()).filter(|it| *it != part && values[at][*it] != chosen[*it]).count()
        };
        let mut row: Vec<Choice<'a>> = Vec::new();
        for value in values.iter().map(|it| it[part]) {
            let having = (0..values.len()).filter(|at| values[*at][part] == value);
            let target = having.min_by_key(|at| (changes(*at), !variants[*at].1));
            if let Some(target) = target.filter(|_| row.iter().all(|it| it.value != value)) {
                row.push(Choice {
                    value,
                    target,
                    is_available: changes(target) == 0 && variants[target].1,
                });
            }
        }
        row
    };
    (0..chosen.len()).map(row).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shown(variants: &[Variant<'_>], current: usize) -> Vec<String> {
        let link = |it: &Choice<'_>| {
            format!("{}{}>{}", if it.is_available { "" } else { "!" }, it.value, it.target)
        };
        let row = |row: &Vec<Choice<'_>>| row.iter().map(link).collect::<Vec<_>>().join(" ");
        choices(variants, current).iter().map(row).collect()
    }

    #[test]
    fn a_selector_changes_one_part_of_the_option_if_that_variant_exists() {
        let shirts = [("S, Blue", true), ("L, Blue", false), ("L / Red", true)];
        assert_eq!(shown(&shirts, 0), ["S>0 !L>1", "Blue>0 !Red>2"]);
        assert_eq!(shown(&shirts, 2), ["!S>0 L>2", "!Blue>1 Red>2"]);
    }

    #[test]
    fn irregular_options_stay_whole() {
        assert_eq!(shown(&[("0,5 l", true), ("1 l", true)], 0), ["0,5 l>0 1 l>1"]);
        assert_eq!(shown(&[("S, Blue", true), ("L", true)], 1), ["S, Blue>0 L>1"]);
        assert_eq!(shown(&[("S, A", true), ("S / A", true)], 1), ["S, A>0 S / A>1"]);
    }
}
