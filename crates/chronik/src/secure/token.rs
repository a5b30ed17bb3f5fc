//! Join tokens. A token encodes a node's settings, keystore and truststore as one string, which is all that `chronik
//! start --join` needs.

use std::io::{self, BufRead, Read};
use std::path::{Path, PathBuf};

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;

use chronik_tls::valid_since;

use super::directory::{KEYSTORE, SETTINGS, TRUSTSTORE};
use super::files;
use crate::exit::Failure;

/// The prefix of every join token. It distinguishes a token from a list of addresses in `--join` and lets secret
/// scanners detect it.
const PREFIX: &str = "chronik-join.";
const FILES: [&str; 3] = [SETTINGS, KEYSTORE, TRUSTSTORE];
/// The subdirectory of a node's data directory that stores the settings, keystore and truststore from a `--join` token.
const SECURE_SUBDIR: &str = "secure";

/// The limit on reading a token from standard input, in bytes. It is larger than any real token.
const MAX_BYTES: u64 = 64 * 1024;

/// Returns whether a `--join` value is a token, or `-` for a token on standard input, rather than a list of addresses.
pub fn is_token(text: &str) -> bool {
    text == "-" || text.starts_with(PREFIX)
}

/// Encodes the settings, keystore and truststore that `chronik secure` generated for a node as a token for `--join`.
pub fn encode(dir: &Path) -> Result<String, Failure> {
    let [settings, keystore, truststore] = FILES.map(|name| files::read(&dir.join(name)));
    let settings = settings?;
    // Drop the comment lines of the settings file to keep the join token short, because a terminal accepts at most 4096
    // characters per line.
    let settings: String =
        settings.lines().filter(|line| !line.starts_with('#')).flat_map(|line| [line, "\n"]).collect();
    let parts = [settings, keystore?, truststore?].map(|text| URL_SAFE_NO_PAD.encode(text));
    Ok(format!("{PREFIX}{}", parts.join(".")))
}

/// Returns the path of the settings file installed from a `--join` token, or `None` if the data directory has none.
pub fn installed_settings(data_dir: &Path) -> Option<PathBuf> {
    Some(data_dir.join(SECURE_SUBDIR).join(SETTINGS)).filter(|path| path.exists())
}

/// Writes the files from a `--join` token into the data directory. Passing the token on every start is safe: existing
/// files are kept, except that the keystore is replaced if the token's certificate is newer.
pub fn install(argument: &str, data_dir: &Path) -> Result<(), Failure> {
    let mut token = argument.to_owned();
    if argument == "-" {
        token.clear();
        let read = io::stdin().lock().take(MAX_BYTES).read_line(&mut token);
        read.map_err(|e| Failure::Usage(format!("--join: cannot read standard input: {e}")))?;
    }
    let texts = decode(&token).ok_or_else(|| {
        Failure::Usage(
            "--join: the token is incomplete or malformed; print it again with `chronik secure token --host NAME`"
                .to_owned(),
        )
    })?;
    let dir = data_dir.join(SECURE_SUBDIR);
    if !dir.exists() {
        return files::create_dir_with(&dir, &[(SETTINGS, &texts[0]), (KEYSTORE, &texts[1]), (TRUSTSTORE, &texts[2])]);
    }
    if files::read(&dir.join(TRUSTSTORE))? != texts[2] {
        let dir = data_dir.display();
        return Err(Failure::Config(format!(
            "--join: the token belongs to a different cluster than the data directory {dir} (their truststores \
             differ)"
        )));
    }
    let path = dir.join(KEYSTORE);
    match valid_since(&texts[1]) > valid_since(&files::read(&path)?) {
        true => files::replace(&path, &texts[1]),
        false => Ok(()),
    }
}

fn decode(token: &str) -> Option<[String; 3]> {
    let parts = token.trim().strip_prefix(PREFIX)?.split('.');
    let texts: Option<Vec<String>> =
        parts.map(|part| String::from_utf8(URL_SAFE_NO_PAD.decode(part).ok()?).ok()).collect();
    // The truststore is the last part, so its closing PEM marker shows that the token was not truncated.
    texts?.try_into().ok().filter(|[_, _, truststore]: &[String; 3]| truststore.trim_end().ends_with("-----"))
}
