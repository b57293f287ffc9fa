//! `LCS`: the longest common subsequence of two strings.

use resp::{Encoder, Request};

use crate::arguments::{from, integer, is};
use crate::error::CommandError;
use crate::read::{Done, Results};

/// The subsequence is computed in a table of the product of the lengths.
const LCS_CELLS_MAX: usize = 1 << 24;

#[derive(Default)]
struct Options {
    length_only: bool,
    positions: bool,
    with_run_length: bool,
    run_length_min: usize,
}

/// A part of the subsequence that is contiguous in both strings.
#[derive(Debug, Eq, PartialEq)]
struct Run {
    starts: [usize; 2],
    length: usize,
}

pub(super) fn lcs(results: &mut Results<'_>, request: &Request<'_>, out: &mut Encoder<'_>) -> Done {
    let reword = |error| match error == CommandError::WRONG_TYPE {
        true => CommandError::fixed("ERR The specified keys must contain string values"),
        false => error,
    };
    let a = results.value(&request[1]).map_err(reword)?;
    let a = a.unwrap_or_default().into_owned();
    let b = results.value(&request[2]).map_err(reword)?;
    let b = b.unwrap_or_default();
    let options = parse_options(request)?;
    if (a.len() + 1).saturating_mul(b.len() + 1) > LCS_CELLS_MAX {
        return Err(CommandError::fixed("ERR String too long for LCS"));
    }
    let runs = common_runs(&a, &b);
    let length = runs.iter().map(|run| run.length).sum();
    if options.positions {
        out.map(2);
        out.bulk(b"matches");
        write_runs(runs, &options, out);
        out.bulk(b"len");
        out.count(length);
    } else if options.length_only {
        out.count(length);
    } else {
        let parts = runs.iter().rev().map(|it| &a[it.starts[0]..][..it.length]);
        out.bulk(&parts.collect::<Vec<_>>().concat());
    }
    Ok(())
}

fn parse_options(request: &Request<'_>) -> Result<Options, CommandError> {
    let (mut options, mut words) = (Options::default(), from(request, 3));
    while let Some(word) = words.next() {
        if is(word, "IDX") {
            options.positions = true;
        } else if is(word, "LEN") {
            options.length_only = true;
        } else if is(word, "WITHMATCHLEN") {
            options.with_run_length = true;
        } else if is(word, "MINMATCHLEN") {
            let length = integer(words.next().ok_or(CommandError::SYNTAX)?)?;
            options.run_length_min = usize::try_from(length).unwrap_or(0);
        } else {
            return Err(CommandError::SYNTAX);
        }
    }
    if options.positions && options.length_only {
        return Err(CommandError::fixed(
            "ERR If you want both the length and indexes, please just use IDX.",
        ));
    }
    Ok(options)
}

fn write_runs(mut runs: Vec<Run>, options: &Options, out: &mut Encoder<'_>) {
    runs.retain(|run| run.length >= options.run_length_min);
    out.array(runs.len());
    for run in runs {
        out.array(2 + usize::from(options.with_run_length));
        for start in run.starts {
            out.array(2);
            out.count(start);
            out.count(start + run.length - 1);
        }
        if options.with_run_length {
            out.count(run.length);
        }
    }
}

/// The runs of the longest common subsequence, last first.
fn common_runs(a: &[u8], b: &[u8]) -> Vec<Run> {
    let width = b.len() + 1;
    let mut lengths = vec![0_u32; (a.len() + 1) * width];
    for (row, &x) in a.iter().enumerate() {
        for (column, &y) in b.iter().enumerate() {
            lengths[(row + 1) * width + column + 1] = if x == y {
                lengths[row * width + column] + 1
            } else {
                lengths[row * width + column + 1].max(lengths[(row + 1) * width + column])
            };
        }
    }
    let (mut row, mut column, mut runs) = (a.len(), b.len(), Vec::<Run>::new());
    while row > 0 && column > 0 {
        if a[row - 1] == b[column - 1] {
            let adjacent = runs.pop_if(|run| run.starts == [row, column]);
            (row, column) = (row - 1, column - 1);
            runs.push(Run {
                starts: [row, column],
                length: adjacent.map_or(0, |run| run.length) + 1,
            });
        } else if lengths[(row - 1) * width + column] > lengths[row * width + column - 1] {
            row -= 1;
        } else {
            column -= 1;
        }
    }
    runs
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn runs_are_contiguous_in_both_strings() {
        let run = |starts, length| Run { starts, length };
        assert_eq!(common_runs(b"ohmytext", b"mynewtext"), [run([4, 5], 4), run([2, 0], 2)]);
        assert_eq!(common_runs(b"", b"x"), []);
    }
}
