//! Tests of frames, messages and record batches.

mod codec;
mod frames;
mod messages;
mod records_codecs;
mod records_markers;
mod records_mutations;
mod records_produce;
mod records_retain;
mod records_support;
mod records_walk;
