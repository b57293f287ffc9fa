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
 Kontiki replicates with Raft, so a failover loses no acknowledged write. The same
 program runs a geo-replicated store, MapReduce, k-means and other services.";

pub(super) fn build(program: &Program, directory: &Path) -> Result<PathBuf> {
    let Program { version, architecture, .. } = program;
    let stage = Stage::new(directory, "deb")?;
    program.install(&stage, "usr")?;
    let manual = stage.root.join("usr/share/man");
    output("gzip", &[Path::new("-9nr"), &manual])?;
    stage.copy("packaging/kontiki.toml", CONFIGURATION)?;
    stage.copy("packaging/geo.toml", GEO_CONFIGURATION)?;
    stage.copy("packaging/systemd", "usr/lib/systemd/system")?;
    stage.copy("packaging/monitoring", "usr/share/doc/kontiki/monitoring")?;
    stage.copy("LICENSE-MIT", "usr/share/doc/kontiki/copyright")?;
    stage.copy("packaging/debian", "DEBIAN")?;
    stage.write("DEBIAN/conffiles", format!("/{CONFIGURATION}\n/{GEO_CONFIGURATION}\n"))?;
    let binary = fs::read(&program.path)?;
    let (size, glibc) = (binary.len() >> 10, glibc_minor(&binary));
    let control = format!(
        "Package: kontiki\nVersion: {version}\nArchitecture: {architecture}\n\
         Maintainer: The Kontiki developers\nInstalled-Size: {size}\n\
         Depends: libc6 (>= 2.{glibc}), libgcc-s1, passwd, init-system-helpers\n\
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
    fn the_newest_glibc_version_is_required() {
        let strings = b"\0GLIBC_2.2.5\0GLIBC_2.34\0GLIBC_2.9\0GLIBC_PRIVATE\0GCC_4.2.0\0";
        assert_eq!(glibc_minor(strings), 34);
    }
}
