//! The connection that asks a kernel to run cells.

use crate::client::{Client, Error, Execute, ExecuteOutcome, Framing, KernelConnection, KernelSession};

#[derive(Debug)]
pub(super) struct CellConnection<'a> {
    client: &'a Client,
    kernel: &'a str,
    connection: Option<KernelConnection>,
}

impl<'a> CellConnection<'a> {
    pub(super) fn new(client: &'a Client, kernel: &'a str) -> Self {
        Self {
            client,
            kernel,
            connection: None,
        }
    }

    /// Runs a cell. Returns all that it showed, also when its gateway died meanwhile.
    pub(super) async fn execute(&mut self, execute: &Execute) -> Result<ExecuteOutcome, Error> {
        if self.connection.is_none() {
            self.connection = self.client.connect(self.kernel, Framing::V1).await.ok();
        }
        if let Some(connection) = &mut self.connection
            && let Ok(outcome) = connection.execute_with(execute).await
        {
            return Ok(outcome);
        }
        self.connection = None;
        // While the cell runs, another gateway tells only what is new. When it has ended the kernel repeats everything.
        let ended = self.ask_again(execute).await?;
        Ok(self.ask_again(execute).await.unwrap_or(ended))
    }

    /// Under its old message id the cell does not run twice.
    async fn ask_again(&self, execute: &Execute) -> Result<ExecuteOutcome, Error> {
        KernelSession::new(self.client.clone(), self.kernel, Framing::V1)
            .execute(execute)
            .await
    }
}
