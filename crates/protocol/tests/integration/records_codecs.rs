//! Tests each codec with data from other implementations, with round trips, and with malformed input.

use chronik_protocol::batch::Compression;
use chronik_protocol::compression::{DecompressError, Limits, compress, decompress};

use crate::records_support::{CODECS, Rng, long_value, read, small_batch, vector};

const LIMIT: Limits = Limits { max_output_bytes: 1 << 20 };

#[test]
fn output_of_other_implementations_is_decoded() {
    assert_eq!(decompress(Compression::Snappy, &vector("raw-snappy.blocks"), LIMIT), Ok(long_value()));
    let text = b"abcabcabcabcabcabcabc and then some more, abcabc".to_vec();
    assert_eq!(decompress(Compression::Snappy, &vector("raw-snappy.text"), LIMIT), Ok(text));
    assert_eq!(decompress(Compression::Gzip, &vector("gzip.members"), LIMIT), Ok(b"first second".to_vec()));
    assert_eq!(decompress(Compression::Lz4, &vector("lz4.checked"), LIMIT), Ok(long_value()));
    assert_eq!(decompress(Compression::Lz4, &vector("lz4.4mib"), LIMIT), Ok(long_value()));
}

#[test]
fn linked_lz4_blocks_are_rejected_like_the_java_client() {
    let error = decompress(Compression::Lz4, &vector("lz4.linked"), LIMIT).unwrap_err();
    assert!(error.to_string().contains("linked (dependent) blocks"), "{error}");
}

#[test]
fn concatenated_xerial_streams_are_decoded_as_one() {
    let both = [compress(Compression::Snappy, None, b"one "), compress(Compression::Snappy, None, b"two")].concat();
    assert_eq!(decompress(Compression::Snappy, &both, LIMIT), Ok(b"one two".to_vec()));
}

/// Decompression ignores the version fields in the header of a Snappy (xerial) stream, as Kafka does.
#[test]
fn xerial_stream_version_is_ignored() {
    let mut stream = compress(Compression::Snappy, None, b"any version");
    stream[8..16].copy_from_slice(&[1, 0, 0, 0, 1, 0, 0, 0]);
    assert_eq!(decompress(Compression::Snappy, &stream, LIMIT), Ok(b"any version".to_vec()));
}

/// The compressed batches must equal stored test vectors, which Apache Kafka 4.3.1 was verified to read.
#[test]
fn compressed_output_is_pinned() {
    for codec in CODECS {
        let name = format!("ours.{}", format!("{codec:?}").to_lowercase());
        let batch = small_batch(codec);
        assert_eq!(batch, vector(&name), "{name}");
        assert_eq!(read(&batch, LIMIT), read(&vector("small.none"), LIMIT), "{name}");
    }
}

#[test]
fn compression_round_trips() {
    let mut rng = Rng::new(7);
    let mut inputs = vec![vec![], vec![5], long_value(), vec![0; 1 << 20]];
    for len in [31, 32 * 1024, 32 * 1024 + 1, 64 * 1024, 64 * 1024 + 1, 300_000] {
        inputs.push(rng.bytes(len));
        inputs.push((0..len).map(|_| rng.byte()).collect());
    }
    for codec in CODECS {
        for level in [None, Some(-3), Some(1), Some(9), Some(100)] {
            for input in &inputs {
                let compressed = compress(codec, level, input);
                assert!(
                    decompress(codec, &compressed, LIMIT).as_ref() == Ok(input),
                    "{codec:?} {level:?} {}",
                    input.len()
                );
                if codec == Compression::Snappy && !input.is_empty() {
                    let raw = snap::raw::Encoder::new().compress_vec(input).expect("the input should compress");
                    assert!(decompress(codec, &raw, LIMIT).as_ref() == Ok(input), "raw {}", input.len());
                }
            }
        }
    }
}

#[test]
fn output_limit_is_exact() {
    for codec in CODECS {
        let compressed = compress(codec, None, &[9; 1000]);
        assert_eq!(decompress(codec, &compressed, Limits { max_output_bytes: 1000 }), Ok(vec![9; 1000]));
        assert_eq!(
            decompress(codec, &compressed, Limits { max_output_bytes: 999 }),
            Err(DecompressError::TooLarge { codec, max_output_bytes: 999 })
        );
    }
}

#[test]
fn truncated_data_is_rejected() {
    let mut rng = Rng::new(3);
    let input = rng.bytes(200_000);
    for codec in [Compression::Gzip, Compression::Snappy, Compression::Lz4, Compression::Zstd] {
        let compressed = compress(codec, None, &input);
        for _ in 0..100 {
            let truncated_len = rng.below(compressed.len());
            let result = decompress(codec, &compressed[..truncated_len], LIMIT);
            // Truncation is not always an error: a Snappy (xerial) stream can validly end after any block, and some
            // codecs treat empty input as an empty stream.
            match result {
                Ok(out) => {
                    assert!(codec == Compression::Snappy || truncated_len == 0, "{codec:?} {truncated_len}");
                    assert!(input.starts_with(&out));
                }
                Err(DecompressError::Corrupt { .. }) => {}
                Err(other) => panic!("{codec:?} {truncated_len}: {other}"),
            }
        }
    }
}

#[test]
fn checksum_mismatch_is_detected() {
    let checked = vector("lz4.checked");
    let last = checked.len() - 1;
    for at in [6, 14, 40, last] {
        let mut bytes = checked.to_vec();
        bytes[at] ^= 1;
        assert!(decompress(Compression::Lz4, &bytes, LIMIT).is_err(), "byte {at}");
    }
    let mut gzip = compress(Compression::Gzip, None, b"hello hello hello");
    let crc = gzip.len() - 8;
    gzip[crc] ^= 1;
    assert!(decompress(Compression::Gzip, &gzip, LIMIT).is_err());
}

#[test]
fn trailing_bytes_are_rejected() {
    for codec in [Compression::Gzip, Compression::Snappy, Compression::Lz4, Compression::Zstd] {
        let compressed = [compress(codec, None, b"hello"), vec![0, 0, 0, 9, 1]].concat();
        assert!(decompress(codec, &compressed, LIMIT).is_err(), "{codec:?}");
    }
}

/// Each case is a hand-encoded Snappy block with a different defect.
#[test]
fn malformed_snappy_blocks_are_rejected() {
    let cases: [(&str, &[u8]); 12] = [
        ("no length", &[]),
        ("unterminated length varint", &[0x80, 0x80, 0x80, 0x80, 0x80, 0x01]),
        ("length over 32 bits", &[0xff, 0xff, 0xff, 0xff, 0x10]),
        ("declares 4 GiB but has no data", &[0xff, 0xff, 0xff, 0xff, 0x0f]),
        ("literal past the input", &[10, 9 << 2, 1]),
        ("literal exceeds the declared length", &[1, 1 << 2, 1, 2]),
        ("literal of 4 GiB", &[10, 63 << 2, 0xff, 0xff, 0xff, 0xff]),
        ("truncated literal length", &[10, 63 << 2, 0xff]),
        ("copy before the start", &[8, 0, 7, 0b1, 2]),
        ("copy of offset 0", &[8, 0, 7, 0b1, 0]),
        ("copy exceeds the declared length", &[3, 0, 7, 0b1, 1]),
        ("truncated copy", &[5, 0, 7, 0b10, 1]),
    ];
    for (case, block) in cases {
        assert!(
            matches!(decompress(Compression::Snappy, block, LIMIT), Err(DecompressError::Corrupt { .. })),
            "{case}"
        );
    }
    assert_eq!(decompress(Compression::Snappy, &[5, 0, 7, 0b1, 1], LIMIT), Ok(vec![7; 5]));
}

/// Returns a hand-encoded Snappy block that contains `literal`, followed by a back-reference to its first 10 bytes.
fn far_copy(literal: &[u8]) -> Vec<u8> {
    let varint = |n: usize| [n as u8 | 0x80, (n >> 7) as u8 | 0x80, (n >> 14) as u8];
    let last = (literal.len() - 1) as u32;
    let copy = [&[9 << 2 | 0b11][..], &(literal.len() as u32).to_le_bytes()].concat();
    [&varint(literal.len() + 10), &[62 << 2][..], &last.to_le_bytes()[..3], literal, &copy].concat()
}

/// franz-go puts a whole batch in one block, and some clients write xerial blocks of 1 MB. Their back-references are
/// not limited to a window.
#[test]
fn snappy_copy_can_reach_the_start_of_its_block() {
    for (len, times) in [(70_000, 3), (140_000, 1), (1_000_000, 1)] {
        let literal = Rng::new(11).bytes(len);
        let block = far_copy(&literal);
        let whole = [&literal[..], &literal[..10]].concat();
        assert!(decompress(Compression::Snappy, &block, Limits::NONE).as_ref() == Ok(&whole), "raw, {len}");
        let framed = [&(block.len() as u32).to_be_bytes()[..], &block].concat().repeat(times);
        let stream = [compress(Compression::Snappy, None, &[]), framed].concat();
        assert!(decompress(Compression::Snappy, &stream, Limits::NONE) == Ok(whole.repeat(times)), "xerial, {len}");
    }
}

#[test]
fn snappy_copy_cannot_reach_the_previous_block() {
    let mut stream = compress(Compression::Snappy, None, b"secret");
    let block = [4, 0b1, 4];
    stream.extend_from_slice(&3u32.to_be_bytes());
    stream.extend_from_slice(&block);
    assert!(decompress(Compression::Snappy, &stream, LIMIT).is_err());
}

#[test]
fn zstd_window_above_the_limit_is_rejected() {
    // The frame consists of the magic, a descriptor without the single-segment flag, a window size of 2^41 bytes, and
    // an empty last block.
    let frame = [0x28, 0xb5, 0x2f, 0xfd, 0x00, 0xf8, 0x01, 0x00, 0x00];
    assert!(matches!(decompress(Compression::Zstd, &frame, LIMIT), Err(DecompressError::Corrupt { .. })));
}
