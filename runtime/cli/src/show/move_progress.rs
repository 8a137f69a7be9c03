//! Replicas on their way.

use std::time::Duration;

use indicatif::ProgressBar;

use super::bar::bar;

/// A spinner on a terminal, a line a change elsewhere; both on standard error.
#[derive(Debug, Default)]
pub(crate) struct MoveProgress {
    bar: Option<ProgressBar>,
    last: String,
}

impl MoveProgress {
    pub(crate) fn new() -> Self {
        Self {
            bar: bar(0, "{spinner} {msg}  {elapsed}"),
            last: String::new(),
        }
    }

    pub(crate) fn say(&mut self, text: String) {
        if text == self.last {
            return;
        }
        match &self.bar {
            Some(bar) => bar.set_message(text.clone()),
            None => eprintln!("{text}"),
        }
        self.last = text;
    }

    /// Waits for `work`, and meanwhile says every so often what `look` finds. A look that fails is made up for by the next.
    pub(crate) async fn during<T>(
        work: impl Future<Output = T>,
        every: Duration,
        look: impl AsyncFn() -> Option<String>,
    ) -> T {
        let (mut work, mut progress) = (std::pin::pin!(work), Self::new());
        loop {
            if let Ok(outcome) = tokio::time::timeout(every, &mut work).await {
                progress.finish();
                return outcome;
            }
            look().await.into_iter().for_each(|text| progress.say(text));
        }
    }

    /// Leaves the screen to what follows.
    pub(crate) fn finish(&self) {
        if let Some(bar) = &self.bar {
            bar.finish_and_clear();
        }
    }
}
