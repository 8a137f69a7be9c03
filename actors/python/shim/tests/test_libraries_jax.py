"""jax on several devices: arrays stay where they are, and devices, meshes and shardings move."""

from __future__ import annotations

import importlib.util

import pytest
from moving import moving
from test_libraries_state import stays_the_same

pytestmark = [pytest.mark.skipif(importlib.util.find_spec("jax") is None, reason="jax is not installed"), pytest.mark.heavy]

ARRAYS = """
import jax, jax.numpy as jnp, numpy as np
jax.config.update("jax_num_cpu_devices", 4)
devices, mesh = jax.devices(), jax.make_mesh((2, 2), ("x", "y"))
rows = jax.NamedSharding(mesh, jax.P("x"))
with jax.default_device(devices[1]):
    free = jnp.arange(3)
arrays = [
    free, jnp.ones(2, jnp.bfloat16), jnp.zeros((0, 2)), jnp.arange(6).reshape(2, 3).T, jax.pmap(jnp.sin)(jnp.ones((4, 2))),
    *(jax.device_put(it, devices[2]) for it in (jnp.asarray(1.5), np.arange(1e5), jax.random.key(1))),
    jax.device_put(np.arange(8), rows), jax.device_put(np.arange(2), rows.with_memory_kind("pinned_host")),
]
"""
PLACES = "print([(jax.typeof(it), it.sharding, it.committed, str(it)) for it in arrays])"


def test_arrays_keep_their_devices() -> None:
    with moving(JAX_PLATFORMS="cpu", NBOS_CHECK="on") as session:
        session.run(ARRAYS)
        places, same = stays_the_same(session, PLACES, "devices[3] is jax.devices()[3], rows == arrays[-2].sharding, rows.mesh is mesh")
        assert same == "(True, True, True)" and "int32[8@x]" in places
        session.crash()
        assert session.run(PLACES) == places and session.notices == [] and session.pinned() == []


def test_the_default_device_and_the_mesh_move_and_can_be_taken_back() -> None:
    with moving(JAX_PLATFORMS="cpu", NBOS_CHECK="on") as session:
        session.run(ARRAYS, "jax.config.update('jax_default_device', devices[3])")
        assert stays_the_same(session, "jnp.ones(1).device.id, arrays[1].device.id") == ["(3, 0)"]
        session.run("jax.config.update('jax_default_device', None); jax.set_mesh(mesh);")
        assert stays_the_same(session, "str(jax.typeof(jnp.ones(4, out_sharding=jax.P('y'))))") == ["'float32[4@y]'"]
        session.run("jax.set_mesh(None);")
        assert stays_the_same(session, "jnp.ones(1).device.id") == ["0"]
        assert session.notices == [] and session.pinned() == []


def test_a_process_with_fewer_devices_has_the_values_and_leaves_the_devices_to_others() -> None:
    """The processes get their numbers of devices from outside the session, as cells get their GPUs."""
    four = "--xla_force_host_platform_device_count=4"
    with moving(JAX_PLATFORMS="cpu", XLA_FLAGS=four) as session:
        session.there = session.start(XLA_FLAGS="")
        session.run(ARRAYS.replace('jax.config.update("jax_num_cpu_devices", 4)', ""), "del mesh, rows; options = {'on': devices[2]}")
        session.run("jax.config.update('jax_default_device', devices[3])")
        values = session.run("[str(it) for it in arrays]")
        session.move()
        assert session.run("[str(it) for it in arrays]") == values and session.run("{it.device.id for it in arrays}") == "{0}"
        assert "this cell has no such device" in session.attempt("options['on'].id").evalue
        session.run("options['rate'] = 1")
        session.move()
        assert session.run("options['on'].id, options['rate'], arrays[5].device.id, jnp.ones(1).device.id") == "(2, 1, 2, 3)"
