//! The page of limits, generated from the constants in the crates' `limits.rs` files.

use std::collections::BTreeMap;
use std::fmt::Write as _;

use anyhow::{Context as _, Result};
use syn::{BinOp, Expr, ExprLit, Item, ItemConst, Lit, Member};

use crate::reference::cell;
use crate::tidy::Tree;

/// The page's sections, and their crates. A crate follows those whose constants it uses.
const SECTIONS: &[(&str, &str)] = &[
    ("Database", "kv-core"),
    ("Redis connections", "kv-resp"),
    ("Line protocol", "kv-line"),
    ("Raft", "raft"),
    ("Write-ahead log", "wal"),
    ("Input files and object stores", "io-formats"),
    ("MapReduce data", "mapreduce-data"),
    ("MapReduce jobs", "mapreduce"),
    ("k-means", "kmeans"),
    ("Marketplace", "market-core"),
    ("LSP", "lsp-core"),
    ("Mining pool", "miner-core"),
];

/// The values of the constants read so far. Durations are in milliseconds.
type Known = BTreeMap<String, u128>;

pub(super) fn page(tree: &Tree) -> Result<String> {
    let mut page = String::from(
        "# Limits\n\nGenerated from the crates' `limits.rs` files by `cargo xtask docs`; do not \
         edit. These limits are fixed; the [configuration](configuration.md) has those that are \
         settings.\n",
    );
    let (crates, sources, mut known) = (tree.crates(), tree.rust_sources(), Known::new());
    for (title, name) in SECTIONS {
        let path = format!("{}/src/limits.rs", crates.get(name).context(*name)?);
        let rows = rows(sources.get(&*path).context(path.clone())?, &mut known).context(path)?;
        write!(page, "\n## {title}\n\n| Limit | Value | Name |\n| --- | --- | --- |\n{rows}")?;
    }
    Ok(page)
}

/// A row for each constant that names a maximum or a minimum. One without documentation of its own
/// shares the row before it.
fn rows(source: &str, known: &mut Known) -> Result<String> {
    let mut rows: Vec<(String, Vec<String>, Vec<String>)> = Vec::new();
    for item in syn::parse_file(source)?.items {
        let Item::Const(constant) = item else { continue };
        let name = constant.ident.to_string();
        let values = values_of(&constant, known);
        known.extend(evaluate(&constant.expr, known).map(|value| (name.clone(), value)));
        if values.is_empty() {
            continue;
        }
        let (text, name) = (summary_of(&constant), format!("`{name}`"));
        match rows.last_mut() {
            Some((_, shared, names)) if text.is_empty() || text.starts_with("See ") => {
                shared.extend(values);
                names.push(name);
            }
            _ => rows.push((text, values, vec![name])),
        }
    }
    let lines = rows.iter().map(|(text, values, names)| {
        format!("| {} | {} | {} |\n", cell(text), values.join("; "), names.join("; "))
    });
    Ok(lines.collect())
}

/// The limits that a constant sets: its own value, or those of its fields.
fn values_of(constant: &ItemConst, known: &Known) -> Vec<String> {
    let Expr::Struct(limits) = &*constant.expr else {
        return Vec::from_iter(show(&constant.ident.to_string(), &constant.expr, known));
    };
    let fields = limits.fields.iter().filter_map(|field| {
        let Member::Named(name) = &field.member else { return None };
        Some(format!("`{name}` {}", show(&name.to_string(), &field.expr, known)?))
    });
    fields.collect()
}

/// The value in the unit that its name or type implies, unless it is no limit or no integer.
fn show(name: &str, expression: &Expr, known: &Known) -> Option<String> {
    let name = name.to_uppercase();
    let has = |word| name.split('_').any(|it| it == word);
    let value = evaluate(expression, known).filter(|_| has("MAX") || has("MIN"))?;
    let units: &[(u128, &str)] = if has("MS") || matches!(expression, Expr::Call(_)) {
        &[(3_600_000, " h"), (60_000, " min"), (1_000, " s"), (1, " ms")]
    } else if has("BYTES") {
        &[(1 << 30, " GiB"), (1 << 20, " MiB"), (1 << 10, " KiB"), (1, " bytes")]
    } else {
        &[(1, "")]
    };
    let (size, unit) = units.iter().find(|(size, _)| value % size == 0)?;
    let mut digits = (value / size).to_string();
    for at in (1..digits.len()).rev().skip(2).step_by(3) {
        digits.insert(at, ',');
    }
    Some(digits + unit)
}

fn evaluate(expression: &Expr, known: &Known) -> Option<u128> {
    match expression {
        Expr::Lit(ExprLit { lit: Lit::Int(number), .. }) => number.base10_parse().ok(),
        Expr::Paren(inner) => evaluate(&inner.expr, known),
        Expr::Cast(inner) => evaluate(&inner.expr, known),
        Expr::Path(name) => known.get(&name.path.segments.last()?.ident.to_string()).copied(),
        Expr::Binary(it) => {
            let (left, right) = (evaluate(&it.left, known)?, evaluate(&it.right, known)?);
            match it.op {
                BinOp::Add(_) => left.checked_add(right),
                BinOp::Sub(_) => left.checked_sub(right),
                BinOp::Mul(_) => left.checked_mul(right),
                BinOp::Div(_) => left.checked_div(right),
                BinOp::Shl(_) => left.checked_shl(right.try_into().ok()?),
                _ => None,
            }
        }
        Expr::Call(call) => {
            let Expr::Path(function) = &*call.func else { return None };
            let milliseconds = match &*function.path.segments.last()?.ident.to_string() {
                "from_millis" => 1,
                "from_secs" => 1_000,
                _ => return None,
            };
            evaluate(call.args.first()?, known)?.checked_mul(milliseconds)
        }
        _ => None,
    }
}

/// The first paragraph of the documentation, with links as plain code.
fn summary_of(constant: &ItemConst) -> String {
    let lines = constant.attrs.iter().filter(|it| it.path().is_ident("doc")).filter_map(|it| {
        match &it.meta.require_name_value().ok()?.value {
            Expr::Lit(ExprLit { lit: Lit::Str(line), .. }) => Some(line.value()),
            _ => None,
        }
    });
    let text: String = lines.take_while(|line| !line.is_empty()).collect();
    text.trim().replace("[`", "`").replace("`]", "`")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn limits_are_computed_and_shown_in_their_units() {
        let source = "
            /// No limit.
            const PAGE: usize = 4 << 10;
            /// The most keys,
            /// and their bytes.
            ///
            /// Details.
            pub const KEYS_MAX: usize = (1 << 20) - 1;
            /// See [`KEYS_MAX`].
            pub const KEY_BYTES_MAX: usize = 512 * PAGE;
            /// The longest sleep.
            const SLEEP_MAX: Duration = Duration::from_secs(90);
            /// A queue of [`Push`].
            const QUEUE: Limits = Limits { pushes_max: 100, bytes_max: PAGE + 1, other: 1 };";
        let expected = [
            "| The most keys, and their bytes. | 1,048,575; 2 MiB | `KEYS_MAX`; `KEY_BYTES_MAX` |",
            "| The longest sleep. | 90 s | `SLEEP_MAX` |",
            "| A queue of `Push`. | `pushes_max` 100; `bytes_max` 4,097 bytes | `QUEUE` |",
        ];
        let rows = rows(source, &mut Known::new()).unwrap();
        assert_eq!(rows.lines().collect::<Vec<_>>(), expected);
    }
}
