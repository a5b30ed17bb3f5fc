//! Builds the Python wheel from `deploy/python`.
//!
//! The build backend is Hatchling, because it can package an existing binary. maturin always runs Cargo itself.

use std::process::Command;

use super::binary::Binary;
use super::files::{self, copy};
use super::{Release, VERSION, deploy};
use crate::run::{Failed, output};

/// Builds the wheel and returns its file name.
pub fn build(release: &Release, binary: &Binary) -> Result<String, Failed> {
    let stage = release.stage("wheel", binary)?;
    copy(&deploy("python"), &stage)?;
    copy(&binary.path, &stage.join("bin/chronik"))?;
    release.copy_licenses(&stage)?;
    files::normalize_modes(&stage)?;

    let mut hatchling = Command::new(release.tools.join("python"));
    hatchling.args(["-m", "hatchling", "build", "--target", "wheel", "--directory", "dist"]);
    hatchling.current_dir(&stage).env("SOURCE_DATE_EPOCH", &release.epoch).env("WHEEL_VERSION", VERSION);
    hatchling.env("WHEEL_PLATFORM", format!("manylinux_2_{}_{}", binary.glibc_minor, binary.arch.name()));
    output(&mut hatchling)?;

    // The backend chooses the name, because Python spells prerelease versions differently.
    let wheel = files::list(&stage.join("dist"))?.pop().ok_or_else(|| Failed("Hatchling built no wheel".to_owned()))?;
    let name = wheel.file_name().unwrap_or_default().to_string_lossy().into_owned();
    copy(&wheel, &release.out.join(&name)).map(|()| name)
}
