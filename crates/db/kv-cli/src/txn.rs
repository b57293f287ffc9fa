//! `kontiki txn`: an atomic transaction with comparisons, a success branch and a failure branch.

mod script;

use std::io::{self, IsTerminal as _, Read as _, Write};
use std::path::PathBuf;
use std::process::ExitCode;

use anyhow::{Context as _, Result, anyhow};
use clap::Args;
use cli_base::note;
use kv::client::{Operation, OperationResult, operation, operation_result};

use crate::client::committed;
use crate::error::Hint;
use crate::fence::WriterArgs;

/// Run an atomic transaction: comparisons, then one of two lists of operations.
///
/// The script has the format of `etcdctl txn`: comparisons, an empty line, the operations to run if
/// all hold, an empty line, the operations to run otherwise. It runs atomically. Prints SUCCESS or
/// FAILURE and each operation's reply; the exit code is 0 or 1 accordingly.
///
/// Comparisons: value("KEY") = "TEXT", version("KEY") > "3", exists("KEY"), missing("KEY"), with = !=
/// < or >; mod("KEY") and create("KEY") compare with "0" only, which means that the key does not exist.
///
/// Operations: put KEY VALUE, get KEY, get --prefix PREFIX, del KEY.., append KEY VALUE, incr KEY,
/// incr KEY NUMBER.
#[derive(Args, Clone, Debug)]
#[command(after_help = "Example:
  printf 'exists(\"stock\")\\n\\nincr stock -1\\nput order/7 paid\\n\\nget stock\\n' | kontiki txn")]
pub(crate) struct TxnArgs {
    /// The script; standard input if none is named
    file: Option<PathBuf>,
    #[command(flatten)]
    client: WriterArgs,
}

pub(crate) async fn run(args: TxnArgs) -> Result<ExitCode> {
    let bytes = match &args.file {
        Some(file) if file.as_os_str() != "-" => {
            std::fs::read(file).with_context(|| format!("cannot read {}", file.display()))?
        }
        _ => read_input()?,
    };
    let request = script::parse(&text_of(&bytes)?).map_err(|error| {
        let hint = "a script has comparisons, success operations and failure operations, \
                    separated by empty lines; see kontiki txn --help";
        anyhow!(Hint::new(error, hint))
    })?;
    let client = args.client.connect()?;
    let done = committed(client.txn(request.clone()).await)?;
    let operations = if done.succeeded { request.success } else { request.failure };
    let mut out = io::BufWriter::new(cli_base::output::Report);
    let verdict = if done.succeeded { "SUCCESS" } else { "FAILURE" };
    writeln!(out, "{verdict}")?;
    for (operation, result) in operations.iter().zip(&done.results) {
        writeln!(out)?;
        print(&mut out, operation, result)?;
    }
    out.flush()?;
    Ok(ExitCode::from(u8::from(!done.succeeded)))
}

/// Decodes UTF-8, or UTF-16 as Windows saves it. No encoding is guessed: a wrong guess would be
/// stored.
fn text_of(bytes: &[u8]) -> Result<String> {
    let text = io_formats::encoding::decode(bytes, io_formats::encoding::Encoding::Auto);
    let is_wide = matches!(bytes, [0xff, 0xfe, ..] | [0xfe, 0xff, ..]);
    match str::from_utf8(bytes) {
        Err(error) if !is_wide => {
            let before = &bytes[..error.valid_up_to()];
            let line = before.split(|byte| *byte == b'\n').count();
            Err(anyhow!(Hint::new(
                format!("line {line} of the script is not UTF-8"),
                "save it as UTF-8; any byte can be written in quotation marks, as \"\\xe9\""
            )))
        }
        // Lines may end in CR alone.
        _ => {
            Ok(text.map(|text| if text.contains('\n') { text } else { text.replace('\r', "\n") })?)
        }
    }
}

/// Reads the script from standard input: a pipe to its end, a terminal with a prompt per section.
fn read_input() -> Result<Vec<u8>> {
    let mut text = Vec::new();
    let mut input = io::stdin().lock();
    if !input.is_terminal() {
        input.read_to_end(&mut text).context("cannot read standard input")?;
        return Ok(text);
    }
    for section in [
        "comparisons, such as value(\"key\") = \"text\"",
        "if they hold: put, get, del, append, incr",
        "if one does not",
    ] {
        note!("{section} (an empty line ends the list):");
        loop {
            let mut line = String::new();
            let length = io::BufRead::read_line(&mut input, &mut line)
                .context("cannot read the terminal")?;
            text.extend_from_slice(line.as_bytes());
            if length == 0 || line.trim().is_empty() {
                break;
            }
        }
    }
    Ok(text)
}

/// Prints an operation's result: `OK`, a number, or lines of keys and values.
fn print(out: &mut impl Write, asked: &Operation, result: &OperationResult) -> io::Result<()> {
    use operation_result::Result as Answer;
    match (&result.result, &asked.operation) {
        (Some(Answer::Put(_)), _) => writeln!(out, "OK"),
        (Some(Answer::Delete(done)), _) => writeln!(out, "{}", done.deleted),
        (Some(Answer::Append(done)), _) => writeln!(out, "{}", done.length),
        (Some(Answer::Increment(done)), _) => writeln!(out, "{}", done.value),
        (Some(Answer::Get(found)), Some(operation::Operation::Get(get))) => match &found.value {
            Some(value) => print_record(out, &get.key, &value.value),
            None => Ok(()),
        },
        (Some(Answer::List(page)), _) => {
            if !page.next.is_empty() {
                let count = page.entries.len();
                note!("warning: a transaction lists one page; more keys follow the first {count}");
            }
            page.entries.iter().try_for_each(|entry| {
                let value = entry.value.as_ref().map(|value| &*value.value);
                print_record(out, &entry.key, value.unwrap_or_default())
            })
        }
        (Some(Answer::Failure(failure)), _) => writeln!(out, "ERROR {}", failure.message),
        (other, _) => writeln!(out, "ERROR unexpected reply: {other:?}"),
    }
}

fn print_record(out: &mut impl Write, key: &[u8], value: &[u8]) -> io::Result<()> {
    for bytes in [key, value] {
        out.write_all(bytes)?;
        out.write_all(b"\n")?;
    }
    Ok(())
}
