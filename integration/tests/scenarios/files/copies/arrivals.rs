//! Files that arrive during the cell that deletes them.

use nbos_integration::{Hosts, LONG, holds};
use serde_json::json;

use super::{Gateway, is_done, project};

#[tokio::test]
async fn heavy_a_file_that_arrives_during_the_cell_that_deletes_it_stays_deleted() {
    if is_done() {
        return;
    }
    let hosts = Hosts::with_disks(50).await;
    let ([a, b, c], (kernel, mut cells)) = (Gateway::all(&hosts), project(&hosts, "p").await);
    b.ok("PUT", "p/in", json!({"type": "directory"})).await;
    let many = "os.mkdir('many'); [os.mknod(f'many/{n}') for n in range(20)]";
    for (round, (before, through, path, code)) in [
        ("pass", &b, "job", "os.remove('job')"),
        ("pass", &b, "in/job", "os.rename('in/job', 'done')"),
        (many, &b, "job", "os.remove('job')"),
        ("pass", &b, "in/job", "shutil.rmtree('in')"),
        ("pass", &a, "job", "time.sleep(0.1); os.remove('job')"),
    ]
    .into_iter()
    .enumerate()
    {
        cells.ok(before).await;
        let (begun, full) = (hosts.path(&format!("begun-{round}")), format!("p/{path}"));
        let code = format!("os.mknod({begun:?})\nwhile not os.path.exists({path:?}): time.sleep(0.001)\n{code}");
        let arrives = async {
            holds("the cell runs", LONG, async || begun.exists()).await;
            through.save(&full, "work").await;
            holds("a listing brings the file to the cell's host", LONG, async || {
                a.read("p").await.is_array() && !begun.exists()
            })
            .await;
        };
        let code = format!("{code}\nos.remove({begun:?})");
        tokio::join!(cells.ok(&code), arrives);
        assert_eq!(cells.value(&format!("os.path.exists({path:?})")).await, false, "{code}");
        assert_eq!(c.get(&full).await.status, 404, "{code}");
    }
    kernel.handover(Some("h3")).await;
    let names = cells
        .value("sorted(name for name in os.listdir() if name[0] != '.')")
        .await;
    assert_eq!(names, json!(["done", "many", "n.ipynb"]));
    hosts.end().await;
}

#[tokio::test]
async fn heavy_a_listing_does_not_bring_back_what_a_running_cell_has_deleted() {
    if is_done() {
        return;
    }
    let hosts = Hosts::with_disks(50).await;
    let ([a, b, _], (_, mut cells)) = (Gateway::all(&hosts), project(&hosts, "p").await);
    b.save("p/job", "work").await;
    let waits = hosts.path("waits");
    let code = format!("os.remove('job'); os.mknod({waits:?})\nwhile os.path.exists({waits:?}): time.sleep(0.01)");
    let lists = async {
        holds("the file is deleted", LONG, async || waits.exists()).await;
        a.read("p").await;
        std::fs::remove_file(&waits).expect("the cell goes on");
    };
    tokio::join!(cells.ok(&code), lists);
    assert_eq!([a.get("p/job").await.status, b.get("p/job").await.status], [404, 404]);
    hosts.end().await;
}

#[tokio::test]
async fn a_listing_does_not_take_back_a_file_that_a_running_cell_has_given_an_old_time() {
    if is_done() {
        return;
    }
    let hosts = Hosts::with_disks(50).await;
    let ([a, b, c], (_, mut cells)) = (Gateway::all(&hosts), project(&hosts, "p").await);
    let waits = hosts.path("waits");
    b.save("p/job", "mine").await;
    cells
        .ok("shutil.copy2('job', 'first'); os.system('tar cf job.tar job')")
        .await;
    let unpacks = "open('job', 'w').write('mine'); os.utime('job', (9, 9))";
    for (code, clashes) in [
        ("os.system('tar xf job.tar')", false),
        ("shutil.copy2('first', 'job')", false),
        ("os.replace('first', 'job')", false),
        (unpacks, true),
    ] {
        b.save("p/job", "theirs").await;
        let code =
            format!("time.sleep(0.05); {code}; os.mknod({waits:?})\nwhile os.path.exists({waits:?}): time.sleep(0.01)");
        let lists = async {
            holds("the cell has written", LONG, async || waits.exists()).await;
            if clashes {
                b.save("p/job", "theirs again").await;
            }
            a.read("p").await;
            std::fs::remove_file(&waits).expect("the flag");
        };
        tokio::join!(cells.ok(&code), lists);
        assert_eq!(cells.value("open('job').read()").await, "mine", "{code}");
        assert_eq!(c.read("p/job").await, "mine", "{code}");
        assert_eq!(c.get("p/job.kept-1").await.status == 200, clashes, "{code}");
    }
    hosts.end().await;
}

#[tokio::test]
async fn a_cell_does_not_bring_back_a_file_whose_deletion_has_yet_to_be_published() {
    if is_done() {
        return;
    }
    let hosts = Hosts::with_disks(50).await;
    let ([a, b, _], (_, mut cells)) = (Gateway::all(&hosts), project(&hosts, "p").await);
    let (_, mut other) = project(&hosts, "q").await;
    b.save("p/job", "work").await;
    assert_eq!(a.read("p/job").await, "work");
    // A cell publishes nothing outside of its folder, so this leaves the disk as a gateway has it in the middle of a rename.
    other.ok("os.rename('../p/job', '../p/done')").await;
    assert_eq!(
        cells.value("[os.path.exists(it) for it in ['job', 'done']]").await,
        json!([false, true])
    );
    hosts.end().await;
}
