//! Hive partition columns: directories named `column=value`.

/// The directory name that Hive and Spark write for a null value.
const NULL: &str = "__HIVE_DEFAULT_PARTITION__";

/// The partition columns in a file's path, outermost first. A null value is `None`. If a name
/// occurs twice, the innermost directory wins.
pub(crate) fn partitions(location: &str) -> Vec<(String, Option<String>)> {
    let directories = location.rsplit_once('/').map_or("", |(parent, _)| parent);
    // An earlier step of a chain writes beside the output, whose path says nothing about its rows.
    let around = directories.rsplit('/').nth(1).unwrap_or_default();
    if around.starts_with('_') && around.rsplit_once('.').is_some_and(|it| it.1 == "steps") {
        return Vec::new();
    }
    let pairs = directories.split('/').filter_map(|name| name.split_once('='));
    let mut found: Vec<(String, Option<String>)> = Vec::new();
    for (name, value) in pairs.filter(|(name, _)| !name.is_empty()) {
        let name = unescape(name);
        found.retain(|(known, _)| *known != name);
        found.push((name, (value != NULL).then(|| unescape(value))));
    }
    found
}

/// Decodes `%XX` escapes. Text that does not decode to UTF-8 is returned unchanged.
fn unescape(text: &str) -> String {
    let digit = |byte: &u8| u8::try_from(char::from(*byte).to_digit(16)?).ok();
    let (mut rest, mut bytes) = (text.as_bytes(), Vec::new());
    while let Some((first, tail)) = rest.split_first() {
        if let [b'%', high, low, after @ ..] = rest
            && let (Some(high), Some(low)) = (digit(high), digit(low))
        {
            bytes.push(high * 16 + low);
            rest = after;
        } else {
            bytes.push(*first);
            rest = tail;
        }
    }
    String::from_utf8(bytes).unwrap_or_else(|_| text.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn directories_name_columns() {
        let path = "/a/y=1/=x/y=2024/city=S%C3%A3o%20P%/n=__HIVE_DEFAULT_PARTITION__/f=1.csv";
        let found = partitions(path);
        let found: Vec<_> = found.iter().map(|(n, v)| (n.as_str(), v.as_deref())).collect();
        let city = ("city", Some("S\u{e3}o P%"));
        assert_eq!(found, [("y", Some("2024")), city, ("n", None)]);
        assert_eq!(partitions("/y=1/_day=2.steps/1/mr-out-0"), []);
    }
}
