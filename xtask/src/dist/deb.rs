//! The Debian package.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result};
use xtask::sh;

use super::Program;
use super::stage::{EPOCH, Stage, output};

const CONFIGURATION: &str = "etc/kontiki/kontiki.toml";
const GEO_CONFIGURATION: &str = "etc/kontiki/geo.toml";

const DESCRIPTION: &str = "durable, linearizable key/value database for Redis clients
 Kontiki replicates with Raft, so a failover loses no acknowledged write. The
 same program runs a geo-replicated store, MapReduce, k-means and other
 services.";

/// The format requires an address, and the project has none.
const MAINTAINER: &str = "The Kontiki developers <maintainers@kontiki.example.org>";

pub(super) fn build(program: &Program, directory: &Path) -> Result<PathBuf> {
    let Program { version, architecture, .. } = program;
    let stage = Stage::new(directory, "deb")?;
    program.install(&stage, "usr")?;
    let installed = stage.root.join("usr/bin/kontiki");
    output("strip", &[Path::new("--remove-section=.comment"), &installed])?;
    let date = output("date", &["--utc", "--rfc-email", &format!("--date=@{EPOCH}")])?;
    let changelog = format!(
        "kontiki ({version}) unstable; urgency=medium\n\n  * See NEWS.gz.\n\n -- {MAINTAINER}  {date}"
    );
    let changelog = stage.write("usr/share/doc/kontiki/changelog", changelog)?;
    stage.copy("CHANGELOG.md", "usr/share/doc/kontiki/NEWS")?;
    let (manual, news) = (stage.root.join("usr/share/man"), changelog.with_file_name("NEWS"));
    output("gzip", &[Path::new("-9nr"), &manual, &changelog, &news])?;
    stage.copy("packaging/kontiki.toml", CONFIGURATION)?;
    stage.copy("packaging/geo.toml", GEO_CONFIGURATION)?;
    stage.copy("packaging/systemd", "usr/lib/systemd/system")?;
    stage.copy("packaging/monitoring", "usr/share/doc/kontiki/monitoring")?;
    stage.copy("LICENSE-MIT", "usr/share/doc/kontiki/copyright")?;
    stage.write("DEBIAN/md5sums", checksums(&stage)?)?;
    stage.copy("packaging/debian", "DEBIAN")?;
    stage.write("DEBIAN/conffiles", format!("/{CONFIGURATION}\n/{GEO_CONFIGURATION}\n"))?;
    let binary = fs::read(&installed)?;
    let (size, glibc) = (binary.len() >> 10, glibc_minor(&binary));
    let control = format!(
        "Package: kontiki\nVersion: {version}\nArchitecture: {architecture}\n\
         Maintainer: {MAINTAINER}\nInstalled-Size: {size}\n\
         Depends: libc6 (>= 2.{glibc}), libgcc-s1, passwd, init-system-helpers (>= 1.54)\n\
         Recommends: ca-certificates\nSection: database\nPriority: optional\n\
         Description: {DESCRIPTION}\n"
    );
    stage.write("DEBIAN/control", control)?;
    let package = directory.join(format!("kontiki_{version}_{architecture}.deb"));
    let partial = package.with_extension("partial");
    let options = ["--root-owner-group", "-Zgzip", "-z6", "--build"].map(Path::new);
    let args = [&options[..], &[&stage.root, &partial]].concat();
    sh::run("dpkg-deb", &args, &[("SOURCE_DATE_EPOCH", EPOCH)])?;
    fs::rename(&partial, &package).with_context(|| package.display().to_string())?;
    Ok(package)
}

/// What `dpkg --verify` checks the installed files against.
fn checksums(stage: &Stage) -> Result<String> {
    let script = r#"cd "$0" && find usr -type f | LC_ALL=C sort | xargs md5sum"#;
    output("sh", &[Path::new("-c"), Path::new(script), &stage.root])
}

/// The highest `N` of the symbol versions `GLIBC_2.N` that a program names.
fn glibc_minor(binary: &[u8]) -> u32 {
    let names = binary.split(|byte| *byte == 0);
    let minors = names.filter_map(|name| {
        let version = str::from_utf8(name.strip_prefix(b"GLIBC_2.")?).ok()?;
        version.split('.').next()?.parse().ok()
    });
    minors.max().unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lintian_has_no_error_or_warning() {
        let Some(lintian) = testkit::peers::program("lintian") else {
            return;
        };
        // A small executable that accepts any arguments stands in for the real one.
        let program = Program::inspect("/bin/echo".into()).unwrap();
        let program = Program { version: "1.2.3".to_owned(), ..program };
        let directory = tempfile::tempdir().unwrap();
        let package = build(&program, directory.path()).unwrap();
        let mut lintian = sh::command(lintian);
        let report = lintian
            .args(["--profile=debian", "--fail-on=error,warning"])
            .arg(package)
            .output()
            .unwrap();
        assert!(report.status.success(), "{report:?}");
    }

    #[test]
    fn the_newest_glibc_version_is_required() {
        let strings = b"\0GLIBC_2.2.5\0GLIBC_2.34\0GLIBC_2.9\0GLIBC_PRIVATE\0GCC_4.2.0\0";
        assert_eq!(glibc_minor(strings), 34);
    }
}
