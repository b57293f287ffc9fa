//! `cargo xtask book`: renders the manual with mdBook, and checks the links of the result.
//!
//! The tables of `docs/README.md` are the reading order. The pages keep their paths, so the same
//! relative links work in the repository and in the book.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::fs;
use std::path::Path;

use anyhow::{Context as _, Result, ensure};
use xtask::sh;

use crate::tidy::{Tree, links_of, resolve};

const INDEX: &str = "docs/README.md";

/// The default preprocessors would rename every `README.md`, and expand `{{#..}}` in examples.
const SETTINGS: &str = r#"[book]
title = "Kontiki"
language = "en"

[build]
build-dir = "html"
create-missing = false
use-default-preprocessors = false

[output.html]
smart-punctuation = false
no-section-label = true
playground.runnable = false
print.enable = false
"#;

pub(crate) fn run() -> Result<()> {
    let (root, book) = (sh::root(), sh::root().join("target/book"));
    let tree = Tree::read(&root)?;
    let (summary, chapters) = summary(&tree)?;
    if book.exists() {
        fs::remove_dir_all(&book).with_context(|| book.display().to_string())?;
    }
    // Pictures, and the example files that pages link to, go with them.
    let mut files = chapters.clone();
    for chapter in &chapters {
        let text = tree.text_of(chapter).context(chapter.clone())?;
        files.extend(links_of(text).filter_map(|(_, link)| Some(resolve(chapter, link)?.0)));
    }
    for file in files {
        let content = fs::read(root.join(&file)).with_context(|| format!("cannot copy {file}"))?;
        write(&book.join("src").join(file), &content)?;
    }
    write(&book.join("src/SUMMARY.md"), summary.as_bytes())?;
    write(&book.join("book.toml"), SETTINGS.as_bytes())?;
    sh::run(&sh::tool("mdbook"), &["build", "target/book"], &[("MDBOOK_LOG", "warn")])?;

    let mut pages = BTreeMap::new();
    for chapter in &chapters {
        let page = format!("{}.html", chapter.trim_end_matches(".md"));
        let html = fs::read_to_string(book.join("html").join(&page)).context(page.clone())?;
        pages.insert(page, html);
    }
    let broken = broken_links(&pages, |file| book.join("html").join(file).is_file());
    ensure!(broken.is_empty(), "links that lead nowhere in the book:\n{}", broken.join("\n"));
    println!("book: {} pages; open target/book/html/index.html", pages.len());
    Ok(())
}

/// mdBook's table of contents, and the paths of its pages. Each heading of the index starts a part,
/// and each link to a page in a table is a chapter, unless it has appeared before.
fn summary(tree: &Tree) -> Result<(String, BTreeSet<String>)> {
    let mut summary = format!("[Kontiki](README.md)\n[Contents]({INDEX})\n");
    let mut chapters = BTreeSet::from(["README.md".to_owned(), INDEX.to_owned()]);
    for line in tree.text_of(INDEX).context(INDEX)?.lines() {
        if let Some(part) = line.strip_prefix("## ") {
            write!(summary, "\n# {part}\n\n")?;
        }
        let links = links_of(line).filter(|_| line.starts_with('|'));
        for (page, _) in links.filter_map(|(_, link)| resolve(INDEX, link)) {
            let first_line = tree.text_of(&page).and_then(|it| it.lines().next());
            let title = first_line.and_then(|it| it.strip_prefix("# "));
            let title =
                title.with_context(|| format!("{INDEX}: {page} is no page with a title"))?;
            if chapters.insert(page.clone()) {
                writeln!(summary, "- [{title}]({page})")?;
            }
        }
    }
    let manual = tree.paths().filter(|it| it.starts_with("docs/") && it.ends_with(".md"));
    let missing: Vec<_> = manual.filter(|it| !chapters.contains(*it)).collect();
    ensure!(missing.is_empty(), "add these pages to {INDEX}: {}", missing.join(", "));
    Ok((summary, chapters))
}

/// The links in the pages' text whose file or anchor does not exist.
fn broken_links(pages: &BTreeMap<String, String>, exists: impl Fn(&str) -> bool) -> Vec<String> {
    let mut broken = Vec::new();
    for (page, html) in pages {
        let text = html.split_once("<main>").map_or("", |(_, it)| it);
        let text = text.split_once("</main>").map_or(text, |(it, _)| it);
        let links = ["<a href=\"", "<img src=\""].into_iter().flat_map(|it| text.split(it).skip(1));
        for link in links.filter_map(|rest| Some(rest.split_once('"')?.0)) {
            let is_broken = resolve(page, link).is_some_and(|(file, id)| match pages.get(&file) {
                Some(target) => !id.is_empty() && !target.contains(&format!(" id=\"{id}\"")),
                None => !exists(&file),
            });
            broken.extend(is_broken.then(|| format!("{page}: {link}")));
        }
    }
    broken
}

fn write(path: &Path, content: &[u8]) -> Result<()> {
    let written = path.parent().map_or(Ok(()), fs::create_dir_all);
    written.and_then(|()| fs::write(path, content)).with_context(|| path.display().to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_index_gives_the_reading_order_and_must_name_every_page() {
        let index = "# Manual\nSee [b](b.md).\n## Start\n| [x](b.md) | [y](../A.md), [z](b.md#c) |";
        let mut files = vec![(INDEX, index), ("A.md", "# First\n"), ("docs/b.md", "# Second\n")];
        let (text, chapters) = summary(&Tree::of(&files)).unwrap();
        assert!(text.ends_with("# Start\n\n- [Second](docs/b.md)\n- [First](A.md)\n"), "{text}");
        assert_eq!(chapters.len(), 4);

        files.push(("docs/forgotten.md", "# Forgotten\n"));
        let error = summary(&Tree::of(&files)).unwrap_err().to_string();
        assert!(error.ends_with("docs/forgotten.md"), "{error}");
    }

    #[test]
    fn missing_files_and_anchors_are_found() {
        let links = ["#top", "#gone", "../b.html#top", "../c.html", "x.png", "https://example.org"];
        let links = links.map(|it| format!("<a href=\"{it}\">")).concat();
        let pages = [
            ("d/a.html".to_owned(), format!("<main><h1 id=\"top\">{links}</main>")),
            ("b.html".to_owned(), "<h1 id=\"top\">".to_owned()),
        ];
        let broken = broken_links(&pages.into(), |file| file == "d/x.png");
        assert_eq!(broken, ["d/a.html: #gone", "d/a.html: ../c.html"]);
    }
}
