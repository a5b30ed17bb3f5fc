//! Text files that end with the line `checksum=<CRC-32C of the preceding lines>`.

const KEY: &str = "checksum=";

/// Returns `lines` followed by their checksum line. `lines` must end with a newline.
pub fn encode(lines: &str) -> String {
    format!("{lines}{KEY}{:08x}\n", crc32c::crc32c(lines.as_bytes()))
}

/// Returns the lines before the checksum line, or `None` if that line is missing or does not match them. Any bytes
/// after the checksum line are ignored.
pub fn decode(bytes: &[u8]) -> Option<&str> {
    let text = bytes.utf8_chunks().next()?.valid();
    let lines = &text[..=text.find(&format!("\n{KEY}"))?];
    text.starts_with(&encode(lines)).then_some(lines)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_flipped_bit_and_truncation_is_detected() {
        let intact = encode("a=1\nb=2\n").into_bytes();
        assert_eq!(decode(&intact), Some("a=1\nb=2\n"));
        for bit in 0..8 * intact.len() {
            let mut flipped = intact.clone();
            flipped[bit / 8] ^= 1 << (bit % 8);
            assert_eq!((decode(&flipped), decode(&intact[..bit / 8])), (None, None), "bit {bit}");
        }
    }
}
