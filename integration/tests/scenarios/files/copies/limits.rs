//! Files beyond the limit of their project.

use nbos::client::Execute;
use nbos_integration::Hosts;
use serde_json::json;

use super::{Gateway, is_done, project};
use crate::files::renaming::notebook;

/// The file has 2 GiB afterwards, and takes no room.
const GROWS: &str = "os.truncate('data', 2 << 30)";

/// Prints the size of the file without naming it, so that the cell does not move to the file's host.
const SIZE: &str = "print(os.path.getsize('atad'[::-1]))";

#[tokio::test]
async fn a_file_that_outgrows_the_limit_keeps_its_copies_and_their_readers_are_told() {
    if is_done() {
        return;
    }
    let mut hosts = Hosts::with_disks(50).await;
    let ([a, b, c], (kernel, mut cells)) = (Gateway::all(&hosts), project(&hosts, "p").await);
    b.save("p/data", "{}").await;
    assert!(cells.run(&Execute::new(GROWS)).await.stderr().contains("NB0914"));
    assert_eq!(a.get("p/data?content=0").await.body["size"], 2_u64 << 30);
    for gateway in [&b, &c] {
        assert_eq!(
            gateway.0.send("GET", "/files/p/data?older=1", b"").await.body,
            json!({})
        );
        for refused in [
            gateway.get("p/data").await,
            gateway.0.send("GET", "/files/p/data", b"").await,
            gateway.ask("POST", "", json!({"copy_from": "p/data"})).await,
            gateway.ask("PATCH", "p", json!({"path": "q"})).await,
        ] {
            assert_eq!((refused.status, refused.code()), (409, "NB0575"));
        }
    }
    assert_eq!(cells.run(&Execute::new(SIZE)).await.stderr(), "");
    kernel.handover(Some("h2")).await;
    hosts.kill_9("h1");
    for _ in 0..2 {
        let ran = cells.run(&Execute::new(SIZE)).await;
        assert!(ran.stdout() == "2\n" && ran.stderr().contains("NB0938"), "{ran:?}");
    }
    // The user settles for the older version.
    cells.ok("os.utime('atad'[::-1])").await;
    assert_eq!(c.read("p/data").await, "{}");
    assert_eq!(cells.run(&Execute::new(SIZE)).await.stderr(), "");
    hosts.end().await;
}

#[tokio::test]
async fn heavy_the_last_copy_follows_a_rename_reaches_a_new_disk_and_goes_with_its_file() {
    if is_done() {
        return;
    }
    let mut hosts = Hosts::with_disks(50).await;
    let ([a, b, c], (_, mut cells)) = (Gateway::all(&hosts), project(&hosts, "p").await);
    b.save("p/data", "{}").await;
    cells.ok(GROWS).await;
    cells.ok("os.truncate('data', 3 << 30)").await;
    let renamed = a.ok("PATCH", "p/data", json!({"path": "p/moved"})).await;
    hosts.kill_9("h3");
    hosts.boot("h3");
    hosts.whole().await;
    // Saving the folder again must not make the older version the newest.
    c.ok("PUT", "p", json!({"type": "directory"})).await;
    for gateway in [&b, &c] {
        assert_eq!(
            gateway.0.send("GET", "/files/p/moved?older=1", b"").await.body,
            json!({})
        );
        assert_eq!(gateway.get("p/moved").await.code(), "NB0575");
        assert_eq!(gateway.get("p/data").await.status, 404);
    }
    assert!(renamed["message"].to_string().contains("NB0914"), "{renamed}");
    cells.ok("os.remove('moved')").await;
    for gateway in [&a, &b, &c] {
        assert_eq!(gateway.get("p/moved").await.status, 404);
    }
    hosts.end().await;
}

#[tokio::test]
async fn heavy_a_full_project_sends_its_notebooks_and_code_and_leaves_other_projects_their_room() {
    if is_done() {
        return;
    }
    let hosts = Hosts::with_disks(1_200).await;
    let ([a, b, _], (_, mut cells)) = (Gateway::all(&hosts), project(&hosts, "full").await);
    a.ok("PUT", "other", json!({"type": "directory"})).await;
    let fills = Execute::new("open('data', 'w').truncate((1 << 30) - 1_000)");
    assert_eq!(cells.run(&fills).await.stderr(), "");
    let large = "x".repeat(2 << 20);
    for (path, content) in [
        ("full/n.ipynb", notebook(5, &[&large])),
        ("full/m.py", format!("answer = 42 # {}", &large[..5_000])),
        ("other/table", large.clone()),
    ] {
        assert_eq!(b.save(path, &content).await.get("message"), None, "{path}");
        assert!(a.read(&format!("{path}?type=file")).await == content, "{path}");
    }
    assert_eq!(cells.value("__import__('m').answer").await, 42);
    let upload = hosts.client_of(&["h2"]).begin_upload("full/table");
    let notice = upload.send(&large, None).await.expect("it is saved");
    assert!(notice.is_some_and(|notice| notice.starts_with("NB0914: 'full/table' stays")));
    let denied = a.get("full/table").await.body;
    assert!(denied["message"].to_string().contains("on h2 alone"), "{denied}");
    hosts.end().await;
}

#[tokio::test]
async fn heavy_every_cell_hears_of_an_older_file_while_the_newest_finds_no_room() {
    if is_done() {
        return;
    }
    let hosts = Hosts::with_disks(50).await;
    let ([_, b, _], (_, mut cells)) = (Gateway::all(&hosts), project(&hosts, "p").await);
    b.save("p/data", "{}").await;
    cells.ok("os.system('cat /dev/zero >../filler 2>/dev/null')").await;
    b.save("p/data", "newest").await;
    for _ in 0..3 {
        let ran = cells.run(&Execute::new(SIZE)).await;
        assert!(ran.stdout() == "2\n" && ran.stderr().contains("NB0938"), "{ran:?}");
    }
    hosts.end().await;
}

#[tokio::test]
async fn heavy_a_notebook_travels_from_a_folder_with_too_many_files() {
    if is_done() {
        return;
    }
    let mut hosts = Hosts::with_disks(200).await;
    let ([a, b, _], (_, mut cells)) = (Gateway::all(&hosts), project(&hosts, "p").await);
    let fills = "os.makedirs('deep/below')\nfor n in range(10_001): open(str(n), 'w').close()";
    assert!(cells.run(&Execute::new(fills)).await.stderr().contains("NB0914"));
    let saved = notebook(5, &["kept"]);
    a.save("p/deep/below/new.ipynb", &saved).await;
    hosts.kill_9("h1");
    assert_eq!(b.read("p/deep/below/new.ipynb?type=file").await, saved);
    hosts.end().await;
}
