//! Draws grouped horizontal bar charts as SVG.

use plotters::prelude::*;
use plotters::style::text_anchor::{HPos, Pos, VPos};

use crate::run::Failed;

// The layout, in pixels.
const WIDTH: i32 = 800;
const MARGIN: i32 = 16;
const HEADER_HEIGHT: i32 = 68;
const BAR_HEIGHT: i32 = 18;
const GROUP_GAP: i32 = 14;
const BAR_START: i32 = 280;
const MAX_BAR_LENGTH: i32 = 430;
const MAX_LEGEND_ENTRY_WIDTH: i32 = 220;

/// The name and the color of the bars that have the same position in each group.
pub type Series = (&'static str, RGBColor);

/// A labeled group of bars, with one value and its caption for each series.
pub struct Group {
    pub label: String,
    pub bars: Vec<(f64, String)>,
}

/// Returns the SVG text of a chart. All bars share one linear scale that starts at zero.
pub fn bar_chart(title: &str, series: &[Series], groups: &[Group]) -> Result<String, Failed> {
    let legend_entry_width = MAX_LEGEND_ENTRY_WIDTH.min(WIDTH / series.len().max(1) as i32);
    let group_height = BAR_HEIGHT * series.len() as i32 + GROUP_GAP;
    let height = HEADER_HEIGHT + group_height * groups.len() as i32;
    let largest =
        groups.iter().flat_map(|group| &group.bars).map(|(value, _)| *value).fold(f64::MIN_POSITIVE, f64::max);
    let font = |size: i32| TextStyle::from(("sans-serif", size)).pos(Pos::new(HPos::Left, VPos::Center));
    let mut svg = String::new();
    let mut draw = || -> Result<(), Box<dyn std::error::Error>> {
        let area = SVGBackend::with_string(&mut svg, (WIDTH as u32, height as u32)).into_drawing_area();
        let bar = |x: i32, y: i32, length: i32, color: RGBColor, caption: &str| {
            area.draw(&Rectangle::new([(x, y + 1), (x + length, y + BAR_HEIGHT - 1)], color.filled()))?;
            area.draw_text(caption, &font(15), (x + length + 6, y + BAR_HEIGHT / 2))
        };
        area.fill(&WHITE)?;
        area.draw_text(title, &font(19), (MARGIN, MARGIN))?;
        for (index, &(name, color)) in (0..).zip(series) {
            bar(MARGIN + index * legend_entry_width, 2 * MARGIN, BAR_HEIGHT, color, name)?;
        }
        for (index, group) in (0..).zip(groups) {
            let top = HEADER_HEIGHT + index * group_height;
            area.draw_text(&group.label, &font(15), (MARGIN, top + (group_height - GROUP_GAP) / 2))?;
            for (row, ((value, caption), &(_, color))) in (0..).zip(group.bars.iter().zip(series)) {
                let length = (value / largest * f64::from(MAX_BAR_LENGTH)).ceil() as i32;
                bar(BAR_START, top + row * BAR_HEIGHT, length, color, caption)?;
            }
        }
        Ok(area.present()?)
    };
    draw().map_err(|e| Failed(format!("cannot draw the chart {title:?}: {e}")))?;
    Ok(svg)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bar_lengths_are_proportional_to_their_values() {
        let groups = [Group { label: "a & b".into(), bars: vec![(2.0, "2".into()), (1.0, "1".into())] }];
        let svg = bar_chart("title", &[("x", RED), ("y", BLUE)], &groups).expect("can be drawn");
        for length in [MAX_BAR_LENGTH, MAX_BAR_LENGTH / 2] {
            assert!(svg.contains(&format!("width=\"{length}\"")), "{svg}");
        }
        assert!(svg.contains("a &amp; b"), "{svg}");
    }
}
