//! The tables of `kontiki top` that explain an incident.

use cli_base::date::Date;
use kv_proto::admin::v1::DiagnoseResponse;

use crate::status::table::{aligned_with_text, size};

const ROWS_MAX: usize = 5;
const EVENTS_MAX: usize = 10;
const TEXT_CHARS_MAX: usize = 100;

/// The tables that have rows, each after an empty line.
pub(super) fn tables(found: &DiagnoseResponse) -> String {
    let known = |value: Option<String>| value.unwrap_or_else(|| "-".to_owned());
    let nodes = found.nodes.iter().map(|it| {
        let cpu = known(it.cpu_percent.map(|it| format!("{it}%")));
        [it.node_id.to_string(), cpu, known(it.disk_free_bytes.map(size))]
    });
    let hot = found.hot_keys.iter().take(ROWS_MAX).map(|it| {
        [it.accesses_per_minute.div_ceil(60).to_string(), it.database.to_string(), shown(&it.key)]
    });
    let large = found.large_keys.iter().take(ROWS_MAX);
    let large =
        large.map(|it| [size(it.bytes), it.kind.clone(), it.database.to_string(), shown(&it.key)]);
    let largest = if found.search_complete { "largest key" } else { "largest key so far" };
    let slow = found.slow_commands.iter().take(ROWS_MAX).map(|it| {
        let (took, node) = (format!("{}ms", it.micros / 1_000), it.node_id.to_string());
        [took, node, Date(it.at_ms).to_string(), shown(&it.arguments.join(&b' '))]
    });
    let errors = found.errors.iter().take(ROWS_MAX).map(|it| {
        [it.count.to_string(), Date(it.last_ms).to_string(), format!("{} {}", it.protocol, it.kind)]
    });
    let events = found.events.iter().take(EVENTS_MAX);
    let events = events.map(|it| [Date(it.at_ms).to_string(), it.text.clone()]);
    let notes = Vec::from_iter(found.notes.iter().map(|it| format!("\n{it}\n")));
    [
        table(["node", "cpu", "disk-free"], nodes, [usize::MAX; 2]),
        table(["ops/s", "db", "hottest key"], hot, [2, 2]),
        table(["size", "type", "db", largest], large, [1, 3]),
        table(["took", "node", "time", "slowest command"], slow, [2, 3]),
        table(["count", "latest", "error reply"], errors, [1, 2]),
        table(["time", "event"], events, [0, 1]),
        notes.concat(),
    ]
    .concat()
}

fn table<const N: usize>(
    head: [&str; N],
    rows: impl Iterator<Item = [String; N]>,
    left: [usize; 2],
) -> String {
    let rows = Vec::from_iter([head.map(str::to_owned)].into_iter().chain(rows));
    if rows.len() == 1 { String::new() } else { format!("\n{}", aligned_with_text(&rows, left)) }
}

/// A client's bytes, shortened, and with nothing that a terminal would act on.
fn shown(bytes: &[u8]) -> String {
    let mut characters = bytes.utf8_chunks().flat_map(|chunk| {
        let valid = chunk.valid().chars().flat_map(|it| {
            let is_plain = matches!(it, '"' | '\'');
            it.escape_debug().skip(is_plain.into())
        });
        valid.chain(chunk.invalid().escape_ascii().map(char::from))
    });
    let text = String::from_iter(characters.by_ref().take(TEXT_CHARS_MAX));
    if characters.next().is_some() { text + "..." } else { text }
}

#[cfg(test)]
mod tests {
    use kv_proto::admin::v1::{HotKey, NodeResources};

    use super::*;

    #[test]
    fn empty_tables_are_left_out_and_keys_stay_text() {
        let key = "caf\u{e9} \"\x1b[2J\n".bytes().chain([0xff]).collect();
        let found = DiagnoseResponse {
            nodes: vec![NodeResources { node_id: 1, cpu_percent: Some(7), disk_free_bytes: None }],
            hot_keys: vec![HotKey { database: 3, key, accesses_per_minute: 600 }],
            ..DiagnoseResponse::default()
        };
        let expected = "
node  cpu  disk-free
   1   7%          -

ops/s  db  hottest key
   10   3  caf\u{e9} \"\\u{1b}[2J\\n\\xff
";
        assert_eq!(tables(&found), expected);
    }
}
