//! The container image, written without a container engine: an archive in the OCI image layout,
//! with the `manifest.json` that older versions of `docker load` need.
//!
//! It has no shell: only the program, and this machine's shared libraries and CA certificates.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result};
use serde_json::{Value, json};

use super::stage::{Stage, output, set_mode};
use super::{Program, install_licences};

/// The user and group that the program runs as, and that own `/data`.
const USER: &str = "65532";

const CERTIFICATES: &str = "/etc/ssl/certs/ca-certificates.crt";

pub(super) fn build(program: &Program, directory: &Path) -> Result<PathBuf> {
    let layout = Stage::new(directory, "image")?;
    let layers = [system_layer(program, directory)?, data_layer(directory)?];
    let (mut descriptors, mut uncompressed) = (Vec::new(), Vec::new());
    for (files, owner) in layers.iter().zip(["0", USER]) {
        let archive = layout.root.join("layer");
        files.archive(&archive, owner, &[])?;
        uncompressed.push(digest(&archive)?);
        output("gzip", &[Path::new("-n"), &archive])?;
        let compressed = archive.with_extension("gz");
        descriptors.push(add_blob(&layout, &compressed, "layer.v1.tar+gzip")?);
    }
    let configuration = json!({
        "architecture": program.architecture,
        "os": "linux",
        "config": {
            "User": format!("{USER}:{USER}"),
            "Env": ["PATH=/usr/bin"],
            "Entrypoint": ["/usr/bin/kontiki"],
            "Cmd": ["serve"],
            "WorkingDir": "/data",
            "Volumes": { "/data": {} },
            "ExposedPorts": { "6379/tcp": {}, "7379/tcp": {}, "8379/tcp": {} },
            "Labels": { "org.opencontainers.image.version": program.version },
        },
        "rootfs": { "type": "layers", "diff_ids": uncompressed },
    });
    let configuration = add_json(&layout, &configuration, "config.v1+json")?;
    let tag = format!("kontiki:{}", program.version);
    let for_docker = json!([{
        "Config": blob_path(&configuration["digest"]),
        "RepoTags": [tag],
        "Layers": Vec::from_iter(descriptors.iter().map(|it| blob_path(&it["digest"]))),
    }]);
    let manifest = json!({
        "schemaVersion": 2,
        "mediaType": "application/vnd.oci.image.manifest.v1+json",
        "config": configuration,
        "layers": descriptors,
    });
    let mut manifest = add_json(&layout, &manifest, "manifest.v1+json")?;
    manifest["annotations"] = json!({
        "org.opencontainers.image.ref.name": program.version,
        "io.containerd.image.name": format!("docker.io/library/{tag}"),
    });
    let index = json!({ "schemaVersion": 2, "manifests": [manifest] });
    layout.write("index.json", index.to_string())?;
    layout.write("manifest.json", for_docker.to_string())?;
    layout.write("oci-layout", r#"{"imageLayoutVersion":"1.0.0"}"#)?;
    let name = format!("kontiki-{}-{}.oci.tar", program.version, program.architecture);
    let package = directory.join(name);
    layout.archive(&package, "0", &[])?;
    Ok(package)
}

/// The files that belong to root.
fn system_layer(program: &Program, directory: &Path) -> Result<Stage> {
    let files = Stage::new(directory, "system")?;
    files.copy(&program.path, "usr/bin/kontiki")?;
    install_licences(&files, "usr")?;
    let libraries = output("ldd", &[&program.path])?;
    let libraries = libraries.split_whitespace().filter(|it| it.starts_with('/'));
    let notices = ["libc6", "libgcc-s1"].map(|it| format!("/usr/share/doc/{it}/copyright"));
    let notices = notices.iter().filter(|it| Path::new(it).exists());
    for file in libraries.chain([CERTIFICATES]).chain(notices.map(String::as_str)) {
        files.copy(file, &file[1..])?;
    }
    files.write("etc/passwd", format!("kontiki:x:{USER}:{USER}::/data:\n"))?;
    files.write("etc/group", format!("kontiki:x:{USER}:\n"))?;
    Ok(files)
}

/// The directories that the program may write to.
fn data_layer(directory: &Path) -> Result<Stage> {
    let files = Stage::new(directory, "data")?;
    set_mode(&files.directory("data")?, 0o770)?;
    set_mode(&files.directory("tmp")?, 0o1777)?;
    Ok(files)
}

fn digest(file: &Path) -> Result<String> {
    let line = output("sha256sum", &[file])?;
    let hash = line.split_whitespace().next().context("no checksum")?;
    Ok(format!("sha256:{hash}"))
}

fn blob_path(digest: &Value) -> String {
    let digest = digest.as_str().unwrap_or_default();
    format!("blobs/{}", digest.replace(':', "/"))
}

/// Moves a file among the blobs, and returns its descriptor.
fn add_blob(layout: &Stage, file: &Path, kind: &str) -> Result<Value> {
    let descriptor = json!({
        "mediaType": format!("application/vnd.oci.image.{kind}"),
        "digest": digest(file)?,
        "size": fs::metadata(file)?.len(),
    });
    layout.copy(file, &blob_path(&descriptor["digest"]))?;
    fs::remove_file(file)?;
    Ok(descriptor)
}

fn add_json(layout: &Stage, document: &Value, kind: &str) -> Result<Value> {
    add_blob(layout, &layout.write("document", document.to_string())?, kind)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_digest_names_its_content_and_the_program_has_its_loader() {
        let directory = tempfile::tempdir().unwrap();
        let program =
            Program { path: "/bin/sh".into(), version: "1.2.3".to_owned(), architecture: "amd64" };
        let package = build(&program, directory.path()).unwrap();
        let root = directory.path();
        output("tar", &[Path::new("-xf"), &package, Path::new("-C"), root]).unwrap();
        let read = |path: &Path| serde_json::from_slice::<Value>(&fs::read(path).unwrap()).unwrap();
        let blob = |descriptor: &Value| {
            let path = root.join(blob_path(&descriptor["digest"]));
            assert_eq!(digest(&path).unwrap(), descriptor["digest"]);
            assert_eq!(path.metadata().unwrap().len(), descriptor["size"]);
            path
        };
        let manifest = read(&blob(&read(&root.join("index.json"))["manifests"][0]));
        let configuration = read(&blob(&manifest["config"]));
        let listings = [0, 1].map(|layer| {
            let archive = root.join(format!("{layer}.tar.gz"));
            fs::copy(blob(&manifest["layers"][layer]), &archive).unwrap();
            output("gunzip", &[&archive]).unwrap();
            let archive = archive.with_extension("");
            let expected = &configuration["rootfs"]["diff_ids"][layer];
            assert_eq!(digest(&archive).unwrap(), *expected);
            output("tar", &[Path::new("-tvf"), &archive]).unwrap()
        });
        assert!(listings[0].contains("/ld-linux") && listings[0].contains("/libc.so"));
        assert!(listings[1].contains(&format!(" {USER}/{USER} ")));
    }
}
