//! Long trainings with the real libraries.

mod checkpoints;
mod frameworks;
mod notebooks;
mod save_points;
