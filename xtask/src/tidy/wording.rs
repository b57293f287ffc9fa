//! The manual, comments and messages use the field's terms, not retired paraphrases.

use crate::tidy::{Report, Source, Tree};

/// Retired words, and what to write instead.
const RETIRED: &[(&[&str], &str)] = &[
    (&["door", "doors"], "listener or frontend"),
    (&["reign", "reigns"], "lease epoch"),
    (&["doze", "dozes", "dozing"], "quiesce"),
    (&["tiding", "tidings"], "liveness event"),
    (&["anew"], "again, restart or resync"),
    (&["stranger", "strangers"], "unauthenticated client"),
    (&["patience"], "timeout or backoff"),
    (&["hand-over", "hand-overs"], "slot migration or leadership transfer"),
    (&["under way", "on its way", "on their way"], "in flight"),
    (&["papers"], "certificates"),
    (&["pulse", "pulses"], "node heartbeat"),
    (&["bell", "bells"], "notifier"),
    (&["cut the log", "cuts the log"], "compact the log"),
    (&["stand still"], "write barrier"),
    (&["processor time"], "CPU time"),
    (
        &["porter", "courier", "escort", "farewell", "courtesy", "keeper", "comeback", "giver"],
        "the component's job",
    ),
    (
        &["whoever", "somebody", "anybody", "everybody", "nobody"],
        "the actor: client, leader, caller",
    ),
];

/// The game's fiction is exempt, and the glossary explains retired identifiers.
fn is_checked(file: &Source) -> bool {
    let is_manual = file.is("md") && !file.path.starts_with("crates/");
    let is_source = file.is("rs") || file.is("proto");
    (is_manual || is_source) && !file.path.contains("mud") && !file.path.ends_with("glossary.md")
}

pub(crate) fn check(tree: &Tree, report: &mut Report) {
    for file in tree.files.iter().filter(|file| is_checked(file)) {
        let mut is_code = false;
        let mut has_messages = file.path.starts_with("crates/") && !file.path.contains("/tests");
        for (number, line) in file.text().lines().enumerate() {
            let comment = line.trim_start().strip_prefix("//");
            has_messages &= line != "mod tests {";
            let message = has_messages.then(|| message_of(line));
            let prose = comment.or_else(|| file.is("md").then_some(line));
            let Some(prose) = prose.or(message.as_deref()) else {
                continue;
            };
            is_code ^= prose.contains("```");
            if is_code {
                continue;
            }
            let words = words_of(prose);
            for (retired, instead) in RETIRED {
                if let Some(word) = retired.iter().find(|it| words.contains(&format!(" {it} "))) {
                    report.add(&file.path, number + 1, format!("`{word}`: write {instead}"));
                }
            }
        }
    }
}

/// The string literals that start on a line, without format arguments and `field=` names. Single
/// words are left out: they are flags, keys and labels, which keep their names.
fn message_of(line: &str) -> String {
    let literals = line.split('"').skip(1).step_by(2);
    let sentences: Vec<_> = literals.filter(|it| it.contains(' ')).collect();
    // The phrase belongs to the text format of the write-ahead log.
    let text = sentences.join(" ").replace("voted for nobody", "");
    text.replace(['{', '}', '='], "_")
}

/// The lowercase words outside code spans, each between spaces.
fn words_of(prose: &str) -> String {
    let text = prose.split('`').step_by(2).collect::<Vec<_>>().join(" ");
    let is_separator = |it: char| !it.is_alphanumeric() && !"-_".contains(it);
    format!(" {} ", text.to_lowercase().replace(is_separator, " "))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn retired_words_are_found_in_messages_but_not_in_labels_or_test_data() {
        let source =
            "f(\"the door is shut\");\nf(\"door\", \"at {door}\");\nmod tests {\n\"a door\"";
        let mut report = Report::default();
        check(&Tree::of(&[("crates/db/a/src/b.rs", source)]), &mut report);
        let expected = "crates/db/a/src/b.rs:1: `door`: write listener or frontend";
        assert_eq!(report.lines(), [expected]);
    }

    #[test]
    fn retired_words_are_found_in_prose_only() {
        let source = "/// The gRPC door.\n/// See `door` and [`Door`]; indoors.\nlet door = 1;";
        let page = "# A\n```text\nnobody\n```\nWrites under way wait.";
        let mut report = Report::default();
        let files = [
            ("crates/db/a/src/b.rs", source),
            ("crates/db/a/tests/it/c.rs", "// Nobody leads."),
            ("docs/a.md", page),
            ("docs/mud.md", page),
        ];
        check(&Tree::of(&files), &mut report);
        let expected = [
            "crates/db/a/src/b.rs:1: `door`: write listener or frontend",
            "crates/db/a/tests/it/c.rs:1: `nobody`: write the actor: client, leader, caller",
            "docs/a.md:5: `under way`: write in flight",
        ];
        assert_eq!(report.lines(), expected);
    }
}
