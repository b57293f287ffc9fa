//! Parses and formats the settings that scale the number of groups with load.

use std::str::FromStr;

use kv::client::{Configuration, Sizing};
use kv_node::api::shards;
use serde::Serialize;

/// The minimum and maximum number of groups: `1-8`, or `3` for a fixed number.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) struct Range {
    pub(super) least: u32,
    pub(super) most: u32,
}

impl FromStr for Range {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let (least, most) = text.split_once('-').unwrap_or((text, text));
        let number = |text: &str| text.trim().parse::<u32>();
        let (Ok(least), Ok(most)) = (number(least), number(most)) else {
            return Err("write the minimum and maximum number of groups, such as 1-8".to_owned());
        };
        let checked = shards::Sizing::new(least, most, None, None);
        checked.map_err(|error| error.to_string())?;
        Ok(Self { least, most })
    }
}

/// The settings as JSON output.
#[derive(Clone, Copy, Debug, Serialize)]
pub(crate) struct ShownSizing {
    least: u32,
    most: u32,
    requests: u64,
    bytes: u64,
}

impl From<Sizing> for ShownSizing {
    fn from(sizing: Sizing) -> Self {
        let Sizing { least, most, requests, bytes } = sizing;
        Self { least, most, requests, bytes }
    }
}

/// The measure by which slots are balanced, unless it is the slot count.
pub(crate) fn spread(configuration: &Configuration) -> Option<String> {
    let over = match configuration.sizing {
        None if !configuration.by_load => return None,
        None => String::new(),
        Some(Sizing { least, most, .. }) if least == most => format!(" over {most} groups"),
        Some(Sizing { least, most, .. }) => format!(" over {least} to {most} groups"),
    };
    Some(format!("spread by load{over}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_range_is_two_numbers_or_one() {
        let range = |least, most| Ok(Range { least, most });
        assert_eq!("1-8".parse(), range(1, 8));
        assert_eq!(" 2 - 2 ".parse(), range(2, 2));
        assert_eq!("3".parse(), range(3, 3));
        for text in ["", "-", "1-", "-3", "1-2-3", "a-b", "1-99999999999", "0-5", "5-2", "1-100000"]
        {
            assert!(text.parse::<Range>().is_err(), "{text:?}");
        }
    }
}
