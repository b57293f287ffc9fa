//! `docs/reference/grpc.md`: the database's gRPC API, from the comments in `proto/`.

use std::fs;
use std::path::Path;

use anyhow::{Context as _, Result};

use super::cell;

const PACKAGES: [&str; 6] = ["kv", "lock", "accounts", "shard", "admin", "classic"];

const INTRODUCTION: &str = "# gRPC reference

Generated from `proto/` by `cargo xtask docs`; do not edit. Every node serves these packages on its
gRPC port, with reflection and the standard health service.
";

pub(super) fn page(root: &Path) -> Result<String> {
    let mut page = INTRODUCTION.to_owned();
    for package in PACKAGES {
        let file = format!("proto/kontiki/{package}/v1/{package}.proto");
        let text = fs::read_to_string(root.join(&file)).context(file.clone())?;
        page += &format!("\n## kontiki.{package}.v1\n\nSource: [{file}](../../{file}).\n");
        page += &render(&text);
    }
    Ok(page)
}

/// Renders a file that has one declaration per line, each after its comment.
fn render(proto: &str) -> String {
    let (mut page, mut comment) = (String::new(), Vec::new());
    // The table's head, until its first row is written.
    let mut head = "";
    let mut oneof = None;
    // The lines of enums inside a message, which are rendered after it.
    let (mut nested, mut is_nested) = (String::new(), false);
    for indented in proto.lines() {
        let line = indented.trim();
        if is_nested || indented.starts_with("  enum ") {
            let comment = comment.drain(..).map(|text| format!("// {text}\n"));
            nested.extend(comment.chain([format!("{line}\n")]));
            is_nested = line != "}";
            continue;
        }
        if let Some(text) = line.strip_prefix("//") {
            comment.push(text.strip_prefix(' ').unwrap_or(text));
            continue;
        }
        let (keyword, rest) = line.split_once(' ').unwrap_or((line, ""));
        let name = rest.split(' ').next().unwrap_or(rest);
        let prose = comment.join(" ").replace("  ", " ");
        match keyword {
            "syntax" => page += &format!("\n```text\n{}\n```\n", comment.join("\n")),
            "service" | "message" | "enum" => {
                page += &format!("\n### {keyword} `{name}`\n\n{prose}\n");
                head = match keyword {
                    "service" => "\n| Method | Description |\n| --- | --- |\n",
                    "message" => "\n| Field | Description |\n| --- | --- |\n",
                    _ => "\n| Value | Description |\n| --- | --- |\n",
                };
            }
            "oneof" => oneof = Some(format!("One of `{name}`. {prose} ")),
            "}" if indented == "}" && !nested.is_empty() => {
                page += &render(&core::mem::take(&mut nested));
            }
            "}" => oneof = None,
            "" | "package" | "import" | "option" | "reserved" => {}
            _ => {
                let declaration = line.trim_start_matches("rpc ").trim_end_matches(';');
                let prose = cell(&(oneof.clone().unwrap_or_default() + &prose));
                page += core::mem::take(&mut head);
                page += &format!("| `{declaration}` | {prose} |\n");
            }
        }
        comment.clear();
    }
    page
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_nested_enum_follows_the_fields_of_its_message() {
        let nested =
            "message M {\n  // E.\n  enum E {\n    // A.\n    A = 0;\n  }\n  E e = 1;\n}\n";
        let flat = "message M {\n  E e = 1;\n}\n// E.\nenum E {\n  // A.\n  A = 0;\n}\n";
        assert_eq!(render(nested), render(flat));
    }

    #[test]
    fn declarations_become_tables() {
        let proto = "// A lock.\nmessage Lock {\n  // Who.\n  oneof who {\n    // A or\n    // a|b.\n    \
                     bytes a = 1;\n  }\n  // The TTL.\n  uint64 ttl = 2;\n}\n\n// Done.\nmessage Done {}\n";
        let expected = "\n### message `Lock`\n\nA lock.\n\n| Field | Description |\n| --- | --- |\n\
                        | `bytes a = 1` | One of `who`. Who. A or a\\|b. |\n\
                        | `uint64 ttl = 2` | The TTL. |\n\n### message `Done`\n\nDone.\n";
        assert_eq!(render(proto), expected);
    }
}
