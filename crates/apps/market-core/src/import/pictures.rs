//! The pictures that a table names for its items.

use std::collections::BTreeMap;

use super::Entry;
use super::columns::Column;
use super::table::Row;

fn named(row: &Row, column: Column) -> impl Iterator<Item = String> {
    let names = row.get(column).unwrap_or_default().split([',', ';', '|', '\n']);
    names.map(str::trim).filter(|name| !name.is_empty()).map(str::to_owned)
}

/// Gives each entry its own pictures, and the first entry of a product those of the product, which
/// its other variants then show. `parts` are the rows that are no items.
pub(super) fn assign(entries: &mut [(Row, Entry)], parts: &[Row]) {
    // Shopify lists a product's pictures down the rows of its variants.
    let variants = entries.iter().map(|(row, _)| row).filter(|row| row.handle().is_some());
    let mut rows: Vec<&Row> = variants.chain(parts).collect();
    rows.sort_by_key(|row| row.place());
    let mut shared: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for row in rows {
        if let Some(product) = &row.product {
            shared.entry(product.clone()).or_default().extend(named(row, Column::Pictures));
        }
    }
    for (row, _) in entries {
        let mut names: Vec<String> = named(row, Column::VariantPicture).collect();
        if row.handle().is_none() {
            names.extend(named(row, Column::Pictures));
        }
        names.extend(row.product.as_ref().and_then(|it| shared.remove(it)).unwrap_or_default());
        for name in names {
            if !row.pictures.contains(&name) {
                row.pictures.push(name);
            }
        }
    }
}
