//! Builds the Debian package from the files in `deploy/debian`.

use std::path::Path;
use std::process::Command;

use super::binary::Binary;
use super::files::{self, copy, gzip, write};
use super::{LICENSES, Release, VERSION, deploy};
use crate::run::{Failed, output, read, root};

/// The required `Maintainer` field. The project has no email address, so this one is in a reserved domain.
const MAINTAINER: &str = "Chronik maintainers <maintainers@chronik.example>";
const CONFIG_FILE: &str = "etc/chronik/server.properties";

/// Builds the package and returns its file name.
pub fn build(release: &Release, binary: &Binary) -> Result<String, Failed> {
    let stage = release.stage("deb", binary)?;
    // In Debian's ordering, a version with a tilde precedes the release, as a prerelease does.
    let version = VERSION.replace('-', "~");
    copy(&binary.path, &stage.join("usr/bin/chronik"))?;
    copy(&deploy("debian/server.properties"), &stage.join(CONFIG_FILE))?;
    copy(&deploy("debian/chronik.service"), &stage.join("usr/lib/systemd/system/chronik.service"))?;
    add_documentation(release, &stage.join("usr/share"), &version)?;
    add_control_files(&stage, binary, &version)?;
    files::normalize_modes(&stage)?;

    let name = format!("chronik_{version}_{}.deb", binary.arch.debian_name());
    let mut dpkg_deb = Command::new("dpkg-deb");
    // The default compression on Ubuntu is zstd, which dpkg in Debian 11 cannot read.
    dpkg_deb.args(["--root-owner-group", "-Zxz", "--build"]).arg(&stage).arg(release.out.join(&name));
    output(dpkg_deb.env("SOURCE_DATE_EPOCH", &release.epoch))?;
    Ok(name)
}

fn add_documentation(release: &Release, share: &Path, version: &str) -> Result<(), Failed> {
    copy(&release.staging.join("share"), share)?;
    let doc = share.join("doc/chronik");
    copy(&deploy("debian/copyright"), &doc.join("copyright"))?;
    copy(&release.out.join(LICENSES), &doc.join(LICENSES))?;
    copy(&root().join("CHANGELOG.md"), &doc.join("NEWS"))?;
    let date = release.date("--rfc-email")?;
    let changelog = format!(
        "chronik ({version}) stable; urgency=medium\n\n  * See NEWS.gz for the changes.\n\n -- {MAINTAINER}  {date}\n"
    );
    write(&doc.join("changelog"), changelog)?;
    let documents = [LICENSES, "NEWS", "changelog"].map(|name| doc.join(name));
    output(gzip().args(["--best", "--recursive"]).arg(share.join("man")).args(documents)).map(drop)
}

fn add_control_files(stage: &Path, binary: &Binary, version: &str) -> Result<(), Failed> {
    let contents = files::list(stage)?;
    let size_kib = contents.iter().map(|path| Ok(files::size(path)?.div_ceil(1024))).sum::<Result<u64, Failed>>()?;
    let libgcc = if binary.needs_libgcc { ", libgcc-s1" } else { "" };
    let control = read(&deploy("debian/control"))?
        .replace("@VERSION@", version)
        .replace("@ARCHITECTURE@", binary.arch.debian_name())
        .replace("@MAINTAINER@", MAINTAINER)
        .replace("@INSTALLED_SIZE@", &size_kib.to_string())
        .replace("@LIBRARIES@", &format!("libc6 (>= 2.{}){libgcc}", binary.glibc_minor));
    let names = contents.iter().filter_map(|path| path.strip_prefix(stage).ok()).filter(|name| *name != CONFIG_FILE);

    let dir = stage.join("DEBIAN");
    write(&dir.join("control"), control)?;
    write(&dir.join("conffiles"), format!("/{CONFIG_FILE}\n"))?;
    write(&dir.join("md5sums"), output(Command::new("md5sum").args(names).current_dir(stage))?)?;
    ["postinst", "prerm", "postrm"].iter().try_for_each(|name| copy(&deploy("debian").join(name), &dir.join(name)))
}
