//! `dump.txt` in `--compat-dir`: every RPC and reply, and the centroids after every iteration.

use std::fmt::Write as _;
use std::fs::File;
use std::io::{BufWriter, Write};
use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};

use crate::job::JobError;

/// A human-readable log of a job. Does nothing unless it was opened.
#[derive(Debug, Default)]
pub struct Journal {
    open: Option<Open>,
}

#[derive(Debug)]
struct Open {
    path: PathBuf,
    inner: Mutex<(BufWriter<File>, Option<std::io::Error>)>,
}

impl Journal {
    /// Writes to a new file. Centroids and failures also go to the standard output.
    ///
    /// # Errors
    ///
    /// If the file can't be made.
    pub fn create(path: &Path) -> Result<Self, JobError> {
        let file = File::create(path)
            .map_err(|source| JobError::Write { path: path.to_path_buf(), source })?;
        Ok(Self {
            open: Some(Open {
                path: path.to_path_buf(),
                inner: Mutex::new((BufWriter::new(file), None)),
            }),
        })
    }

    /// Appends a line, and prints it.
    pub(crate) fn line(&self, line: std::fmt::Arguments<'_>) {
        self.append(line, std::io::stdout());
    }

    /// Appends a call or its success. These would bury the centroids on a terminal, so they are
    /// only logged.
    pub(crate) fn call(&self, line: std::fmt::Arguments<'_>) {
        if self.open.is_some() {
            tracing::info!("{line}");
        }
        self.append(line, std::io::sink());
    }

    /// Errors are reported by [`Self::close`].
    fn append(&self, line: std::fmt::Arguments<'_>, mut echo: impl Write) {
        let Some(open) = &self.open else {
            return;
        };
        let mut inner = open.inner.lock().unwrap_or_else(PoisonError::into_inner);
        let (file, error) = &mut *inner;
        let text = format!("{line}\n");
        let written =
            file.write_all(text.as_bytes()).and_then(|()| echo.write_all(text.as_bytes()));
        if let (Err(new), None) = (written, &error) {
            *error = Some(new);
        }
    }

    /// Adds centroids, one line each.
    pub(crate) fn centers(&self, centers: &[f64], dimension: usize) {
        if self.open.is_none() {
            return;
        }
        for center in centers.chunks_exact(dimension) {
            self.line(format_args!("  {}", coordinates(center)));
        }
    }

    /// Flushes the log.
    pub(crate) fn close(&self) -> Result<(), JobError> {
        let Some(open) = &self.open else {
            return Ok(());
        };
        let mut inner = open.inner.lock().unwrap_or_else(PoisonError::into_inner);
        let (file, error) = &mut *inner;
        let result = error.take().map_or_else(|| file.flush(), Err);
        result.map_err(|source| JobError::Write { path: open.path.clone(), source })
    }
}

/// Formats a point as the original does: `x,y`, with significant digits only.
pub(crate) fn coordinates(values: &[f64]) -> String {
    let mut text = String::new();
    for (at, value) in values.iter().enumerate() {
        let comma = if at > 0 { "," } else { "" };
        let digits = format!("{value:.6}");
        let digits = digits.trim_end_matches('0').trim_end_matches('.');
        let digits = if digits == "-0" { "0" } else { digits };
        write!(text, "{comma}{digits}").expect("writing to a string cannot fail");
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn points_are_short() {
        assert_eq!(coordinates(&[0.4, 7.199_999_9, -0.000_000_1, 12.0]), "0.4,7.2,0,12");
    }
}
