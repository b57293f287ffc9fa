//! Copies the source's users, with the hashes of their passwords.

use bytes::Bytes;

use crate::client::Client;
use crate::endpoint::Endpoint;
use crate::error::Result;
use crate::report::{Report, counted};
use crate::request::{Request, items, string};
use crate::selection::Selection;

/// The users of the source but `default`, each with the rules that it gets in the cluster.
pub(crate) struct Users(Vec<(Bytes, Vec<Bytes>)>);

impl Users {
    /// With one database, these are the users that may use it, confined to its new number.
    pub(crate) async fn read(source: &Endpoint) -> Result<Self> {
        let list = Client::new(source).call(0, Request::of("ACL LIST")).await;
        let list = list.map_err(|it| it.with_hint("--users needs +acl|list at the source"))?;
        let users = items(&list).iter().filter_map(|line| user(&string(line), source.selection));
        Ok(Self(users.collect()))
    }

    pub(crate) fn announce(&self, report: &Report) {
        report.say(&format!("would add {}", counted(self.0.len() as u64, "user")));
    }

    /// A user that the cluster has already stays as it is.
    pub(crate) async fn add(&self, target: &Endpoint, report: &Report) -> Result {
        let (mut client, mut added) = (Client::new(target), 0);
        let existing = client.call(0, Request::of("ACL USERS")).await?;
        for (name, rules) in &self.0 {
            let lose =
                |cause: &str| report.lose(&format!("the user {}: {cause}", name.escape_ascii()));
            if items(&existing).iter().any(|it| string(it) == name) {
                lose("the cluster has a user of that name");
                continue;
            }
            match client.call(0, Request::of("ACL SETUSER").key(name).args(rules)).await {
                Ok(_) => added += 1,
                Err(error) => lose(&error.to_string()),
            }
        }
        report.say(&format!("added {}", counted(added, "user")));
        Ok(())
    }
}

/// Converts a line of `ACL LIST`, in which a selector is a run of words in parentheses.
fn user(line: &Bytes, selection: Selection) -> Option<(Bytes, Vec<Bytes>)> {
    let mut words = line.split(|byte| *byte == b' ').skip(1);
    let name = words.next().filter(|name| *name != b"default")?;
    let mut selectors: Vec<Vec<&[u8]>> = vec![Vec::new()];
    for word in words {
        match word.strip_prefix(b"(") {
            Some(first) => selectors.push(vec![first]),
            None => selectors.last_mut()?.push(word),
        }
    }
    let (mut rules, mut is_wanted) = (Vec::new(), selection == Selection::All);
    for (at, mut words) in selectors.into_iter().enumerate() {
        if at > 0 {
            let last = words.pop()?;
            words.push(last.strip_suffix(b")")?);
        }
        let mut words: Vec<_> = words.into_iter().map(Bytes::copy_from_slice).collect();
        if let Selection::One { source, target } = selection {
            let has_source = words.iter().all(|word| allows(word, source));
            words.push(if has_source { format!("db={target}").into() } else { "resetdbs".into() });
            // A user of database 0 has never needed it.
            words.extend(has_source.then(|| "+select".into()));
            is_wanted |= has_source;
        }
        match at {
            0 => rules = words,
            _ => rules.push([b"(", &words.join(&b' ')[..], b")"].concat().into()),
        }
    }
    is_wanted.then(|| (line.slice_ref(name), rules))
}

/// Whether a rule leaves a database allowed.
fn allows(rule: &[u8], database: u64) -> bool {
    match rule.strip_prefix(b"db=") {
        Some(list) => {
            list.split(|byte| *byte == b',').any(|it| it == database.to_string().as_bytes())
        }
        None => rule != b"resetdbs",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_users_of_one_database_are_confined_to_its_new_number() {
        let rules = |line: &'static str| {
            let (_, rules) = user(&line.into(), Selection::One { source: 1, target: 7 })?;
            Some(String::from_utf8(rules.join(&b'|')).unwrap())
        };
        assert_eq!(rules("user a on ~* +@all").unwrap(), "on|~*|+@all|db=7|+select");
        assert_eq!(rules("user a on db=0,1 +get").unwrap(), "on|db=0,1|+get|db=7|+select");
        assert_eq!(
            rules("user a on db=10 +get (~x) alldbs +set) (resetdbs -@all)").unwrap(),
            "on|db=10|+get|resetdbs|(~x) alldbs +set db=7 +select)|(resetdbs -@all resetdbs)"
        );
        assert_eq!(rules("user a on db=11 +@all"), None);
        assert_eq!(rules("user default on nopass ~* +@all"), None);
    }
}
