import jax.numpy as jnp
import optax
from flax import nnx
class Net(nnx.Module):
    def __init__(self, rngs):
        self.layer, self.drop = nnx.Linear(3, 2, rngs=rngs), nnx.Dropout(0.3, rngs=rngs)

    def __call__(self, rows):
        return self.drop(self.layer(rows))
net = Net(nnx.Rngs(4))
optimizer = nnx.Optimizer(net, optax.sgd(0.1, momentum=0.5), wrt=nnx.Param)
@nnx.jit
def step(net, optimizer):
    loss, gradients = nnx.value_and_grad(lambda it: (it(jnp.ones((4, 3))) ** 2).mean())(net)
    optimizer.update(net, gradients)
    return loss
print(step(net, optimizer))
net.eval()
layout, state = nnx.split(net)
print(nnx.merge(layout, state)(jnp.ones(3)))
