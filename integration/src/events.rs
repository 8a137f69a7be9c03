//! The cluster's events, waited for by name.

use nbos::client::Client;
use serde_json::{Value, json};

use crate::wait::{LONG, SHORT, within};

/// A listener at one gateway.
#[derive(Debug)]
pub struct Events(nbos::client::Events);

impl Events {
    /// Hears of everything from now on.
    pub(crate) async fn listen(client: &Client) -> Self {
        Self(
            within("events begin", SHORT, client.events())
                .await
                .expect("the gateway listens"),
        )
    }

    /// The data of the next event of this name; earlier ones of other names are passed over.
    pub async fn next(&mut self, name: &str) -> Value {
        let found = async {
            loop {
                let event = json!(self.0.next().await.expect("the events go on"));
                if event["event"] == name {
                    return event;
                }
            }
        };
        within(&format!("event {name}"), LONG, found).await
    }
}
