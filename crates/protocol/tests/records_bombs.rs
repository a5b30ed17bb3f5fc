//! Tests that decompression bombs use a bounded amount of memory. This file has a single test because peak memory usage
//! is measured per process, through `/proc`.
#![cfg(target_os = "linux")]

#[allow(dead_code, reason = "this test uses only some of the helpers")]
#[path = "integration/records_support/mod.rs"]
mod records_support;

use std::io::{self, Read, Write};
use std::ops::ControlFlow;

use chronik_protocol::batch::{BatchHeader, Compression, HEADER_LEN};
use chronik_protocol::compression::{DecompressError, Limits, compress, decoder, decompress};
use chronik_protocol::error::ErrorCode;
use chronik_protocol::records::{self, RecordsError};
use chronik_protocol::validate::{ProduceRules, validate};
use records_support::batch_of;

const LIMIT: Limits = Limits { max_output_bytes: 1 << 20 };
const GIB: u64 = 1 << 30;
const MAX_RSS_GROWTH: usize = 24 << 20;

/// Returns `bytes` zeros compressed with `codec`, without allocating the uncompressed data. `bytes` must be a multiple
/// of 16 MiB for gzip, and of 4 MiB for LZ4.
fn bomb(codec: Compression, bytes: u64) -> Vec<u8> {
    match codec {
        Compression::Gzip => {
            // Concatenated gzip members decode as one stream.
            let member = compress(codec, None, &vec![0; 16 << 20]);
            member.repeat((bytes >> 24) as usize)
        }
        Compression::Zstd => {
            zstd::stream::encode_all(io::repeat(0).take(bytes), 1).expect("in-memory compression should succeed")
        }
        Compression::Lz4 => {
            let info = lz4_flex::frame::FrameInfo::new().block_size(lz4_flex::frame::BlockSize::Max4MB);
            let mut encoder = lz4_flex::frame::FrameEncoder::with_frame_info(info, Vec::new());
            encoder.write_all(&vec![0; 4 << 20]).expect("in-memory compression should succeed");
            let frame = encoder.finish().expect("in-memory compression should succeed");
            let (header, rest) = frame.split_at(7);
            let (block, end) = rest.split_at(rest.len() - 4);
            [header, &block.repeat((bytes >> 22) as usize), end].concat()
        }
        Compression::Snappy => {
            // The raw block consists of its length, one literal zero, and 64-byte copies at offset 1.
            let mut block = Vec::new();
            let mut length = bytes;
            while length >= 0x80 {
                block.push(length as u8 | 0x80);
                length >>= 7;
            }
            block.extend_from_slice(&[length as u8, 0, 0]);
            block.extend_from_slice(&[63 << 2 | 0b10, 1, 0].repeat((bytes / 64 - 1) as usize));
            block.extend_from_slice(&[62 << 2 | 0b10, 1, 0]);
            block
        }
        Compression::None => unreachable!("a decompression bomb needs a compression codec"),
    }
}

/// Returns the peak resident set size (RSS) of this process in bytes.
fn peak_rss() -> usize {
    let status = std::fs::read_to_string("/proc/self/status").expect("/proc should be readable");
    let line =
        status.lines().find_map(|l| l.strip_prefix("VmHWM:")).expect("/proc/self/status should have a VmHWM line");
    line.trim().trim_end_matches(" kB").trim().parse::<usize>().expect("VmHWM should be a number") * 1024
}

/// Calls `run`, and returns its result and the number of bytes by which the peak RSS exceeded the initial RSS.
fn measure_rss_growth<T>(run: impl FnOnce() -> T) -> (T, usize) {
    // Writing 5 to `clear_refs` resets the peak RSS to the current RSS.
    std::fs::write("/proc/self/clear_refs", "5").expect("/proc/self/clear_refs should be writable");
    let before = peak_rss();
    let result = run();
    (result, peak_rss().saturating_sub(before))
}

fn assert_bounded_memory<T>(label: &str, run: impl FnOnce() -> T) -> T {
    let (result, grown) = measure_rss_growth(run);
    assert!(grown < MAX_RSS_GROWTH, "{label}: peak RSS grew by {grown} bytes");
    result
}

#[test]
fn decompression_bombs_use_bounded_memory() {
    let (_, seen) = measure_rss_growth(|| vec![1u8; 2 * MAX_RSS_GROWTH]);
    assert!(seen > MAX_RSS_GROWTH, "the measurement should detect a large allocation, but reported {seen} bytes");

    for codec in [Compression::Gzip, Compression::Zstd, Compression::Lz4, Compression::Snappy] {
        let compressed = bomb(codec, GIB);
        let too_large = DecompressError::TooLarge { codec, max_output_bytes: LIMIT.max_output_bytes };
        let whole = assert_bounded_memory("decompress", || decompress(codec, &compressed, LIMIT));
        assert_eq!(whole, Err(too_large.clone()));

        // This reads the decompressed stream directly in order to reach the size limit. Parsing it as records would
        // fail earlier, because the first record has length zero.
        let mut reader =
            decoder(codec, &compressed, Limits { max_output_bytes: 64 << 20 }).expect("the decoder should initialize");
        let error = assert_bounded_memory("stream", || io::copy(&mut reader, &mut io::sink()))
            .expect_err("the output should exceed the limit");
        assert!(matches!(reader.classify_error(&error), DecompressError::TooLarge { .. }));

        let batch = batch_of(codec, i32::MAX, &compressed);
        let header = BatchHeader::parse(&batch).expect("the batch header should be complete");
        let walked = assert_bounded_memory("walk", || {
            records::walk(&header, &batch[HEADER_LEN..], LIMIT, |_| ControlFlow::Continue(()))
        });
        match codec {
            Compression::Snappy => assert_eq!(walked, Err(RecordsError::Decompress(too_large))),
            _ => assert!(matches!(walked, Err(RecordsError::Malformed { index: 0, .. })), "{walked:?}"),
        }
    }
    large_record_is_walked_in_bounded_memory();
    large_zstd_window_uses_memory_only_up_to_the_output_limit();
}

fn large_zstd_window_uses_memory_only_up_to_the_output_limit() {
    let mut encoder = zstd::stream::write::Encoder::new(Vec::new(), 1).expect("the encoder should initialize");
    encoder.window_log(27).expect("27 is a valid window log");
    io::copy(&mut io::repeat(0).take(LARGE_VALUE_BYTES), &mut encoder).expect("in-memory compression should succeed");
    let compressed = encoder.finish().expect("in-memory compression should succeed");
    let result =
        assert_bounded_memory("decompress with a 128 MiB window", || decompress(Compression::Zstd, &compressed, LIMIT));
    assert!(matches!(result, Err(DecompressError::TooLarge { .. })), "{result:?}");
}

/// The size of a large record value in bytes. It exceeds the decoders' buffers, but is small enough for an unoptimized
/// build to decode quickly.
const LARGE_VALUE_BYTES: u64 = 128 << 20;

/// Checks that a valid record whose value is [`LARGE_VALUE_BYTES`] zeros is processed in bounded memory.
fn large_record_is_walked_in_bounded_memory() {
    let mut fields = vec![0, 0, 0, 1];
    put_zigzag(&mut fields, LARGE_VALUE_BYTES);
    let mut prefix = Vec::new();
    put_zigzag(&mut prefix, fields.len() as u64 + LARGE_VALUE_BYTES + 1);
    prefix.extend_from_slice(&fields);
    for codec in [Compression::Gzip, Compression::Zstd, Compression::Snappy] {
        let zeros = match codec {
            // The Snappy decoder buffers a whole block, so this uses xerial blocks of 1 MiB.
            Compression::Snappy => {
                let block = bomb(codec, 1 << 20);
                [&(block.len() as u32).to_be_bytes()[..], &block].concat().repeat((LARGE_VALUE_BYTES >> 20) as usize)
            }
            _ => bomb(codec, LARGE_VALUE_BYTES),
        };
        let body = [compress(codec, None, &prefix), zeros, compress(codec, None, &[0])].concat();
        let batch = batch_of(codec, 1, &body);
        let header = BatchHeader::parse(&batch).expect("the batch header should be complete");
        let mut seen = Vec::new();
        let walked = assert_bounded_memory("walk a large record", || {
            records::walk(&header, &batch[HEADER_LEN..], Limits::NONE, |record| {
                seen.push((record.key_len, record.value_len));
                ControlFlow::Continue(())
            })
        });
        assert_eq!((walked, seen), (Ok(()), vec![(None, Some(LARGE_VALUE_BYTES as usize))]), "{codec:?}");

        let rules =
            ProduceRules { max_message_bytes: 1 << 30, max_decompressed_bytes: 1 << 20, ..ProduceRules::default() };
        let error = assert_bounded_memory("validate", || validate(&batch, &rules, 1000))
            .expect_err("the batch should exceed the decompressed size limit");
        assert_eq!(error.error_code(), ErrorCode::MessageTooLarge, "{codec:?}: {error}");
    }
}

fn put_zigzag(out: &mut Vec<u8>, value: u64) {
    let mut rest = value << 1;
    while rest >= 0x80 {
        out.push(rest as u8 | 0x80);
        rest >>= 7;
    }
    out.push(rest as u8);
}
