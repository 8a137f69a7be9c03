//! Variables and history from outside a cell: magics, commands, routes and rights.

use nbos::client::{Access, Change, Checkout, Client, Execute, Framing, Variable, VariablesQuery};
use nbos_integration::{Cluster, Http, LONG, Person, Shape, holds};

const CELL: &str = "
class Loud(list):
    def __len__(self): raise SystemExit
    __repr__ = __len__
x, secret, loud = 7, 'hunter2', Loud([1, 2])
rows = alias = [1, 2, 3]";

async fn lone_cluster() -> Cluster {
    Cluster::shaped(Shape {
        nodes: 1,
        extra: "[cluster]\nreplicas = 1".into(),
        ..Shape::default()
    })
    .await
}

async fn listed(client: &Client, kernel: &str, fill: impl FnOnce(&mut VariablesQuery)) -> Vec<Variable> {
    let mut query = VariablesQuery::default();
    fill(&mut query);
    client.variables(kernel, &query).await.expect("a listing")
}

/// The words of a table's row, without its size.
fn row<'a>(table: &'a str, name: &str) -> Vec<&'a str> {
    let line = table.lines().find(|line| line.starts_with(&format!("{name} ")));
    let words = line.unwrap_or_else(|| panic!("no `{name}` in:\n{table}")).split("  ");
    let words = words.map(str::trim).filter(|word| !word.is_empty());
    words.filter(|word| !word.ends_with(" B")).collect()
}

#[tokio::test]
async fn variables_are_listed_and_cells_are_undone_from_outside() {
    let cluster = lone_cluster().await;
    let (kernel, client) = (cluster.kernel().await, cluster.client());
    let nbos = async |line: &str| {
        let mut words: Vec<_> = line.split(' ').collect();
        words.insert(1, &kernel.id[..8]);
        let ended = cluster.nbos(&words).await;
        assert_eq!(ended.code, Some(0), "{line}: {}", ended.stderr);
        ended.stdout
    };
    let mut cells = kernel.open(Framing::V1).await;
    cells.ok(CELL).await;
    let table = cells.ok("%vars").await;
    assert_eq!(row(&table, "x"), ["x", "int", "7"]);
    assert_eq!(row(&table, "secret"), ["secret", "str", "7"]);
    assert_eq!(row(&table, "loud")[..3], ["loud", "Loud", "2"]);
    assert_eq!(row(&table, "rows"), ["rows", "list", "3", "in the group of alias"]);
    assert_eq!(nbos("vars").await, table);

    nbos("mark prepared").await;
    cells.ok("x += 1; y = 0.5; del secret").await;
    cells.ok("x += 1").await;
    let changes = listed(&client, &kernel.id, |query| query.cell = Some(2)).await;
    let found: Vec<_> = changes
        .iter()
        .map(|it| (&*it.name, it.change, it.value.as_deref()))
        .collect();
    let expected = [
        ("secret", Some(Change::Removed), None),
        ("x", Some(Change::Changed), Some("8")),
        ("y", Some(Change::Added), Some("0.5")),
    ];
    assert_eq!(found, expected);
    assert_eq!(cells.ok("%changes 2").await, nbos("vars --cell 2").await);
    assert_eq!(row(&cells.ok("%changes").await, "x"), ["x", "int", "9", "changed"]);
    assert_eq!(nbos("vars --at prepared").await, table);

    // A request that is sent again acts once.
    let undo = Checkout::undo(1);
    let report = client.checkout(&kernel.id, &undo).await.expect("an undo");
    assert_eq!(report.details["changed"], serde_json::json!(["x"]), "{report:?}");
    assert_eq!(client.checkout(&kernel.id, &undo).await.expect("an answer"), report);
    assert_eq!(row(&nbos("vars").await, "x"), ["x", "int", "8"]);
    let history = nbos("history").await;
    assert!(
        history.contains("before cell [3] (undone)") && history.contains("prepared"),
        "{history}"
    );
    assert!(!history.contains("before cell [2] (undone)"), "{history}");
    assert!(nbos("undo --redo").await.contains('x'));
    assert_eq!(row(&nbos("vars").await, "x"), ["x", "int", "9"]);
    nbos("checkout prepared").await;
    assert_eq!(cells.ok("print(x, secret)").await, "7 hunter2\n");

    nbos("forget").await;
    let points = client.history(&kernel.id).await.expect("a history").points;
    assert_eq!(
        points.iter().map(|point| &point.marks[..]).collect::<Vec<_>>(),
        [["prepared"]]
    );
    nbos("forget prepared").await;
    assert_eq!(client.history(&kernel.id).await.expect("a history").points, []);
}

#[tokio::test]
async fn a_running_cell_delays_no_listing_and_is_not_undone_behind_its_back() {
    let cluster = lone_cluster().await;
    let (kernel, client) = (cluster.kernel().await, cluster.client());
    let (mut cells, mut console) = (kernel.open(Framing::V1).await, kernel.open(Framing::V1).await);
    cells.ok("import pathlib, time; x = 1").await;
    let (begun, go) = (cluster.path("begun"), cluster.path("go"));
    let code = format!(
        "x = 2; time.sleep(1.1); pathlib.Path({begun:?}).touch()\nwhile not pathlib.Path({go:?}).exists(): time.sleep(0.02)"
    );
    let meanwhile = async {
        holds("the cell runs", LONG, async || begun.exists()).await;
        let shown = console.ok("%vars").await;
        assert_eq!(row(&shown, "x"), ["x", "int", "1"]);
        assert!(shown.contains("A cell is running"), "{shown}");
        let all = listed(&client, &kernel.id, |_| {}).await;
        assert_eq!(all.last().and_then(|x| x.value.as_deref()), Some("1"));
        let refused = cluster.nbos(&["undo", &kernel.id]).await.stderr;
        assert!(refused.contains(": NB0460: "), "{refused}");
        assert_eq!(kernel.record().await.state, "busy");
        std::fs::write(&go, "").expect("a file");
    };
    tokio::join!(cells.ok(&code), meanwhile);
    assert_eq!(row(&cells.ok("%vars").await, "x"), ["x", "int", "2"]);

    // "Run All" sends its cells at once, and each listing has its place among them.
    for code in ["time.sleep(0.3); x = 3", "x = 4"] {
        cells
            .connection
            .send(&Execute::new(code).request("run-all"))
            .await
            .expect("it is sent");
    }
    assert_eq!(row(&cells.ok("%vars").await, "x"), ["x", "int", "4"]);
}

#[tokio::test]
async fn bad_requests_and_missing_rights_are_refused() {
    let cluster = lone_cluster().await;
    let (ann, bob) = (
        Person::at(&cluster, "h1", "ann").await,
        Person::at(&cluster, "h1", "bob").await,
    );
    let (kernel, mut cells) = ann.opens("a.ipynb").await;
    cells.ok("x = 1").await;
    cells.ok("x = 2").await;
    let answer = async |http: &Http, method, route: &str, body: &str| {
        let path = format!("/api/cluster/kernels/{}/{route}", kernel.id);
        let answer = http.send(method, &path, body.as_bytes()).await;
        (answer.status, answer.code().to_owned())
    };
    for (method, route, body, status, code) in [
        ("GET", "variables?at=nowhere", "", 400, "NB0450"),
        ("GET", "variables?cell=9", "", 400, "NB0450"),
        ("GET", "variables?cell=1&at=1", "", 400, "NB0504"),
        ("GET", "variables?cell=x", "", 400, "NB0504"),
        ("POST", "checkout", "{}", 400, "NB0504"),
        ("POST", "checkout", r#"{"point": "1", "undo": 1}"#, 400, "NB0504"),
        ("POST", "checkout", r#"{"point": "1\nx = 9"}"#, 400, "NB0504"),
        ("POST", "checkout", r#"{"point": "nowhere"}"#, 400, "NB0450"),
        ("DELETE", "marks/--all", "", 400, "NB0504"),
    ] {
        let refused = answer(&ann.http, method, route, body).await;
        assert_eq!(refused, (status, code.to_owned()), "{method} {route} {body}");
    }
    for (magic, code) in [("%vars nowhere", "NB0450"), ("%changes 1 2 3", "NB0451")] {
        assert!(cells.fails(magic).await.evalue.starts_with(code), "{magic}");
    }

    ann.client
        .share(&kernel.id, "bob", Some(Access::Run))
        .await
        .expect("a share");
    let mut guest = kernel.open_at(&bob.client, Framing::V1).await;
    for magic in ["%mark mine", "# tidy up\n  %forget --all"] {
        assert!(guest.fails(magic).await.evalue.contains("only the owner"), "{magic}");
    }
    assert_eq!(answer(&bob.http, "DELETE", "history", "").await.0, 403);
    bob.client
        .checkout(&kernel.id, &Checkout::undo(1))
        .await
        .expect("a guest may undo");
    assert_eq!(row(&guest.ok("%vars").await, "x"), ["x", "int", "1"]);
}

#[tokio::test]
async fn heavy_a_sleeping_session_is_listed_without_python() {
    let mut cluster = Cluster::shaped(Shape {
        extra: "[idle]\nsleep_after = 2\n".to_owned(),
        ..Shape::default()
    })
    .await;
    let kernel = cluster.kernel().await;
    let mut cells = kernel.visit().await;
    cells.ok("globals().update({f'v{n}': n for n in range(1000)})").await;
    cells.ok("v999 = 'last'").await;
    let is_listed_asleep = async |cluster: &Cluster| {
        let all = listed(&cluster.client(), &kernel.id, |_| {}).await;
        assert_eq!((all.len(), all[999].type_name.as_deref()), (1000, Some("str")));
        let before = listed(&cluster.client(), &kernel.id, |query| query.at = Some("2".to_owned())).await;
        assert_eq!(before[999].value.as_deref(), Some("999"));
        let record = kernel.record().await;
        assert!(
            record.replicas.iter().all(|replica| replica.pid.is_none()),
            "{record:?}"
        );
        assert!(record.asleep, "{record:?}");
    };
    cluster.all_asleep(LONG).await;
    assert_eq!(cells.ok("%vars").await.lines().count(), 1001);
    is_listed_asleep(&cluster).await;
    drop(cells);
    cluster.hibernating(3, LONG * 2).await;
    is_listed_asleep(&cluster).await;
    cluster.kill_9_everything().await;
    cluster.up().await;
    cluster.whole().await;
    is_listed_asleep(&cluster).await;
}
