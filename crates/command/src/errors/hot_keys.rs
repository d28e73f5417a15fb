//! The error replies of HOTKEYS.

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum HotKeysError {
    #[error("ERR hotkey tracking session already in progress")]
    Started,
    #[error("ERR hotkey tracking session in progress, stop tracking first")]
    NotStopped,
    #[error("ERR METRICS parameter is required")]
    NoMetrics,
    #[error("ERR METRICS count must be > 0 and <= 2")]
    MetricCount,
    #[error("ERR METRICS count does not match number of metric types provided")]
    TooFewMetrics,
    #[error("ERR METRICS {0} defined more than once!")]
    RepeatedMetric(&'static str),
    #[error("ERR METRICS no valid metrics passed. Supported: CPU|NET")]
    UnknownMetrics,
    #[error("ERR COUNT must be between 1 and 64")]
    Count,
    #[error("ERR DURATION must be between 1 and 1000000")]
    Duration,
    #[error("ERR SAMPLE ratio must be positive")]
    Sample,
    #[error("ERR SLOTS parameter cannot be used in non-cluster mode")]
    SlotsWithoutCluster,
    #[error("ERR SLOTS parameter already specified")]
    RepeatedSlots,
    #[error("ERR SLOTS count must be between 1 and 16384")]
    SlotCount,
    #[error("ERR not enough slot numbers provided")]
    TooFewSlots,
    #[error("ERR Invalid or out of range slot")]
    InvalidSlot,
    #[error("ERR duplicate slot number")]
    RepeatedSlot,
    #[error("ERR syntax error")]
    Syntax,
}
