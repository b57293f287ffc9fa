//! The arguments of a built-in job.

use crate::error::SpecError;
use crate::spec::Args;

/// The arguments of a job, and its name for errors.
pub(super) struct Arguments<'a> {
    pub(super) job: &'a str,
    pub(super) args: &'a Args,
}

impl Arguments<'_> {
    pub(super) fn value(&self, name: &str) -> Option<&str> {
        self.args.get(name).map(String::as_str)
    }

    pub(super) fn error(&self, name: &str, reason: &str) -> SpecError {
        SpecError::argument(self.job, name, reason)
    }
}
