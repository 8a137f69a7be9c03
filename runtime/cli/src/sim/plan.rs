//! Which cells a simulation is about, and what it is to try on them.

use std::path::Path;
use std::str::FromStr;
use std::time::Duration;

use nbos_sim::internal::{Habits, Rates};
use nbos_sim::{Costs, Policy, Preset, Prices, Setting, Sweep, Times, Workload, find};
use nbos_trace::{Session, Window, read};

use super::error::Error;

/// More would not fit into anybody's patience.
const MAX_SEEDS: u64 = 100_000;

/// What the user asked for, as it was written.
#[derive(Clone, Debug)]
pub struct Wanted<'a> {
    pub trace: &'a Path,
    pub start_min: f64,
    /// To the end of the trace otherwise.
    pub hours: Option<f64>,
    /// How many times faster than the trace.
    pub speed: f64,
    /// All if there are none.
    pub policies: &'a [String],
    pub seeds: Seeds,
    pub hosts_max: u32,
    pub times: Times,
    pub preset: Preset,
    /// `NAME=VALUE`.
    pub costs: &'a [String],
    pub prices: &'a [String],
}

/// Everything that is needed to simulate.
#[derive(Clone, Debug)]
pub struct Plan {
    workload: Workload,
    policies: Vec<Policy>,
    seeds: Vec<u64>,
    times: Times,
    setting: Setting,
    /// Cells that ask for more GPUs than a host has, and get as many.
    pub limited: usize,
}

/// Seeds one after the other: `A..B` without B, or `A..=B` with it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Seeds {
    first: u64,
    count: u64,
}

impl Plan {
    /// Checks everything before it reads the trace. Its GPUs computed only for this share (0 to 1) of the time for which they were held.
    ///
    /// # Errors
    /// [`Error`], or the trace's own.
    pub fn computing(wanted: &Wanted<'_>, share: f64) -> anyhow::Result<Self> {
        let start = time("start-min", "minutes", wanted.start_min, 60.0)?;
        let length = wanted
            .hours
            .map(|hours| time("hours", "hours", hours, 3_600.0))
            .transpose()?;
        if !(wanted.speed.is_finite() && wanted.speed > 0.0) {
            return Err(Error::Speed(wanted.speed).into());
        }
        let policies = find(wanted.policies).map_err(Error::from)?;
        let mut setting = Setting {
            window_start_min: wanted.start_min,
            hours: 0.0,
            hosts_max: wanted.hosts_max,
            costs: Costs::new(wanted.preset),
            prices: Prices::default(),
        };
        let mut rates = Rates::new(wanted.preset);
        for text in wanted.costs {
            let (name, value) = named(text)?;
            rates.set(&mut setting.costs, name, value).map_err(Error::from)?;
        }
        for text in wanted.prices {
            let (name, value) = named(text)?;
            setting.prices.set(name, value).map_err(Error::from)?;
        }
        let sessions = read(wanted.trace)?;
        let last_min = last_submission(&sessions).as_secs() / 60;
        let end = length.map_or(Duration::MAX, |length| start.saturating_add(length));
        let sessions = sessions.into_iter().map(|mut session| {
            session.compute_only(share);
            session
        });
        let mut workload = Workload::cut(sessions, Window { start, end });
        if workload.cells() == 0 {
            return Err(Error::NothingToDo { last_min }.into());
        }
        workload.habits().rates = rates;
        workload.speed_up(wanted.speed);
        let lasts = wanted.hours.map(|hours| hours / wanted.speed);
        setting.hours = lasts.unwrap_or_else(|| workload.lasts_ms() as f64 / 3.6e6);
        Ok(Self {
            limited: workload.limit_gpus(setting.costs.gpus_per_host as u16),
            workload,
            policies,
            seeds: wanted.seeds.numbers().collect(),
            times: wanted.times,
            setting,
        })
    }

    pub(crate) fn habits(&mut self) -> &mut Habits {
        self.workload.habits()
    }

    pub fn sweep(&self) -> Sweep<'_> {
        Sweep {
            workload: &self.workload,
            policies: &self.policies,
            seeds: &self.seeds,
            times: self.times,
            setting: self.setting,
        }
    }

    /// Whether any session has a second cell: only between two cells can its GPUs be lent to others.
    pub fn has_pauses(&self) -> bool {
        self.workload.cells() > self.workload.sessions()
    }

    pub fn runs(&self) -> usize {
        self.policies.len() * self.seeds.len()
    }
}

impl Seeds {
    pub fn one(seed: u64) -> Self {
        Self { first: seed, count: 1 }
    }

    pub fn numbers(self) -> impl Iterator<Item = u64> {
        (0..self.count).map(move |offset| self.first + offset)
    }
}

impl FromStr for Seeds {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let wrong = || "not A..B (up to B, without it) or A..=B (with it)".to_owned();
        let (first, last) = text.split_once("..").ok_or_else(wrong)?;
        let (last, more) = last.strip_prefix('=').map_or((last, 0), |last| (last, 1));
        let number = |text: &str| text.parse::<u64>().map_err(|_| wrong());
        let (first, last) = (number(first)?, number(last)?);
        let count = last.checked_sub(first).map_or(0, |count| count.saturating_add(more));
        match count {
            0 => Err("there is no seed in it".to_owned()),
            1..=MAX_SEEDS => Ok(Self { first, count }),
            _ => Err(format!("{count} seeds are too many; {MAX_SEEDS} at most")),
        }
    }
}

fn time(option: &'static str, unit: &'static str, value: f64, seconds: f64) -> Result<Duration, Error> {
    Duration::try_from_secs_f64(value * seconds).map_err(|_| Error::Time { option, unit, value })
}

fn named(text: &str) -> Result<(&str, &str), Error> {
    text.split_once('=').ok_or_else(|| Error::NoValue(text.to_owned()))
}

fn last_submission(sessions: &[Session]) -> Duration {
    let cells = sessions.iter().filter_map(|session| session.cells.last());
    cells.map(|cell| cell.submit).max().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn wanted(trace: &Path) -> Wanted<'_> {
        Wanted {
            trace,
            start_min: 0.0,
            hours: None,
            speed: 1.0,
            policies: &[],
            seeds: Seeds::one(1),
            hosts_max: 10,
            times: Times::AsRecorded,
            preset: Preset::Measured,
            costs: &[],
            prices: &[],
        }
    }

    #[test]
    fn seeds_are_a_range() {
        let seeds = |text: &str| text.parse::<Seeds>().map(|seeds| seeds.numbers().collect::<Vec<_>>());
        assert_eq!(seeds("3..6"), Ok(vec![3, 4, 5]));
        assert_eq!(seeds("3..=4"), Ok(vec![3, 4]));
        assert_eq!(seeds("18446744073709551615..=18446744073709551615"), Ok(vec![u64::MAX]));
        for text in ["", "3", "3..3", "4..3", "a..b", "..", "0..18446744073709551615"] {
            assert!(seeds(text).is_err(), "{text}");
        }
    }

    #[test]
    fn mistakes_are_told_before_the_trace_is_read() {
        let nowhere = Path::new("/no/such/trace.csv");
        let error = |wanted: Wanted<'_>| Plan::new(&wanted).unwrap_err().to_string();
        let texts = |text: &str| vec![text.to_owned()];
        assert_eq!(
            error(Wanted {
                start_min: -1.0,
                ..wanted(nowhere)
            }),
            "--start-min must be a number of minutes of at least 0, not -1"
        );
        assert!(
            error(Wanted {
                hours: Some(f64::NAN),
                ..wanted(nowhere)
            })
            .starts_with("--hours must be")
        );
        assert_eq!(
            error(Wanted {
                speed: 0.0,
                ..wanted(nowhere)
            }),
            "--speed must be a number above 0, not 0"
        );
        let policies = texts("best");
        assert!(
            error(Wanted {
                policies: &policies,
                ..wanted(nowhere)
            })
            .starts_with("no policy is called `best`")
        );
        let costs = texts("bind");
        assert_eq!(
            error(Wanted {
                costs: &costs,
                ..wanted(nowhere)
            }),
            "bind is not NAME=VALUE"
        );
        let prices = texts("gpu=1");
        assert!(
            error(Wanted {
                prices: &prices,
                ..wanted(nowhere)
            })
            .starts_with("no price is called `gpu`")
        );
        assert_eq!(error(wanted(nowhere)), "cannot read the trace /no/such/trace.csv");
    }

    #[test]
    fn a_window_needs_cells() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), "num_gpu,submit_time,duration\n1,5,2\n16,90,60\n").unwrap();
        let late = Wanted {
            start_min: 91.0,
            ..wanted(file.path())
        };
        let error = Plan::new(&late).unwrap_err();
        assert!(error.to_string().ends_with("the last one is at minute 90"), "{error}");
        let plan = Plan::new(&wanted(file.path())).unwrap();
        assert_eq!(
            (plan.limited, plan.setting.hours, plan.runs()),
            (1, 2.5, plan.policies.len())
        );
        let fast = Wanted {
            speed: 60.0,
            hours: Some(3.0),
            ..wanted(file.path())
        };
        let plan = Plan::new(&fast).unwrap();
        assert_eq!((plan.setting.hours, plan.workload.tasks()[0].submit_ms), (0.05, 5_000));
    }
}
