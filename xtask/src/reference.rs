//! The generated pages of `docs/reference/`: every `--help`, a node's settings, the limits, and the
//! gRPC API.

mod configuration;
mod grpc;
mod limits;

use std::fs;
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::Command;

use anyhow::{Context as _, Result, bail};
use xtask::sh;

use crate::tidy::Tree;

/// The options of every command, which the page lists only under `kontiki` itself.
const GLOBAL_OPTIONS: [&str; 4] = ["--log-level", "--log-json", "-h, --help", "-V, --version"];

/// Builds the binary and calls [`generate`].
pub(crate) fn run(check: bool) -> Result<()> {
    // With the features of the whole workspace, as the tests build it.
    let build = ["build", "--quiet", "--workspace", "--bin", "kontiki"];
    sh::run_cargo(&build, &[])?;
    generate(check)
}

/// Writes the pages from the binary as last built, or with `check` fails if one is stale.
pub(crate) fn generate(check: bool) -> Result<()> {
    let binary = std::env::current_exe()?.with_file_name("kontiki");
    let mut page = String::from(
        "# Command line reference\n\nGenerated from `--help` by `cargo xtask docs`; do not edit. \
         Every command also takes `--log-level`, `--log-json`, `--help` and `--version`.\n\n\
         A `DURATION` has a unit: `500ms`, `2s`, `10m` or `1h`. Some flags also take a bare number: \
         `--epoch`, `--epoch-ms` and `--span-ms` as milliseconds, the others as seconds.\n",
    );
    for (command, help) in help_texts(&binary)? {
        if command == " serve" {
            write("configuration", &configuration::page(&help), check)?;
        }
        let lines = match command.as_str() {
            "" => help.lines().map(str::trim_end).collect(),
            _ => without_global_options(&help),
        };
        let title = format!("kontiki{command}");
        page.push_str(&format!("\n## {title}\n\n```text\n{}\n```\n", lines.join("\n").trim()));
    }
    write("cli", &page, check)?;
    write("limits", &limits::page(&Tree::read(&sh::root())?)?, check)?;
    write("grpc", &grpc::page(&sh::root())?, check)
}

/// The `--help` of every command, depth first. A name is the words after `kontiki`, each with a
/// space before it.
pub(crate) fn help_texts(binary: &Path) -> Result<Vec<(String, String)>> {
    let (mut texts, mut pending) = (Vec::new(), vec![String::new()]);
    while let Some(command) = pending.pop() {
        let mut words: Vec<&str> = command.split_whitespace().collect();
        words.push("--help");
        // The help shows the values of environment variables.
        let output = Command::new(binary)
            .arg0("kontiki")
            .args(&words)
            .env_clear()
            .env("COLUMNS", "100")
            .output();
        let output = output.with_context(|| binary.display().to_string())?;
        if !output.status.success() {
            bail!("kontiki {}: {}", words.join(" "), output.status);
        }
        let help = String::from_utf8(output.stdout)?;
        let subcommands: Vec<_> = commands(&help).collect();
        pending.extend(subcommands.iter().rev().map(|it| format!("{command} {it}")));
        texts.push((command, help));
    }
    Ok(texts)
}

fn write(name: &str, page: &str, check: bool) -> Result<()> {
    write_generated(&format!("docs/reference/{name}.md"), page, check, "docs")
}

/// Writes a file that `cargo xtask COMMAND` generates, or with `check` fails if it is stale.
pub(crate) fn write_generated(file: &str, text: &str, check: bool, command: &str) -> Result<()> {
    let path = sh::root().join(file);
    if fs::read_to_string(&path).is_ok_and(|old| old == text) {
        return Ok(());
    }
    if check {
        bail!("{file} is stale: run `cargo xtask {command}`");
    }
    fs::write(&path, text).with_context(|| file.to_owned())?;
    println!("written: {file}");
    Ok(())
}

/// Makes text safe for a table cell.
fn cell(text: &str) -> String {
    text.trim().replace('|', "\\|")
}

/// The lines of a help text without the entries of [`GLOBAL_OPTIONS`].
fn without_global_options(help: &str) -> Vec<&str> {
    let (mut lines, mut is_global) = (Vec::new(), false);
    for line in help.lines().map(str::trim_end) {
        // An entry starts within the first eight columns; its description is indented further.
        if !line.is_empty() && !line.starts_with("        ") {
            let entry = line.trim_start();
            let was_global = is_global;
            is_global = GLOBAL_OPTIONS.iter().any(|it| entry.starts_with(it));
            if was_global && entry == line && lines.last() != Some(&"") {
                lines.push("");
            }
        }
        if !is_global {
            lines.push(line);
        }
    }
    while lines.last().is_some_and(|it| it.is_empty() || *it == "Options:") {
        lines.pop();
    }
    lines
}

/// The commands that a help text lists.
fn commands(help: &str) -> impl Iterator<Item = &str> {
    let is_heading = |line: &str| line.starts_with("Commands") && line.ends_with(':');
    help.split("\n\n")
        .filter(move |paragraph| paragraph.lines().next().is_some_and(is_heading))
        .flat_map(str::lines)
        // Continuation lines are indented further.
        .filter_map(|line| line.strip_prefix("  "))
        .filter(|line| !line.starts_with(' '))
        .filter_map(|line| line.split_whitespace().next())
        .filter(|name| *name != "help")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn global_options_are_left_out() {
        let help = "Get\n\nOptions:\n      --log-level <LEVEL>\n          How much\n\n      --stale\n  \
                    -h, --help  Print help\n";
        let expected = ["Get", "", "Options:", "      --stale"];
        assert_eq!(without_global_options(help), expected);
    }

    #[test]
    fn commands_are_found_in_a_help_text() {
        let help = "Keep locks\n\nCommands:\n  take  Take one,\n          or wait\n  free  Free it\n  \
                    help  Print this\n\nCommands for operators:\n  list  List them\n\nOptions:\n  -h, --help\n";
        assert_eq!(commands(help).collect::<Vec<_>>(), ["take", "free", "list"]);
    }
}
