//! The types of values and search, among the other features and against models.

mod bitmaps;
mod blocking;
mod bloom_model;
mod cuckoo_and_count_min;
mod further_types;
mod hybrid_search;
mod idempotent_producers;
mod json_and_bloom;
mod json_model;
mod json_paths;
mod long_queries;
mod long_work;
mod rules_across_slots;
mod search;
mod time_series;
mod time_series_labels;
mod vector_sets;
