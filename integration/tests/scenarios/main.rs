//! Real clusters on this machine, used as people use them and broken as machines break.
//!
//! All scenarios are one program, so that they are linked once. Each folder has one subject. A scenario whose name begins with
//! `heavy_` runs only in `.ci/run --all`.

mod cells;
mod cli;
mod corpus;
mod embedding;
mod faults;
mod files;
mod gpus;
mod history;
mod jupyter;
mod kernels;
mod manual;
mod operations;
mod packages;
mod platforms;
mod reference;
mod releases;
mod repository;
mod scheduling;
mod security;
mod state;
mod support;
mod training;
