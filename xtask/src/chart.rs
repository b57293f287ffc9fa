//! `cargo xtask chart`: lints the Helm chart, and renders `packaging/kubernetes` from its defaults.

use std::collections::BTreeMap;
use std::fs;

use anyhow::{Context as _, Result, ensure};
use xtask::sh;

use crate::reference::write_generated;

const CHART: &str = "packaging/helm/kontiki";

/// Values that select the branches of the templates that the defaults do not.
const OTHER_VALUES: [&str; 5] = [
    "enabled=true,serviceAccountName=s3,priorityClassName=high,podLabels.team=a,service.type=NodePort,\
     service.annotations.a=b,affinity.nodeAffinity=null,jobResources.limits.memory=1Gi,\
     extraEnv[0].name=A,replicas=5,recover.survivors={3,4},recover.lost={1,2,5}",
    "archive.location=s3://bucket/a,archive.credentialsSecret=s3,backup.restoreTo=10m ago",
    "archive.claimName=shared,tls.enabled=false,backup.enabled=false",
    "tls.enabled=false,backup.enabled=false,monitoring.enabled=true,storage.className=fast",
    "tls.issuerRef.name=ca,zones.spread=true,zones.assign=true,settings.client-rate=2000000,\
     backup.location=s3://bucket,backup.restoreFrom=s3://bucket/a,backup.credentialsSecret=s3,\
     monitoring.enabled=true,monitoring.credentialsSecret=prometheus",
];

/// Values, a text that they must put into the manifests, and how often.
const EFFECTS: [(&str, &str, usize); 11] = [
    ("backup.location=s3://b/c,backup.keep=3", "[backup, \"s3://b/c\", --keep=3]", 1),
    // The nodes read the store's Secret from files, which the kubelet updates.
    ("archive.credentialsSecret=keys,tls.enabled=false", "secretName: \"keys\"", 1),
    ("archive.credentialsSecret=keys", "/store", 2),
    // The kubelet must not kill a node that waits for another to return.
    ("stopWaitSeconds=2000000", "KONTIKI_STOP_WAIT, value: 2000000s ", 1),
    ("stopWaitSeconds=2000000", "terminationGracePeriodSeconds: 2000030\n", 1),
    ("serviceAccountName=own", "serviceAccountName: ", 5),
    ("jobResources.limits.memory=77Mi", "77Mi", 4),
    // A job mounts the backups' claim at once, or `helm --wait` would wait for the first backup.
    ("backup.enabled=true", "\nkind: Job\n", 1),
    // A recovered node takes the place of the third founder, in `--peers` and in `--join`.
    ("replicas=48,recover.survivors={17,40}", ",17=other-kontiki-17.$(DOMAIN):7379\n", 1),
    ("replicas=48,recover.survivors={17,40}", "other-kontiki-17.$(DOMAIN):7379\n", 2),
    ("replicas=48,recover.survivors={17,40}", "claimName: data-other-kontiki-17 ", 1),
];

/// Sizes beyond the 16 founders that `--peers` allows.
const LARGE_SIZES: [u32; 2] = [48, 500];

/// Writes the manifests, or with `check` fails if one is stale.
pub(crate) fn run(check: bool) -> Result<()> {
    helm(&["lint", "--strict", CHART])?;
    for values in OTHER_VALUES {
        helm(&["template", "other", CHART, "--set", values])?;
    }
    for (values, text, expected) in EFFECTS {
        let count = helm(&["template", "other", CHART, "--set", values])?.matches(text).count();
        ensure!(count == expected, "{values} renders {text:?} {count} times, not {expected}");
    }
    check_settings()?;
    let mut files = BTreeMap::<&str, Vec<&str>>::new();
    let rendered = helm(&["template", "kontiki", CHART])?;
    for size in LARGE_SIZES {
        let replicas = format!("replicas={size}");
        let large = helm(&["template", "kontiki", CHART, "--set", &replicas])?;
        // So scaling restarts no pod, and the runbooks' tests cover the settings of every size.
        let expected = rendered.replace("replicas: 3\n", &format!("replicas: {size}\n"));
        ensure!(large == expected, "{replicas} changes more than the number of pods");
    }
    for document in rendered.split("---\n# Source: kontiki/templates/").skip(1) {
        let (name, text) = document.split_once('\n').context("helm printed an empty document")?;
        files.entry(name).or_default().push(text.trim());
    }
    ensure!(!files.is_empty(), "helm printed no manifest");
    for (name, documents) in files {
        let documents = documents.join("\n---\n");
        let text = format!("# Rendered from {CHART} by `cargo xtask chart`.\n{documents}\n");
        write_generated(&format!("packaging/kubernetes/{name}"), &text, check, "chart")?;
    }
    Ok(())
}

/// A node would ignore the variable of an unknown setting, so the chart must know them all.
fn check_settings() -> Result<()> {
    let reference = fs::read_to_string(sh::root().join("docs/reference/configuration.md"))?;
    let keys =
        reference.lines().filter_map(|it| it.strip_prefix("| `")?.split_once("` | `KONTIKI_"));
    let all = Vec::from_iter(keys.map(|(key, _)| format!("settings.{key}=1"))).join(",");
    helm(&["template", "other", CHART, "--set", &all])
        .context("add the new settings to the chart's values.schema.json")?;
    let unknown = helm(&["template", "other", CHART, "--set", "settings.memory=1GiB"]);
    ensure!(unknown.is_err(), "the chart accepts an unknown setting");
    Ok(())
}

fn helm(args: &[&str]) -> Result<String> {
    let output = sh::command(sh::tool("helm")).args(args).current_dir(sh::root()).output();
    let output = output.context("cannot run helm: is it installed and on PATH?")?;
    let (text, errors) = (String::from_utf8(output.stdout)?, String::from_utf8(output.stderr)?);
    ensure!(output.status.success(), "helm {}: {text}{errors}", args.join(" "));
    Ok(text)
}
