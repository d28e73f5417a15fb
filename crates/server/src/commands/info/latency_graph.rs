//! LATENCY GRAPH: an event's spikes side by side as text, the latest last, drawn as Redis draws them.
//!
//! Below each spike stands, from top to bottom, how long ago it was.

use crate::stats::{LatencySample, LatencySeries};

/// Spikes side by side; those that follow go below.
const COLUMNS: usize = 80;
/// Lines of a spike.
const LINES: usize = 4;
/// The top of a spike, by how far it reaches into its line.
const TOPS: [char; 3] = ['_', 'o', '#'];

/// `None` if there are no samples. `now_seconds` is Unix time.
pub fn draw(event: &str, series: &LatencySeries, now_seconds: i64) -> Option<String> {
    let durations = || series.samples.iter().map(|sample| sample.ms);
    let low = durations().min()?;
    let high = durations().max()?;
    let mut graph = format!("{event} - high {high} ms, low {low} ms (all time high {} ms)\n", series.max_ms);
    graph.push_str(&"-".repeat(COLUMNS));
    graph.push('\n');
    let spikes: Vec<Vec<char>> = series.samples.iter().map(|sample| spike(sample, low, high, now_seconds)).collect();
    for (index, spikes) in spikes.chunks(COLUMNS).enumerate() {
        if index > 0 {
            graph.push('\n');
        }
        for line in 0..spikes.iter().map(Vec::len).max().unwrap_or(0) {
            graph.extend(spikes.iter().map(|spike| spike.get(line).copied().unwrap_or(' ')));
            graph.push('\n');
        }
    }
    Some(graph)
}

/// One column, from top to bottom.
fn spike(sample: &LatencySample, low: u64, high: u64, now_seconds: i64) -> Vec<char> {
    let steps = LINES * TOPS.len();
    let step = (sample.ms - low).saturating_mul(steps as u64) / (high - low).max(1);
    let step = usize::try_from(step).unwrap_or(usize::MAX).min(steps - 1);
    let letter = |line: usize| match step.checked_sub((LINES - 1 - line) * TOPS.len()) {
        Some(height) => TOPS.get(height).copied().unwrap_or('|'),
        None => ' ',
    };
    (0..LINES).map(letter).chain([' ']).chain(age(now_seconds - sample.at_seconds).chars()).collect()
}

fn age(seconds: i64) -> String {
    match seconds {
        ..60 => format!("{seconds}s"),
        60..3_600 => format!("{}m", seconds / 60),
        3_600..86_400 => format!("{}h", seconds / 3_600),
        86_400.. => format!("{}d", seconds / 86_400),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn series(samples: impl IntoIterator<Item = (i64, u64)>) -> LatencySeries {
        let samples = samples.into_iter().map(|(at_seconds, ms)| LatencySample { at_seconds, ms }).collect();
        LatencySeries { samples, max_ms: 60 }
    }

    #[test]
    fn a_graph_is_the_one_that_redis_draws() {
        let spikes = [(92, 2), (93, 5), (94, 9), (95, 30), (96, 60), (97, 15), (98, 3)];
        let rule = "-".repeat(COLUMNS);
        let expected = [
            "command - high 60 ms, low 2 ms (all time high 60 ms)",
            &rule,
            "    #  ",
            "    |  ",
            "   #|  ",
            "__o||#_",
            "       ",
            "8765432",
            "sssssss",
            "",
        ];
        assert_eq!(draw("command", &series(spikes), 100), Some(expected.join("\n")));
        assert_eq!(draw("command", &series([]), 100), None);
    }

    #[test]
    fn what_is_too_wide_goes_on_below() {
        let hourly = (0..=COLUMNS as i64).map(|hour| (hour * 3_600, 7));
        let graph = draw("commit", &series(hourly), 90 * 3_600).expect("there are samples");
        let lines: Vec<&str> = graph.lines().collect();
        assert_eq!(lines[5], "_".repeat(COLUMNS));
        // From three days to eleven hours ago.
        assert!(lines[7].starts_with('3') && lines[8].starts_with('d') && lines[9].ends_with('h'), "{graph}");
        assert_eq!(lines[10..], ["", " ", " ", " ", "_", " ", "1", "0", "h"], "{graph}");
    }
}
