//! The earlier states of a session: points, variables, undo and marks.

use hyper::Method;
use nbos_protocol::history::{History, Report, Variable, VariablesQuery};
use serde_json::{Value, json};

use super::error::Error;
use super::http::{Client, MOVE_WITHIN};
use super::people::quoted;

/// The state to which a session is to go.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Checkout {
    body: Value,
}

impl Checkout {
    /// The state before the last so many cells.
    pub fn undo(cells: u32) -> Self {
        Self::new(json!({"undo": cells}))
    }

    /// The state that the last undo has left.
    pub fn redo() -> Self {
        Self::new(json!({"redo": true}))
    }

    /// A mark, an id such as `v12`, or a cell's number for the state before that cell.
    pub fn point(point: &str) -> Self {
        Self::new(json!({"point": point}))
    }

    /// Goes on although that ends pinned variables or background work.
    #[must_use]
    pub fn forced(mut self) -> Self {
        self.body["force"] = json!(true);
        self
    }

    fn new(mut body: Value) -> Self {
        body["request_id"] = json!(uuid::Uuid::new_v4().to_string());
        Self { body }
    }
}

impl Client {
    /// The points that a kernel keeps.
    pub async fn history(&self, kernel: &str) -> Result<History, Error> {
        self.read(&path(kernel, "history")).await
    }

    /// A kernel's variables as they are stored. This works while a cell runs, and wakes no sleeping session.
    pub async fn variables(&self, kernel: &str, query: &VariablesQuery) -> Result<Vec<Variable>, Error> {
        let cell = query.cell.map(|cell| cell.to_string());
        let parts = [("at", &query.at), ("since", &query.since), ("cell", &cell)].into_iter();
        let parts = parts.filter_map(|(name, value)| Some(format!("{name}={}", quoted(value.as_ref()?))));
        let route = format!("variables?{}", parts.collect::<Vec<_>>().join("&"));
        self.read(&path(kernel, &route)).await
    }

    /// Takes a kernel to another state. One `Checkout` acts once, so you can send it again after an error.
    pub async fn checkout(&self, kernel: &str, checkout: &Checkout) -> Result<Report, Error> {
        self.change(Method::POST, kernel, "checkout", Some(&checkout.body))
            .await
    }

    /// Keeps a point, or the present state, under a name until it is forgotten.
    pub async fn mark(&self, kernel: &str, name: &str, point: Option<&str>) -> Result<Report, Error> {
        let (route, body) = (format!("marks/{}", quoted(name)), json!({"point": point}));
        self.change(Method::PUT, kernel, &route, Some(&body)).await
    }

    /// Removes one mark or point. Without a name, it removes all points that have no mark.
    pub async fn forget(&self, kernel: &str, name: Option<&str>) -> Result<Report, Error> {
        let route = name.map_or_else(|| "history".to_owned(), |name| format!("marks/{}", quoted(name)));
        self.change(Method::DELETE, kernel, &route, None).await
    }

    /// Removes all points, also those with a mark.
    pub async fn forget_all(&self, kernel: &str) -> Result<Report, Error> {
        self.change(Method::DELETE, kernel, "history?all=true", None).await
    }

    async fn change(&self, method: Method, kernel: &str, route: &str, body: Option<&Value>) -> Result<Report, Error> {
        self.request(method, &path(kernel, route), body, MOVE_WITHIN)
            .await?
            .json()
    }
}

fn path(kernel: &str, route: &str) -> String {
    format!("/api/cluster/kernels/{kernel}/{route}")
}
