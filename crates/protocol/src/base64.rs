//! Base64 encoding (RFC 4648), and the URL-safe form that Kafka uses for topic, cluster and directory IDs.

use uuid::Uuid;

const ALPHABET: &[u8; 64] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/";
/// The number of base64 characters in an unpadded 16-byte ID.
const ID_DIGITS: usize = 22;

/// Encodes `bytes` with the standard alphabet and `=` padding.
pub fn encode(bytes: &[u8]) -> String {
    let mut text = String::with_capacity(bytes.len().div_ceil(3) * 4);
    for group in bytes.chunks(3) {
        let at = |index: usize| u32::from(group.get(index).copied().unwrap_or(0));
        let bits = at(0) << 16 | at(1) << 8 | at(2);
        for position in 0..4 {
            let digit = (bits >> (18 - 6 * position)) as usize & 63;
            text.push(if position <= group.len() { char::from(ALPHABET[digit]) } else { '=' });
        }
    }
    text
}

/// Encodes an ID as Kafka does: URL-safe base64 (`-` and `_` instead of `+` and `/`) without padding.
pub fn encode_id(id: Uuid) -> String {
    encode(id.as_bytes()).trim_end_matches('=').replace('+', "-").replace('/', "_")
}

/// Decodes an ID. Returns `None` for any string that [`encode_id`] cannot produce.
pub fn decode_id(text: &str) -> Option<Uuid> {
    if text.len() != ID_DIGITS {
        return None;
    }
    // The last character carries only two bits of the ID. Its other four bits must be zero.
    let (first, last) = text.as_bytes().split_at(ID_DIGITS - 1);
    let bits = first.iter().try_fold(0, |bits: u128, digit| Some(bits << 6 | id_digit(*digit)?))?;
    let last = id_digit(last[0])?;
    (last & 15 == 0).then(|| Uuid::from_u128(bits << 2 | last >> 4))
}

/// Returns the 6-bit value of a URL-safe base64 character, or `None` if the character is invalid.
fn id_digit(digit: u8) -> Option<u128> {
    match digit {
        b'-' => Some(62),
        b'_' => Some(63),
        _ => ALPHABET[..62].iter().position(|&candidate| candidate == digit).map(|bits| bits as u128),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ids_use_kafkas_base64_format() {
        for (id, text) in [
            (0, "AAAAAAAAAAAAAAAAAAAAAA"),
            (1, "AAAAAAAAAAAAAAAAAAAAAQ"),
            (u128::MAX, "_____________________w"),
            (0xfbef_be00_0000_0000_0000_0000_0000_0002, "----AAAAAAAAAAAAAAAAAg"),
        ] {
            assert_eq!(encode_id(Uuid::from_u128(id)), text);
            assert_eq!(decode_id(text), Some(Uuid::from_u128(id)));
        }
        // Each of the 128 bits must survive a round trip.
        for bit in 0..128 {
            let id = Uuid::from_u128(1 << bit | 1);
            assert_eq!(decode_id(&encode_id(id)), Some(id));
        }
        for bad in [
            "",
            "AAAAAAAAAAAAAAAAAAAAAB",
            "AAAAAAAAAAAAAAAAAAAAA",
            "AAAAAAAAAAAAAAAAAAAAAAA",
            "AAAAAAAAAAA+AAAAAAAAAA",
            "AAAAAAAAAAA/AAAAAAAAAA",
            "ÄÄÄÄÄÄÄÄÄÄÄ",
        ] {
            assert_eq!(decode_id(bad), None, "{bad}");
        }
    }

    /// Uses the test vectors from RFC 4648, plus one that covers `+` and `/`.
    #[test]
    fn encode_matches_rfc_4648_vectors() {
        let vectors: [(&[u8], &str); 8] = [
            (b"", ""),
            (b"f", "Zg=="),
            (b"fo", "Zm8="),
            (b"foo", "Zm9v"),
            (b"foob", "Zm9vYg=="),
            (b"fooba", "Zm9vYmE="),
            (b"foobar", "Zm9vYmFy"),
            (b"\xfb\xff", "+/8="),
        ];
        for (bytes, text) in vectors {
            assert_eq!(encode(bytes), text);
        }
    }
}
