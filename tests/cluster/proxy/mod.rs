//! `kvorum proxy`: a node without data beside the application.

mod members;
mod mixed_pipelines;
mod serving;
mod settings;
