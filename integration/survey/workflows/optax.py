import jax.numpy as jnp
import optax
rates = optax.linear_schedule(0.5, 0.1, 4)
optimizer = optax.chain(optax.clip(1.0), optax.inject_hyperparams(optax.adam)(rates))
weights = {"w": jnp.array([2.0, -0.5])}
state = optimizer.init(weights)
changes, state = optimizer.update(weights, state)
weights = optax.apply_updates(weights, changes)
state[1].hyperparams["b1"] = jnp.float32(0.5)
changes, state = optimizer.update(weights, state)
print(changes, state)
