//! Chains of errors.

use core::error::Error;

/// An error, then its causes from the outermost to the innermost.
pub fn chain<'e>(
    error: &'e (dyn Error + 'static),
) -> impl Iterator<Item = &'e (dyn Error + 'static)> {
    core::iter::successors(Some(error), |&error| error.source())
}

/// An error and its causes on one line. A cause that its error already quotes is not repeated.
#[must_use]
pub fn describe(error: &dyn Error) -> String {
    let mut line = error.to_string();
    for cause in error.source().into_iter().flat_map(chain) {
        let text = cause.to_string();
        if !line.ends_with(&text) {
            line.push_str(": ");
            line.push_str(&text);
        }
    }
    line
}

#[cfg(test)]
mod tests {
    use core::fmt;

    use super::*;

    #[derive(Debug)]
    struct Link(&'static str, Option<Box<Self>>);

    impl fmt::Display for Link {
        fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
            f.write_str(self.0)
        }
    }

    impl Error for Link {
        fn source(&self) -> Option<&(dyn Error + 'static)> {
            Some(self.1.as_deref()?)
        }
    }

    #[test]
    fn every_cause_is_named_once() {
        let inner = Link("write: disk full", Some(Box::new(Link("disk full", None))));
        let error = Link("cannot save", Some(Box::new(inner)));
        assert_eq!(chain(&error).count(), 3);
        assert_eq!(describe(&error), "cannot save: write: disk full");
    }
}
