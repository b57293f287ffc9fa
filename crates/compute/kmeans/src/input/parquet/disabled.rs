//! Stands in for `nested` in a build without the `parquet` feature.

use std::io;

use crate::input::VisitIds;

fn unsupported() -> io::Error {
    io::Error::new(
        io::ErrorKind::Unsupported,
        "this program was built without the `parquet` feature",
    )
}

pub(super) fn lists(_: &str, _: u64) -> io::Result<Vec<(usize, String, usize)>> {
    Err(unsupported())
}

pub(super) fn read_text(
    _: &str,
    _: u64,
    _: u64,
    _: &[usize],
    _: &mut VisitIds<'_>,
) -> io::Result<()> {
    Err(unsupported())
}

pub(super) enum Lists {}

impl Lists {
    pub(super) fn open(_: &str, _: u64, _: u64, _: usize) -> io::Result<Self> {
        Err(unsupported())
    }

    pub(super) fn next_into(&mut self, _: &mut Vec<f64>) -> io::Result<()> {
        match *self {}
    }
}
