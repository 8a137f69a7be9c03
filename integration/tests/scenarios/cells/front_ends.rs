//! What a front end gets: the messages of a kernel as JupyterLab and jupyter_server read them.

use std::time::Duration;

use futures_util::{SinkExt, StreamExt};
use nbos_integration::{Cluster, Kernel, LONG, Shape, within};
use serde_json::{Value, json};
use tokio::net::TcpStream;
use tokio_tungstenite::tungstenite::Message;
use tokio_tungstenite::tungstenite::client::IntoClientRequest;
use tokio_tungstenite::{MaybeTlsStream, WebSocketStream, connect_async};

/// jupyter_server between a notebook and a gateway, as its `gateway/connections.py` does it: tornado's client, no sub-protocol, and
/// every frame is decoded as UTF-8 and passed on.
struct Lab {
    socket: WebSocketStream<MaybeTlsStream<TcpStream>>,
    session: String,
    sent: u32,
}

impl Lab {
    async fn open(cluster: &Cluster, node: &str, kernel: &Kernel) -> Self {
        let session = format!("lab-{node}");
        let url = format!(
            "ws://{}/api/kernels/{}/channels?session_id={session}",
            cluster.node(node).gateway_address(),
            kernel.id
        );
        let mut request = url.into_client_request().expect("a well-formed request");
        let headers = request.headers_mut();
        headers.insert("user-agent", "Tornado/6.5.2".parse().expect("a header"));
        let token = format!("token {}", cluster.connection().token);
        headers.insert("authorization", token.parse().expect("a header"));
        let (socket, _) = within("the WebSocket opens", LONG, connect_async(request))
            .await
            .expect("a WebSocket");
        Self {
            socket,
            session,
            sent: 0,
        }
    }

    /// Sends a request as JupyterLab words it; gives its id.
    async fn send(&mut self, msg_type: &str, content: Value) -> String {
        self.sent += 1;
        let id = format!("{}-{}", self.session, self.sent);
        let header = json!({"msg_id": id, "msg_type": msg_type, "session": self.session, "username": "",
            "date": "2026-01-01T00:00:00.000Z", "version": "5.2"});
        let message = json!({"channel": "shell", "header": header, "parent_header": {}, "metadata": {}, "content": content,
            "buffers": []});
        let frame = Message::text(message.to_string());
        self.socket.send(frame).await.expect("the gateway reads");
        id
    }

    async fn run(&mut self, code: &str) -> String {
        let content = json!({"code": code, "silent": false, "store_history": true, "user_expressions": {}, "allow_stdin": true,
            "stop_on_error": true});
        self.send("execute_request", content).await
    }

    async fn next(&mut self) -> Value {
        loop {
            let frame = self
                .socket
                .next()
                .await
                .expect("the connection stays")
                .expect("a frame");
            if matches!(frame, Message::Ping(_) | Message::Pong(_)) {
                continue;
            }
            let text = frame
                .to_text()
                .expect("jupyter_server's reader ends at a frame that is no UTF-8");
            return serde_json::from_str(text).expect("JSON");
        }
    }

    /// What comes up to the reply to a request, with it.
    async fn until_reply(&mut self, id: &str) -> Vec<Value> {
        within(&format!("the reply to {id}"), LONG, async {
            let mut seen = Vec::new();
            loop {
                let message = self.next().await;
                let ours = message["parent_header"]["msg_id"] == id && message["channel"] == "shell";
                seen.push(message);
                if ours {
                    return seen;
                }
            }
        })
        .await
    }
}

/// A cluster whose clients are told after so many seconds that no replica takes their cells.
async fn impatient(seconds: u32) -> Cluster {
    let extra = format!("[gateway]\nexecute_patience_seconds = {seconds}\n");
    let shape = Shape {
        extra,
        ..Shape::default()
    };
    Cluster::shaped(shape).await
}

#[tokio::test]
async fn widgets_with_buffers_reach_a_notebook_behind_jupyter_server() {
    let cluster = Cluster::start().await;
    let kernel = cluster.kernel().await;
    let mut lab = Lab::open(&cluster, "h1", &kernel).await;
    // What ipympl does for a plot, and ipywidgets for an image.
    let cell = lab
        .run(
            "from comm import create_comm\n\
             plot = create_comm(target_name='jupyter.widget', data={'state': {'_model_name': 'MPLCanvasModel'}})\n\
             plot.send(data={'method': 'custom', 'content': {'data': '{\"type\": \"binary\"}'}}, buffers=[b'\\x89PNG\\xff'])\n\
             image = create_comm(target_name='jupyter.widget', buffers=[b'\\x89PNG\\xff'],\n\
             \x20   data={'state': {'_model_name': 'ImageModel', 'format': 'png'}, 'buffer_paths': [['value']]})\n\
             print('after')",
        )
        .await;
    let seen = lab.until_reply(&cell).await;
    assert_eq!(seen.last().map(|reply| &reply["content"]["status"]), Some(&json!("ok")));
    let of = |msg_type: &str| {
        seen.iter()
            .filter(move |message| message["msg_type"] == msg_type)
            .collect::<Vec<_>>()
    };
    assert_eq!(of("comm_msg")[0]["buffers"], json!([[137, 80, 78, 71, 255]]));
    let image = &of("comm_open")[1]["content"]["data"];
    assert_eq!(
        (&image["state"]["format"], &image["buffer_paths"]),
        (&json!("png"), &json!([]))
    );
    let texts: Vec<&str> = of("stream")
        .iter()
        .filter_map(|stream| stream["content"]["text"].as_str())
        .collect();
    assert!(texts.iter().any(|text| text.contains("NB0523")), "{texts:?}");
    assert!(texts.contains(&"after\n"), "{texts:?}");
}

#[tokio::test]
async fn output_that_tornado_refuses_is_replaced_and_the_notebook_goes_on() {
    let cluster = Cluster::start().await;
    let kernel = cluster.kernel().await;
    let mut lab = Lab::open(&cluster, "h1", &kernel).await;
    let cell = lab
        .run("from IPython.display import display, HTML\ndisplay(HTML('x' * (11 << 20)))\nprint('after')")
        .await;
    let seen = lab.until_reply(&cell).await;
    let longest = seen.iter().map(|message| message.to_string().len()).max();
    assert!(longest < Some(10 << 20), "{longest:?}");
    let text: String = seen
        .iter()
        .filter_map(|message| message["content"]["text"].as_str())
        .collect();
    assert!(text.contains("NB0523") && text.contains("after"), "{text}");
}

#[tokio::test]
async fn heavy_what_is_asked_during_a_long_cell_is_answered_after_it() {
    let cluster = impatient(3).await;
    let kernel = cluster.kernel().await;
    let mut lab = Lab::open(&cluster, "h1", &kernel).await;
    let cell = lab.run("import time; time.sleep(10)").await;
    let info = lab.send("kernel_info_request", json!({})).await;
    let comms = lab.send("comm_info_request", json!({})).await;
    // The process answers them when the code has ended; the cell's own reply waits for its commit.
    let mut waiting = vec![cell, info, comms];
    within("every reply", LONG, async {
        while !waiting.is_empty() {
            let message = lab.next().await;
            if message["channel"] == "shell" {
                assert_eq!(message["content"]["status"], "ok", "{message}");
                waiting.retain(|id| message["parent_header"]["msg_id"] != *id);
            }
        }
    })
    .await;
}

#[tokio::test]
async fn heavy_without_a_quorum_a_cell_ends_with_an_error_from_the_kernel() {
    let cluster = impatient(5).await;
    let kernel = cluster.kernel().await;
    for executor in ["h1", "h2"] {
        kernel.handover(Some(executor)).await;
        let mut lab = Lab::open(&cluster, "h1", &kernel).await;
        let first = lab.run("1").await;
        let mut session = lab.until_reply(&first).await.remove(0)["header"]["session"].clone();
        let gone = [
            cluster.node("h2").kill_for_good().await,
            cluster.node("h3").kill_for_good().await,
        ];
        let cells = [lab.run("2").await, lab.run("3").await];
        for cell in &cells {
            let seen = lab.until_reply(cell).await;
            let reply = seen.last().expect("a reply");
            assert_eq!(reply["content"]["ename"], "KernelUnreachable", "{reply}");
            // JupyterLab drops what it has not handled yet when a kernel's session id changes.
            for message in &seen {
                if message["parent_header"]["msg_id"] == *cell {
                    assert_eq!(message["header"]["session"], session, "{message}");
                }
                session = message["header"]["session"].clone();
            }
        }
        for node in gone {
            node.back().await;
        }
        cluster.whole().await;
        kernel.settled().await;
        let next = lab.run("print('on')").await;
        let seen = within("a cell runs again", Duration::from_secs(60), lab.until_reply(&next)).await;
        assert_eq!(seen.last().map(|reply| &reply["content"]["status"]), Some(&json!("ok")));
    }
}
