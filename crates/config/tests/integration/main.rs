//! Tests of parsing, validating and describing settings.

mod describe;
mod images;
mod protection;
mod settings;
mod sources;
mod table;
