//! The page of limits, generated from the constants that [`sections`] selects.

mod sections;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;

use anyhow::{Context as _, Result, ensure};
use syn::{BinOp, Expr, ExprLit, ImplItem, Item, ItemConst, ItemImpl, Lit, Member, Stmt, Type};

use self::sections::{SECTIONS, Source};
use crate::reference::cell;
use crate::tidy::Tree;

/// The values of the constants read so far. Durations are in milliseconds.
type Known = BTreeMap<String, u128>;

pub(super) fn page(tree: &Tree) -> Result<String> {
    let mut page = String::from(
        "# Limits\n\nGenerated from the source code by `cargo xtask docs`; do not edit. The \
         limits that applications meet come first, and internal ones last. These limits are fixed; \
         the [configuration](configuration.md) has those that are settings.\n",
    );
    let (crates, mut known) = (tree.crates(), Known::new());
    let read = |file: &str| {
        let text = file
            .split_once('/')
            .and_then(|(name, path)| tree.text_of(&format!("{}/src/{path}", crates.get(name)?)));
        text.with_context(|| format!("the page of limits names {file}, which does not exist"))
    };
    for &(title, sources) in SECTIONS {
        write!(page, "\n## {title}\n\n| Limit | Value | Name |\n| --- | --- | --- |\n")?;
        for source in sources {
            let lines = match *source {
                Source::Module(name, omitted) => {
                    let file = format!("{name}/limits.rs");
                    rows(read(&file)?, omitted, &mut known).context(file)?
                }
                Source::Named(file, selection, text) => {
                    named_row(read(file)?, selection, text, &known).context(file)?
                }
            };
            page.push_str(&lines);
        }
    }
    Ok(page)
}

/// A row for each constant that names a maximum or a minimum. One without documentation of its own
/// shares the row before it.
fn rows(source: &str, omitted: &[&str], known: &mut Known) -> Result<String> {
    let mut omitted: BTreeSet<&str> = omitted.iter().copied().collect();
    let mut rows: Vec<(String, Vec<String>, Vec<String>)> = Vec::new();
    for item in syn::parse_file(source)?.items {
        let Item::Const(constant) = item else { continue };
        let name = constant.ident.to_string();
        let values = values_of(&constant, known);
        known.extend(evaluate(&constant.expr, known).map(|value| (name.clone(), value)));
        if omitted.remove(name.as_str()) || values.is_empty() {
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
    ensure!(omitted.is_empty(), "the page of limits omits {omitted:?}, which do not exist");
    Ok(rows.iter().map(|(text, values, names)| row(text, values, names)).collect())
}

/// The row of a [`Source::Named`].
fn named_row(source: &str, selection: &str, text: &str, known: &Known) -> Result<String> {
    let file = syn::parse_file(source)?;
    // The selection sees only `own`, so that another crate's constant cannot replace a missing one.
    let (mut scope, mut own, mut durations) = (known.clone(), Known::new(), BTreeSet::new());
    for (name, expression) in file.items.iter().flat_map(definitions_of) {
        let Some(value) = evaluate(expression, &scope) else {
            scope.remove(&name);
            continue;
        };
        if matches!(expression, Expr::Call(_)) {
            durations.insert(name.clone());
        }
        scope.insert(name.clone(), value);
        own.insert(name, value);
    }
    let (mut values, mut names) = (Vec::new(), Vec::new());
    for name in selection.split("; ") {
        let value = evaluate(&syn::parse_str::<Expr>(name)?, &own)
            .and_then(|value| with_unit(name, value, durations.contains(name)))
            .with_context(|| format!("the limit `{name}` is missing, or cannot be evaluated"))?;
        values.push(value);
        names.push(format!("`{name}`"));
    }
    Ok(row(text, &values, &names))
}

fn row(text: &str, values: &[String], names: &[String]) -> String {
    format!("| {} | {} | {} |\n", cell(text), values.join("; "), names.join("; "))
}

/// A constant or a type's default, and each of its fields as `name.field`.
fn definitions_of(item: &Item) -> Vec<(String, &Expr)> {
    let definition = match item {
        Item::Const(constant) => Some((constant.ident.to_string(), &*constant.expr)),
        Item::Impl(block) => default_of(block),
        _ => None,
    };
    let Some((name, expression)) = definition else { return Vec::new() };
    let fields = fields_of(expression).into_iter();
    let mut all: Vec<_> = fields.map(|(field, value)| (format!("{name}.{field}"), value)).collect();
    all.push((name, expression));
    all
}

fn default_of(block: &ItemImpl) -> Option<(String, &Expr)> {
    let Type::Path(owner) = &*block.self_ty else { return None };
    let [ImplItem::Fn(function)] = block.items.as_slice() else { return None };
    let [Stmt::Expr(value, None)] = function.block.stmts.as_slice() else { return None };
    let name = owner.path.get_ident()?.to_string();
    (function.sig.ident == "default").then_some((name, value))
}

fn fields_of(expression: &Expr) -> Vec<(String, &Expr)> {
    let Expr::Struct(literal) = expression else { return Vec::new() };
    let fields = literal.fields.iter().filter_map(|field| {
        let Member::Named(name) = &field.member else { return None };
        Some((name.to_string(), &field.expr))
    });
    fields.collect()
}

/// The limits that a constant sets: its own value, or those of its fields.
fn values_of(constant: &ItemConst, known: &Known) -> Vec<String> {
    let fields = fields_of(&constant.expr)
        .into_iter()
        .filter_map(|(name, value)| Some(format!("`{name}` {}", show(&name, value, known)?)));
    fields.chain(show(&constant.ident.to_string(), &constant.expr, known)).collect()
}

/// The value with its unit, unless it is no limit or no integer.
fn show(name: &str, expression: &Expr, known: &Known) -> Option<String> {
    let is_limit = has_word(name, "MAX") || has_word(name, "MIN");
    let value = evaluate(expression, known).filter(|_| is_limit)?;
    with_unit(name, value, matches!(expression, Expr::Call(_)))
}

fn has_word(name: &str, word: &str) -> bool {
    name.split(['_', '.', ' ']).any(|it| it.eq_ignore_ascii_case(word))
}

/// The value in the unit that its name or type implies.
fn with_unit(name: &str, value: u128, is_duration: bool) -> Option<String> {
    let units: &[(u128, &str)] = if is_duration || has_word(name, "MS") {
        &[(3_600_000, " h"), (60_000, " min"), (1_000, " s"), (1, " ms")]
    } else if has_word(name, "BYTES") {
        &[(1 << 30, " GiB"), (1 << 20, " MiB"), (1 << 10, " KiB"), (1, " bytes")]
    } else {
        &[(1, "")]
    };
    let (size, unit) = units.iter().find(|(size, _)| value.is_multiple_of(*size))?;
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
        Expr::Field(it) => {
            let Expr::Path(base) = &*it.base else { return None };
            let Member::Named(field) = &it.member else { return None };
            known.get(&format!("{}.{field}", base.path.get_ident()?)).copied()
        }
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
                "from_mins" => 60_000,
                "from_hours" => 3_600_000,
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
            /// Omitted.
            const SPINS_MAX: usize = 3;
            /// The longest sleep.
            const SLEEP_MAX: Duration = Duration::from_secs(90);
            /// A queue of [`Push`].
            const QUEUE: Limits = Limits { pushes_max: 100, bytes_max: PAGE + 1, other: 1 };";
        let expected = [
            "| The most keys, and their bytes. | 1,048,575; 2 MiB | `KEYS_MAX`; `KEY_BYTES_MAX` |",
            "| The longest sleep. | 90 s | `SLEEP_MAX` |",
            "| A queue of `Push`. | `pushes_max` 100; `bytes_max` 4,097 bytes | `QUEUE` |",
        ];
        assert!(rows(source, &["GONE_MAX"], &mut Known::new()).is_err());
        let rows = rows(source, &["SPINS_MAX"], &mut Known::new()).unwrap();
        assert_eq!(rows.lines().collect::<Vec<_>>(), expected);
    }

    #[test]
    fn a_named_limit_is_computed_from_its_own_file_or_fails() {
        let source = "
            const MEMBERS: usize = 32;
            const LIMITS: Limits = Limits { time: Duration::from_hours(2), bytes: 2 * IMPORTED };
            const OPAQUE: usize = size_of::<u64>();
            const DERIVED: usize = OPAQUE + 1;
            impl Default for Config {
                fn default() -> Self { Self { jobs: 1_000 } }
            }";
        let known = Known::from([("IMPORTED".to_owned(), 1_024), ("OPAQUE".to_owned(), 1)]);
        let select = |selection: &str| named_row(source, selection, "Text.", &known);
        assert_eq!(
            select("MEMBERS / 2; LIMITS.time; LIMITS.bytes; Config.jobs").unwrap(),
            "| Text. | 16; 2 h; 2 KiB; 1,000 | `MEMBERS / 2`; `LIMITS.time`; `LIMITS.bytes`; \
             `Config.jobs` |\n"
        );
        for name in ["GONE", "IMPORTED", "OPAQUE", "DERIVED", "LIMITS", "LIMITS.gone"] {
            assert!(select(name).unwrap_err().to_string().contains(name));
        }
    }
}
