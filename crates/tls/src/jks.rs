//! A reader for Java's legacy JKS keystore format. Current Java tools write PKCS12, but many existing stores are JKS.

use rustls::pki_types::{CertificateDer, PrivateKeyDer, PrivatePkcs8KeyDer};
use sha1::{Digest, Sha1};
use x509_parser::der_parser::parse_der;

use crate::entries::{Identity, StoreEntries, StoreError};

const MAGIC: [u8; 4] = 0xfeed_feed_u32.to_be_bytes();
const KEY: u32 = 1;
const CERTIFICATE: u32 = 2;
const DIGEST_BYTES: usize = 20;
/// The fixed string that JKS hashes between the password and the contents to compute the checksum at the end of the
/// file.
const SALT: &[u8] = b"Mighty Aphrodite";

pub(crate) fn is_jks(bytes: &[u8]) -> bool {
    bytes.starts_with(&MAGIC)
}

/// Parses a JKS file. The checksum is verified only if `password` is given. The private key is decrypted only if
/// `key_password` or `password` is given.
pub(crate) fn read(
    bytes: &[u8],
    password: Option<&str>,
    key_password: Option<&str>,
) -> Result<StoreEntries, StoreError> {
    let (content, checksum) = bytes.split_last_chunk::<DIGEST_BYTES>().ok_or(StoreError::Malformed)?;
    if password.is_some_and(|password| digest(&[&utf16(password), SALT, content]) != *checksum) {
        return Err(StoreError::Password);
    }
    let key_password = key_password.or(password);
    let mut reader = Reader(&content[MAGIC.len()..]);
    let version = reader.read_u32()?;
    let mut contents = StoreEntries::default();
    for _ in 0..reader.read_u32()? {
        let tag = reader.read_u32()?;
        reader.read_utf()?;
        // Skip the entry's creation timestamp.
        reader.take(8)?;
        match tag {
            KEY => {
                let protected = reader.read_bytes()?;
                let mut chain = Vec::new();
                for _ in 0..reader.read_u32()? {
                    chain.push(reader.certificate(version)?);
                }
                // As in Java, only the leaf certificate of a key entry is trusted, not its issuers.
                contents.trusted.extend(chain.first().cloned());
                if let (None, Some(password)) = (&contents.identity, key_password) {
                    contents.identity = Some(Identity { key: decrypt_key(protected, password)?, chain });
                }
            }
            CERTIFICATE => contents.trusted.push(reader.certificate(version)?),
            _ => return Err(StoreError::Malformed),
        }
    }
    Ok(contents)
}

/// Decrypts a JKS private key. The key is XORed with a chain of SHA-1 digests derived from the password and a salt, and
/// is followed by a digest that verifies the password.
fn decrypt_key(protected: &[u8], password: &str) -> Result<PrivateKeyDer<'static>, StoreError> {
    let (_, info) = parse_der(protected).map_err(|_| StoreError::Malformed)?;
    let parts = info.as_sequence().map_err(|_| StoreError::Malformed)?;
    let data = parts.get(1).and_then(|part| part.as_slice().ok()).ok_or(StoreError::Malformed)?;
    let (salt, data) = data.split_first_chunk::<DIGEST_BYTES>().ok_or(StoreError::Malformed)?;
    let (encrypted, check_digest) = data.split_last_chunk::<DIGEST_BYTES>().ok_or(StoreError::Malformed)?;
    let password = utf16(password);
    let mut keystream = *salt;
    let mut key = encrypted.to_vec();
    for chunk in key.chunks_mut(DIGEST_BYTES) {
        keystream = digest(&[&password, &keystream]);
        chunk.iter_mut().zip(keystream).for_each(|(byte, mask)| *byte ^= mask);
    }
    if digest(&[&password, &key]) != *check_digest {
        return Err(StoreError::KeyPassword);
    }
    Ok(PrivatePkcs8KeyDer::from(key).into())
}

fn utf16(password: &str) -> Vec<u8> {
    password.encode_utf16().flat_map(u16::to_be_bytes).collect()
}

fn digest(parts: &[&[u8]]) -> [u8; DIGEST_BYTES] {
    let mut hasher = Sha1::new();
    parts.iter().for_each(|part| hasher.update(part));
    hasher.finalize().into()
}

struct Reader<'a>(&'a [u8]);

impl<'a> Reader<'a> {
    fn take(&mut self, len: usize) -> Result<&'a [u8], StoreError> {
        self.0.split_off(..len).ok_or(StoreError::Malformed)
    }

    fn read_u32(&mut self) -> Result<u32, StoreError> {
        Ok(self.take(4)?.iter().fold(0, |number, byte| number << 8 | u32::from(*byte)))
    }

    fn read_bytes(&mut self) -> Result<&'a [u8], StoreError> {
        let len = self.read_u32()?;
        self.take(len as usize)
    }

    fn read_utf(&mut self) -> Result<&'a [u8], StoreError> {
        let len = self.take(2)?;
        self.take(usize::from(len[0]) << 8 | usize::from(len[1]))
    }

    fn certificate(&mut self, version: u32) -> Result<CertificateDer<'static>, StoreError> {
        if version > 1 {
            // Skip the certificate type, which is always X.509.
            self.read_utf()?;
        }
        Ok(CertificateDer::from(self.read_bytes()?.to_vec()))
    }
}
