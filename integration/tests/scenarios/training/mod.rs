//! Long trainings with the real libraries.

mod checkpoints;
mod notebooks;
mod save_points;
