//! Released items that working code no longer uses. They keep their paths and their behaviour.

mod start;

pub use self::start::{Gateway, GatewayExtras, GatewayOptions};
