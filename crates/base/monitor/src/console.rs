//! The frame, style and script that all consoles share.

use serde_json::{Value, json};

const FRAME: &str = include_str!("../web/frame.html");
pub(crate) const STYLE: &str = include_str!("../web/console.css");
pub(crate) const COMMON_SCRIPT: &str = include_str!("../web/common.js");

/// The limit on a console's files together.
const BYTES_MAX: usize = 300_000;

/// One service's part of its console.
#[derive(Clone, Copy, Debug)]
pub struct Console {
    /// The names of its views. The view `Keys` is the element with the id `keys-view`.
    views: &'static [&'static str],
    main: &'static str,
    pub(crate) script: &'static str,
}

impl Console {
    /// A console with these views, whose HTML is `main`. The script imports `./common.js`.
    ///
    /// # Panics
    ///
    /// If the files exceed 300 KB. In a constant, that fails the build.
    #[must_use]
    pub const fn new(
        views: &'static [&'static str],
        main: &'static str,
        script: &'static str,
    ) -> Self {
        let shared = FRAME.len() + STYLE.len() + COMMON_SCRIPT.len();
        assert!(shared + main.len() + script.len() < BYTES_MAX);
        Self { views, main, script }
    }

    pub(crate) fn page(&self) -> String {
        let link = |view: &&str| format!("<a href=\"#{}\">{view}</a>", view.to_lowercase());
        let links: Vec<_> = self.views.iter().map(link).collect();
        let frame = FRAME.replace("{views}", &links.concat());
        frame.replace("{main}", self.main)
    }
}

/// A condition that needs an operator, as a console shows it.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Problem {
    /// Clients get errors.
    pub is_severe: bool,
    /// The condition, in words.
    pub text: String,
    /// The command that fixes or diagnoses it.
    pub command: String,
}

impl From<Problem> for Value {
    fn from(problem: Problem) -> Self {
        json!({"severe": problem.is_severe, "text": problem.text, "command": problem.command})
    }
}
