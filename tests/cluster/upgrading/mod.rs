//! Rolling upgrades from the last release, and the data that earlier releases stored.

mod earlier_binaries;
mod early_fills;
mod pairs;
mod rising;
mod stored_by_0_5;
mod stored_by_0_6;
mod stored_by_0_7;
mod stored_by_0_8;
mod stored_data;
mod upgrades;
