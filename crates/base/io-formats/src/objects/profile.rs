//! S3 settings from the AWS profile files, `~/.aws/credentials` and `~/.aws/config`.
//!
//! Precedence is that of the AWS CLI: the environment, then the credentials file, then the config
//! file. A key, its secret and its token are taken from one source.

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

type Settings = BTreeMap<String, String>;

/// Settings that get credentials by running a program or calling a service.
const UNSUPPORTED: [&str; 4] = ["role_arn", "sso_session", "sso_start_url", "credential_process"];

/// The variables that the selected profile adds to an environment.
pub(super) fn variables(
    environment: &[(String, String)],
    home: Option<&Path>,
) -> Result<Vec<(String, String)>, String> {
    let get = |name: &str| {
        let found = environment.iter().find(|(known, _)| known == name);
        found.map(|(_, value)| value.as_str())
    };
    let read = |variable: &str, name: &str| {
        let path = get(variable).map(PathBuf::from);
        let path = path.or_else(|| Some(home?.join(".aws").join(name)));
        path.map_or_else(|| Ok(String::new()), |path| read_if_present(&path))
    };
    let chosen = get("AWS_PROFILE").or_else(|| get("AWS_DEFAULT_PROFILE"));
    let name = chosen.unwrap_or("default");
    let credentials = section(&read("AWS_SHARED_CREDENTIALS_FILE", "credentials")?, name);
    let config = read("AWS_CONFIG_FILE", "config")?;
    let config = section(&config, &format!("profile {name}")).or_else(|| section(&config, name));
    let sources: Vec<Settings> = credentials.into_iter().chain(config).collect();
    let setting = |key: &str| sources.iter().find_map(|source| source.get(key).cloned());

    let mut found = Vec::new();
    if get("AWS_ACCESS_KEY_ID").is_none() {
        if chosen.is_some() && sources.is_empty() {
            return Err(format!("AWS_PROFILE is `{name}`, but no profile file has that profile"));
        }
        let keys = sources.iter().find(|source| source.contains_key("aws_access_key_id"));
        // A profile with a role has keys only in order to assume it.
        let is_used = |key: &&str| (keys.is_none() || *key == "role_arn") && setting(key).is_some();
        if let Some(key) = UNSUPPORTED.into_iter().find(is_used) {
            return Err(format!(
                "the AWS profile `{name}` uses {key}, which is not supported: run \
                 eval \"$(aws configure export-credentials --format env)\" first"
            ));
        }
        for key in ["aws_access_key_id", "aws_secret_access_key", "aws_session_token"] {
            let value = keys.and_then(|keys| keys.get(key));
            found.extend(value.map(|value| (key.to_uppercase(), value.clone())));
        }
    }
    let regions = ["AWS_REGION", "AWS_DEFAULT_REGION"];
    let endpoints = ["AWS_ENDPOINT_URL", "AWS_ENDPOINT", "AWS_ENDPOINT_URL_S3"];
    for (key, names) in [("region", &regions[..]), ("endpoint_url", &endpoints[..])] {
        if names.iter().all(|name| get(name).is_none()) {
            found.extend(setting(key).map(|value| (names[0].to_owned(), value)));
        }
    }
    Ok(found)
}

fn read_if_present(path: &Path) -> Result<String, String> {
    match std::fs::read(path) {
        Ok(bytes) => Ok(String::from_utf8_lossy(&bytes).into_owned()),
        // A service may run with the home directory of another user.
        Err(error)
            if matches!(
                error.kind(),
                ErrorKind::NotFound | ErrorKind::NotADirectory | ErrorKind::PermissionDenied
            ) =>
        {
            Ok(String::new())
        }
        Err(error) => Err(format!("cannot read {}: {error}", path.display())),
    }
}

/// The settings of one section of an INI file, without those nested under other services than S3.
fn section(text: &str, wanted: &str) -> Option<Settings> {
    let (mut settings, mut is_inside) = (None::<Settings>, false);
    // The key and indentation of a line like `dynamodb =`, which opens a nested block.
    let mut block: Option<(String, usize)> = None;
    for line in text.trim_start_matches('\u{feff}').lines() {
        let indentation = line.len() - line.trim_start().len();
        let line = line.trim();
        if let Some((name, _)) = line.strip_prefix('[').and_then(|rest| rest.split_once(']')) {
            is_inside = name.replace('"', "").split_whitespace().eq(wanted.split_whitespace());
            block = None;
            if is_inside {
                settings.get_or_insert_default();
            }
        } else if let Some((key, value)) = line.split_once('=')
            && is_inside
            && !line.starts_with(['#', ';'])
        {
            let (key, value) = (key.trim().to_lowercase(), value.trim());
            block.take_if(|(_, outer)| indentation <= *outer);
            if value.is_empty() {
                block = Some((key, indentation));
            } else if block.as_ref().is_none_or(|(service, _)| service == "s3") {
                settings.get_or_insert_default().insert(key, value.to_owned());
            }
        }
    }
    settings
}

#[cfg(test)]
mod tests {
    use super::*;

    fn resolve(environment: &[(&str, &str)]) -> Result<String, String> {
        let home = tempfile::tempdir().unwrap();
        let aws = home.path().join(".aws");
        std::fs::create_dir(&aws).unwrap();
        let credentials = "\u{feff}[default]\r\naws_access_key_id = A\r\nAWS_SECRET_ACCESS_KEY=a=/+\r\n\
                           # aws_session_token = old\r\n";
        std::fs::write(aws.join("credentials"), credentials).unwrap();
        let config = "[default]\nregion = north\naws_session_token = unrelated\n\
                      [profile lab] ; comment\naws_access_key_id = B\naws_secret_access_key = b\n\
                      endpoint_url = http://127.0.0.1:9\nsqs =\n  endpoint_url = other\nregion = south\n\
                      [profile sso]\nsso_session = office\n";
        std::fs::write(aws.join("config"), config).unwrap();
        let environment = environment.iter().map(|&(name, value)| (name.into(), value.into()));
        let found = variables(&environment.collect::<Vec<_>>(), Some(home.path()))?;
        let values: Vec<String> = found.into_iter().map(|(_, value)| value).collect();
        Ok(values.join(" "))
    }

    #[test]
    fn the_environment_wins_over_the_selected_profile() {
        assert_eq!(resolve(&[]).unwrap(), "A a=/+ north");
        assert_eq!(resolve(&[("AWS_PROFILE", "lab")]).unwrap(), "B b south http://127.0.0.1:9");
        assert_eq!(resolve(&[("AWS_ACCESS_KEY_ID", "E")]).unwrap(), "north");
        assert_eq!(resolve(&[("AWS_DEFAULT_REGION", "east")]).unwrap(), "A a=/+");
    }

    #[test]
    fn an_unusable_profile_is_an_error() {
        assert!(resolve(&[("AWS_PROFILE", "typo")]).unwrap_err().contains("no profile file has"));
        assert!(resolve(&[("AWS_PROFILE", "sso")]).unwrap_err().contains("export-credentials"));
    }
}
