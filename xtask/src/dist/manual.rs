//! Man pages from `--help`: one for `kontiki`, and one for each command with its subcommands.
//!
//! `clap_mangen` would need the commands linked into `xtask`, which sees only the built program.

use std::collections::BTreeMap;
use std::path::Path;

use anyhow::Result;

use crate::reference::help_texts;

/// The roff source of each page, by name.
pub(super) fn pages(program: &Path, version: &str) -> Result<BTreeMap<String, String>> {
    Ok(render(&help_texts(program)?, version))
}

fn render(helps: &[(String, String)], version: &str) -> BTreeMap<String, String> {
    let mut pages = BTreeMap::new();
    for (command, help) in helps {
        let words = ["kontiki"].into_iter().chain(command.split_whitespace());
        let name = words.take(2).collect::<Vec<_>>().join("-");
        let page = pages.entry(name).or_insert_with_key(|name: &String| {
            let summary = help.split("\n\n").next().unwrap_or_default();
            let summary = summary.split_whitespace().collect::<Vec<_>>().join(" ");
            format!(
                ".TH {} 1 \"\" \"Kontiki {version}\"\n.SH NAME\n{name} \\- {}\n",
                name.to_uppercase(),
                escape(summary.trim_end_matches('.'))
            )
        });
        page.push_str(&format!(".SH \"kontiki{command}\"\n.nf\n"));
        for line in help.lines() {
            // The empty escape keeps a leading dot or apostrophe from starting a request.
            page.push_str(&format!("\\&{}\n", escape(line.trim_end())));
        }
        page.push_str(".fi\n");
    }
    pages
}

fn escape(text: &str) -> String {
    let text = text.replace('\\', "\\e").replace('-', "\\-");
    text.replace('\'', "\\(aq").replace('`', "\\(ga")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn subcommands_share_a_page_and_help_text_stays_text() {
        let helps = [
            ("", "A database."),
            (" user", "Manage\nusers.\n\nMore."),
            (" user add", ".so --name 'a\\b'"),
        ];
        let helps = helps.map(|(command, help)| (command.to_owned(), help.to_owned()));
        let pages = render(&helps, "1.0.0");
        assert_eq!(Vec::from_iter(pages.keys()), ["kontiki", "kontiki-user"]);
        let page = &pages["kontiki-user"];
        assert!(page.contains("\nkontiki-user \\- Manage users\n"), "{page}");
        assert!(page.contains("\n\\&.so \\-\\-name \\(aqa\\eb\\(aq\n"), "{page}");
    }
}
