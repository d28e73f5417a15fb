//! Rolling upgrades from earlier releases, and the data that those stored.

mod level_3_writes;
mod level_8_writes;
mod pairs;
mod stored_by_0_5;
mod stored_by_0_6;
mod stored_by_0_7;
mod stored_data;
mod upgrades;
