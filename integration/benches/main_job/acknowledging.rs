//! Cells without the stall of delayed acknowledgements.

use std::time::{Duration, Instant};

use futures_util::{SinkExt, StreamExt};
use nbos_integration::{LONG, Sample, millis, within};
use serde_json::{Value, json};
use tokio::net::TcpStream;
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::Message;

use crate::report::Report;

/// Cells of one round, and rounds of each server.
pub(crate) const CELLS: u32 = 100;
pub(crate) const ROUNDS: u32 = 5;

/// A server's address and token.
pub(crate) type Door = (String, String);

/// A client that acknowledges every segment at once.
pub(crate) struct Acknowledging {
    socket: WebSocketStream<TcpStream>,
    sent: u64,
}

impl Acknowledging {
    pub(crate) async fn connect((address, token): &Door, kernel: &str) -> Self {
        let stream = TcpStream::connect(address).await.expect("the server accepts");
        stream.set_nodelay(true).expect("a TCP socket");
        let url = format!("ws://{address}/api/kernels/{kernel}/channels?session_id={kernel}&token={token}");
        let (socket, _) = tokio_tungstenite::client_async(url, stream).await.expect("a WebSocket");
        Self { socket, sent: 0 }
    }

    pub(crate) async fn round(&mut self, code: &str, times: &mut Sample) {
        for _ in 0..CELLS {
            times.add(within(code, LONG, self.execute(code)).await);
        }
    }

    /// The time until both the reply and `idle` are there.
    pub(crate) async fn execute(&mut self, code: &str) -> Duration {
        self.sent += 1;
        let id = self.sent.to_string();
        let request = json!({
            "header": {"msg_id": id, "msg_type": "execute_request", "session": "bench", "username": "", "version": "5.3", "date": "2026-01-01T00:00:00.000Z"},
            "parent_header": {}, "metadata": {}, "channel": "shell", "content": {"code": code, "silent": false},
        });
        let (began, mut ends) = (Instant::now(), 0);
        self.socket
            .send(Message::text(request.to_string()))
            .await
            .expect("the server reads");
        while ends < 2 {
            // The system takes the option back by itself.
            #[cfg(target_os = "linux")]
            self.socket.get_ref().set_quickack(true).expect("a TCP socket");
            let frame = self.socket.next().await.expect("an answer").expect("a frame");
            let message: Value = serde_json::from_slice(&frame.into_data()).unwrap_or_default();
            let is_end = message["content"]["status"] == "ok" || message["content"]["execution_state"] == "idle";
            ends += u32::from(is_end && message["parent_header"]["msg_id"] == id);
        }
        began.elapsed()
    }
}

/// Times a cell at both servers in turns.
pub(crate) async fn compare(clients: &mut [Acknowledging; 2], code: &str, when: &str, report: &mut Report) {
    let mut times = [Sample::default(), Sample::default()];
    for _ in 0..ROUNDS {
        for (client, times) in clients.iter_mut().zip(&mut times) {
            client.round(code, times).await;
        }
    }
    let [ours, theirs] = times
        .each_ref()
        .map(|times| format!("{} / {}", millis(times.median()), millis(times.percentile(0.99))));
    let (runs, ratio) = (times[0].count(), times[0].median().div_duration_f64(times[1].median()));
    report.line(&format!(
        "| `{code}`{when}, quick ACK: → idle, p50 / p99 ms | {runs} | {ours} ({ratio:.2}×) | {theirs} |"
    ));
}
