//! Limits stop their owners alone, and the accounts agree with the leases.

use std::fs;
use std::path::Path;
use std::time::Duration;

use nbos::client::{Client, Execute, Resource, UsageQuery, UsageRow};
use nbos_integration::{Cluster, LONG, Person, SHORT, Shape, eventually, holds};

async fn cluster(extra: &str) -> Cluster {
    Cluster::shaped(Shape {
        extra: extra.to_owned(),
        ..Shape::default()
    })
    .await
}

/// Returns when the use of this person's limit is as wanted.
async fn uses(person: &Person, resource: Resource, wanted: impl Fn(u64) -> bool) {
    holds(&format!("the accounts have the {resource:?}"), LONG, async || {
        let limits = person.client.limits(None).await.expect("the limits");
        limits
            .iter()
            .any(|limit| limit.resource == resource && limit.used.is_some_and(&wanted))
    })
    .await;
}

async fn rows(client: &Client, by: &str) -> Vec<UsageRow> {
    eventually("the accounts answer", SHORT, async || {
        client.usage(by, &UsageQuery::default()).await.ok()
    })
    .await
    .rows
}

#[tokio::test]
async fn heavy_limits_on_kernels_and_gpus_hold_over_all_gateways_and_the_accounts_outlive_the_cluster() {
    let limits = "[{ kernels = 1 }, { group = 'vision', gpus = 2 }, { user = 'carl', gpu_hours = 0.0003 }]";
    let mut cluster = cluster(&format!(
        "[users]\ngroups.vision = ['ada', 'bob']\nlimits = {limits}\n[prices]\ngpu_hour = 3600\n"
    ))
    .await;
    let (ada, bob, carl) = tokio::join!(
        Person::at(&cluster, "h1", "ada"),
        Person::at(&cluster, "h2", "bob"),
        Person::at(&cluster, "h3", "carl")
    );
    let create = async |node| {
        Person::at(&cluster, node, "dora")
            .await
            .http
            .send("POST", "/api/kernels", b"")
            .await
            .status
    };
    let mut statuses = futures_util::future::join_all(["h1", "h2", "h3"].map(create)).await;
    statuses.sort_unstable();
    assert_eq!(statuses, [201, 403, 403]);

    let ((_, mut hers), (bobs, mut his), (_, mut carls)) =
        tokio::join!(ada.opens("a"), bob.opens("b"), carl.opens("c"));
    let refused = hers.fails("%%gpu 3\npass").await.evalue;
    assert!(
        refused.contains("NB0640") && refused.contains("3 of the 2 GPUs at once of group vision"),
        "{refused}"
    );
    let long = Execute::new("%%gpu 2\nimport os, time\nwhile not os.path.exists('go'): time.sleep(0.05)");
    let waiting = async {
        uses(&bob, Resource::Gpus, |gpus| gpus == 2).await;
        his.run(&Execute::new("%%gpu 1\nimport os; assert os.path.exists('../ada/go')"))
            .await
    };
    let beside = async {
        holds("bob waits", LONG, async || {
            bobs.record().await.resources.awaited.is_some()
        })
        .await;
        let outcome = carls.run(&Execute::new("%%gpu 1\nimport time; time.sleep(4)")).await;
        fs::write(cluster.path("users/ada/go"), "").expect("a file");
        outcome
    };
    let (first, second, third) = tokio::join!(hers.run(&long), waiting, beside);
    assert!(
        first.is_ok() && second.is_ok() && third.is_ok(),
        "{first:?} {second:?} {third:?}"
    );
    assert!(
        second
            .stderr()
            .contains("[NB0641] waiting for GPUs: other cells have 2 of the 2"),
        "{}",
        second.stderr()
    );
    holds("all leases have ended", SHORT, async || {
        cluster
            .client()
            .usage_records(&UsageQuery::default())
            .await
            .is_ok_and(|records| records.len() == 3)
    })
    .await;
    let refused = carls.fails("%%gpu 1\npass").await.evalue;
    assert!(
        refused.contains("of the 0:00:01 GPU-hours in seven days of user carl"),
        "{refused}"
    );
    carls.ok("without_a_gpu = 1").await;

    for (person, outcome, gpus) in [(&ada, &first, 2.0), (&bob, &second, 1.0), (&carl, &third, 1.0)] {
        let held = outcome.metadata["nbos"]["held_us"]
            .as_f64()
            .expect("the reply's own figure")
            / 1e6;
        let own = rows(&person.client, "user").await;
        assert!(
            own.len() == 1 && (own[0].gpu_seconds / gpus - held).abs() < 0.5,
            "{held}: {own:?}"
        );
        assert!((own[0].cost - own[0].gpu_seconds).abs() < 1e-6);
    }
    assert!(rows(&bob.client, "user").await[0].waited_seconds >= 4.0);
    let before = rows(&cluster.client(), "group").await;
    assert_eq!((before[0].name.as_str(), before[0].leases), ("vision", 2));
    cluster.kill_9_everything().await;
    cluster.up().await;
    assert_eq!(rows(&cluster.client(), "group").await, before);
    fs::write(
        cluster.path("past.csv"),
        cluster.nbos(&["usage", "--since", "7d", "--records"]).await.stdout,
    )
    .expect("a file");
    let simulated = cluster.nbos_alone(&["sim", "--trace", "past.csv"]).await;
    assert_eq!(simulated.code, Some(0), "{}", simulated.stderr);
}

fn bytes_below(dir: &Path) -> u64 {
    let sizes = fs::read_dir(dir)
        .into_iter()
        .flatten()
        .flatten()
        .map(|entry| match entry.metadata() {
            Ok(found) if found.is_file() => found.len(),
            _ => bytes_below(&entry.path()),
        });
    sizes.sum()
}

#[tokio::test]
async fn heavy_a_full_quota_stops_its_owner_alone_and_a_deleted_kernels_chunks_go_within_a_minute() {
    const MIB: u64 = 1 << 20;
    let cluster = cluster(&format!("[[users.limits]]\nstored_bytes = {}\n", 20 * MIB)).await;
    let (ada, bob) = (
        Person::at(&cluster, "h1", "ada").await,
        Person::at(&cluster, "h2", "bob").await,
    );
    let ((kernel, mut hers), (bobs, mut his)) = tokio::join!(ada.opens("a"), bob.opens("b"));
    let make = |name: &str, mib: u64| format!("import random; {name} = random.Random('{name}').randbytes({mib} << 20)");
    let near = hers
        .run(&Execute::new(format!("{}\n{}", make("common", 5), make("own", 12))))
        .await;
    assert!(
        near.is_ok() && near.stderr().contains("[NB0642] 17.0 of the 20.0 MiB"),
        "{near:?}"
    );
    for mib in [4, 200] {
        let refused = hers.fails(&make("more", mib)).await.evalue;
        assert!(
            refused.contains("NB0640") && refused.contains("20.0 MiB of stored variables of user ada"),
            "{refused}"
        );
    }
    let on_disks = || ["h1", "h2", "h3"].map(|node| bytes_below(&cluster.node_dir(node).join("objects")) / MIB);
    assert!(on_disks().iter().all(|mib| *mib < 100), "{:?}", on_disks());
    his.ok(&make("common", 5)).await;
    hers.ok("assert len(own) == 12 << 20; del own").await;
    uses(&ada, Resource::StoredBytes, |bytes| bytes / MIB == 5).await;
    hers.ok(&make("more", 4)).await;

    kernel.delete().await;
    uses(&ada, Resource::StoredBytes, |bytes| bytes == 0).await;
    holds("only bob's chunks are left", Duration::from_secs(60), async || {
        on_disks() == [5; 3]
    })
    .await;
    // Hosts that had acknowledged the same bytes before the sweep have to get them again.
    let home = bobs.executor().await;
    his.ok(&make("own", 12)).await;
    let _gone = cluster.node(&home).kill_for_good().await;
    let mut again = bobs.program(cluster.client());
    again
        .ok("assert own == random.Random('own').randbytes(12 << 20) and len(common) == 5 << 20")
        .await;
}

#[tokio::test]
async fn heavy_the_first_cell_of_a_kernel_near_the_limit_says_so() {
    let cluster = cluster("[[users.limits]]\nkernels = 2\n").await;
    let ada = Person::at(&cluster, "h1", "ada").await;
    for (name, warning) in [
        ("a.ipynb", ""),
        ("b.ipynb", "[NB0642] 2 of the 2 kernels of user ada are in use\n"),
    ] {
        let (_, mut cells) = ada.opens(name).await;
        for told in [warning, ""] {
            assert_eq!(cells.run(&Execute::new("pass")).await.stderr(), told);
        }
    }
}
