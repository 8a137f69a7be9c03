//! The cost of save points to a training, and the cost of a lost host with them: `just bench-save-points`.

use std::time::Duration;

use nbos_integration::{Kill, ResNet, Run, facts, python_with_torch, write_results};

/// Each training has as many steps as take this long.
const TRAINING: Duration = Duration::from_secs(55);
const TRIAL_STEPS: u32 = 30;
/// The machine's speed drifts, so the trainings with and without save points take turns.
const ROUNDS: usize = 3;

#[tokio::main]
async fn main() {
    let facts = facts("just bench-save-points");
    let mut resnet = ResNet::start(python_with_torch("python-tests").expect("a Python with torch")).await;
    let trial = resnet.plain(TRIAL_STEPS.into()).await;
    let steps = TRAINING.div_duration_f64((trial.took - trial.paused) / TRIAL_STEPS) as u64;
    let (mut plain, mut saving) = (Vec::new(), Vec::new());
    for _ in 0..ROUNDS {
        plain.push(resnet.plain(steps).await);
        saving.push(resnet.saving(steps, &[]).await);
    }
    let killed = resnet.saving(steps, &[steps / 4, steps / 2, steps * 3 / 4]).await;
    let are_same = plain.iter().chain(&saving).all(|run| run.weights == killed.weights);
    plain.sort_by_key(|run| run.took);
    saving.sort_by_key(|run| run.took);
    let [fastest, slowest] = [0, ROUNDS - 1].map(|at| plain[at].took.as_secs_f64());
    let (plain, saving) = (&plain[ROUNDS / 2], &saving[ROUNDS / 2]);

    let percent = |part: f64, whole: Duration| 100.0 * part / whole.as_secs_f64();
    let more = |of: fn(&Run) -> Duration| percent(of(saving).as_secs_f64() - of(plain).as_secs_f64(), plain.took);
    let of_kills = |of: fn(&Kill) -> Duration| killed.kills.iter().map(|kill| of(kill).as_secs_f64()).collect();
    let (slower, spread) = (more(|run| run.took), percent(slowest - fastest, plain.took));
    let whole = match (slower - 3.0).abs() > spread {
        true => verdict(slower <= 3.0),
        false => "**not shown**: the ordinary loop varies by more",
    };
    let rows = [
        row("work lost with each kill, s", of_kills(|kill| kill.lost), 15.0),
        row("from each kill to the next step, s", of_kills(|kill| kill.stood), 5.0),
        format!("| slower when nothing fails, % | {slower:.1} | at most 3 | {whole} |\n"),
        row("pauses for save points alone, %", vec![more(|run| run.paused)], 3.0),
    ];
    let text = format!(
        "# Save points, measured\n\n\
         ResNet-18 (11.7 million parameters) with SGD and momentum trains on one thread of the processor: {steps} steps, which\n\
         take {fastest:.0} to {slowest:.0} s in an ordinary loop. That loop and `steps(…, resume=True)` take turns {ROUNDS} times, and their\n\
         medians are compared. In a last run the node is killed three times. The three nodes share one machine, so the\n\
         standbys' work competes with the training.\n\n{facts}\n\
         | what | measured | target | |\n|---|---|---|---|\n{}\
         | weights of all runs | {} | the same, bit for bit | {} |\n",
        rows.concat(),
        if are_same { "the same" } else { "different" },
        verdict(are_same),
    );
    write_results("save-points.md", &text);
}

fn row(what: &str, figures: Vec<f64>, most: f64) -> String {
    let is_met = figures.iter().all(|figure| *figure <= most);
    let figures: Vec<String> = figures.into_iter().map(|figure| format!("{figure:.1}")).collect();
    format!(
        "| {what} | {} | at most {most} | {} |\n",
        figures.join(", "),
        verdict(is_met)
    )
}

fn verdict(is_met: bool) -> &'static str {
    if is_met { "met" } else { "**missed**" }
}
