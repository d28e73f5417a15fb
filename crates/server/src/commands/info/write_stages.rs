//! The stages of sampled writes, as LATENCY HISTOGRAM and LATENCY DOCTOR show them.

use std::time::Duration;

use kvorum_runtime::metrics::{LatencyCounts, WriteStage, WriteStages};

const TOTAL: &str = "total";

/// The histograms, named like the subcommands of a command `write`.
pub fn histograms(stages: &WriteStages) -> impl Iterator<Item = (String, LatencyCounts)> {
    rows(stages).map(|(name, counts)| (format!("write|{name}"), counts))
}

/// A table of the stages. Empty if no write has been sampled.
pub fn table(stages: &WriteStages) -> String {
    let count = stages.of_total().total();
    if count == 0 {
        return String::new();
    }
    let with_total = |percent| {
        let means = stages.means_from(percent);
        means.into_iter().chain([means.iter().sum()])
    };
    let line = |((name, counts), means): ((&str, LatencyCounts), (Duration, Duration))| {
        let [p50, p99] = [50.0, 99.0].map(|percent| Duration::from_micros(counts.percentile_us(percent)));
        let [p50, p99, mean, slowest] = [p50, p99, means.0, means.1].map(|time| time.as_secs_f64() * 1000.0);
        format!("{name:<6}{p50:>10.3}{p99:>10.3}{mean:>10.3}{slowest:>12.3}\n")
    };
    let lines: String = rows(stages).zip(with_total(0.0).zip(with_total(99.0))).map(line).collect();
    format!("\nStages of {count} sampled writes, in ms:\nstage        p50       p99      mean  slowest 1%\n{lines}")
}

fn rows(stages: &WriteStages) -> impl Iterator<Item = (&'static str, LatencyCounts)> {
    WriteStage::ALL.into_iter().map(|stage| (stage.name(), stages.of_stage(stage))).chain([(TOTAL, stages.of_total())])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_table_has_a_line_for_each_stage_and_their_total() {
        let stages = WriteStages::default();
        assert_eq!(table(&stages), "");
        stages.record([100, 1000, 200, 10, 20].map(Duration::from_micros));
        stages.record([100, 9000, 200, 10, 20].map(Duration::from_micros));
        let expected = "
Stages of 2 sampled writes, in ms:
stage        p50       p99      mean  slowest 1%
queue      0.111     0.111     0.100       0.100
sync       1.023    10.239     5.000       9.000
peers      0.223     0.223     0.200       0.200
apply      0.011     0.011     0.010       0.010
reply      0.023     0.023     0.020       0.020
total      1.535    10.239     5.330       9.330
";
        assert_eq!(table(&stages), expected);
    }
}
