//! The campaign: a few rounds in every run of the tests, and as many as `just campaign` asks for.

use std::path::Path;
use std::time::Duration;

use nbos_integration::{Campaign, Isolation, this_test};

/// With the start and the last round, the short form takes about half a minute.
const SHORT_FORM: Duration = Duration::from_secs(20);

fn number(variable: &str) -> Option<u64> {
    Some(std::env::var(variable).ok()?.parse().expect("a number"))
}

#[tokio::test]
async fn random_cells_and_faults_lose_nothing() {
    let has_namespaces = Isolation::is_possible() && Path::new("/dev/loop-control").exists();
    if !has_namespaces {
        println!("no full or stalled disks and no cut networks: they need root, nftables and loop devices");
    } else if Isolation::with_common_processes(&this_test()) == Isolation::Done {
        return;
    }
    let campaign = Campaign {
        lasts: number("NBOS_MINUTES").map_or(SHORT_FORM, |minutes| Duration::from_secs(minutes * 60)),
        spared_rounds: number("NBOS_SPARED").unwrap_or(0),
        has_namespaces,
    };
    Box::pin(campaign.run()).await;
}
