//! The table of the book's page of benchmarks. Each part adds its rows while it runs.

use std::time::Duration;

use parking_lot::Mutex;

static ROWS: Mutex<Vec<String>> = Mutex::new(Vec::new());

/// A measured value.
#[derive(Clone, Copy)]
pub(crate) enum Figure {
    Time(Duration),
    /// A number, and its unit.
    Amount(f64, &'static str),
}

impl Figure {
    fn number(self) -> f64 {
        match self {
            Self::Time(time) => time.as_secs_f64(),
            Self::Amount(number, _) => number,
        }
    }
}

impl std::fmt::Display for Figure {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let (number, unit) = match *self {
            Self::Time(time) if time.as_millis() < 100 => (time.as_secs_f64() * 1e3, "ms"),
            Self::Time(time) => (time.as_secs_f64(), "s"),
            Self::Amount(number, unit) => (number, unit),
        };
        let decimals = usize::from(number < 100.0) + usize::from(number < 10.0);
        write!(f, "{number:.decimals$} {unit}")
    }
}

/// The aim for knot's figure, divided by that of its peer.
#[derive(Clone, Copy)]
pub(crate) enum Aim {
    AtLeast(f64),
    AtMost(f64),
    /// An aim for the figure itself.
    Below(Figure),
    None,
}

/// Prints a row, and adds it to the table. A ratio that misses its aim is bold.
pub(crate) fn row(label: &str, ours: Figure, (peer, theirs): (&str, Figure), aim: Aim) {
    let ratio = ours.number() / theirs.number();
    let (is_met, aim) = match aim {
        Aim::AtLeast(aim) => (ratio >= aim, format!("≥ {aim}")),
        Aim::AtMost(aim) => (ratio <= aim, format!("≤ {aim}")),
        Aim::Below(aim) => (ours.number() <= aim.number(), format!("≤ {aim}")),
        Aim::None => (true, String::new()),
    };
    let bold = if is_met { "" } else { "**" };
    let row = format!("| {label} | {ours} | {peer}: {theirs} | {bold}{ratio:.2}{bold} | {aim} |");
    println!("{row}");
    ROWS.lock().push(row);
}

/// Like [`row`], for two times.
pub(crate) fn times(label: &str, ours: Duration, (peer, theirs): (&str, Duration), aim: Aim) {
    row(label, Figure::Time(ours), (peer, Figure::Time(theirs)), aim);
}

pub(crate) fn print() {
    println!(
        "| | knot | Compared with | Ratio | Aim |\n|---|---|---|---|---|\n{}",
        ROWS.lock().join("\n")
    );
}
