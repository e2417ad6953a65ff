//! Draws SVG images. They have no background, and their colours can be read on white and on black.

use ottla_bench_harness::broker::Kind;

/// The width of every image.
pub const WIDTH: f64 = 760.0;
/// The colour of text and axes.
pub const INK: &str = "#7a828c";

/// A position: x and y, from the top left.
pub type Point = (f64, f64);

/// The colour of a broker.
pub fn colour(kind: Kind) -> &'static str {
    match kind {
        Kind::Kafka => "#d97a1e",
        Kind::KafkaFlush => "#9a6fd8",
        Kind::Ottla => "#1a9e96",
        Kind::Floor => "#59a14f",
        _ => "#4a8fe0",
    }
}

/// An image that is being drawn.
pub struct Svg(String);

impl Svg {
    /// An image with a title at its top.
    pub fn new(height: f64, title: &str) -> Svg {
        Svg(format!(
            "<svg xmlns=\"http://www.w3.org/2000/svg\" width=\"{WIDTH}\" height=\"{height}\" \
             viewBox=\"0 0 {WIDTH} {height}\" font-family=\"sans-serif\" font-size=\"13\" fill=\"{INK}\">\n\
             <text x=\"8\" y=\"20\" font-size=\"15\" font-weight=\"bold\">{}</text>\n",
            escape(title)
        ))
    }

    /// Text whose middle is at the height of the point. `anchor` is `start`, `middle` or `end`.
    pub fn text(&mut self, (x, y): Point, anchor: &str, text: &str) {
        let y = y + 4.5;
        let text = escape(text);
        self.0 += &format!("<text x=\"{x:.1}\" y=\"{y:.1}\" text-anchor=\"{anchor}\">{text}</text>\n");
    }

    /// A horizontal bar between two values of x, whose middle is at `y`.
    pub fn bar(&mut self, (from, to): (f64, f64), y: f64, colour: &str) {
        let x = from.min(to);
        let y = y - 6.0;
        let width = (to - from).abs().max(1.0);
        self.0 += &format!(
            "<rect x=\"{x:.1}\" y=\"{y:.1}\" width=\"{width:.1}\" height=\"12\" fill=\"{colour}\"/>\n"
        );
    }

    /// A line through the points.
    pub fn line(&mut self, points: &[Point], colour: &str, width: f64) {
        let points = Vec::from_iter(points.iter().map(|(x, y)| format!("{x:.1},{y:.1}"))).join(" ");
        self.0 += &format!(
            "<polyline points=\"{points}\" fill=\"none\" stroke=\"{colour}\" stroke-width=\"{width}\"/>\n"
        );
    }

    /// A dot.
    pub fn dot(&mut self, (x, y): Point, colour: &str) {
        self.0 += &format!("<circle cx=\"{x:.1}\" cy=\"{y:.1}\" r=\"3\" fill=\"{colour}\"/>\n");
    }

    /// The names of colours, in a line below the title.
    pub fn legend(&mut self, entries: impl IntoIterator<Item = (&'static str, String)>) {
        let mut x = 8.0;
        for (colour, name) in entries {
            self.bar((x, x + 12.0), 42.0, colour);
            self.text((x + 18.0, 42.0), "start", &name);
            x += 44.0 + 7.0 * name.len() as f64;
        }
    }

    /// The text of the file.
    pub fn finish(self) -> String {
        self.0 + "</svg>\n"
    }
}

fn escape(text: &str) -> String {
    text.replace('&', "&amp;").replace('<', "&lt;")
}
