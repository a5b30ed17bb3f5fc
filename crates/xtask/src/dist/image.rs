//! Builds the container image, which has the paths, user and entry point of the `apache/kafka` image.
//!
//! The archive is an OCI image layout. It also has the `manifest.json` file that `docker load` needs.

mod base;

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::Command;

use serde_json::{Value, json};

use super::binary::Binary;
use super::files::{self, copy, failure, gzip, write};
use super::{Release, VERSION, deploy};
use crate::run::{Failed, output};

/// The ID of the user and the group `appuser`.
const USER_ID: u32 = 1000;
/// The Bitnami image's data directory. It and its parents belong to `appuser`, because a new named volume gets the
/// owner of its mount point.
const BITNAMI_DATA: &str = "bitnami/kafka/data";
const VOLUMES: [&str; 3] = ["etc/kafka/secrets", "mnt/shared/config", "var/lib/kafka/data"];
/// The Kafka tools that the binary emulates if it is called as `kafka-NAME.sh`.
const KAFKA_TOOLS: &[&str] = &[
    "acls",
    "broker-api-versions",
    "configs",
    "console-consumer",
    "console-producer",
    "consumer-groups",
    "delete-records",
    "get-offsets",
    "leader-election",
    "log-dirs",
    "metadata-quorum",
    "reassign-partitions",
    "topics",
];

/// A directory that is being filled with an OCI image layout.
struct Layout<'a> {
    release: &'a Release,
    dir: &'a Path,
    /// The descriptors of the compressed layers.
    layers: Vec<Value>,
    /// The digests of the uncompressed layers.
    diff_ids: Vec<String>,
}

/// Builds the image archive and returns its file name.
pub fn build(release: &Release, binary: &Binary) -> Result<String, Failed> {
    let dir = release.stage("image", binary)?;
    let mut layout = Layout { release, dir: &dir, layers: Vec::new(), diff_ids: Vec::new() };

    let debian = release.stage("image-debian", binary)?;
    base::extract(binary.arch, &release.stage("apt", binary)?, &debian)?;
    layout.add_layer(&debian, &["."])?;

    let chronik = release.stage("image-chronik", binary)?;
    add_chronik(release, binary, &chronik)?;
    layout.add_layer(&chronik, &["."])?;

    // Group 0 may write too, because OpenShift runs containers with an arbitrary user ID in that group.
    let owner = format!("--owner={USER_ID}");
    layout.add_layer(&chronik, &[&[&owner, "--mode=775", "home/appuser", "bitnami"][..], &VOLUMES].concat())?;
    layout.finish(binary)?;

    let name = format!("chronik-{VERSION}-image-{}.tar", binary.arch.name());
    files::normalize_modes(&dir)?;
    output(release.tar(&release.out.join(&name), &dir).args(["blobs", "index.json", "manifest.json", "oci-layout"]))?;
    Ok(name)
}

fn add_chronik(release: &Release, binary: &Binary, root: &Path) -> Result<(), Failed> {
    copy(&deploy("docker"), root)?;
    copy(&binary.path, &root.join("usr/local/bin/chronik"))?;
    release.copy_licenses(&root.join("usr/share/doc/chronik"))?;
    for tool in KAFKA_TOOLS {
        files::symlink("/usr/local/bin/chronik", &root.join(format!("opt/kafka/bin/kafka-{tool}.sh")))?;
    }
    let users = format!("root:x:0:0::/root:/bin/bash\nappuser:x:{USER_ID}:{USER_ID}::/home/appuser:/bin/bash\n");
    write(&root.join("etc/passwd"), users)?;
    write(&root.join("etc/group"), format!("root:x:0:\nappuser:x:{USER_ID}:\n"))?;
    VOLUMES
        .iter()
        .chain(&["home/appuser", "tmp", BITNAMI_DATA])
        .try_for_each(|dir| files::create_dir(&root.join(dir)))?;
    files::normalize_modes(root)?;
    let tmp = root.join("tmp");
    fs::set_permissions(&tmp, Permissions::from_mode(0o1777)).map_err(failure("change the mode of", &tmp))
}

impl Layout<'_> {
    /// Adds a layer with files from `root`, which the `tar` arguments select.
    fn add_layer(&mut self, root: &Path, arguments: &[&str]) -> Result<(), Failed> {
        let archive = self.dir.join("layer");
        output(self.release.tar(&archive, root).args(arguments))?;
        self.diff_ids.push(digest(&archive)?);
        output(gzip().arg(&archive))?;
        self.layers.push(self.add_blob(&archive.with_extension("gz"), "layer.v1.tar+gzip")?);
        Ok(())
    }

    /// Writes the image's configuration and manifest, and the files at the top of the layout.
    fn finish(self, binary: &Binary) -> Result<(), Failed> {
        let config = self.add_json(&self.config(binary)?, "config.v1+json")?;
        let manifest = json!({
            "schemaVersion": 2,
            "mediaType": "application/vnd.oci.image.manifest.v1+json",
            "config": config,
            "layers": self.layers,
        });
        let mut manifest = self.add_json(&manifest, "manifest.v1+json")?;
        // A name with a host is the same in Docker and Podman, and neither looks it up in a public registry.
        let name = format!("localhost/chronik:{VERSION}");
        manifest["annotations"] =
            json!({"io.containerd.image.name": name, "org.opencontainers.image.ref.name": VERSION});
        write(&self.dir.join("index.json"), json!({"schemaVersion": 2, "manifests": [manifest]}).to_string())?;
        write(&self.dir.join("oci-layout"), json!({"imageLayoutVersion": "1.0.0"}).to_string())?;

        let path = |descriptor: &Value| blob_path(descriptor["digest"].as_str().unwrap_or_default());
        let layers: Vec<_> = self.layers.iter().map(path).collect();
        let docker_manifest = json!([{"Config": path(&config), "RepoTags": [name], "Layers": layers}]);
        write(&self.dir.join("manifest.json"), docker_manifest.to_string())
    }

    fn config(&self, binary: &Binary) -> Result<Value, Failed> {
        let created = self.release.date("+%FT%TZ")?;
        Ok(json!({
            "created": created,
            "architecture": binary.arch.debian_name(),
            "os": "linux",
            "config": {
                // Kubernetes can verify `runAsNonRoot` only if the user is numeric.
                "User": format!("{USER_ID}:{USER_ID}"),
                "Env": ["PATH=/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"],
                "Cmd": ["/etc/kafka/docker/run"],
                "WorkingDir": "/",
                "ExposedPorts": {"9092/tcp": {}, "9644/tcp": {}},
                "Volumes": Value::from_iter(VOLUMES.map(|dir| (format!("/{dir}"), json!({})))),
                "Labels": {
                    "org.opencontainers.image.title": "Chronik",
                    "org.opencontainers.image.version": VERSION,
                },
            },
            "rootfs": {"type": "layers", "diff_ids": self.diff_ids},
            "history": vec![json!({"created": created, "created_by": "cargo xtask dist"}); self.layers.len()],
        }))
    }

    fn add_json(&self, document: &Value, media_type: &str) -> Result<Value, Failed> {
        let path = self.dir.join("document");
        write(&path, document.to_string())?;
        self.add_blob(&path, media_type)
    }

    /// Moves a file into the layout's blobs and returns its descriptor.
    fn add_blob(&self, file: &Path, media_type: &str) -> Result<Value, Failed> {
        let digest = digest(file)?;
        let size = files::size(file)?;
        files::create_dir(&self.dir.join("blobs/sha256"))?;
        fs::rename(file, self.dir.join(blob_path(&digest))).map_err(failure("move", file))?;
        Ok(json!({"mediaType": format!("application/vnd.oci.image.{media_type}"), "digest": digest, "size": size}))
    }
}

fn digest(file: &Path) -> Result<String, Failed> {
    Ok(format!("sha256:{:.64}", output(Command::new("sha256sum").arg("--zero").arg(file))?))
}

fn blob_path(digest: &str) -> String {
    format!("blobs/{}", digest.replace(':', "/"))
}
