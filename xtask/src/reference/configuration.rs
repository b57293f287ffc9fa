//! `docs/reference/configuration.md`: the settings of `kontiki serve`, from its `--help`.

use super::cell;

const INTRODUCTION: &str = "# Node configuration

Generated from `kontiki serve --help` by `cargo xtask docs`; do not edit.

Each setting is a flag (`--data-dir`), an environment variable, and a key of the TOML file that
`--config` names. A flag overrides the variable, which overrides the file. A changed setting takes
effect at the next start. Write durations as `500ms`, `2s`, `10m` or `1h`, and sizes as `64MiB`.
[`kontiki config check`](../operations/services.md) validates them.

```toml
node-id = 1
data-dir = \"/var/lib/kontiki\"
peers = [\"1=db1:7379\", \"2=db2:7379\", \"3=db3:7379\"]
engine-memory = \"8GiB\"
```

Settings of the whole cluster are changed by commands: see `kontiki cluster`, `kontiki shard` and
`kontiki user` in the [command line reference](cli.md).
";

const TABLE_HEAD: &str = "| Key | Variable | Default | Meaning |\n| --- | --- | --- | --- |\n";

pub(super) fn page(help: &str) -> String {
    let mut page = INTRODUCTION.to_owned();
    for (heading, options) in sections(help) {
        let heading = if heading == "Options" { "Common settings" } else { heading };
        page += &format!("\n## {heading}\n\n{TABLE_HEAD}{}", rows(&options));
    }
    page
}

/// The headings of the options, each with the text below it.
fn sections(help: &str) -> Vec<(&str, String)> {
    let mut sections: Vec<(&str, String)> = Vec::new();
    for line in help.lines().skip_while(|line| *line != "Options:") {
        if let Some(heading) = line.strip_suffix(':').filter(|it| !it.starts_with(' ')) {
            sections.push((heading, String::new()));
        } else if let Some((_, text)) = sections.last_mut() {
            text.extend(["\n", line]);
        }
    }
    sections
}

fn rows(options: &str) -> String {
    let mut rows = String::new();
    let options = options.split("\n  -h, --help").next().unwrap_or(options);
    for entry in options.split("\n      --").skip(1) {
        let (flag, text) = entry.split_once('\n').unwrap_or((entry, ""));
        let key = flag.split(' ').next().unwrap_or(flag);
        let mut text = text.split_whitespace().collect::<Vec<_>>().join(" ");
        let variable = take_note(&mut text, "env").replace('=', "");
        let default = take_note(&mut text, "default");
        take_note(&mut text, "possible values");
        if !variable.is_empty() && key != "config" {
            let text = text.trim().replace("  Possible values: - ", ". Values: ");
            let text = cell(&text.replace(" - ", "; "));
            rows += &format!("| `{key}` | `{variable}` | {default} | {text} |\n");
        }
    }
    rows
}

/// Removes `[name: value]` from the text and returns the value; empty if there is none.
fn take_note(text: &mut String, name: &str) -> String {
    let Some((before, rest)) = text.split_once(&format!("[{name}: ")) else {
        return String::new();
    };
    let (value, after) = rest.split_once(']').unwrap_or((rest, ""));
    let value = value.to_owned();
    *text = format!("{before}{after}");
    value
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_setting_becomes_a_row() {
        let help = "Options:\n      --config <FILE>\n          A file\n\n          [env: K_CONFIG=]\n\n      \
                    --mode <MODE>\n          Read mode [default:\n          a]\n\n          Possible \
                    values:\n          - a: One\n          - b: Two\n\n          [env: K_MODE=]\n\n  \
                    -h, --help\n          Print help\n\nStorage:\n      --keep\n          Keep it \
                    [env: K_KEEP=]\n";
        let row = "| `mode` | `K_MODE` | a | Read mode. Values: a: One; b: Two |\n";
        let storage = format!("\n## Storage\n\n{TABLE_HEAD}| `keep` | `K_KEEP` |  | Keep it |\n");
        let expected = format!("{INTRODUCTION}\n## Common settings\n\n{TABLE_HEAD}{row}{storage}");
        assert_eq!(page(help), expected);
    }
}
