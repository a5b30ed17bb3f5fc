//! Compresses record payloads, including decompression bombs.

use std::io::Write;

/// Codec ID of uncompressed records.
pub const NONE: i16 = 0;
/// Codec ID of gzip.
pub const GZIP: i16 = 1;
/// Codec ID of Snappy.
pub const SNAPPY: i16 = 2;
/// Codec ID of LZ4.
pub const LZ4: i16 = 3;
/// Codec ID of zstd.
pub const ZSTD: i16 = 4;

/// Returns the codec's name, for test output.
pub fn name(codec: i16) -> &'static str {
    ["none", "gzip", "snappy", "lz4", "zstd"][codec as usize]
}

/// Compresses `data` as a standard client does. Snappy uses xerial framing, like the Java client.
pub fn compress(codec: i16, data: &[u8]) -> Vec<u8> {
    compress_parts(codec, &[(data, 1)])
}

/// Repeats each `chunk` `times` times and compresses the concatenation as one stream. For gzip, LZ4 and zstd, the
/// uncompressed input is never fully in memory.
pub fn compress_parts(codec: i16, parts: &[(&[u8], usize)]) -> Vec<u8> {
    const IN_MEMORY: &str = "writing to memory does not fail";
    match codec {
        GZIP => {
            let mut w = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::new(6));
            write_parts(&mut w, parts);
            w.finish().expect(IN_MEMORY)
        }
        SNAPPY => xerial(&parts.iter().flat_map(|(chunk, times)| chunk.repeat(*times)).collect::<Vec<u8>>()),
        LZ4 => {
            let mut w = lz4_flex::frame::FrameEncoder::new(Vec::new());
            write_parts(&mut w, parts);
            w.finish().expect(IN_MEMORY)
        }
        ZSTD => {
            let mut w = zstd::stream::write::Encoder::new(Vec::new(), 3).expect(IN_MEMORY);
            write_parts(&mut w, parts);
            w.finish().expect(IN_MEMORY)
        }
        _ => parts.iter().flat_map(|(chunk, times)| chunk.repeat(*times)).collect(),
    }
}

fn write_parts(w: &mut impl Write, parts: &[(&[u8], usize)]) {
    for (chunk, times) in parts {
        for _ in 0..*times {
            w.write_all(chunk).expect("writing to memory does not fail");
        }
    }
}

/// The xerial stream header: magic, version 1, compatible version 1.
pub const XERIAL_MAGIC: [u8; 16] = [0x82, b'S', b'N', b'A', b'P', b'P', b'Y', 0, 0, 0, 0, 1, 0, 0, 0, 1];

fn xerial(data: &[u8]) -> Vec<u8> {
    let mut out = XERIAL_MAGIC.to_vec();
    for block in data.chunks(32 << 10) {
        let compressed =
            snap::raw::Encoder::new().compress_vec(block).expect("a block of 32 KiB is within snappy's limit");
        out.extend_from_slice(&(compressed.len() as u32).to_be_bytes());
        out.extend_from_slice(&compressed);
    }
    out
}

/// Compresses `data` as a single Snappy block without xerial framing.
pub fn raw_snappy(data: &[u8]) -> Vec<u8> {
    snap::raw::Encoder::new().compress_vec(data).expect("test data is within snappy's limit")
}
