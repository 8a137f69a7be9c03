//! Hosts as pods, made from a PodTemplate with the rights of the control node's service account.

use std::net::{IpAddr, SocketAddr};
use std::path::Path;
use std::time::Duration;

use nbos_client::web::Request;
use nbos_protocol::NodeName;
use nbos_scheduler::internal::Obstacle;
use nbos_scheduler::{HostProvider, Provided, ProviderFuture};
use serde_json::{Value, json};

use super::{Outcome, pending};

/// The directory in which every pod finds its token, its namespace and the API's authority.
const ACCOUNT: &str = "/var/run/secrets/kubernetes.io/serviceaccount";

const POLL: Duration = Duration::from_secs(1);

/// The reasons of a waiting container for which the kubelet has already tried in vain.
const FAILURES: [&str; 5] = [
    "CrashLoopBackOff",
    "CreateContainerConfigError",
    "ErrImageNeverPull",
    "ImagePullBackOff",
    "InvalidImageName",
];

pub(super) struct Pods {
    pub(super) template: String,
}

impl HostProvider for Pods {
    fn start<'a>(&'a self, host: &'a NodeName, mesh: SocketAddr) -> ProviderFuture<'a> {
        Box::pin(self.start_pod(host, mesh.port()))
    }

    fn stop<'a>(&'a self, host: &'a NodeName, _: SocketAddr) -> ProviderFuture<'a> {
        Box::pin(async move {
            ask("DELETE", &format!("pods/{}", self.name(host)), None).await?;
            Ok(Provided::Done)
        })
    }

    /// A pod is pending until the cluster has a machine with free GPUs.
    fn has_queue(&self) -> bool {
        true
    }
}

impl Pods {
    async fn start_pod(&self, host: &NodeName, port: u16) -> Outcome {
        let name = self.name(host);
        let Some(pod) = ask("GET", &format!("pods/{name}"), None).await? else {
            let template = ask("GET", &format!("podtemplates/{}", self.template), None).await?;
            let template = template.ok_or_else(|| format!("there is no PodTemplate {}", self.template))?;
            ask("POST", "pods", Some(pod(&template, &name, host, port))).await?;
            tracing::info!(%host, pod = name, "pod made");
            return pending(POLL).await;
        };
        let status = &pod["status"];
        if let Some(why) = failure(status) {
            return Err(Obstacle::Failed(format!("pod {name}: {why}")).into());
        }
        match status["podIP"].as_str().and_then(|ip| ip.parse::<IpAddr>().ok()) {
            // A pod has its address while it still pulls its image.
            Some(ip) if status["phase"] != "Pending" => Ok(Provided::At(SocketAddr::new(ip, port))),
            _ => pending(POLL).await,
        }
    }

    fn name(&self, host: &NodeName) -> String {
        format!("{}-{host}", self.template)
    }
}

/// The reason why a pod with this status will not run. Pure.
fn failure(status: &Value) -> Option<String> {
    let lists = ["initContainerStatuses", "containerStatuses"].into_iter();
    let containers = lists.filter_map(|list| status[list].as_array()).flatten();
    let mut waits = containers.map(|container| &container["state"]["waiting"]);
    let found = waits.find(|wait| FAILURES.iter().any(|reason| wait["reason"] == *reason));
    let found = found.or_else(|| (status["phase"] == "Failed").then_some(status))?;
    let parts = ["phase", "reason", "message"]
        .into_iter()
        .filter_map(|key| found[key].as_str());
    Some(parts.collect::<Vec<_>>().join(": "))
}

/// The pod of a host. The template owns it, so that it goes when nbos is uninstalled. Pure.
fn pod(template: &Value, name: &str, host: &NodeName, port: u16) -> Value {
    let (owner, inner) = (&template["metadata"], &template["template"]);
    let mut pod = json!({"apiVersion": "v1", "kind": "Pod", "spec": inner["spec"], "metadata": {
        "name": name,
        "labels": inner["metadata"]["labels"],
        "annotations": inner["metadata"]["annotations"],
        "ownerReferences": [{"apiVersion": "v1", "kind": "PodTemplate", "name": owner["name"], "uid": owner["uid"]}],
    }});
    if let Some(container) = pod["spec"]["containers"].get_mut(0) {
        let mut arguments = container["args"].as_array().cloned().unwrap_or_default();
        arguments.extend([json!(host), json!("--mesh"), json!(format!("0.0.0.0:{port}"))]);
        container["args"] = arguments.into();
        // The template's probes find the port by this name.
        container["ports"] = json!([{"name": "mesh", "containerPort": port}]);
    }
    pod
}

/// Asks the API about a thing of this namespace. None if there is no such thing.
async fn ask(method: &'static str, path: &str, body: Option<Value>) -> Outcome<Option<Value>> {
    // The token is read each time, because the kubelet renews it.
    let read = async |name: &str| {
        let text = tokio::fs::read_to_string(Path::new(ACCOUNT).join(name)).await;
        text.map_err(|error| format!("this node has no service account: {ACCOUNT}/{name}: {error}"))
    };
    let variable =
        |name: &str| std::env::var(name).map_err(|_| format!("{name} is not set, so this node is in no pod"));
    let api = SocketAddr::new(
        variable("KUBERNETES_SERVICE_HOST")?.parse()?,
        variable("KUBERNETES_SERVICE_PORT")?.parse()?,
    );
    let url = format!(
        "https://{api}/api/v1/namespaces/{}/{path}",
        read("namespace").await?.trim()
    );
    let mut request = Request::new(method, url).on_site();
    request.authorization = Some(format!("Bearer {}", read("token").await?.trim()));
    request.authorities = Some(read("ca.crt").await?.into_bytes());
    request.body = body.map(|body| ("application/json", body.to_string()));
    match request.send().await? {
        (200..300, answer) => Ok(Some(answer)),
        (404, _) if method != "POST" => Ok(None),
        (status, answer) => Err(format!("{method} {path}: {status} {}", answer["message"]).into()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pod_without_its_image_has_failed_and_one_that_pulls_it_has_not() {
        let waiting = |list: &str, reason: &str| {
            failure(&json!({"phase": "Pending", list: [{"state": {"waiting": {"reason": reason, "message": "why"}}}]}))
        };
        for list in ["initContainerStatuses", "containerStatuses"] {
            assert_eq!(waiting(list, "ImagePullBackOff").unwrap(), "ImagePullBackOff: why");
            assert_eq!(waiting(list, "ContainerCreating"), None);
        }
        assert_eq!(failure(&json!({"phase": "Pending"})), None);
        assert_eq!(
            failure(&json!({"phase": "Failed", "reason": "Evicted"})).unwrap(),
            "Failed: Evicted"
        );
    }
}
