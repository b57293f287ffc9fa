//! Reads a service's TOML file, and checks each value with the parser of its flag.

use std::collections::BTreeMap;
use std::error::Error as _;
use std::fs;
use std::path::Path;

use anyhow::{Context as _, Result};
use clap::{Arg, Command};
use toml::{Spanned, Value};

use super::{Service, is_list, is_switch, key_of};
use crate::error::Hint;

/// The arguments that the file sets, with their values as they would be typed.
pub(super) fn read<'a>(
    path: &Path,
    service: &Service,
    settings: &[&'a Arg],
) -> Result<Vec<(&'a Arg, Vec<String>)>> {
    let name = path.display();
    let bytes = fs::read(path)
        .with_context(|| Hint::new(format!("cannot read {name}"), "--config names a TOML file"))?;
    let text = String::from_utf8(bytes).ok();
    let text = text.filter(|text| !text.contains('\0'));
    let text = text.ok_or_else(|| Hint::new(format!("{name} is not UTF-8"), "save it as UTF-8"))?;
    let error_at = |offset: usize, problem: &str, hint: &str| {
        let before = text.bytes().take(offset);
        let line = before.filter(|byte| *byte == b'\n').count() + 1;
        Hint::new(format!("{name}, line {line}: {problem}"), hint)
    };
    let table: BTreeMap<Spanned<String>, Value> = toml::from_str(&text).map_err(|error| {
        let hint = "write TOML: one `key = value` on each line, with text in quotes";
        error_at(error.span().map_or(0, |it| it.start), error.message(), hint)
    })?;
    let mut entries = Vec::from_iter(table);
    entries.sort_by_key(|(key, _)| key.span().start);
    let command = service.path.join(" ");
    let help = format!("the keys are the long flags of `kontiki {command} --help`");
    let mut found = Vec::new();
    for (key, value) in entries {
        let (offset, key) = (key.span().start, key.into_inner());
        let Some(arg) = find(settings, &key) else {
            let similar = find(settings, &key.to_lowercase().replace('_', "-"));
            let hint = similar.map_or(help, |arg| format!("write `{}`", key_of(arg)));
            let problem = format!("`{key}` is not a setting of `kontiki {command}`");
            return Err(error_at(offset, &problem, &hint).into());
        };
        let values =
            values(arg, &key, value).map_err(|problem| error_at(offset, &problem, &help))?;
        found.push((arg, values));
    }
    Ok(found)
}

fn find<'a>(settings: &[&'a Arg], key: &str) -> Option<&'a Arg> {
    let has_alias = |arg: &Arg| arg.get_all_aliases().is_some_and(|it| it.contains(&key));
    let mut settings = settings.iter().copied();
    settings.find(|arg| key_of(arg) == key || has_alias(arg))
}

fn values(arg: &Arg, key: &str, value: Value) -> Result<Vec<String>, String> {
    let values = match value {
        Value::Boolean(is_on) if is_switch(arg) => return Ok(vec![is_on.to_string()]),
        _ if is_switch(arg) => return Err(format!("`{key}` must be true or false")),
        Value::Array(values) if is_list(arg) => values,
        Value::Array(_) => return Err(format!("`{key}` takes one value, not a list")),
        value => vec![value],
    };
    let texts = values.into_iter().map(|value| {
        let text = match value {
            Value::String(text) => text,
            Value::Integer(number) => number.to_string(),
            Value::Float(number) => number.to_string(),
            Value::Boolean(is_on) => is_on.to_string(),
            _ => return Err(format!("`{key}` must be a string, a number or a boolean")),
        };
        check(arg, &text).map_err(|reason| format!("invalid `{key}`: {reason}"))?;
        Ok(text)
    });
    texts.collect()
}

/// Runs an argument's parser, which clap offers only as part of a command.
fn check(arg: &Arg, text: &str) -> Result<(), String> {
    let alone = Arg::new("value")
        .value_parser(arg.get_value_parser().clone())
        .value_delimiter(arg.get_value_delimiter());
    let Err(error) = (Command::new("").arg(alone)).try_get_matches_from(["", "--", text]) else {
        return Ok(());
    };
    let choices = arg.get_possible_values();
    let choices: Vec<_> = choices.iter().map(clap::builder::PossibleValue::get_name).collect();
    Err(match error.source() {
        Some(reason) => reason.to_string(),
        None if choices.is_empty() => format!("{text:?} cannot be used"),
        None => format!("write one of {}", choices.join(", ")),
    })
}
