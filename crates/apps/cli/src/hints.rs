//! Hints for the errors of libraries that `cli-base` does not depend on.

use cli_base::error::Hint;

/// Converts a MapReduce error, and keeps its advice as the hint.
pub(crate) fn of_mapreduce(error: mapreduce::Error) -> anyhow::Error {
    let hint = stdx::error::chain(&error)
        .find_map(|error| error.downcast_ref::<mapreduce::Error>()?.advice())
        .map(str::to_owned);
    match hint {
        Some(hint) => {
            let message = error.to_string();
            anyhow::Error::from(error).context(Hint::new(message, hint))
        }
        None => anyhow::Error::from(error),
    }
}

/// Gives a failure to bind a UDP socket the hint that a TCP listener would get.
pub(crate) fn of_lsp(error: anyhow::Error) -> anyhow::Error {
    let hint = error.chain().find_map(|cause| match cause.downcast_ref()? {
        lsp::BindError::Socket { local, source } => {
            listen::Error::of_bind(&local.to_string(), source.kind().into()).hint()
        }
        _ => None,
    });
    match hint.filter(|_| !error.is::<Hint>()) {
        Some(hint) => {
            let message = error.to_string();
            error.context(Hint::new(message, hint))
        }
        None => error,
    }
}
