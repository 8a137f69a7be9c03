//! A subshell console beside a notebook that computes.

use nbos::client::{Channel, Execute, Framing, KernelConnection};
use nbos_integration::{Cluster, LONG, holds, within};
use serde_json::{Value, json};

/// Runs until the console ends it.
const COMPUTES: &str = "import time\ngo = False\nprint('runs', flush=True)\nwhile not go: time.sleep(0.01)";

/// A notebook, or a console with its subshell.
struct Window {
    connection: KernelConnection,
    subshell: Value,
}

impl Window {
    async fn send(&mut self, code: &str) -> String {
        let mut request = Execute::new(code).request(self.connection.session());
        request.header["subshell_id"] = self.subshell.clone();
        self.connection.send(&request).await.expect("the gateway reads");
        request.msg_id().to_owned()
    }

    /// The content of the cell's next message of this type.
    async fn next(&mut self, cell: &str, msg_type: &str) -> Value {
        within(msg_type, LONG, async {
            loop {
                let message = self.connection.recv().await.expect("the connection stays");
                if message.parent_id() == cell && message.msg_type() == msg_type {
                    return message.content;
                }
            }
        })
        .await
    }

    /// Sends a cell and waits until it prints.
    async fn start(&mut self, code: &str) -> String {
        let cell = self.send(code).await;
        self.next(&cell, "stream").await;
        cell
    }

    async fn ok(&mut self, code: &str) {
        let cell = self.send(code).await;
        let reply = self.next(&cell, "execute_reply").await;
        assert_eq!(reply["status"], "ok", "{code}: {reply}");
    }
}

#[tokio::test]
async fn a_console_runs_beside_the_notebook_on_every_host_and_never_twice() {
    let cluster = Cluster::start().await;
    let kernel = cluster.kernel().await;
    let open = async || Window {
        connection: kernel.open(Framing::V1).await.connection,
        subshell: Value::Null,
    };
    let (mut notebook, mut console) = (open().await, open().await);
    notebook.ok("seen = []").await;
    let made = console
        .connection
        .request(Channel::Control, "create_subshell_request", json!({}));
    console.subshell = made.await.expect("a subshell").content["subshell_id"].clone();

    for (number, next) in [(2, "h2"), (3, "h1"), (4, "h3")] {
        let cell = notebook.start(COMPUTES).await;
        let info = console
            .connection
            .request(Channel::Shell, "kernel_info_request", json!({}));
        let info = within("a new console's first question", LONG, info).await;
        assert_eq!(info.expect("the kernel's info").channel, Channel::Shell);
        console.ok(&format!("seen.append({number})")).await;
        console.ok("go = True").await;
        assert_eq!(notebook.next(&cell, "execute_reply").await["execution_count"], number);
        kernel.handover(Some(next)).await;
    }
    console
        .ok("%%gpu 1\nimport nbos_kernel\nassert seen == [2, 3, 4] and nbos_kernel.gpus()")
        .await;

    // The process dies under both cells, then the host; at last the session is handed over under the console's cell alone.
    let runs = cluster.path("runs");
    let leaves_mark = format!(
        "import os; os.system('echo >> {}'); print(1, flush=True)",
        runs.display()
    );
    for (round, then) in [
        "time.sleep(0.3); os._exit(1)",
        "time.sleep(600)",
        "go = True; time.sleep(600)",
    ]
    .into_iter()
    .enumerate()
    {
        let main = notebook.start(COMPUTES).await;
        let cell = console.start(&format!("{leaves_mark}; {then}")).await;
        if round == 1 {
            cluster.node("h3").kill_9();
        }
        notebook.next(&main, "execute_reply").await;
        if round == 2 {
            notebook.ok("assert go").await;
            kernel.handover(None).await;
        }
        assert_eq!(
            console.next(&cell, "execute_reply").await["ename"],
            "SubshellLost",
            "{then}"
        );
        console.ok("assert seen == [2, 3, 4]").await;
        assert_eq!(std::fs::read(&runs).expect("the marks").len(), round + 1, "{then}");
        holds("the kernel is idle", LONG, async || {
            kernel.record().await.state == "idle"
        })
        .await;
    }
}
