//! What a provider pays and earns.

use serde::Serialize;

use crate::run::{Run, gpu_hours};

/// Multiples of what one GPU costs its provider for an hour. All but the memory of our standby are assumptions to be set.
#[derive(Clone, Copy, Debug, PartialEq, Serialize)]
pub struct Prices {
    /// What a GPU of a host costs for an hour: the unit, unless the user names another.
    pub host_gpu_hour: f64,
    /// What a user pays for an hour of a GPU that he holds: under a reservation all the time, else while his cells run.
    pub gpu_hour: f64,
    /// What he pays for an hour of a replica that stands by.
    pub standby_hour: f64,
    /// What a GiB of a host's memory costs for an hour.
    pub gib_hour: f64,
    /// MiB that a standby of ours takes; see `docs/internals/results/start.md`.
    pub standby_mib: f64,
    /// MiB that one takes which holds everything that the executor does: 52 of a kernel (`main-job.md`) and a state of 185 MB.
    pub copy_mib: f64,
}

/// In the unit of [`Prices`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize)]
pub struct Bill {
    /// `host-hours · GPUs of a host · host_gpu_hour`.
    pub cost: f64,
    /// `GPU-hours held · gpu_hour + replica-hours on standby · standby_hour`.
    pub revenue: f64,
    /// What is left of the revenue, in percent of it; none without revenue.
    pub margin_pct: Option<f64>,
    /// What standbys would cost more if they held copies: `replica-hours on standby · (copy_mib − standby_mib) / 1024 · gib_hour`.
    pub standby_memory_saved: f64,
}

/// No price has that name, or its value is none.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PriceError {
    #[error("no price is called `{name}`; there are {}", FIELDS.map(|field| field.0).join(", "))]
    Unknown { name: String },
    #[error("{name} is `{value}`, not a number from 0 to a million")]
    Value { name: String, value: String },
}

type Field = (&'static str, fn(&mut Prices) -> &mut f64);

const FIELDS: [Field; 6] = [
    ("host-gpu-hour", |prices| &mut prices.host_gpu_hour),
    ("gpu-hour", |prices| &mut prices.gpu_hour),
    ("standby-hour", |prices| &mut prices.standby_hour),
    ("gib-hour", |prices| &mut prices.gib_hour),
    ("standby-mib", |prices| &mut prices.standby_mib),
    ("copy-mib", |prices| &mut prices.copy_mib),
];

impl Default for Prices {
    fn default() -> Self {
        Self {
            host_gpu_hour: 1.0,
            gpu_hour: 1.5,
            standby_hour: 0.05,
            gib_hour: 0.001,
            standby_mib: 28.0,
            copy_mib: 228.0,
        }
    }
}

impl Prices {
    /// Sets one of them: `gpu-hour=2`.
    ///
    /// # Errors
    /// [`PriceError`] says which names there are, or what the value should be.
    pub fn set(&mut self, name: &str, value: &str) -> Result<(), PriceError> {
        let unknown = || PriceError::Unknown { name: name.to_owned() };
        let (_, field) = FIELDS.iter().find(|field| field.0 == name).ok_or_else(unknown)?;
        let parsed = value.parse().ok().filter(|value| (0.0..=1e6).contains(value));
        *field(self) = parsed.ok_or_else(|| PriceError::Value {
            name: name.to_owned(),
            value: value.to_owned(),
        })?;
        Ok(())
    }

    /// All of them with their names, as [`Prices::set`] takes them.
    pub fn figures(&self) -> Vec<(&'static str, f64)> {
        let mut copy = *self;
        FIELDS.iter().map(|(name, field)| (*name, *field(&mut copy))).collect()
    }

    pub fn bill(&self, run: &Run) -> Bill {
        let standby_hours = run.standby_us as f64 / 3_600e6;
        let cost = run.provisioned_gpu_hours() * self.host_gpu_hour;
        let revenue = gpu_hours(run.held) * self.gpu_hour + standby_hours * self.standby_hour;
        Bill {
            cost,
            revenue,
            margin_pct: (revenue > 0.0).then(|| (revenue - cost) / revenue * 100.0),
            standby_memory_saved: standby_hours * (self.copy_mib - self.standby_mib) / 1_024.0 * self.gib_hour,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::run::Provisioned;

    #[test]
    fn a_bill_adds_up() {
        const HOUR: u64 = 3_600_000_000;
        let run = Run {
            held: u128::from(10 * HOUR),
            standby_us: u128::from(20 * HOUR),
            provisioned: vec![Provisioned {
                from_us: 0,
                to_us: 2 * HOUR,
                gpus: 8,
            }],
            ended_us: HOUR,
            ..Run::default()
        };
        let mut prices = Prices::default();
        prices.set("standby-hour", "0.25").unwrap();
        prices.set("standby-mib", "22").unwrap();
        prices.set("copy-mib", "1046").unwrap();
        let bill = prices.bill(&run);
        assert_eq!((bill.cost, bill.revenue, bill.margin_pct), (8.0, 20.0, Some(60.0)));
        assert!((bill.standby_memory_saved - 0.02).abs() < 1e-12);
        let error = |name, value| Prices::default().set(name, value).unwrap_err().to_string();
        assert!(error("price", "1").starts_with("no price is called `price`; there are host-gpu-hour, "));
        assert_eq!(
            error("gpu-hour", "-1"),
            "gpu-hour is `-1`, not a number from 0 to a million"
        );
    }
}
