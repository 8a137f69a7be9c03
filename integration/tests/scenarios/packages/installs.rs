//! Packages are built, installed outside the checkout, and used. They are built without optimisation, to save time.

use crate::platforms::sites::play;

#[tokio::test]
async fn heavy_the_wheel_runs_the_main_job_and_backs_up_to_s3() {
    play("from_wheel").await;
}

#[tokio::test]
async fn heavy_cargo_installs_from_git_a_program_that_runs_the_main_job() {
    play("from_git").await;
}

#[tokio::test]
async fn heavy_one_recipe_builds_all_packages_with_checksums() {
    play("release").await;
}

#[tokio::test]
async fn heavy_two_first_starts_share_a_cache_without_flock() {
    play("without_flock").await;
}
