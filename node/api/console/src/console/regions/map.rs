//! The picture of the regions and the connections between them. Pure.
//!
//! The regions lie on an ellipse, in the order of the report and beginning at the left, so that nothing moves when the
//! page refreshes. They are in the middle of the picture, which is only as high as they need. A program that reads the
//! page aloud gets the facts of the regions as one text; those of the connections are in the table below the picture.

use crate::console::parts::{Tone, counted};
use maud::{Html, html};
use std::f64::consts::PI;

/// The largest number of regions that fit. One alone needs no picture.
pub(super) const MOST_PLACES: usize = 8;

/// Size of the picture. The style sheet scales it.
const WIDTH: f64 = 960.0;
const HEIGHT: f64 = 600.0;
const COMPACT_WIDTH: f64 = 720.0;
/// Size of a region.
const PLACE_WIDTH: f64 = 200.0;
const PLACE_HEIGHT: f64 = 116.0;
/// Free space at the edges of the picture.
const MARGIN: f64 = 10.0;
const LABEL_HEIGHT: f64 = 28.0;
/// Points of a line at which its label may lie, the best one first.
const LABEL_POINTS: [f64; 7] = [0.5, 0.42, 0.58, 0.34, 0.66, 0.26, 0.74];
/// Longest name in its normal width. Longer ones are condensed, and the longest ones are cut.
const NORMAL_NAME: usize = 13;
const LONGEST_NAME: usize = 24;

/// A region.
pub(super) struct MapPlace<'r> {
    pub(super) name: &'r str,
    pub(super) tone: Tone,
    /// How many of its nodes answer.
    pub(super) nodes: String,
    /// How many blobs its failure would destroy. `None`: it has failed already.
    pub(super) lost_blobs: Option<u64>,
    pub(super) has_leader: bool,
}

impl MapPlace<'_> {
    /// What its failure would destroy, with its class.
    fn risk(&self) -> Option<(&'static str, String)> {
        Some(match self.lost_blobs? {
            0 => ("soft", "nothing at risk".to_owned()),
            blobs => (Tone::Warning.class(), format!("{} at risk", counted(blobs, "blob"))),
        })
    }
}

/// The connection between two regions.
pub(super) struct MapLink {
    /// Positions of the regions in the list.
    pub(super) ends: [usize; 2],
    pub(super) tone: Tone,
    pub(super) text: String,
}

/// A rectangle around its centre.
#[derive(Clone, Copy, Debug)]
struct MapArea {
    x: f64,
    y: f64,
    width: f64,
    height: f64,
}

impl MapArea {
    const fn left(self) -> f64 {
        self.x - self.width / 2.0
    }

    const fn top(self) -> f64 {
        self.y - self.height / 2.0
    }

    fn overlaps(self, other: Self) -> bool {
        (self.x - other.x).abs() < f64::midpoint(self.width, other.width)
            && (self.y - other.y).abs() < f64::midpoint(self.height, other.height)
    }

    fn is_inside(self) -> bool {
        self.left() >= 0.0
            && self.top() >= 0.0
            && self.x <= WIDTH - self.width / 2.0
            && self.y <= HEIGHT - self.height / 2.0
    }
}

/// Draws at most [`MOST_PLACES`] regions.
pub(super) fn map(places: &[MapPlace<'_>], links: &[MapLink]) -> Html {
    draw(places, links, &place_areas(places.len()), WIDTH)
}

/// Draws two or three regions closer together, so that they are readable in half of a page.
pub(super) fn compact_map(places: &[MapPlace<'_>], links: &[MapLink]) -> Html {
    let centres: &[(f64, f64)] = match places.len() {
        2 => &[(245.0, 300.0), (715.0, 300.0)],
        3 => &[(245.0, 300.0), (715.0, 210.0), (715.0, 390.0)],
        _ => return map(places, links),
    };
    let areas = centres.iter().map(|&(x, y)| MapArea { x, y, width: PLACE_WIDTH, height: PLACE_HEIGHT });
    draw(places, links, &areas.collect::<Vec<_>>(), COMPACT_WIDTH)
}

fn draw(places: &[MapPlace<'_>], links: &[MapLink], areas: &[MapArea], width: f64) -> Html {
    let top = areas.iter().map(|area| area.top()).fold(HEIGHT, f64::min) - MARGIN;
    let view = format!("{} {top} {width} {}", (WIDTH - width) / 2.0, HEIGHT - 2.0 * top);
    // Without a closing tag, a browser would put the next element of a picture into this one.
    html! {
        svg.map.compact[width < WIDTH] viewBox=(view) role="img" aria-label=(description(places)) {
            @for link in links {
                @let [from, to] = link.ends.map(|end| areas[end]);
                line class={ "link " (link.tone.class()) } x1=(from.x) y1=(from.y) x2=(to.x) y2=(to.y) {}
            }
            @for (place, area) in places.iter().zip(areas) { (draw_place(place, *area)) }
            @for (area, text) in labels(areas, links) {
                rect.label x=(area.left()) y=(area.top()) width=(area.width) height=(area.height) rx="8" {}
                text x=(area.x) y=(area.y) text-anchor="middle" dominant-baseline="central" { (text) }
            }
        }
    }
}

fn draw_place(place: &MapPlace<'_>, area: MapArea) -> Html {
    let name: String = place.name.chars().take(LONGEST_NAME).collect();
    let width = (name.chars().count() > NORMAL_NAME).then_some(PLACE_WIDTH - 24.0);
    // Without the line of the leader, the others move to the middle.
    let top = area.top() + if place.has_leader { 0.0 } else { 10.0 };
    html! {
        rect class={ "place " (place.tone.class()) } x=(area.left()) y=(area.top()) width=(area.width)
            height=(area.height) rx="12" {}
        text.name x=(area.x) y=(top + 32.0) text-anchor="middle" textLength=[width] lengthAdjust="spacingAndGlyphs" {
            (name)
        }
        text.soft x=(area.x) y=(top + 56.0) text-anchor="middle" { (place.nodes) }
        @if let Some((class, risk)) = place.risk() {
            text class=(class) x=(area.x) y=(top + 78.0) text-anchor="middle" { (risk) }
        }
        @if place.has_leader { text x=(area.x) y=(top + 100.0) text-anchor="middle" { "leader" } }
    }
}

/// The facts of the regions as a text.
fn description(places: &[MapPlace<'_>]) -> String {
    let place = |place: &MapPlace<'_>| {
        let risk = place.risk().map(|(_, risk)| format!(", {risk}")).unwrap_or_default();
        format!("{}: {}{risk}{}", place.name, place.nodes, if place.has_leader { ", leader" } else { "" })
    };
    format!("Map of the regions. {}", places.iter().map(place).collect::<Vec<_>>().join("; "))
}

fn place_areas(count: usize) -> Vec<MapArea> {
    let (radius_x, radius_y) = ((WIDTH - PLACE_WIDTH) / 2.0 - MARGIN, (HEIGHT - PLACE_HEIGHT) / 2.0 - MARGIN);
    let area = |at: usize| {
        let angle = PI + 2.0 * PI * at as f64 / count as f64;
        MapArea {
            x: (WIDTH / 2.0 + radius_x * angle.cos()).round(),
            y: (HEIGHT / 2.0 + radius_y * angle.sin()).round(),
            width: PLACE_WIDTH,
            height: PLACE_HEIGHT,
        }
    };
    let areas: Vec<MapArea> = (0..count).map(area).collect();
    // Of an odd number of regions, none is at the right end of the ellipse.
    let left = areas.iter().map(|area| area.x).fold(WIDTH, f64::min);
    let right = areas.iter().map(|area| area.x).fold(0.0, f64::max);
    let shift = ((WIDTH - left - right) / 2.0).round();
    areas.into_iter().map(|area| MapArea { x: area.x + shift, ..area }).collect()
}

/// Places the labels on their lines where they cover neither a region nor each other, first those that need attention.
/// With many regions, some do not fit and are left out.
fn labels<'l>(places: &[MapArea], links: &'l [MapLink]) -> Vec<(MapArea, &'l str)> {
    let (mut taken, mut labels) = (places.to_vec(), Vec::new());
    let (idle, others): (Vec<&MapLink>, Vec<&MapLink>) = links.iter().partition(|link| link.tone == Tone::Idle);
    for link in others.into_iter().chain(idle) {
        let [from, to] = link.ends.map(|end| places[end]);
        let label = |point: f64| MapArea {
            x: (from.x + (to.x - from.x) * point).round(),
            y: (from.y + (to.y - from.y) * point).round(),
            width: label_width(link.tone),
            height: LABEL_HEIGHT,
        };
        let is_free = |area: &MapArea| area.is_inside() && !taken.iter().any(|other| area.overlaps(*other));
        if let Some(area) = LABEL_POINTS.into_iter().map(label).find(is_free) {
            taken.push(area);
            labels.push((area, link.text.as_str()));
        }
    }
    labels
}

/// Width for the longest text of a connection like this one: labels stay where they are when their numbers change.
const fn label_width(tone: Tone) -> f64 {
    match tone {
        // `84 ms · 1.2 GB on its way`
        Tone::Busy => 240.0,
        // `no answer`
        Tone::Bad => 104.0,
        // `84 ms`
        Tone::Good | Tone::Warning | Tone::Idle => 84.0,
    }
}

#[cfg(test)]
mod tests {
    use super::{MOST_PLACES, MapArea, MapLink, MapPlace, Tone, labels, map, place_areas};

    fn links(regions: usize, tone: Tone) -> Vec<MapLink> {
        let pairs = (0..regions).flat_map(|from| (from + 1..regions).map(move |to| [from, to]));
        pairs.map(|ends| MapLink { ends, tone, text: "84 ms".to_owned() }).collect()
    }

    fn check_free(areas: &[MapArea]) {
        for (at, area) in areas.iter().enumerate() {
            assert!(area.is_inside(), "{area:?}");
            assert!(!areas[..at].iter().any(|other| area.overlaps(*other)), "{area:?} in {areas:?}");
        }
    }

    #[test]
    fn regions_and_labels_cover_nothing_and_are_inside_the_picture() {
        for regions in 2..=MOST_PLACES {
            for tone in [Tone::Idle, Tone::Busy, Tone::Bad] {
                let (mut areas, links) = (place_areas(regions), links(regions, tone));
                let labels = labels(&areas, &links);
                assert!(regions > 4 || labels.len() == links.len(), "{regions} regions: {labels:?}");
                areas.extend(labels.into_iter().map(|(area, _)| area));
                check_free(&areas);
            }
        }
    }

    #[test]
    fn the_picture_is_as_high_as_its_regions_and_they_are_in_the_middle() {
        for (regions, view) in [(2, "0 232 960 136"), (3, "0 31 960 538"), (4, "0 0 960 600")] {
            let areas = place_areas(regions);
            let left = areas.iter().map(|area| area.left()).fold(f64::INFINITY, f64::min);
            let right = areas.iter().map(|area| 960.0 - area.left() - area.width).fold(f64::INFINITY, f64::min);
            assert!((left - right).abs() <= 1.0, "{regions} regions: {left} {right}");
            let places = (0..regions).map(|_| MapPlace {
                name: "eu",
                tone: Tone::Good,
                nodes: String::new(),
                lost_blobs: None,
                has_leader: false,
            });
            let picture = map(&places.collect::<Vec<_>>(), &[]).into_string();
            assert!(picture.contains(&format!("viewBox=\"{view}\"")), "{picture}");
        }
    }

    #[test]
    fn labels_that_need_attention_come_first() {
        let mut links = links(MOST_PLACES, Tone::Idle);
        // Between neighbours, eight regions leave no room for labels.
        let across = links.iter_mut().find(|link| link.ends == [3, 7]).expect("all regions are connected");
        (across.tone, across.text) = (Tone::Bad, "no answer".to_owned());
        assert_eq!(labels(&place_areas(MOST_PLACES), &links)[0].1, "no answer");
    }

    #[test]
    fn the_picture_has_words_for_everything_that_its_colours_say() {
        let place = |name, tone, nodes: &str, lost_blobs| MapPlace {
            name,
            tone,
            nodes: nodes.to_owned(),
            lost_blobs,
            has_leader: name == "eu",
        };
        let long = "x".repeat(63);
        let places = [
            place("eu", Tone::Good, "2 of 2 nodes", Some(1_204)),
            place("us\"><script>", Tone::Bad, "0 of 1 nodes", None),
            place(&long, Tone::Good, "1 of 1 nodes", Some(0)),
        ];
        let picture = map(&places, &links(3, Tone::Busy)).into_string();
        assert!(picture.contains("eu: 2 of 2 nodes, 1,204 blobs at risk, leader; us&quot;"), "{picture}");
        assert!(picture.contains("class=\"place bad\"") && picture.contains(">0 of 1 nodes</text>"), "{picture}");
        assert!(picture.contains("class=\"link busy\" x1=\"203\" y1=\"300\""), "{picture}");
        assert!(picture.contains("text class=\"warning\"") && picture.matches("nothing at risk</text>").count() == 1);
        assert!(picture.contains(&format!("textLength=\"176\" lengthAdjust=\"spacingAndGlyphs\">{}<", &long[..24])));
        assert!(!picture.contains("<script") && !picture.contains("style="), "{picture}");
    }
}
