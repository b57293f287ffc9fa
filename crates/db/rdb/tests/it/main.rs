//! Dumps of real servers read as the data that was put into them. Bad input gets an error.

mod bad_input;
mod files;
mod servers;

use rdb::{Element, Event, FileError, read_file};

macro_rules! fixtures {
    ($($name:literal)*) => {
        &[$(($name, include_bytes!(concat!("../fixtures/", $name, ".rdb")))),*]
    };
}

const FIXTURES: &[(&str, &[u8])] =
    fixtures!("redis-5.0" "redis-6.2" "redis-7.0" "redis-7.2" "redis-7.4" "redis-8.8" "valkey-9.1");

/// Runs of a repeated byte or pair, shortened to their length.
fn text(bytes: &[u8]) -> String {
    match bytes.len() {
        ..60 => bytes.escape_ascii().to_string(),
        length if bytes[2..] == bytes[..length - 2] => format!("{}*{length}", text(&bytes[..2])),
        _ => bytes.escape_ascii().to_string(),
    }
}

fn describe(element: Element<'_>) -> String {
    let id = |id: rdb::Id| format!("{}-{}", id.0, id.1);
    match element {
        Element::String(it) => format!("={}", text(it)),
        Element::Item(it) => format!("[{}]", text(it)),
        Element::Member(it) => format!("{{{}}}", text(it)),
        Element::Scored(it, score) => format!("{{{}:{score:?}}}", text(it)),
        Element::Field(name, value, None) => format!("{{{}={}}}", text(name), text(value)),
        Element::Field(name, value, Some(ms)) => format!("{{{}={}@{ms}}}", text(name), text(value)),
        Element::Entry(at, fields) => {
            let fields: Vec<_> = fields.iter().map(|it| text(it)).collect();
            format!("{}({})", id(at), fields.join(","))
        }
        Element::Stream(state) => format!("last:{}", id(state.last_id)),
        Element::Group { name, delivered_id, .. } => {
            format!("group:{}:{}", text(name), id(delivered_id))
        }
        Element::Consumer { name, .. } => format!("consumer:{}", text(name)),
        Element::Pending(it) => {
            format!("pending:{}@{}x{}", id(it.id), it.delivered_ms, it.deliveries)
        }
    }
}

/// One sorted line for each key, library and skipped item. Elements in braces are sorted, too.
fn lines(mut bytes: &[u8], string_bytes_max: usize) -> Result<Vec<String>, FileError> {
    let (mut lines, mut words) = (Vec::new(), Vec::new());
    read_file(&mut bytes, string_bytes_max, &mut |event| {
        match event {
            Event::Auxiliary(..) => {}
            Event::Library(source) => lines.push(format!("library {}", text(&source[..14]))),
            Event::Key { database, name, expires_ms } => {
                let expiry = expires_ms.map(|it| format!("@{it}")).unwrap_or_default();
                words = vec![format!("{database}/{}{expiry}", text(name))];
            }
            Event::Element(element) => words.push(describe(element)),
            Event::Skipped(reason) => lines.push(format!("skipped {reason}")),
            Event::End(Err(reason)) => lines.push(format!("{} lost: {reason}", words[0])),
            Event::End(Ok(())) => {
                if words.last().is_some_and(|it| it.starts_with('{')) {
                    words[1..].sort();
                }
                lines.push(words.join(" "));
            }
        }
        true
    })?;
    lines.sort();
    Ok(lines)
}
