//! A training of ResNet-18 on the processor, whose host can be killed. It notes when each of its steps begins and ends.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use nbos::client::{Execute, Framing, KernelSession};

use crate::{Cluster, Kernel, LONG, Shape, eventually, within};

const NETWORK: &str = "
import hashlib, nbos_kernel, time, torch
from torch import nn
torch.set_num_threads(1)
def conv(a, b, size, stride): return [nn.Conv2d(a, b, size, stride, size // 2, bias=False), nn.BatchNorm2d(b)]
class Block(nn.Module):
    def __init__(self, a, b):
        super().__init__()
        stride = 1 if a == b else 2
        self.long = nn.Sequential(*conv(a, b, 3, stride), nn.ReLU(), *conv(b, b, 3, 1))
        self.short = nn.Sequential(*(conv(a, b, 1, stride) if a != b else []))
    def forward(self, x): return torch.relu(self.long(x) + self.short(x))
def fresh():
    torch.manual_seed(0)
    widths = [64, 64, 64, 128, 128, 256, 256, 512, 512]
    model = nn.Sequential(*conv(3, 64, 7, 2), nn.ReLU(), nn.MaxPool2d(3, 2, 1), *map(Block, widths, widths[1:]),
                          nn.AdaptiveAvgPool2d(1), nn.Flatten(), nn.Linear(512, 1000))
    assert sum(it.numel() for it in model.parameters()) == 11_689_512
    return model, torch.optim.SGD(model.parameters(), lr=0.001, momentum=0.9)
model, optimizer = fresh()";

const LOOP: &str = "
for step in STEPS:
    began = time.time()
    loss = nn.functional.cross_entropy(model(torch.randn(4, 3, 32, 32)), torch.randint(1000, (4,)))
    loss.backward()
    optimizer.step()
    optimizer.zero_grad()
    with open(TRACE, 'a') as trace: print(step, began, time.time(), file=trace)
print(hashlib.sha256(b''.join(it.numpy().tobytes() for it in model.state_dict().values())).hexdigest())";

/// A session with the network and its optimizer, on three hosts.
#[derive(Debug)]
pub struct ResNet {
    cluster: Cluster,
    kernel: Kernel,
    session: KernelSession,
}

/// One training from the first step to the last.
#[derive(Debug)]
pub struct Run {
    /// A digest of the model at its end.
    pub weights: String,
    /// From the cell's request to the end of its last step.
    pub took: Duration,
    /// The time in which no step ran.
    pub paused: Duration,
    pub kills: Vec<Kill>,
}

/// The cost of one lost host.
#[derive(Debug)]
pub struct Kill {
    /// From the beginning of the first step that ran twice to the kill.
    pub lost: Duration,
    /// From the kill to the beginning of the next step.
    pub stood: Duration,
}

/// Times are Unix times in seconds.
#[derive(Clone, Copy)]
struct Step {
    number: u64,
    began: f64,
    ended: f64,
}

impl ResNet {
    pub async fn start(python: PathBuf) -> Self {
        let interpreter = Some(python);
        let cluster = Cluster::shaped(Shape {
            interpreter,
            ..Shape::default()
        })
        .await;
        let kernel = cluster.kernel().await;
        let mut session = KernelSession::new(cluster.client(), &kernel.id, Framing::V1);
        run(&mut session, NETWORK).await;
        Self {
            cluster,
            kernel,
            session,
        }
    }

    /// Trains a new model in an ordinary loop.
    pub async fn plain(&mut self, steps: u64) -> Run {
        self.train(&format!("range({steps})"), &[]).await
    }

    /// Trains a new model with save points. The executor's node is killed when each of these steps is done.
    pub async fn saving(&mut self, steps: u64, kills: &[u64]) -> Run {
        self.train(&format!("nbos_kernel.steps(range({steps}), resume=True)"), kills)
            .await
    }

    async fn train(&mut self, steps: &str, kills: &[u64]) -> Run {
        let Self {
            cluster,
            kernel,
            session,
        } = self;
        let trace = cluster.path("trace");
        fs::write(&trace, "").expect("an empty trace");
        run(session, "model, optimizer = fresh()").await;
        kernel.settled().await;
        let code = LOOP.replace("STEPS", steps).replace("TRACE", &format!("{trace:?}"));
        let killing = async {
            let mut times = Vec::new();
            for number in kills {
                let is_done = async || read(&trace).last().filter(|step| step.number >= *number).map(drop);
                eventually("the training gets on", 4 * LONG, is_done).await;
                let node = cluster.node(&kernel.executor().await);
                let old = node.kill_9();
                times.push(now());
                node.restarted(old).await;
                cluster.whole().await;
            }
            times
        };
        let asked = now();
        let (weights, kills) = tokio::join!(run(session, &code), killing);
        let steps = read(&trace);
        let took = steps.last().expect("a step").ended - asked;
        let worked: f64 = steps.iter().map(|step| step.ended - step.began).sum();
        Run {
            weights,
            took: Duration::from_secs_f64(took),
            paused: Duration::from_secs_f64(took - worked),
            kills: kills.into_iter().map(|at| cost(&steps, at)).collect(),
        }
    }
}

/// Gives what the cell has printed.
async fn run(session: &mut KernelSession, code: &str) -> String {
    let outcome = within(code, 8 * LONG, session.execute(&Execute::new(code))).await;
    let outcome = outcome.expect("the cell is answered");
    assert!(outcome.is_ok(), "{:?}\n{}", outcome.error(), outcome.stderr());
    outcome.stdout()
}

fn cost(steps: &[Step], killed: f64) -> Kill {
    // The old process may begin one more step before its guard ends it, but does not get to note it.
    let next = steps.iter().position(|step| step.began > killed).expect("it went on");
    let first_lost = steps[..next].iter().rfind(|step| step.number == steps[next].number);
    let since = first_lost.map_or_else(|| steps[next - 1].ended, |step| step.began);
    Kill {
        lost: Duration::from_secs_f64((killed - since).max(0.0)),
        stood: Duration::from_secs_f64(steps[next].began - killed),
    }
}

fn read(trace: &Path) -> Vec<Step> {
    let text = fs::read_to_string(trace).unwrap_or_default();
    let step = |line: &str| {
        let mut words = line.split(' ');
        Some(Step {
            number: words.next()?.parse().ok()?,
            began: words.next()?.parse().ok()?,
            ended: words.next()?.parse().ok()?,
        })
    };
    text.lines().filter_map(step).collect()
}

fn now() -> f64 {
    nbos_protocol::time::now().as_secs_f64()
}
