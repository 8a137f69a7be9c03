//! Where requests stand in a host's line for its GPUs.

use std::fmt;

/// Who waits for devices of a host.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Line {
    pub requests: u32,
    /// Devices that they want, all together.
    pub devices: u32,
}

/// Where a request stands in the line of one host.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Place {
    /// 1 is next. It can grow: users with less recent GPU time come before.
    pub position: u32,
    /// How many requests wait.
    pub waiting: u32,
    /// How many devices this one asks for.
    pub wanted: u32,
    /// Free devices with enough memory. They are too few, or reserved for an earlier request.
    pub free: u32,
    /// Such devices that others hold.
    pub lent: u32,
    /// Such devices that are being freed of their last holder.
    pub clearing: u32,
    /// Such devices that are quarantined or failed.
    pub broken: u32,
}

impl fmt::Display for Place {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            position,
            waiting,
            wanted,
            free,
            lent,
            clearing,
            broken,
        } = self;
        write!(f, "number {position} of {waiting} in line for {wanted} GPU")?;
        if *wanted != 1 {
            f.write_str("s")?;
        }
        write!(f, ": {lent} lent, {free} free")?;
        if *clearing > 0 {
            write!(f, ", {clearing} being cleared")?;
        }
        if *broken > 0 {
            write!(f, ", {broken} out of order")?;
        }
        Ok(())
    }
}
