//! Generates requests that are as large as the broker accepts from the layout of a request.
//!
//! A layout lists the fields of a request, separated by spaces:
//!
//! | Field | Meaning |
//! |---|---|
//! | `[ ... ]`, `( ... )` | An array of structures, or of plain values |
//! | `empty`, `all` | An empty array, or a null array |
//! | `i8:N`, `i16:N`, `i32:N`, `i64:N`, `text:TEXT`, `null` | A constant number or string |
//! | `index` | The position in the innermost array |
//! | `topic`, `group`, `name` | The topic, the group or an unused name for that position |
//! | `separators` | A name that spells the position in periods and underscores |
//! | `list`, `pattern` | A comma-separated list, or a regular expression that is slow to compile |
//! | `bytes`, `batch`, `bomb` | 32 bytes, a small record batch, or a batch that decompresses to 30 MiB |

use std::sync::LazyLock;

use chronik_protocol::api::request_header_version;

use crate::support::batch::Batch;
use crate::support::codec::ZSTD;
use crate::support::conn::frame;
use crate::support::enc::Enc;

const MAX_STRING_BYTES: usize = i16::MAX as usize;

static BATCH: LazyLock<Vec<u8>> = LazyLock::new(|| Batch::one(b"v").encode());
static BOMB: LazyLock<Vec<u8>> = LazyLock::new(|| Batch::one(&vec![0; 30 << 20]).compressed(ZSTD).encode());

/// The size of the largest request to generate.
#[derive(Clone, Copy)]
pub struct Size {
    pub fields: usize,
    pub bytes: usize,
}

/// The way in which one array of a layout is filled. All other arrays have one element.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Fill {
    /// The elements are identical.
    Repeated,
    /// The elements are distinct. They name the topics and groups that exist, and then unknown ones.
    Distinct,
    /// The elements are distinct, and their strings have the maximum length.
    LongElements,
    /// The elements are distinct, and the strings outside the array have the maximum length.
    LongSurroundings,
}

impl Fill {
    pub const ALL: [Fill; 4] = [Fill::Repeated, Fill::Distinct, Fill::LongElements, Fill::LongSurroundings];
}

/// A request layout, with the array to enlarge.
#[derive(Clone, Copy, Debug)]
pub struct Shape {
    pub api: i16,
    pub version: i16,
    pub layout: &'static str,
    /// The position of the array's opening bracket among the fields of `layout`, or `None` to enlarge no array.
    pub array: Option<usize>,
    pub fill: Fill,
}

/// Returns every combination of an array and a fill. For a layout without arrays, only the strings vary.
pub fn shapes(api: i16, version: i16, layout: &'static str) -> Vec<Shape> {
    let arrays = layout.split(' ').enumerate().filter(|(_, field)| matches!(*field, "[" | "("));
    let with_array = arrays.flat_map(|(position, _)| Fill::ALL.map(|fill| (Some(position), fill)));
    let all = [(None, Fill::Distinct), (None, Fill::LongSurroundings)].into_iter().chain(with_array);
    all.map(|(array, fill)| Shape { api, version, layout, array, fill }).collect()
}

impl Shape {
    /// Returns the shape that enlarges the first array of `layout`, if there is one.
    pub fn distinct(api: i16, version: i16, layout: &'static str) -> Shape {
        let array = layout.split(' ').position(|field| matches!(field, "[" | "("));
        Shape { api, version, layout, array, fill: Fill::Distinct }
    }

    /// Returns the number of elements with which the request reaches `size`, which is at least 1.
    pub fn max_elements(&self, size: Size) -> usize {
        // The element at this position has names that are as long as any.
        const SAMPLE: usize = 1_000_000;
        let (base, one) = (self.write(0..0), self.write(SAMPLE..SAMPLE + 1));
        let (base_bytes, one_bytes) = (base.out.done().len(), one.out.done().len());
        let fit = |limit: usize, base, one: usize| limit.saturating_sub(base).checked_div(one - base).unwrap_or(1);
        fit(size.fields, base.fields, one.fields).min(fit(size.bytes, base_bytes, one_bytes)).max(1)
    }

    /// Returns the request frame whose array has the elements at these positions.
    pub fn frame(&self, elements: std::ops::Range<usize>) -> Vec<u8> {
        frame(&self.write(elements).out.done())
    }

    fn write(&self, elements: std::ops::Range<usize>) -> Writer<'_> {
        let is_flexible = request_header_version(self.api, self.version) == Some(2);
        let header = Enc::new(false).i16(self.api).i16(self.version).i32(1).str("worst-case").done();
        let (out, layout) = (Enc::new(is_flexible).raw(&header).end(), self.layout.split(' ').collect());
        let mut writer = Writer { shape: self, layout, elements, is_flexible, out, fields: 0 };
        writer.write_fields(0, 0, false);
        writer.put(Enc::end);
        writer
    }
}

struct Writer<'a> {
    shape: &'a Shape,
    layout: Vec<&'static str>,
    elements: std::ops::Range<usize>,
    is_flexible: bool,
    out: Enc,
    /// The number of fields written, as the broker counts them.
    fields: usize,
}

impl Writer<'_> {
    fn put(&mut self, write: impl FnOnce(Enc) -> Enc) {
        self.out = write(std::mem::take(&mut self.out));
        self.fields += 1;
    }

    /// Writes the fields from `position` to the end of their array. `index` is the position of the element.
    fn write_fields(&mut self, mut position: usize, index: usize, is_inside: bool) {
        while let Some(&field) = self.layout.get(position).filter(|field| !matches!(**field, "]" | ")")) {
            match field {
                "[" | "(" => position = self.write_array(position, is_inside),
                _ => self.write_value(field, index, is_inside),
            }
            position += 1;
        }
    }

    /// Writes the array that opens at `position`, and returns the position of its closing bracket.
    fn write_array(&mut self, position: usize, is_inside: bool) -> usize {
        let is_enlarged = self.shape.array == Some(position);
        let elements = if is_enlarged { self.elements.clone() } else { 0..1 };
        self.put(|out| out.arr(elements.len()));
        for index in elements {
            let index = if self.shape.fill == Fill::Repeated { 0 } else { index };
            self.write_fields(position + 1, index, is_inside || is_enlarged);
            if self.is_flexible && self.layout[position] == "[" {
                self.put(Enc::end);
            }
        }
        let mut depth = 0;
        let closes = |at: &usize| {
            depth +=
                i32::from(matches!(self.layout[*at], "[" | "(")) - i32::from(matches!(self.layout[*at], "]" | ")"));
            depth == 0
        };
        (position..).find(closes).expect("the brackets should be balanced")
    }

    fn write_value(&mut self, field: &str, index: usize, is_inside: bool) {
        let is_long = self.shape.fill == if is_inside { Fill::LongElements } else { Fill::LongSurroundings };
        let (kind, constant) = field.split_once(':').unwrap_or((field, ""));
        let number = || constant.parse::<i64>().expect("the constant should be a number");
        let mut text = match kind {
            "i8" => return self.put(|out| out.i8(number() as i8)),
            "i16" => return self.put(|out| out.i16(number() as i16)),
            "i32" => return self.put(|out| out.i32(number() as i32)),
            "i64" => return self.put(|out| out.i64(number())),
            "index" => return self.put(|out| out.i32(index as i32)),
            "empty" => return self.put(|out| out.arr(0)),
            "all" => return self.put(Enc::null_arr),
            "null" => return self.put(|out| out.opt_str(None)),
            "bytes" => return self.put(|out| out.opt_bytes(Some(&[7; 32]))),
            "batch" => return self.put(|out| out.opt_bytes(Some(&BATCH))),
            "bomb" => return self.put(|out| out.opt_bytes(Some(&BOMB))),
            "text" => constant.to_owned(),
            "topic" | "group" | "name" => format!("{kind}-{index}"),
            "separators" => format!("{index:020b}").replace('0', ".").replace('1', "_") + &index.to_string(),
            "list" if is_long => (0..6_000).map(|number| format!("{number},")).collect(),
            "pattern" if is_long => r"(?i)\p{Any}{0}".repeat(2_000),
            "list" | "pattern" => "delete".to_owned(),
            _ => panic!("unknown field {field}"),
        };
        if is_long {
            text.insert_str(0, &"x".repeat(MAX_STRING_BYTES - text.len()));
        }
        self.put(|out| out.str(&text));
    }
}
