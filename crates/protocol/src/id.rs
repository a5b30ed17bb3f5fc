//! The text form of topic, cluster and directory IDs. As in Kafka, it is URL-safe base64 (RFC 4648) without padding.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use uuid::Uuid;

/// Encodes an ID as 22 characters.
pub fn encode_id(id: Uuid) -> String {
    URL_SAFE_NO_PAD.encode(id)
}

/// Decodes an ID. Returns `None` for any string that [`encode_id`] cannot produce.
pub fn decode_id(text: &str) -> Option<Uuid> {
    Uuid::from_slice(&URL_SAFE_NO_PAD.decode(text).ok()?).ok()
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
}
