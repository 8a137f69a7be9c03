//! The reports of `nbos backup`, `nbos restore` and `nbos recover`.

use indicatif::HumanBytes;
use nbos_backup::{Backup, Progress, Restored, Written};
use nbos_protocol::Refusal;
use nbos_protocol::backup::{Fate, Recovered};

use super::bar::bar;

/// Shows the step of a long command on a terminal. A log gets nothing, because there is a step for each chunk.
pub(crate) struct Spinner;

impl Spinner {
    pub(crate) async fn during<T>(work: impl AsyncFnOnce(Progress<'_>) -> T) -> T {
        let bar = bar(0, "{spinner} {msg}  {elapsed}");
        let outcome = work(&|step| bar.iter().for_each(|bar| bar.set_message(step.clone()))).await;
        bar.iter().for_each(indicatif::ProgressBar::finish_and_clear);
        outcome
    }
}

pub(crate) fn listed(name: &str, backup: &Result<Backup, Refusal>) -> String {
    match backup {
        Ok(backup) if backup.gaps.is_empty() => format!("{name}  {}", size(backup)),
        Ok(backup) => format!("{name}  {}; {} parts are missing", size(backup), backup.gaps.len()),
        Err(refusal) => format!("{name}  {refusal}"),
    }
}

pub(crate) fn taken(backup: &Backup, written: Written) -> String {
    let (name, bytes) = (&backup.name, HumanBytes(written.bytes));
    let first = format!(
        "backup {name}: {}; wrote {} chunks, {bytes}\n",
        size(backup),
        written.chunks
    );
    first + &remarks(backup)
}

pub(crate) fn verified(backup: &Backup, bytes: u64) -> String {
    let (name, bytes) = (&backup.name, HumanBytes(bytes));
    format!(
        "backup {name} is intact: {}, {bytes}\n{}",
        size(backup),
        remarks(backup)
    )
}

pub(crate) fn restored(backup: &Backup, outcome: &Restored) -> String {
    if outcome.was_done {
        return format!("backup {} is restored already\n", backup.name);
    }
    let first = format!("restored backup {}: {}\n", backup.name, size(backup));
    let kept = lines("kept the file that was there", &outcome.kept);
    first + &remarks(backup) + &kept + &lines("not restored", &outcome.failures)
}

pub(crate) fn recovered(lost: &[String], outcome: &Recovered) -> String {
    let lost = lost.join(" and ");
    let mut text = format!("the cluster goes on without {lost}\n");
    for group in &outcome.groups {
        let what = match group.as_str() {
            "control" => {
                "changes of kernels, tokens, shares and settings; revoke again the tokens that you revoked last"
            }
            "accounts" => "records of usage",
            _ => "changes of files and packages, and the content of files that only they had",
        };
        text += &format!("may be missing, if only {lost} had them: the last {what}\n");
    }
    for it in &outcome.kernels {
        let (name, id) = (&it.kernel.name, &it.kernel.id);
        text += &match &it.fate {
            Fate::GoesOn { execution_count, lacks } => {
                let chunks = (*lacks > 0).then(|| format!(", and {lacks} chunks of its large variables are not here"));
                let chunks = chunks.unwrap_or_default();
                format!("{name} goes on after cell [{execution_count}]: any later cell is missing{chunks}\n")
            }
            Fate::Lost => format!("{name} is lost: `nbos restore PLACE --kernel {id}` brings it back from a backup\n"),
            Fate::Failed(why) => format!("{name} does not go on yet: {why}\n"),
        };
    }
    text
}

fn size(backup: &Backup) -> String {
    format!("{} sessions, {} files", backup.sessions(), backup.files())
}

fn remarks(backup: &Backup) -> String {
    lines("note", &backup.notes) + &lines("not in the backup", &backup.gaps)
}

fn lines(title: &str, items: &[String]) -> String {
    items.iter().map(|item| format!("{title}: {item}\n")).collect()
}
