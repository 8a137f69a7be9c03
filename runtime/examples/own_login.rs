//! A login of one's own: the API keys of a platform are accepted as tokens.

use std::collections::HashMap;

use nbos::Node;
use nbos::client::{Client, StartOptions};
use nbos::config::ClusterConfig;
use nbos::plugin::{Authentication, Authenticator, Credentials, GatewayError, Identity};

/// The users, by their keys. A real platform awaits its database instead.
struct ApiKeys(HashMap<&'static str, &'static str>);

impl Authenticator for ApiKeys {
    fn authenticate<'a>(&'a self, request: Credentials<'a>) -> Authentication<'a> {
        Box::pin(async move {
            // Other tokens are left to the next authenticator.
            let Some(key) = request.token().filter(|token| token.starts_with("key-")) else {
                return Ok(None);
            };
            let user = self.0.get(key).ok_or(GatewayError::Unauthorized)?;
            Ok(Some(Identity::new(*user)))
        })
    }
}

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let config = ClusterConfig::single_node()?;
    let url = format!("http://{}", config.nodes[0].gateway.expect("the node has a gateway"));
    let state = tempfile::tempdir()?;
    let node = Node::builder(config)
        .state_dir(state.path())
        .authenticator(ApiKeys([("key-of-ada", "ada")].into()))
        .start()
        .await?;
    node.ready().await?;

    for key in ["key-of-ada", "key-of-eve"] {
        match Client::at(&url, key)?.start_kernel(&StartOptions::default()).await {
            Ok(kernel) => {
                let owner = node.client().cluster_kernel(&kernel.id).await?.owner;
                println!("{key}: a kernel of {owner}");
            }
            Err(error) => println!("{key}: status {}", error.status().unwrap_or_default()),
        }
    }
    node.stop().await
}
