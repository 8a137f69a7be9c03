import dataclasses
import jax
import jax.numpy as jnp
jax.config.update("jax_enable_x64", True)
print(jnp.ones(1).dtype)
@jax.tree_util.register_dataclass
@dataclasses.dataclass
class Line:
    slope: float
    offset: float
key, other = jax.random.split(jax.random.key(5))
xs = jax.random.uniform(other, (8,))
slopes = jax.jit(jax.grad(lambda it: ((it.slope * xs + it.offset - 2) ** 2).mean()))
line = Line(0.0, 0.0)
line = jax.tree.map(lambda value, slope: value - 0.1 * slope, line, slopes(line))
leaves, layout = jax.tree.flatten(line)
print(slopes(layout.unflatten(leaves)), key)
