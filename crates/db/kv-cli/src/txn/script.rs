//! The script of a transaction.

use kv::client::compare::{Relation, With};
use kv::client::operation::Operation as Kind;
use kv::client::{Compare, Operation, TxnRequest};
use kv_proto::kv::v1 as pb;

/// Reads a script; the error names the line.
pub(super) fn parse(text: &str) -> Result<TxnRequest, String> {
    let mut request = TxnRequest::default();
    let mut section = 0;
    for (number, line) in text.lines().enumerate() {
        let line = line.trim();
        let result = match section {
            _ if line.is_empty() => {
                section += 1;
                Ok(())
            }
            0 => compare(line).map(|it| request.compare.push(it)),
            1 => operation(line).map(|it| request.success.push(it)),
            2 => operation(line).map(|it| request.failure.push(it)),
            _ => Err("nothing may follow the third list".to_owned()),
        };
        result.map_err(|error| format!("line {}: {error}", number + 1))?;
    }
    if request.success.is_empty() && request.failure.is_empty() {
        return Err("the script has no operation".to_owned());
    }
    Ok(request)
}

/// `value("key") = "text"`, `exists("key")`.
fn compare(line: &str) -> Result<Compare, String> {
    let refused = || format!("{line:?} is not a comparison: write value(\"key\") = \"text\"");
    let (target, rest) = line.split_once('(').ok_or_else(refused)?;
    let (key, rest) = word(rest.trim_start(), &[')'])?;
    let rest = rest.trim_start().strip_prefix(')').ok_or_else(refused)?;
    let key = key.ok_or_else(refused)?.into();
    let rest = rest.trim();
    let target = target.trim();
    if let "exists" | "missing" = target {
        if !rest.is_empty() {
            return Err(format!("nothing may follow {target}(..)"));
        }
        let with = Some(With::Exists(target == "exists"));
        return Ok(Compare { key, with, ..Compare::default() });
    }
    let relations = [
        ("!=", Relation::NotEqual),
        ("==", Relation::Equal),
        ("=", Relation::Equal),
        ("<", Relation::Less),
        (">", Relation::Greater),
    ];
    let found = relations
        .into_iter()
        .find_map(|(sign, relation)| Some((relation, rest.strip_prefix(sign)?)));
    let (relation, rest) = found.ok_or_else(refused)?;
    let (constant, rest) = word(rest.trim_start(), &[])?;
    let constant = constant.ok_or_else(refused)?;
    if !rest.trim().is_empty() {
        return Err(format!("unexpected {:?} after the comparison", rest.trim()));
    }
    let number = |text: &[u8]| {
        let number = std::str::from_utf8(text).ok().and_then(|it| it.parse().ok());
        number.ok_or_else(|| format!("{target} is compared with a whole number"))
    };
    let with = match target {
        "value" | "val" => With::Value(constant.into()),
        "version" | "ver" => With::Version(number(&constant)?),
        "mod" | "m" | "create" | "c" if number(&constant)? == 0 => With::Version(0),
        "mod" | "m" | "create" | "c" => {
            return Err(format!(
                "{target} compares with \"0\" only (the key does not exist); use version(\"key\")"
            ));
        }
        _ => {
            return Err(format!(
                "{target:?} can't be compared: write value, version, exists or missing"
            ));
        }
    };
    Ok(Compare { key, relation: relation.into(), with: Some(with) })
}

fn operation(line: &str) -> Result<Operation, String> {
    let mut words = Vec::new();
    let (mut texts, mut rest) = (Vec::new(), line.trim_start());
    while let (Some(next), after) = word(rest, &[])? {
        let text = String::from_utf8_lossy(&next).into_owned();
        let is_flag = rest.starts_with("--");
        if is_flag && text != "--prefix" {
            return Err(format!("{text} is not supported in a transaction"));
        }
        // A quoted word is never a flag.
        texts.push(if is_flag { text } else { text.replace("--prefix", "") });
        words.push(next);
        rest = after.trim_start();
    }
    let bytes = |at: usize| words[at].clone().into();
    let texts: Vec<&str> = texts.iter().map(String::as_str).collect();
    let kind = match texts[..] {
        ["put", _, _] => {
            Kind::Put(pb::PutRequest { key: bytes(1), value: bytes(2), ..Default::default() })
        }
        ["get", "--prefix", _] | ["get", _, "--prefix"] => Kind::List(pb::ListRequest {
            prefix: bytes(if texts[1] == "--prefix" { 2 } else { 1 }),
            ..Default::default()
        }),
        ["get", _] => Kind::Get(pb::GetRequest { key: bytes(1), ..Default::default() }),
        ["del", ..] if texts.contains(&"--prefix") => {
            return Err("del --prefix is not supported in a transaction".to_owned());
        }
        ["del", _, ..] => Kind::Delete(pb::DeleteRequest {
            keys: (1..words.len()).map(bytes).collect(),
            fence: None,
            once: None,
        }),
        ["append", _, _] => Kind::Append(pb::AppendRequest {
            key: bytes(1),
            value: bytes(2),
            fence: None,
            once: None,
        }),
        ["incr", _] | ["incr", _, _] => {
            let by = texts.get(2).map_or(Ok(1), |by| by.parse());
            Kind::Increment(pb::IncrementRequest {
                key: bytes(1),
                by: by.map_err(|_| format!("{:?} is not an integer", texts[2]))?,
                fence: None,
                once: None,
            })
        }
        ["put" | "get" | "append" | "incr" | "del", ..] => {
            return Err(format!("{} has the wrong number of arguments", texts[0]));
        }
        _ => {
            return Err(format!(
                "{:?} is not an operation: write put, get, del, append or incr",
                texts.first().unwrap_or(&"")
            ));
        }
    };
    Ok(Operation { operation: Some(kind) })
}

/// The next word, bare or in quotation marks, and what follows it. A bare one ends at a space or one
/// of `ends`.
fn word<'a>(text: &'a str, ends: &[char]) -> Result<(Option<Vec<u8>>, &'a str), String> {
    let unclosed = || format!("a quotation mark in {text:?} is not closed");
    match text.chars().next() {
        None => Ok((None, "")),
        Some(quote @ ('\'' | '`')) => {
            let (word, rest) = text[1..].split_once(quote).ok_or_else(unclosed)?;
            Ok((Some(word.into()), rest))
        }
        Some('"') => {
            let (mut word, mut rest) = (Vec::new(), &text[1..]);
            loop {
                let end = rest.find(['"', '\\']).ok_or_else(unclosed)?;
                word.extend_from_slice(&rest.as_bytes()[..end]);
                if rest[end..].starts_with('"') {
                    return Ok((Some(word), &rest[end + 1..]));
                }
                rest = unescape(&rest[end + 1..], &mut word)?;
            }
        }
        Some(_) => {
            let end = text.find(|next: char| next.is_whitespace() || ends.contains(&next));
            let (word, rest) = text.split_at(end.unwrap_or(text.len()));
            Ok((Some(word.into()), rest))
        }
    }
}

/// Decodes what follows a backslash, with the escapes of Go's strings, and returns the rest.
fn unescape<'a>(text: &'a str, word: &mut Vec<u8>) -> Result<&'a str, String> {
    let number = |from: usize, to: usize, radix: u32| {
        let digits = text.get(from..to).filter(|it| !it.starts_with('+'))?;
        u32::from_str_radix(digits, radix).ok()
    };
    let invalid = |to: usize| {
        let shown: String = text.chars().take(to).collect();
        format!("\\{shown} is not a valid escape")
    };
    let Some(first) = text.chars().next() else {
        return Ok(text);
    };
    let (byte, to) = match first {
        'x' => (number(1, 3, 16), 3),
        '0'..='7' if number(0, 3, 8).is_some() => (number(0, 3, 8), 3),
        'u' | 'U' => {
            let to = if first == 'u' { 5 } else { 9 };
            let letter = number(1, to, 16).and_then(char::from_u32);
            word.extend(letter.ok_or_else(|| invalid(to))?.to_string().bytes());
            return Ok(&text[to..]);
        }
        _ => {
            let control = "0abtnvfr".find(first).map(|at| b"\0\x07\x08\t\n\x0b\x0c\r"[at]);
            word.extend(control.map_or(first, char::from).to_string().bytes());
            return Ok(&text[first.len_utf8()..]);
        }
    };
    let byte = byte.and_then(|it| u8::try_from(it).ok());
    word.push(byte.ok_or_else(|| invalid(to))?);
    Ok(&text[to..])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quoted_words_have_the_escapes_of_go_and_are_never_flags() {
        for (written, value) in [
            (r#""caf\u00e9 \U0001F600""#, "caf\u{e9} \u{1f600}"),
            (r#""\012\101\0.\x41\a\v\\\"""#, "\nA\0.A\x07\x0b\\\""),
            ("'-----BEGIN'", "-----BEGIN"),
            ("\"--prefix\"", "--prefix"),
        ] {
            let Some(Kind::Put(put)) = operation(&format!("put k {written}")).unwrap().operation
            else {
                panic!("{written}");
            };
            assert_eq!(put.value, value);
        }
        for line in ["del a --prefix=true", "del a b --prefix", r#"put k "\ud800""#, r#"put k "\"#]
        {
            operation(line).unwrap_err();
        }
    }

    #[test]
    fn the_script_of_etcdctl_is_understood() {
        let script = "mod(\"key1\") > \"0\"\nvalue(\"key 2\") = \"a \\\"b\\\"\\n\"\n\n\
                      put key1 \"overwrote-key1\"\nget --prefix 'k '\n\nput key1 created\ndel a b\n";
        let request = parse(script).unwrap();
        let [exists, value] = &request.compare[..] else {
            panic!("{request:?}");
        };
        assert_eq!((&exists.key[..], exists.relation), (&b"key1"[..], 4));
        assert_eq!(exists.with, Some(With::Version(0)));
        assert_eq!(value.key, "key 2");
        assert_eq!(value.with, Some(With::Value("a \"b\"\n".into())));
        let kinds = |list: &[Operation]| -> Vec<Kind> {
            list.iter().filter_map(|it| it.operation.clone()).collect()
        };
        let [Kind::Put(put), Kind::List(list)] = &kinds(&request.success)[..] else {
            panic!("{request:?}");
        };
        assert_eq!((&put.value[..], &list.prefix[..]), (&b"overwrote-key1"[..], &b"k "[..]));
        let [Kind::Put(_), Kind::Delete(delete)] = &kinds(&request.failure)[..] else {
            panic!("{request:?}");
        };
        assert_eq!(delete.keys.len(), 2);
    }

    #[test]
    fn a_script_without_comparisons_begins_with_an_empty_line() {
        let request = parse("\nincr n\nincr n -5\nappend a ''").unwrap();
        assert!(request.compare.is_empty());
        assert_eq!(request.success.len(), 3);
    }

    #[test]
    fn what_makes_no_sense_is_named_with_its_line() {
        for (script, expected) in [
            ("", "the script has no operation"),
            ("put a b", "line 1: \"put a b\" is not a comparison"),
            ("\nput a", "line 2: put has the wrong number of arguments"),
            ("\nfly a", "line 2: \"fly\" is not an operation"),
            ("\nput a \"b", "line 2: a quotation mark"),
            ("version(\"a\") = \"x\"", "line 1: version is compared with a whole number"),
            ("mod(\"a\") = \"7\"", "line 1: mod compares with \"0\" only"),
            ("lease(\"a\") = \"0\"", "line 1: \"lease\" can't be compared"),
            ("\nget a --rev=3", "line 2: --rev=3 is not supported"),
            ("\nget a\n\nget a\n\nget a", "line 6: nothing may follow"),
        ] {
            let error = parse(script).unwrap_err();
            assert!(error.starts_with(expected), "{script:?}: {error}");
        }
    }
}
