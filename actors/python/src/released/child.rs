//! A process that speaks the released events and orders.

use std::sync::{Arc, OnceLock};

use nbos_protocol::internal::set_meta;
use nbos_protocol::{Channel, JupyterMessage};
use tokio::sync::{OwnedSemaphorePermit, mpsc};

use super::{ChildEvent, Order};
use crate::child::MAX_ORDERS;
use crate::internal::{Envelope, EventSink, ProcessEvent, ProcessHandle, ShimOrder, start_python};
use crate::{ChildId, Driver, Start};

/// An event for the replica actor, with its share of the flow-control budget.
pub struct Flow {
    pub id: ChildId,
    pub event: ChildEvent,
    /// Gives the bytes back when the event has been handled.
    pub permit: Option<OwnedSemaphorePermit>,
}

/// Where a child's events go.
pub type Sink = Arc<dyn Fn(Flow) + Send + Sync>;

/// Orders to a running child. Dropping the handle ends the process.
pub struct ChildHandle {
    pub id: ChildId,
    process: ProcessHandle,
    orders: mpsc::Sender<Order>,
}

/// Starts a process in the background. Its first event is `Ready` or `Exited`; its last is always `Exited`.
pub fn spawn(start: Start, sink: Sink) -> ChildHandle {
    let (sink, orders) = (converting(sink), Arc::new(OnceLock::<mpsc::Sender<ShimOrder>>::new()));
    let answers = Arc::clone(&orders);
    // The caller lends GPUs to cells only, and other work would wait for ever without an answer.
    let answering = move |envelope: Envelope| match (&envelope.event, answers.get().cloned()) {
        (&ProcessEvent::GpuWork { id: need, .. }, Some(answers)) => {
            let devices = Ok(Vec::new());
            nbos_supervision::spawn(async move {
                drop((answers.send(ShimOrder::GpuLent { need, devices }).await, envelope))
            });
        }
        _ => sink(envelope),
    };
    let process = start_python(start, None, Arc::new(answering));
    orders.get_or_init(|| process.orders());
    ChildHandle::new(process)
}

impl Driver {
    /// Runs `life` in the background; both its results say why the process has ended. The first event is `Ready` or `Exited`, and the last is
    /// always `Exited`.
    pub fn spawn<F>(id: ChildId, sink: Sink, life: impl FnOnce(Self) -> F) -> ChildHandle
    where
        F: Future<Output = Result<String, String>> + Send + 'static,
    {
        ChildHandle::new(Self::start(id, converting(sink), life))
    }
}

fn converting(sink: Sink) -> EventSink {
    Arc::new(move |Envelope { id, event, permit }| {
        if let Some(event) = ChildEvent::of(event) {
            sink(Flow { id, event, permit });
        }
    })
}

impl ChildHandle {
    fn new(process: ProcessHandle) -> Self {
        let (id, side) = (process.id, process.orders());
        let (orders, mut inbox) = mpsc::channel::<Order>(MAX_ORDERS);
        if !side.is_closed() {
            // The task ends with the process, which closes the channel of the orders.
            nbos_supervision::spawn(async move {
                while let Some(order) = tokio::select! { order = inbox.recv() => order, () = side.closed() => None } {
                    let _ = side.send(order.into()).await;
                }
            });
        }
        Self { id, process, orders }
    }

    /// Whether it was taken: not when the queue is full or the process gone.
    #[must_use]
    pub fn send(&self, channel: Channel, mut message: JupyterMessage) -> bool {
        // The caller could not lend a cell's GPUs again after a prompt.
        let metadata: serde_json::Value = serde_json::from_slice(&message.metadata).unwrap_or_default();
        if metadata["nbos"]["devices"].is_array() {
            set_meta(&mut message, "keeps_process", false.into());
        }
        self.process.send(channel, message)
    }

    /// Where changes of state and questions go; each is answered with an event.
    pub fn orders(&self) -> mpsc::Sender<Order> {
        self.orders.clone()
    }

    /// `SIGINT` to the process and to the subprocesses in its group. Until the process answers there is nothing to interrupt.
    pub fn interrupt(&self) {
        self.process.interrupt();
    }

    pub fn kill(&self) {
        self.process.kill();
    }

    pub fn pid(&self) -> Option<u32> {
        self.process.pid()
    }
}

impl Drop for ChildHandle {
    fn drop(&mut self) {
        self.kill();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_released_handle_passes_orders_on_and_ends_with_its_process() {
        let (events, mut heard) = mpsc::unbounded_channel();
        let sink = converting(Arc::new(move |flow| events.send(flow.event).unwrap()));
        let life = |driver: Driver| async move { driver.unless_killed(std::future::pending()).await };
        let mut process = Driver::start(ChildId(1), sink, life);
        let (side, mut inbox) = mpsc::channel(1);
        process.side = side;
        let child = ChildHandle::new(process);
        let orders = child.orders();
        orders.send(Order::Scrub { id: 7 }).await.unwrap();
        assert!(matches!(inbox.recv().await, Some(ShimOrder::Scrub { id: 7 })));
        drop((child, inbox));
        assert!(matches!(heard.recv().await, Some(ChildEvent::Exited { .. })));
        orders.closed().await;
    }
}
